//! Manages a borrower's sessions with a cluster, one per member of the current view (the list of
//! members).
//!
//! A client starts with a list of endpoints and no view. It opens a session with whichever server
//! responds, and receives the view from that server. The initial session then becomes the regular
//! session with that member. If the server is a relay, it sends no view and becomes the sole
//! creditor for all resources. The borrowing part of a cluster member has no endpoints and gets its
//! view from that member.
//!
//! Views can arrive over any session. One task adopts them one at a time, and holds no lock while
//! it visits resources and runs wakers. Packets from a newer epoch wait until their view has been
//! adopted.
//!
//! **Cancellation.** When the node is asked to stop, its sessions disconnect in an orderly way.
//! Sessions with members that have left the view are dropped without a `Bye`, because nothing
//! depends on them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use rm_core::driver::Driver;
use rm_core::id::PeerId;
use rm_core::inspect::{Answer, Query};
use rm_core::lease::LeaseTerms;
use rm_core::view::{RootId, View};
use rm_process::Unpoisoned as _;
use rm_protocol::session::packet::Body;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

pub(crate) use self::dialing::Purpose;
use self::refusals::UpstreamRefusals;
use self::services::OtherServices;
pub(crate) use self::services::ViewSource;
use self::startup::Startup;
use crate::context::NodeContext;
use crate::error::InspectError;
use crate::server::Server;
use crate::sys::backoff::Backoff;
use crate::sys::task::TaskSet;
use crate::transport::Transport;
use crate::transport::discovery::Endpoints;
use crate::upstream::supervisor::{ATTEMPT, ClientPhase, RestoredSession, Supervisor};

mod dialing;
mod evictions;
mod refusals;
mod services;
mod startup;
mod strays;
mod survey;
mod withdrawal;

const LOG_TARGET: &str = "rm_net::cluster_sessions";

/// How long to wait, after losing all sessions, before asking the configured endpoints for a new
/// view. All members may have been replaced by then, or a standalone server may have restarted. The
/// pause doubles after each unsuccessful attempt.
const ASK_AFTER_MIN: Duration = Duration::from_millis(50);
/// Maximum pause between requests for a view.
const ASK_AFTER_MAX: Duration = Duration::from_secs(2);

/// Minimum time that a closing client is given to send its claims (reports of the credit that it
/// holds).
const SETTLE_MIN: Duration = Duration::from_secs(5);
/// How often to check whether all claims (reports of held credit) have been sent.
const SETTLED_EVERY: Duration = Duration::from_millis(20);

/// A borrower's sessions and their shared state.
#[derive(Debug)]
pub(crate) struct ClusterSessions {
    context: Arc<NodeContext>,
    /// The connection settings.
    pub(crate) transport: Transport,
    /// The endpoints to ask for a view.
    pub(crate) endpoints: Endpoints,
    /// The newest view received.
    newest: watch::Sender<Option<Arc<View>>>,
    others: OtherServices,
    /// The view of the standalone server to which at least half of the endpoints have led.
    confirmed_standalone: Mutex<Option<Arc<View>>>,
    refusals: UpstreamRefusals,
    startup: Startup,
    /// The borrower's overall connection state.
    phase: watch::Sender<ClientPhase>,
    /// The connection state of the session with each member.
    sessions: Mutex<BTreeMap<RootId, ClientPhase>>,
    /// The members with which this borrower keeps sessions. Each token is canceled when its member
    /// leaves the view.
    members: Mutex<BTreeMap<RootId, CancellationToken>>,
    /// For a relay, the server through which it lends.
    below: Option<Arc<Server>>,
    /// For a cluster member, its lender, which exchanges reports with the other members.
    lender: Mutex<Option<Arc<Server>>>,
    /// Set while a task is keeping the domain alive so that the client can finish reporting the
    /// credit that it holds.
    is_settling: AtomicBool,
    /// The time at which the node began to close its sessions.
    closing_since: OnceLock<Instant>,
}

