//! Detection of another lock service at a borrower's endpoints or at a member's address.
//!
//! [`rm_core::view`] has the rules, and this module gathers their evidence. A member only reports
//! the other service. A client or relay surveys its endpoints and the members that it knows, and
//! acts on the [`SurveyVerdict`].
//!
//! A new client surveys its endpoints too, and fails if it finds two services. The exception is a
//! client of the oldest service behind a single endpoint. That client only reports the error, so
//! that a replica that is added by mistake does not stop all new clients.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::runtime::Host as _;
use rm_core::time::Time;
use rm_core::view::{RootId, Silence, SurveyVerdict, View};
use rm_process::Unpoisoned as _;
use tokio::sync::watch;

use super::survey::Survey;
use super::{ASK_AFTER_MAX, ASK_AFTER_MIN, ClusterSessions, LOG_TARGET};
use crate::error::ConnectError;
use crate::sys::backoff::Backoff;
use crate::upstream::supervisor::ClientPhase;
use crate::upstream::view_query::{ask_each, ask_for_view};

/// How long a new client waits for its endpoints to report their services. A dead endpoint delays
/// every new client by this time.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a survey in the background waits for answers.
pub(super) const THOROUGH_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of connections per address in a survey that has cause to suspect a second service. A
/// proxy may choose a different server for each connection.
const SURVEY_CONNECTIONS: usize = 8;

const REPLACED: &str = "the endpoint leads to another lock service than before: its server has \
    lost its data, or two servers are behind one name or proxy";

/// What a borrower knows about other lock services.
#[derive(Debug, Default)]
pub(super) struct OtherServices {
    /// The last view that arrived from another service.
    met: watch::Sender<Option<Arc<View>>>,
    /// The last view that a survey rejected, and the reason.
    rejected: Mutex<Option<RejectedView>>,
    /// The start of the first survey since the own service last answered.
    silent_since: Mutex<Option<Time>>,
    /// Set while two services respond.
    conflict: Mutex<Option<ConnectError>>,
}

impl OtherServices {
    /// Records that the own service has answered.
    pub(super) fn end_silence(&self) {
        *self.silent_since.lock().unpoisoned() = None;
    }
}

#[derive(Clone, Debug)]
struct RejectedView {
    view: Arc<View>,
    reason: Rejection,
}

/// The reason why a borrower does not follow another service.
#[derive(Clone, Copy, Debug)]
enum Rejection {
    NotReplaced,
    LowerEpoch,
}

impl Rejection {
    const fn at(self, endpoint: String) -> ConnectError {
        match self {
            Self::NotReplaced => ConnectError::OtherService { endpoint },
            Self::LowerEpoch => ConnectError::LowerEpoch { endpoint },
        }
    }
}

/// The lock service that a peer's view belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ViewSource {
    OwnService,
    OtherService,
}

impl ClusterSessions {
    /// Handles a view from the server at `endpoint`, which this node expects to be `root`.
    pub(crate) fn on_view(
        &self,
        root: Option<RootId>,
        endpoint: &str,
        view: Arc<View>,
    ) -> ViewSource {
        if self.endpoints().iter().any(|known| known == endpoint) {
            let mut views = self.startup.views.lock().unpoisoned();
            views.insert(endpoint.to_owned(), Arc::clone(&view));
        }

        if self.accepts(&view) {
            self.others.end_silence();
            self.accept_view(view);
            return ViewSource::OwnService;
        }

        if let Some(rejection) = self.rejection_of(&view) {
            self.on_refusal(root, endpoint, rejection.at(endpoint.to_owned()));
        }
        if !self.is_member() {
            self.others.met.send_replace(Some(view));
        }
        ViewSource::OtherService
    }

    fn is_member(&self) -> bool {
        self.endpoints().is_empty()
    }

    fn accepts(&self, heard: &View) -> bool {
        match self.newest.borrow().as_ref() {
            None => true,
            Some(known) if self.is_member() => known.member_accepts(heard),
            Some(known) => known.client_accepts(heard),
        }
    }

    /// Returns why this node does not follow the service of `view`, or `None` if that is undecided.
    fn rejection_of(&self, view: &View) -> Option<Rejection> {
        if self.is_member() {
            return Some(Rejection::NotReplaced);
        }
        let rejected = self.others.rejected.lock().unpoisoned().clone()?;
        (!rejected.view.is_of_other_service(view)).then_some(rejected.reason)
    }

