//! The supervisor, which keeps a client or relay connected by opening one session after another.
//!
//! **Connections.** A session outlives its connections. The supervisor reconnects when a connection
//! breaks. It also reconnects after half a lease without incoming traffic, because a middlebox may
//! have dropped the connection. While a request is pending, it [checks](liveness) the connection
//! much sooner. One [`Backoff`] paces all attempts.
//!
//! **Sessions.** A new session starts only after the previous one is terminated, because opening a
//! session tells the server that the previous one was dropped. A session cannot continue if the
//! server has stopped or no longer knows it. The supervisor then opens the next session as soon as
//! no lock is held or the lease has expired. It also abandons a session if the server stays
//! unreachable for a while, provided that other endpoints exist and no lock is held.
//!
//! **Debtors.** A relay first waits for the debtors that use the session's credit ([`RelayWait`]).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rm_core::access::Identity;
use rm_core::driver::Driver;
use rm_core::id::{Boot, Incarnation, PeerId};
use rm_core::runtime::Host as _;
use rm_core::view::{RootId, View};
use rm_protocol::cluster::borrower::{
    BorrowerSession, Connectivity, CreditorKind, PAUSE_MAX, PAUSE_MIN, RelayWait,
};
use rm_protocol::session::packet::Welcome;
use rm_protocol::session::{DebtorConfig, DebtorSession, Session};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::events::ClientHandler;
use self::rotation::EndpointRotation;
use crate::context::NodeContext;
use crate::error::ConnectError;
use crate::peer::connection::PendingConnection;
use crate::peer::{Peer, WINDOW};
use crate::server::Server;
use crate::sys::backoff::Backoff;
use crate::sys::task::TaskSet;
use crate::transport::{Stream, Transport};
use crate::upstream::cluster_sessions::{ClusterSessions, Purpose};
use crate::upstream::renewal_hold::RenewalHold;

mod ending;
mod events;
mod liveness;
mod rotation;
mod strays;

const LOG_TARGET: &str = "rm_net::supervisor";

/// Timeout for one connection attempt, and for the server's `Welcome` packet that follows.
pub(crate) const ATTEMPT: Duration = Duration::from_secs(3);
/// How long the first of several endpoints may stay silent before the others are probed.
const HEAD_START: Duration = Duration::from_millis(400);
/// Maximum pause after a relay has refused a resumption. A load balancer may need many attempts to
/// choose the session's relay again.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_millis(250);

/// The connection state of a client.
#[derive(Clone, Debug)]
pub(crate) enum ClientPhase {
    /// The client has shut down.
    Closed,
    /// A session exists, and its lease was acknowledged.
    Connected { peer: PeerId, lease: Duration },
    /// No session is connected.
    Connecting {
        /// The most recent error.
        last: String,
        /// Set if no endpoint accepted the client and at least one refused it, so an immediate
        /// retry would not help.
        refused: Option<ConnectError>,
    },
}

impl ClientPhase {
    /// Returns the phase of a client that is connecting and has not been refused.
    pub(crate) fn connecting(last: impl Into<String>) -> Self {
        let (last, refused) = (last.into(), None);
        Self::Connecting { last, refused }
    }

    pub(crate) const fn is_connected(&self) -> bool {
        matches!(self, Self::Connected { .. })
    }

    /// Returns `true` if the connection attempt has a final result, so there is no need to keep
    /// waiting.
    pub(crate) fn is_decided(&self) -> bool {
        match self {
            Self::Closed | Self::Connected { .. } => true,
            Self::Connecting { refused, .. } => {
                refused.as_ref().is_some_and(|error| !error.may_pass())
            }
        }
    }
}

/// The result of a session, or of an attempt to open one.
struct SessionEnd {
    /// The session, if it has obtained a lease.
    established: Option<BorrowerSession>,
    /// The server's refusal, if any.
    refusal: Option<ConnectError>,
    /// The view of a standalone server that may be a stray.
    unconfirmed: Option<Arc<View>>,
}

/// The result of trying one endpoint.
enum Attempt {
    Ended(SessionEnd),
    /// The endpoint to try next has already answered, so no pause is needed.
    Answered,
    /// The node is stopping or handing over.
    Stopped,
}

/// The reason why no connection was made.
struct DialFailure {
    /// A human-readable description.
    why: String,
    /// The server's refusal, if any.
    refusal: Option<ConnectError>,
}