impl ClusterSessions {
    /// Creates the sessions of a client or relay that connects to `endpoints`. A cluster member
    /// passes no endpoints.
    pub(crate) fn new(
        context: Arc<NodeContext>,
        transport: Transport,
        endpoints: Endpoints,
        below: Option<Arc<Server>>,
    ) -> (Arc<Self>, watch::Receiver<ClientPhase>) {
        let (phase, receiver) = watch::channel(ClientPhase::connecting("no connection yet"));
        let cluster = Self {
            context,
            transport,
            endpoints,
            newest: watch::Sender::new(None),
            others: OtherServices::default(),
            confirmed_standalone: Mutex::default(),
            refusals: UpstreamRefusals::default(),
            startup: Startup::default(),
            phase,
            sessions: Mutex::default(),
            members: Mutex::default(),
            below,
            lender: Mutex::new(None),
            is_settling: AtomicBool::new(false),
            closing_since: OnceLock::new(),
        };
        (Arc::new(cluster), receiver)
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<RootId, ClientPhase>> {
        self.sessions.lock().unpoisoned()
    }

    /// Returns the node's lender, if the node is a registered cluster member.
    pub(crate) fn lender(&self) -> Option<Arc<Server>> {
        self.lender.lock().unpoisoned().clone()
    }

    /// Sets this member's lender, or clears it when the registration ends.
    #[cfg(feature = "etcd")]
    pub(crate) fn set_lender(&self, lender: Option<Arc<Server>>) {
        *self.lender.lock().unpoisoned() = lender;
    }

    /// Records a view for adoption if it is newer than the current one. A view from a peer must go
    /// through [`on_view`](Self::on_view) instead.
    pub(crate) fn accept_view(&self, view: Arc<View>) {
        self.newest.send_if_modified(|newest| {
            let is_newer = Some(view.epoch()) > newest.as_ref().map(|known| known.epoch());
            if is_newer {
                *newest = Some(view);
            }
            is_newer
        });
    }

    /// Records the connection state of the session with member `root`.
    pub(crate) fn note(&self, root: RootId, left: &CancellationToken, phase: ClientPhase) {
        let mut sessions = self.sessions();
        // `left` is canceled before the session is removed, so this check prevents reinserting it.
        if left.is_cancelled() {
            return;
        }

        match phase {
            ClientPhase::Connected { .. } => self.others.end_silence(),
            // The member may have died, and any other member may become its successor.
            ClientPhase::Connecting { .. } | ClientPhase::Closed => self.startup.end.cancel(),
        }
        sessions.insert(root, phase);
        let phase = overall(&sessions);
        drop(sessions);
        if let Some(phase) = phase {
            self.phase.send_replace(phase);
        }
    }

    /// Forgets the connection state of a member that has left the cluster.
    fn forget(&self, root: RootId) {
        let mut sessions = self.sessions();
        sessions.remove(&root);
        let connecting = ClientPhase::connecting("connecting to the members of the view");
        let phase = overall(&sessions).unwrap_or(connecting);
        drop(sessions);
        self.phase.send_replace(phase);
    }

    /// Returns `true` if the view has more than one member.
    pub(crate) fn has_many(&self) -> bool {
        let view = self.newest.borrow();
        view.as_ref().is_some_and(|view| view.members().len() > 1)
    }

    /// Returns the advertised address of a member, unless it is the only member.
    fn address(&self, root: RootId) -> Option<String> {
        let view = self.newest.borrow().clone()?;
        let member = view.member(root)?;
        (view.members().len() > 1).then(|| member.address.clone())
    }

    /// Returns the peer ID of the session with member `root`, if it is connected.
    pub(crate) fn peer(&self, root: RootId) -> Option<PeerId> {
        match self.sessions().get(&root) {
            Some(ClientPhase::Connected { peer, .. }) => Some(*peer),
            _ => None,
        }
    }

    /// Sends `query` over the session `id`, and waits up to `timeout` for the answer.
    pub(crate) async fn inspect(
        &self,
        id: Option<PeerId>,
        query: Query,
        timeout: Duration,
    ) -> Result<Answer, InspectError> {
        let (queries, executor) = (&self.context.queries, &self.context.executor);
        let peer = id.and_then(|id| self.context.peers.get(id));
        let peer = peer.ok_or(InspectError::Unavailable)?;
        let question = |id| Body::Inspect { id, query };
        queries.send(executor, &peer, question, timeout).await
    }

    /// Registers the initial session as the session with member `root`. Returns the token that is
    /// canceled when that member leaves.
    pub(crate) fn enlist(&self, root: RootId) -> CancellationToken {
        let mut members = self.members.lock().unpoisoned();
        members.entry(root).or_default().clone()
    }

    /// Maintains the sessions until the node is asked to stop.
    pub(crate) async fn run(self: Arc<Self>) {
        self.resume(Vec::new()).await;
    }

    /// Like [`run`](Self::run), but starts with the sessions of this relay's predecessor.
    pub(crate) async fn resume(self: Arc<Self>, restored: Vec<RestoredSession>) {
        let _end = EndOfSessions(&self);

        // A client's builder starts this check. A restored relay already knows its service.
        if self.below.is_some() && self.newest.borrow().is_none() {
            self.check_services_once_connected();
        }

        let mut tasks = TaskSet::default();
        let first = || Supervisor::first(&self, self.endpoints().to_vec(), self.phase.clone());
        if restored.is_empty() && !self.endpoints().is_empty() {
            tasks.spawn(first().run(None));
        }
        for session in restored {
            let supervisor = session.root.map_or_else(first, |root| {
                let endpoints = vec![session.peer.name.clone()];
                Supervisor::of_member(&self, root, endpoints, self.enlist(root))
            });
            tasks.spawn(supervisor.run(Some(session)));
        }
        if self.below.is_some() {
            tasks.spawn(super::lease_review::run(Arc::clone(&self.context)));
        }

        // This runs until the node is asked to stop.
        tokio::select! {
            () = self.follow_views(&mut tasks) => {}
            () = self.watch_services() => {}
        }

        // The supervisors disconnect on their own.
        tokio::select! {
            () = async { while tasks.join_next().await.is_some() {} } => {}
            () = self.watch_evictions() => {}
        }

        // Fail the pending requests, which would otherwise wait forever.
        if let Some(domain) = self.context.domain() {
            domain.shut_down();
        }
    }

    /// Asks each endpoint in turn until one returns a view of this node's lock service.
    async fn query_endpoints(&self) {
        for endpoint in self.endpoints().iter() {
            if let Ok(Some(view)) = tokio::time::timeout(ATTEMPT, self.view_at(endpoint)).await
                && self.on_view(None, endpoint, view) == ViewSource::OwnService
            {
                return;
            }
        }
    }

    /// Records that the node is closing, and returns the time of the first call. All waits for a
    /// broken connection count from that time, so that they do not add up.
    pub(crate) fn begin_close(&self) -> Instant {
        *self.closing_since.get_or_init(Instant::now)
    }

    /// Waits until every creditor has received this node's claims (reports of the credit that it
    /// holds). Waits for at most half the server's lease or [`SETTLE_MIN`], whichever is longer.
    /// Cancel safe.
    ///
    /// If a client exits without sending its claims while a server is down or has just joined, all
    /// other clients must wait for the server's full lease, even if this client's lease is shorter.
    pub(crate) async fn settle(&self) {
        // A view that replaces every member ends all sessions before the new ones exist.
        while !self.context.has_session() && self.is_dialing_new_member() {
            self.context.executor.pause(SETTLED_EVERY).await;
        }
        if self.context.is_settled() || !self.context.has_session() {
            return;
        }

        // A dead member is removed from the view after about a third of the lease.
        let view = self.context.domain().and_then(|domain| domain.view());
        let lease = view.map_or(Duration::ZERO, |view| view.lease().length());
        let timeout = SETTLE_MIN.max(lease / 2);
        let started = Instant::now();

        // Require two consecutive successful checks, because a new session briefly exists before
        // any claim is queued on it.
        let mut settled_checks = 0;
        while settled_checks < 2 && started.elapsed() < timeout {
            self.context.executor.pause(SETTLED_EVERY).await;
            let is_settled = self.context.is_settled();
            settled_checks = if is_settled { settled_checks + 1 } else { 0 };
        }
    }

    /// Returns `true` while the first attempt to open a session with some member is in flight. Such
    /// an attempt has a timeout.
    fn is_dialing_new_member(&self) -> bool {
        let members = self.members.lock().unpoisoned();
        let sessions = self.sessions();
        !self.context.stopping.is_cancelled()
            && !self.context.ended.is_cancelled()
            && members.keys().any(|root| !sessions.contains_key(root))
    }

    /// Keeps a client's domain alive until the client has reported all credit that it holds, even
    /// if the application drops the client earlier. Call this when the view changes or a connection
    /// breaks.
    pub(crate) fn stay_until_settled(self: &Arc<Self>) {
        // Relaxed: if the flag is already set, the task that set it is still waiting for the claims
        // to be sent.
        if self.endpoints().is_empty() || self.is_settling.swap(true, Ordering::Relaxed) {
            return;
        }

        // The task receives the domain only if it is dropped too early. A task that always held the
        // domain would also delay the disconnect of a client that has just settled.
        let (keeper, kept) = oneshot::channel();
        *self.context.keeper.lock().unpoisoned() = Some(keeper);
        let cluster = Arc::clone(self);
        self.context.executor.spawn(async move {
            cluster.settle().await;
            drop(kept);
            cluster.is_settling.store(false, Ordering::Relaxed);
        });
    }

    /// Waits until all sessions have been disconnected for as long as the next backoff pause.
    /// Cancel safe.
    async fn all_disconnected(&self, backoff: &mut Backoff) {
        let mut phase = self.phase.subscribe();
        loop {
            if phase.borrow().is_connected() {
                backoff.reset();
            }

            // This cannot fail, because `self` owns the sender.
            let _ = phase.wait_for(|phase| !phase.is_connected()).await;
            let reconnected = phase.wait_for(ClientPhase::is_connected);
            let reconnected = tokio::time::timeout(backoff.pause(), reconnected);
            if reconnected.await.is_err() {
                backoff.next_pause();
                return;
            }
        }
    }

    /// Maintains a session with each member of the newest view.
    async fn follow_views(self: &Arc<Self>, tasks: &mut TaskSet<()>) {
        let mut views = self.newest.subscribe();
        views.mark_changed();
        let mut backoff = Backoff::new(ASK_AFTER_MIN, ASK_AFTER_MAX);
        let mut deferred = Vec::new();
        loop {
            // Views normally arrive over a session. Without one, only the endpoints can reveal that
            // the members have been replaced.
            let may_ask = !self.endpoints().is_empty() && views.borrow().is_some();
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                () = self.context.stopping.cancelled() => return,
                () = self.startup.end.cancelled(), if !deferred.is_empty() => {}
                () = self.all_disconnected(&mut backoff), if may_ask => {
                    let mut newer = views.clone();
                    tokio::select! {
                        () = self.query_endpoints() => {}
                        _ = newer.changed() => {}
                        () = self.context.stopping.cancelled() => return,
                    }
                    continue;
                }
            }

            while tasks.try_join_next().is_some() {}
            let view = views.borrow_and_update().clone();
            if let Some(view) = view {
                deferred = self.defer_sessions(&view);
                self.adopt(&view);
                self.connect(&view, &deferred, tasks);
                self.stay_until_settled();
            }
        }
    }