    /// Returns the error that keeps this borrower from connecting, while two services respond.
    pub(crate) fn conflict(&self) -> Option<ConnectError> {
        self.others.conflict.lock().unpoisoned().clone()
    }

    /// Handles the views of other services. Never returns.
    pub(super) async fn watch_services(self: &Arc<Self>) {
        let mut met = self.others.met.subscribe();
        met.mark_changed();

        let mut reported = None;
        let mut backoff = Backoff::new(ASK_AFTER_MIN, ASK_AFTER_MAX);
        while met.changed().await.is_ok() {
            let view = met.borrow_and_update().clone();
            let view = view.filter(|view| !self.accepts(view));
            let known = self.newest.borrow().clone();
            let Some((view, known)) = view.zip(known) else {
                continue;
            };

            // The other service grants the same locks, and a survey may take seconds.
            if known.is_standalone() {
                self.on_replaced(&known, &view, &mut reported);
            }

            let (verdict, survey) = self.judge(&known, &view).await;
            let rejection = match verdict {
                SurveyVerdict::Stay => Some(Rejection::NotReplaced),
                SurveyVerdict::LowerEpoch => {
                    self.give_up_loans(REPLACED);
                    Some(Rejection::LowerEpoch)
                }
                SurveyVerdict::Follow(successor) => {
                    self.on_replaced(&known, &successor, &mut reported);
                    self.accept_view(successor);
                    backoff.reset();
                    None
                }
                SurveyVerdict::Conflict => {
                    self.wait_out_conflict(&survey).await;
                    // The view may belong to the service that has stopped.
                    reported = None;
                    met.mark_unchanged();
                    None
                }
            };
            *self.others.rejected.lock().unpoisoned() =
                rejection.map(|reason| RejectedView { view, reason });

            // Each attempt to connect meets the other service again.
            if rejection.is_some() {
                tokio::time::sleep(backoff.next_pause()).await;
            }
        }
    }

    /// Returns the views of the servers at `addresses` whose memberships are valid. Cancel safe.
    pub(crate) async fn views_at(&self, addresses: &[String], timeout: Duration) -> Vec<Arc<View>> {
        let ask = |address: String| {
            let (context, transport) = (Arc::clone(&self.context), self.transport.clone());
            async move { ask_for_view(&context, &transport, &address).await.ok()? }
        };
        ask_each(addresses, timeout, ask).await
    }

    /// Surveys the endpoints and the members of `known`, and decides what to do about `met`.
    async fn judge(self: &Arc<Self>, known: &View, met: &Arc<View>) -> (SurveyVerdict, Survey) {
        let mut addresses = Vec::new();
        if !known.is_standalone() {
            addresses.extend(known.members().iter().map(|member| member.address.clone()));
        }
        addresses.sort_unstable();
        addresses.dedup();

        let started = self.context.now();
        let silent_since = &self.others.silent_since;
        silent_since.lock().unpoisoned().get_or_insert(started);
        let (survey, at_members) = tokio::join!(
            self.survey(SURVEY_CONNECTIONS, THOROUGH_TIMEOUT),
            self.views_at(&addresses, THOROUGH_TIMEOUT),
        );
        let at_endpoints = survey.newest_views();

        // A newer view of the own service may no longer list the address that was reused.
        for view in at_endpoints.iter().chain(&at_members) {
            if known.member_accepts(view) {
                self.others.end_silence();
                self.accept_view(Arc::clone(view));
            }
        }

        let verdict = known.judge_survey(met, &at_endpoints, &at_members, self.silence());
        (verdict, survey)
    }

    fn silence(&self) -> Silence {
        // An open connection may lead to the cluster although its address no longer does.
        if let ClientPhase::Connected { .. } = *self.phase.borrow() {
            self.others.end_silence();
        }

        let since = *self.others.silent_since.lock().unpoisoned();
        Silence {
            duration: since.map_or(Duration::ZERO, |since| self.context.now().since(since)),
            endpoints: BTreeSet::from_iter(self.endpoints().iter()).len(),
        }
    }