/// One run of a creditor's process.
#[derive(PartialEq, Eq)]
struct CreditorProcess {
    name: Vec<u8>,
    boot: Boot,
}

/// A session with a creditor that this relay has taken over from its predecessor.
pub(crate) struct RestoredSession {
    pub(crate) peer: Arc<Peer>,
    pub(crate) welcome: Welcome,
    /// The member at the other end, if the relay has a view.
    pub(crate) root: Option<RootId>,
}

/// A supervisor, which keeps one client connected.
pub(crate) struct Supervisor {
    context: Arc<NodeContext>,
    endpoints: Vec<String>,
    phase: watch::Sender<ClientPhase>,
    /// The last session's creditor.
    creditor: Option<CreditorProcess>,
    /// For a relay, the server that lends the borrowed credit to the relay's clients and answers
    /// queries.
    server: Option<Arc<Server>>,
    cluster: Arc<ClusterSessions>,
    /// A switch with which this supervisor suspends lease renewals for a relay's debtors.
    renewals: RenewalHold,
    /// The cluster member that this supervisor connects to. If `None`, it connects to whichever
    /// endpoint responds.
    member: Option<SupervisedMember>,
    /// The task that withdraws the prefetches of an abandoned first session.
    withdrawal: TaskSet<()>,
}

/// The cluster member that a supervisor connects to.
#[derive(Clone, Debug)]
struct SupervisedMember {
    root: RootId,
    /// Canceled when the member leaves the view.
    left: CancellationToken,
}

impl Supervisor {
    /// Creates a borrower's initial supervisor, which connects to whichever endpoint responds. If
    /// that server is a cluster member, the supervisor connects only to that member from then on.
    pub(crate) fn first(
        cluster: &Arc<ClusterSessions>,
        endpoints: Vec<String>,
        phase: watch::Sender<ClientPhase>,
    ) -> Self {
        Self {
            context: Arc::clone(cluster.context()),
            endpoints,
            phase,
            creditor: None,
            server: cluster.below(),
            renewals: RenewalHold::new(cluster.context()),
            cluster: Arc::clone(cluster),
            member: None,
            withdrawal: TaskSet::default(),
        }
    }

    /// Creates a supervisor for one member, which runs until the member leaves.
    pub(crate) fn of_member(
        cluster: &Arc<ClusterSessions>,
        root: RootId,
        endpoints: Vec<String>,
        left: CancellationToken,
    ) -> Self {
        let member = Some(SupervisedMember { root, left });
        Self {
            member,
            ..Self::first(cluster, endpoints, own_phase())
        }
    }

    /// Runs until the client is closed or dropped, or the member has left. Continues the `restored`
    /// session before it opens one.
    pub(crate) async fn run(mut self, restored: Option<RestoredSession>) {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        if let Some(RestoredSession { peer, welcome, .. }) = restored {
            let handler = ClientHandler::new(&mut self, &peer, &peer.name).restored(welcome);
            let end = self.run_session(&peer, None, handler, &mut backoff).await;
            self.pause_after(end.established, &mut backoff).await;
        }

        let mut is_first = self.member.is_none();
        if is_first {
            self.cluster.begin_startup();
        }

        let mut rotation = EndpointRotation::default();
        let mut unreachable_since = Some(self.context.now());
        while !self.context.stopping.is_cancelled() && !self.has_left() {
            let is_first = std::mem::take(&mut is_first);
            let end = match self.attempt(&mut rotation, is_first, &mut backoff).await {
                Attempt::Ended(end) => end,
                Attempt::Answered => continue,
                Attempt::Stopped => break,
            };

            // Each outage causes at most one warning, and starts with a short pause.
            if end.established.is_none() {
                unreachable_since.take_if(|since| self.warn_if_cut_off(*since));
                if let Some(refusal) = end.refusal {
                    rotation.on_refusal(refusal);
                }
            } else {
                unreachable_since = Some(self.context.now());
                rotation.on_established();
                backoff.reset();
            }

            if let Some(refusal) = rotation.take_refusal(&self.endpoints) {
                let last = refusal.to_string();
                let refused = Some(refusal);
                self.publish_phase(ClientPhase::Connecting { last, refused });
            }
            self.pause_after(end.established, &mut backoff).await;
        }
        self.finish().await;
    }

