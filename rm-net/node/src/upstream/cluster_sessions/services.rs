//! Detection of a second lock service behind a borrower's endpoints.
//!
//! Each view names the [origin](rm_core::view::Origin) of its service. A borrower that receives a
//! view with another origin gives up its loans, unless that service has waited for the old leases.
//! A survey of the endpoints then tells two cases apart:
//!
//! * The service was replaced, for example because its data directory was lost. The borrower
//!   follows the new service.
//! * Two services are running, and both would grant the same lock. The borrower gives up its loans
//!   and stays disconnected until only one service responds.
//!
//! A new client surveys its endpoints too, and fails if it finds two services. The exception is a
//! client of the oldest service behind a single endpoint. That client only reports the error, so
//! that a replica that is added by mistake does not stop all new clients.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::BytesMut;
use rm_core::id::Stamp;
use rm_core::session::packet::{Body, Hello, Packet, WIRE_VERSION};
use rm_core::view::View;
use rm_process::Unpoisoned as _;
use rm_wire::frame::PacketCodec;
use tokio::sync::watch;
use tokio_util::codec::{Decoder as _, Encoder as _};

use super::{ASK_AFTER_MAX, ClusterSessions, LOG_TARGET};
use crate::context::NodeContext;
use crate::error::ConnectError;
use crate::sys::task::TaskSet;
use crate::transport::Transport;

/// How long to wait for endpoints to report which service they belong to.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(250);

/// The same timeout in a survey that has cause to suspect a second service.
const THOROUGH_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// Set while two services respond.
    conflict: Mutex<Option<ConnectError>>,
}

/// Returns `true` if both views name their service, and the services differ.
fn has_other_origin(one: &View, other: &View) -> bool {
    (one.origin().zip(other.origin())).is_some_and(|(one, other)| one.run != other.run)
}

impl ClusterSessions {
    /// Records a received view. A view of another service is adopted only after a survey.
    pub(crate) fn on_view(&self, view: Arc<View>) {
        if !self.endpoints.is_empty() && self.is_foreign(&view) {
            self.others.met.send_replace(Some(view));
        } else {
            self.accept_view(view);
        }
    }

    fn is_foreign(&self, view: &View) -> bool {
        let newest = self.newest.borrow();
        (newest.as_ref()).is_some_and(|known| has_other_origin(known, view))
    }

    /// Returns the error that keeps this borrower from connecting, while two services respond.
    pub(crate) fn conflict(&self) -> Option<ConnectError> {
        self.others.conflict.lock().unpoisoned().clone()
    }

    /// Handles the views of other services. Never returns.
    pub(super) async fn watch_services(self: &Arc<Self>) {
        let mut met = self.others.met.subscribe();
        met.mark_changed();
        // A client's builder makes the first check.
        if self.below.is_some() && self.survey(1, SURVEY_TIMEOUT).await.conflict().is_some() {
            self.wait_out_conflict().await;
        }
        let mut reported: Option<Arc<View>> = None;
        while met.changed().await.is_ok() {
            let view = met.borrow_and_update().clone();
            let Some(view) = view.filter(|view| self.is_foreign(view)) else {
                continue;
            };
            let last = reported.replace(Arc::clone(&view));
            if last.is_none_or(|last| has_other_origin(&last, &view)) {
                self.on_other_service(&view);
            }
            if self.wait_out_conflict().await {
                // The view may belong to the service that has stopped.
                reported = None;
                met.mark_unchanged();
                continue;
            }
            self.accept_view(view);
        }
    }

    fn on_other_service(&self, view: &View) {
        let endpoints = self.endpoints.join(",");
        if view.origin().is_some_and(|it| it.former_lease.is_zero()) {
            tracing::error!(target: LOG_TARGET, endpoints, "{REPLACED}");
            self.give_up_loans(REPLACED);
        } else {
            tracing::warn!(target: LOG_TARGET, endpoints, "{REPLACED}");
        }
        self.context.warnings.push(REPLACED.into());
    }

    /// Keeps the borrower disconnected while two services respond. Returns `false` if only one did.
    async fn wait_out_conflict(self: &Arc<Self>) -> bool {
        let Some(error) = self
            .survey(SURVEY_CONNECTIONS, THOROUGH_TIMEOUT)
            .await
            .conflict()
        else {
            return false;
        };
        tracing::error!(target: LOG_TARGET, %error, "disconnecting until only one lock service responds");
        *self.others.conflict.lock().unpoisoned() = Some(error.clone());
        self.context.warnings.push(error.to_string());
        self.give_up_loans(&error.to_string());
        loop {
            let peers = self.context.peers.all();
            (peers.iter().filter(|peer| !peer.is_creditor())).for_each(|peer| peer.hang_up());
            tokio::time::sleep(ASK_AFTER_MAX).await;
            if self
                .survey(SURVEY_CONNECTIONS, THOROUGH_TIMEOUT)
                .await
                .conflict()
                .is_none()
            {
                break;
            }
        }
        tracing::info!(target: LOG_TARGET, "only one lock service responds: reconnecting");
        *self.others.conflict.lock().unpoisoned() = None;
        true
    }