    /// Gives up the loans that `successor` does not respect. Reports the replacement, unless
    /// `reported` is a view of the same service.
    fn on_replaced(&self, known: &View, successor: &Arc<View>, reported: &mut Option<Arc<View>>) {
        let keeps_loans = known.loans_survive_in(successor);
        if !keeps_loans {
            self.give_up_loans(REPLACED);
        }

        let last = reported.replace(Arc::clone(successor));
        let is_new = last.is_none_or(|last| last.has_other_origin(successor));
        if !is_new || !known.has_other_origin(successor) {
            return;
        }
        let endpoints = self.endpoints().join(",");
        if keeps_loans {
            let warning = format!("{REPLACED}; held locks are claimed at the new service");
            tracing::warn!(target: LOG_TARGET, endpoints, "{warning}");
            self.context.warnings.push(warning);
        } else {
            tracing::error!(target: LOG_TARGET, endpoints, "{REPLACED}");
            self.context.warnings.push(REPLACED.into());
        }
    }

    /// Keeps the borrower disconnected while two services respond, if `survey` has found two.
    async fn wait_out_conflict(self: &Arc<Self>, survey: &Survey) {
        let Some(error) = survey.conflict() else {
            return;
        };

        tracing::error!(target: LOG_TARGET, %error, "disconnecting until only one lock service responds");
        *self.others.conflict.lock().unpoisoned() = Some(error.clone());
        self.context.warnings.push(error.to_string());

        // Each service grants the same locks, so no loan from either is safe. A connection that was
        // still opening can deliver another loan, so each round gives up the loans again.
        loop {
            let peers = self.context.peers.all();
            (peers.iter().filter(|peer| !peer.is_creditor())).for_each(|peer| peer.hang_up());
            self.give_up_loans(&error.to_string());

            tokio::time::sleep(ASK_AFTER_MAX).await;
            let survey = self.survey(SURVEY_CONNECTIONS, THOROUGH_TIMEOUT).await;
            if survey.conflict().is_none() {
                break;
            }
        }

        tracing::info!(target: LOG_TARGET, "only one lock service responds: reconnecting");
        *self.others.conflict.lock().unpoisoned() = None;
    }

    fn give_up_loans(&self, reason: &str) {
        if let Some(domain) = self.context.domain() {
            Driver::of(&domain).give_up_loans(&reason.into());
        }
    }

    /// Checks that a newly connected client may use its lock service. The check of slow endpoints
    /// continues in the background.
    pub(crate) async fn check_services(self: Arc<Self>) -> Result<(), ConnectError> {
        let survey = self.survey(1, SURVEY_TIMEOUT).await;
        if survey.conflict().is_some() {
            return self.check_answers(&survey);
        }

        let cluster = Arc::clone(&self);
        self.spawn_check(async move { cluster.finish_check(survey).await });
        Ok(())
    }

    /// Makes that check in the background, for a borrower that starts without waiting for a server.
    pub(crate) fn check_services_once_connected(self: &Arc<Self>) {
        let (cluster, mut phase) = (Arc::clone(self), self.phase.subscribe());
        self.spawn_check(async move {
            // This cannot fail, because `cluster` owns the sender.
            let _ = phase.wait_for(ClientPhase::is_connected).await;

            let survey = cluster.survey(1, SURVEY_TIMEOUT).await;
            cluster.finish_check(survey).await;
        });
    }

    fn spawn_check(&self, check: impl Future<Output = ()> + Send + 'static) {
        let check = self.context.ended.clone().run_until_cancelled_owned(check);
        self.context.executor.spawn(check);
    }

    /// Waits for the late answers to a new borrower's survey. The borrower cannot fail to connect
    /// any more, so it stays disconnected while two services respond.
    async fn finish_check(self: &Arc<Self>, mut survey: Survey) {
        let has_conflict = |survey: &Survey| survey.conflict().is_some();
        survey.receive_until(THOROUGH_TIMEOUT, has_conflict).await;

        if self.check_answers(&survey).is_err() {
            self.wait_out_conflict(&survey).await;
        }
    }

    /// Returns an error if the answers forbid a new borrower to use its lock service.
    fn check_answers(&self, survey: &Survey) -> Result<(), ConnectError> {
        let Some(error) = survey.conflict() else {
            return Ok(());
        };

        let has_oldest = (self.newest.borrow().as_ref()).is_some_and(|own| survey.is_oldest(own));
        let is_relay = self.below.is_some();
        if self.endpoints().len() > 1 || is_relay || !has_oldest {
            return Err(error);
        }

        tracing::error!(target: LOG_TARGET, %error, "using the oldest of several lock services");
        self.context.warnings.push(error.to_string());
        Ok(())
    }
}