    /// Connects to the next endpoint, and runs one session there.
    async fn attempt(
        &mut self,
        rotation: &mut EndpointRotation,
        is_first: bool,
        backoff: &mut Backoff,
    ) -> Attempt {
        self.update_endpoints();

        let endpoint = rotation.advance(&self.endpoints);
        let mut overtaken = pin!(self.overtaken(is_first));
        let dialed = tokio::select! {
            dialed = self.dial(&endpoint, Purpose::NewSession) => dialed,
            index = &mut overtaken => {
                rotation.skip_to(index);
                return Attempt::Answered;
            }
            () = self.context.stopping.cancelled() => return Attempt::Stopped,
        };
        let stream = match dialed {
            // A new session would end the one that the relay's successor is to continue.
            Ok(_) if self.context.node_state.is_handing_over() => return Attempt::Stopped,
            Ok(stream) => stream,
            Err(DialFailure { why, refusal }) => {
                self.report_failure(why);
                return Attempt::Ended(SessionEnd {
                    established: None,
                    refusal,
                    unconfirmed: None,
                });
            }
        };

        // Check for a stop after adding the peer, because a dropped client disconnects only the
        // peers that were in the table.
        let peer = self.next_peer(&endpoint);
        let first = self.pending(stream);
        self.context.peers.add(&peer);
        if self.context.stopping.is_cancelled() {
            self.context.peers.remove(peer.id);
            return Attempt::Stopped;
        }

        // A hung server still accepts connections. Another endpoint can therefore overtake this one
        // until the session has a lease.
        let handler = ClientHandler::new(self, &peer, &endpoint);
        let end = {
            let mut session = pin!(self.run_session(&peer, Some(first), handler, backoff));
            tokio::select! {
                end = &mut session => end,
                index = overtaken => {
                    if peer.lease().is_none() {
                        rotation.skip_to(index);
                        peer.bye("another server answered first", |_| {});
                        peer.hang_up();
                    }
                    session.await
                }
            }
        };
        self.check_standalone(&endpoint, end, rotation).await
    }

    fn update_endpoints(&mut self) {
        if let Some(root) = self.root() {
            return self.cluster.update_endpoints(root, &mut self.endpoints);
        }

        // An agent may start after its clients. The first session ends the search.
        if self.creditor.is_none()
            && let Some(endpoints) = self.cluster.rediscover()
        {
            self.endpoints = endpoints;
        }
    }

    /// Returns the member that this supervisor connects to, if any.
    fn root(&self) -> Option<RootId> {
        self.member.as_ref().map(|member| member.root)
    }

    async fn finish(self) {
        let root = self.root();
        self.cluster.forget_refusals(root);
        self.withdrawal.join_all().await;
    }

    /// Completes with the index of a responsive endpoint if the very first attempt is slow, so that
    /// a member that hangs or is switched off does not use up a short connection timeout.
    fn overtaken(&self, is_first: bool) -> impl Future<Output = usize> + use<> {
        let cluster = Arc::clone(&self.cluster);
        async move {
            if is_first {
                tokio::time::sleep(HEAD_START).await;

                // A relay's sessions with its own debtors do not count.
                let is_upstream = |peer: &Arc<Peer>| !peer.is_creditor() && peer.can_resume();
                if !cluster.context().peers.all().iter().any(is_upstream) {
                    return cluster.responsive_endpoint().await;
                }
            }
            std::future::pending().await
        }
    }

    /// Waits until the next session may be opened, or until the node is asked to stop.
    async fn pause_after(&self, ended: Option<BorrowerSession>, backoff: &mut Backoff) {
        let paused = async {
            if let Some(proxy) = self.context.proxy() {
                // The next session would free the credit of the proxy's callers.
                proxy.all_ended().await;
            }

            let now = self.context.now();
            let next_at = ended.map_or(now, |session| session.next_session_at(now));
            if next_at == now {
                return tokio::time::sleep(backoff.next_pause()).await;
            }

            // The runtime's clock may run faster than the lease clock.
            backoff.continue_after(next_at.since(now));
            while self.context.now() < next_at {
                tokio::time::sleep(next_at.since(self.context.now())).await;
            }
        };
        self.context.stopping.run_until_cancelled(paused).await;
    }