    /// Returns `true` if a view has arrived that is not fully adopted yet.
    pub(crate) fn is_adopting(&self) -> bool {
        let newest = self.newest.borrow().as_ref().map(|view| view.epoch());
        newest.is_some_and(|epoch| self.context.node_state.has_to_adopt(epoch))
    }

    /// Returns the current endpoints.
    pub(crate) fn endpoints(&self) -> Arc<[String]> {
        self.endpoints.current()
    }

    /// Makes the domain claim its loans from their roots in `view`, and releases the packets that
    /// wait for the view.
    pub(crate) fn adopt(&self, view: &Arc<View>) {
        let Some(domain) = self.context.domain() else {
            return;
        };

        if domain.view().is_none() {
            self.warn_of_short_lease(view);
        }

        // Set the epoch first, so that later claims and requests carry the new epoch.
        self.context.node_state.enter_view(view);
        if Driver::of(&domain).adopt(view).is_some() {
            tracing::info!(target: LOG_TARGET, %view, "adopted a new cluster view");
            // Until a relay's next review, each moved loan limits the leases of all its debtors.
            self.context.lease_review.notify_one();
        }
        self.context.node_state.set_adopted(view.epoch());
    }

    /// Warns if this client's lease can expire before the cluster has replaced a crashed member.
    fn warn_of_short_lease(&self, view: &View) {
        let failover = LeaseTerms::wait(view.lease().member_length());
        if let Some(client) = self.context.client.get()
            && let Some(lease) = client.hello.lease
            && lease.saturating_sub(LeaseTerms::renew_every(lease)) < failover
            && !view.is_standalone()
        {
            tracing::warn!(target: LOG_TARGET, ?lease, ?failover, "this client's lease is too short to survive the crash of a member: use a longer lease, or shorten the servers' lease");
        }
    }