    fn give_up_loans(&self, reason: &str) {
        if let Some(domain) = self.context.domain() {
            domain.give_up_loans(&reason.into());
        }
    }

    /// Checks that a newly connected client may use its lock service.
    pub(crate) async fn check_services(self: Arc<Self>) -> Result<(), ConnectError> {
        let survey = self.survey(1, SURVEY_TIMEOUT).await;
        let Some(error) = survey.conflict() else {
            return Ok(());
        };
        let own = self.newest.borrow().clone();
        let has_oldest = (own.zip(survey.0.first()))
            .is_some_and(|(own, oldest)| !own.is_of_other_service(&oldest.view));
        if self.endpoints.len() > 1 || !has_oldest {
            return Err(error);
        }
        tracing::error!(target: LOG_TARGET, %error, "using the oldest of several lock services");
        self.context.warnings.push(error.to_string());
        Ok(())
    }

    /// Makes `connections` connections to each address of each endpoint, unless that would be only
    /// one connection. Returns the views of the servers that respond within `timeout`.
    async fn survey(&self, connections: usize, timeout: Duration) -> Survey {
        let mut answers = Vec::new();
        let collect = async {
            let mut routes = Vec::new();
            for endpoint in &self.endpoints {
                let found = self.transport.routes_to(endpoint).await;
                routes.extend(found.into_iter().map(|route| (endpoint.clone(), route)));
            }
            let count = Some(routes.len() * connections).filter(|&count| count > 1);
            let mut queries = TaskSet::default();
            for (endpoint, (route, transport)) in
                routes.into_iter().cycle().take(count.unwrap_or(0))
            {
                let context = Arc::clone(&self.context);
                queries.spawn(async move {
                    let view = ask_for_view(&context, &transport, &endpoint).await.ok()??;
                    Some(SurveyAnswer { route, view })
                });
            }
            while let Some(answer) = queries.join_next().await {
                answers.extend(answer.ok().flatten());
            }
        };
        let _ = tokio::time::timeout(timeout, collect).await;
        answers.sort_by_cached_key(|it| (it.view.origin().map(|it| it.epoch), it.route.clone()));
        Survey(answers)
    }
}

/// The answers to a survey, starting with those of the oldest service. Every client sorts them in
/// the same way.
struct Survey(Vec<SurveyAnswer>);

struct SurveyAnswer {
    /// The endpoint, and its IP address if it has several.
    route: String,
    view: Arc<View>,
}

impl Survey {
    /// Returns an error if the answers come from more than one lock service.
    fn conflict(&self) -> Option<ConnectError> {
        let one = self.0.first()?;
        let other = (self.0[1..].iter()).find(|it| it.view.is_of_other_service(&one.view))?;
        let describe = |answer: &SurveyAnswer| match answer.view.members().first() {
            // A proxy hides both servers behind one address.
            Some(member) if one.route == other.route => {
                let name = String::from_utf8_lossy(&member.name);
                format!("{} (server {name:?})", answer.route)
            }
            _ => answer.route.clone(),
        };
        let (endpoint, other) = (describe(one), describe(other));
        Some(ConnectError::SeveralClusters { endpoint, other })
    }
}

/// Asks an endpoint for its newest view. Returns `None` if it has none.
pub(super) async fn ask_for_view(
    context: &NodeContext,
    transport: &Transport,
    endpoint: &str,
) -> std::io::Result<Option<Arc<View>>> {
    let dialed = transport.dial(endpoint).await;
    let stream = dialed.map_err(std::io::Error::other)?;
    // Record the connection, because the endpoint may be this node itself.
    let _call = context.self_connections.note(&stream);
    let hello = Hello {
        version: WIRE_VERSION,
        name: context.name.clone().into_bytes(),
        boot: context.incarnation.boot,
        ticket: context.ticket,
        session: 0,
        reg: 0,
        next_expected: 1,
        capitals: Vec::new(),
        options: Default::default(),
    };
    let packet = Packet {
        epoch: 0,
        stamp: Stamp(0),
        wall_nanos: 0,
        body: Body::Hello(hello),
    };
    let (mut codec, mut bytes) = (PacketCodec::new(), BytesMut::new());
    let wrong = std::io::Error::other;
    codec.encode(&packet, &mut bytes).map_err(wrong)?;
    stream.write_all(&bytes).await?;
    bytes.clear();
    codec.on_session();
    loop {
        if let Some(packet) = codec.decode(&mut bytes).map_err(wrong)? {
            return Ok(match packet.body {
                Body::View(view) => Some(view),
                _ => None,
            });
        }
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
}