    /// Makes one connection attempt, and records a refusal for operators.
    async fn dial(&self, endpoint: &str, purpose: Purpose) -> Result<Stream, DialFailure> {
        let root = self.root();
        if let Some(conflict) = self.cluster.conflict() {
            self.cluster.on_refusal(root, endpoint, conflict.clone());
            let why = conflict.to_string();
            return Err(DialFailure { why, refusal: None });
        }

        let dialed = tokio::time::timeout(ATTEMPT, self.cluster.dial(endpoint, purpose)).await;
        let (why, refusal) = match dialed {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => (error.to_string(), error.decided(endpoint)),
            Err(_) => (Transport::describe_timeout(endpoint, ATTEMPT), None),
        };

        match refusal.clone() {
            Some(refusal) => self.cluster.on_refusal(root, endpoint, refusal),
            None => self.cluster.on_unreachable(endpoint),
        }
        Err(DialFailure { why, refusal })
    }

    /// Offers the session a new connection whenever it has none. Never returns.
    async fn redial(
        &self,
        peer: &Peer,
        connectivity: &watch::Sender<Connectivity>,
        backoff: &mut Backoff,
    ) {
        let endpoint = &peer.name;
        let mut states = connectivity.subscribe();
        let is_broken = |state: &Connectivity| matches!(state, Connectivity::Broken(_));
        loop {
            // This cannot fail, because the sender outlives this call.
            let _ = states.wait_for(is_broken).await;

            // Reset the backoff. Only an established session can break, so the previous attempt
            // succeeded.
            backoff.reset();
            while is_broken(&states.borrow()) {
                let mut pause = backoff.next_pause();
                if states.borrow().was_refused() {
                    pause = pause.min(PAUSE_AFTER_REFUSAL);
                }
                tokio::time::sleep(pause).await;

                match self.dial(endpoint, Purpose::Resumption).await {
                    Ok(stream) if connectivity.send_if_modified(Connectivity::on_dialed) => {
                        // The session's task sends the `Hello`. Wait for its result before dialing
                        // again.
                        peer.offer(self.pending(stream));
                        let _ = states
                            .wait_for(|state| !matches!(state, Connectivity::Resuming(_)))
                            .await;
                        if is_broken(&states.borrow()) {
                            // The address may lead to another member of the cluster.
                            Transport::avoid_last_route(endpoint);
                        }
                    }
                    Ok(_) => {}
                    Err(DialFailure { why: error, .. }) => {
                        tracing::debug!(target: LOG_TARGET, endpoint, error, "no connection")
                    }
                }
            }
        }
    }

    fn pending(&self, stream: Stream) -> PendingConnection {
        if let Some(client) = self.context.client.get() {
            stream.offer_exit_proof(&client.exit_proof);
        }
        PendingConnection::dialed(&self.context.self_connections, stream)
    }

    /// Creates the `Peer` for the next session, using the endpoint as its name.
    fn next_peer(&self, endpoint: &str) -> Arc<Peer> {
        let context = &self.context;
        let borrower = &context.node_state.borrower;
        let config = DebtorConfig {
            name: context.name.clone().into_bytes(),
            boot: context.incarnation.boot,
            ticket: context.ticket,
            session: borrower.next_number(),
            reg: self.member.as_ref().map_or(0, |member| member.root.reg),
            capitals: context
                .domain()
                .map_or_else(Vec::new, |domain| Driver::of(&domain).capitals()),
            window: WINDOW,
            patience: ATTEMPT,
        };

        let mut session = DebtorSession::connect(context.now(), config);
        if let Some(client) = context.client.get() {
            session = session.with_options(client.hello.clone());
        }
        if self.server.is_some() || context.proxy().is_some() {
            session = session.for_relay();
        } else if let (Some(_), Some(domain)) = (context.client.get(), context.domain()) {
            session = borrower.with_prefetches(session, self.root(), &domain);
        }

        let id = context.peers.fresh_id();
        Peer::new(
            &context.node_state,
            id,
            Incarnation::default(),
            endpoint.to_owned(),
            Identity::anonymous(),
            Session::Debtor(session),
        )
    }

    /// Returns `true` if this supervisor's member has left the cluster, so that nothing depends on
    /// its sessions.
    fn has_left(&self) -> bool {
        let left = self.member.as_ref().map(|member| &member.left);
        left.is_some_and(CancellationToken::is_cancelled)
    }