    /// Ends the sessions with the members that are not in `view`.
    fn end_sessions_outside(&self, view: &View) {
        let mut members = self.members.lock().unpoisoned();
        members.retain(|root, left| {
            let stays = view.has(*root);
            if !stays {
                left.cancel();
                self.forget(*root);
            }
            stays
        });
    }

    /// Ends the sessions with members that have left, and starts sessions with the new members that
    /// are not `deferred`.
    fn connect(self: &Arc<Self>, view: &View, deferred: &[RootId], tasks: &mut TaskSet<()>) {
        self.end_sessions_outside(view);

        let mut members = self.members.lock().unpoisoned();
        let is_only = view.members().len() == 1 && !self.endpoints().is_empty();
        for member in view.members() {
            let root = member.id();
            if deferred.contains(&root) {
                continue;
            }
            members.entry(root).or_insert_with(|| {
                let left = CancellationToken::new();
                // The advertised address of a sole member may be unreachable from here.
                let endpoints = if is_only {
                    self.endpoints().to_vec()
                } else {
                    vec![member.address.clone()]
                };
                let supervisor = Supervisor::of_member(self, root, endpoints, left.clone());
                tasks.spawn(supervisor.run(None));
                left
            });
        }
    }

    /// Subscribes to the newest view received.
    #[cfg(feature = "etcd")]
    pub(crate) fn newest(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.newest.subscribe()
    }

    pub(crate) const fn context(&self) -> &Arc<NodeContext> {
        &self.context
    }

    pub(crate) fn below(&self) -> Option<Arc<Server>> {
        self.below.clone()
    }
}

/// A guard that signals the end of the sessions to all waiters, even if the sessions ended because
/// their runtime shut down.
struct EndOfSessions<'a>(&'a ClusterSessions);

impl Drop for EndOfSessions<'_> {
    fn drop(&mut self) {
        if let Some(client) = self.0.context.client.get() {
            client.release_state_file(|| {
                if let Some(domain) = self.0.context.domain() {
                    Driver::of(&domain).return_values();
                }
                self.0.context.node_state.end_leases();
            });
        }
        self.0.phase.send_replace(ClientPhase::Closed);
        self.0.context.ended.cancel();
    }
}

/// Returns the borrower's overall connection state. The borrower counts as connected if any of its
/// sessions is.
fn overall(sessions: &BTreeMap<RootId, ClientPhase>) -> Option<ClientPhase> {
    let best = sessions.values().find(|phase| phase.is_connected());
    best.or_else(|| sessions.values().next()).cloned()
}