    /// Publishes the new connection state and returns the previous one.
    fn publish_phase(&self, phase: ClientPhase) -> ClientPhase {
        publish_phase(&self.phase, &self.cluster, self.member.as_ref(), phase)
    }

    fn report_failure(&self, text: String) {
        let former = self.publish_phase(ClientPhase::connecting(&text));
        // Log only when the error changes, because connecting is retried many times per minute.
        if !matches!(former, ClientPhase::Connecting { last, .. } if last == text) {
            tracing::info!(
                target: LOG_TARGET,
                endpoints = ?self.endpoints,
                why = text,
                outage = true,
                "no connection"
            );
        }
    }

    /// Runs one session until it is terminated, and until no debtor uses its credit.
    async fn run_session(
        &mut self,
        peer: &Arc<Peer>,
        first: Option<PendingConnection>,
        mut handler: ClientHandler,
        backoff: &mut Backoff,
    ) -> SessionEnd {
        let connectivity = handler.connectivity.clone();
        let left = handler.left.subscribe();
        let ends = first.as_ref().and_then(|first| first.stream.ends());

        // Only the first two branches complete. The others support the session while it runs.
        let mut wait = RelayWait::Lending;
        tokio::select! {
            biased;
            () = peer.run(first, &mut handler) => {}
            () = has_left(left.clone()) => {}
            () = self.redial(peer, &connectivity, backoff) => {}
            () = self.check_while_waiting(peer) => {}
            () = self.cluster.present_renewed_certificates(&peer.name) => {}
            () = self.watch(peer, connectivity.subscribe(), left, &mut wait) => {}
        }

        self.context.peers.remove(peer.id);
        self.context.queries.on_session_end(peer.id);
        if let Some((_, socket)) = ends
            && let Some(withdrawal) = self.cluster.withdrawal(peer, socket)
        {
            self.withdrawal.spawn(withdrawal);
        }

        self.become_member(&handler);

        // A relay's next session would free the credit that its debtors may still be using.
        if self.has_left() {
            // The member has left the cluster, so there is no longer a reason to suspend the
            // debtors' lease renewals.
            self.renewals.allow();
        } else if handler.is_established() {
            let creditor = match self.member {
                Some(_) => CreditorKind::Root,
                None => CreditorKind::Relay,
            };
            let debtors = wait.before_next_session(creditor, &self.renewals);
            let have_left = async {
                for debtor in debtors {
                    debtor.over.cancelled().await;
                }
            };
            self.renewals.answer_pending();
            tokio::select! {
                () = have_left => {
                    // No debtor holds credit from this member anymore, so resume renewals. Other
                    // members may still lend.
                    if self.member.is_some() {
                        self.renewals.allow();
                    }
                }
                () = self.context.stopping.cancelled() => {}
            }
        }
        self.creditor = handler.creditor;
        SessionEnd {
            established: peer.lease().is_some().then(|| peer.borrower.clone()),
            refusal: handler.refused,
            unconfirmed: handler.unconfirmed,
        }
    }

    /// If the initial session turned out to be with a cluster member, binds all later sessions to
    /// that member.
    fn become_member(&mut self, handler: &ClientHandler) {
        if self.member.is_none() && handler.member.is_some() {
            self.member.clone_from(&handler.member);
            self.phase = handler.phase.clone();
        }
    }
}

/// Publishes a session's new connection state and returns the previous one.
fn publish_phase(
    own: &watch::Sender<ClientPhase>,
    cluster: &ClusterSessions,
    member: Option<&SupervisedMember>,
    phase: ClientPhase,
) -> ClientPhase {
    if let Some(SupervisedMember { root, left }) = member {
        cluster.note(*root, left, phase.clone());
    }
    own.send_replace(phase)
}

/// Creates the channel that publishes the connection state for one member. The initial state is
/// `Connecting`.
fn own_phase() -> watch::Sender<ClientPhase> {
    watch::Sender::new(ClientPhase::connecting("no connection yet"))
}

/// Waits until the session's member has left. Never completes if the session is not with a member.
async fn has_left(mut left: watch::Receiver<Option<CancellationToken>>) {
    let token = match left.wait_for(Option::is_some).await {
        Ok(token) => token.clone(),
        Err(_) => None,
    };
    match token {
        Some(token) => token.cancelled().await,
        None => core::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
