//! The supervisor, which keeps a client connected, or a node in the middle of a tree: one session after the other.
//!
//! **Connections.** A session outlives its connections. Where one breaks, the supervisor makes another; so it does where nothing
//! is heard for half a lease, since a middlebox may have forgotten the connection. One [`Backoff`] paces all attempts.
//!
//! **Sessions.** The next session begins when the one before is void, since opening
//! it tells the server that the former was dropped. So where a session cannot go on, because the server stopped or
//! knows nothing of it, a wait follows until what is held is released or its deadline has passed; where nothing is held,
//! the next session is opened at once. A session whose server is not there is given up in the same way if there are
//! other endpoints, after a while and if nothing is held.
//!
//! **Debtors.** A node in the middle lends what it has borrowed. When its session cannot go on, or it is to stop, it lets
//! its debtors go at once, and promises nothing to new ones. Neither is a session ended before its deadline, nor is the
//! next one opened, until none of these debtors trusts anything: either would free what they still use. A connection
//! that breaks is nothing to them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rm_core::access::Identity;
use rm_core::error::LostReason;
use rm_core::id::{Boot, Party, PeerId};
use rm_core::runtime::Host as _;
use rm_core::session::{DebtorConfig, DebtorSession, Session, SessionEffect};
use rm_core::view::RootId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::connectivity::Connectivity;
use self::events::ClientHandler;
use crate::context::NodeContext;
use crate::error::ConnectError;
use crate::peer::connection::PendingConnection;
use crate::peer::{Peer, WINDOW};
use crate::server::Server;
use crate::sys::backoff::Backoff;
use crate::transport::Stream;
use crate::upstream::cluster_sessions::ClusterSessions;
use crate::upstream::renewal_hold::{DismissedDebtors, RenewalHold};

mod connectivity;
mod events;

const LOG_TARGET: &str = "rm_net::supervisor";

/// One attempt at a connection, and the wait for a welcome.
pub(crate) const ATTEMPT: Duration = Duration::from_secs(3);
/// The first pause between attempts; each further one is twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// After a lease ran out: opening the next session tells the server that the former was dropped, upon which it
/// lends again. What a lost holder set in motion, such as the end of a process, is given so long to happen.
const AFTERMATH: Duration = Duration::from_millis(250);
/// While a session cannot go on and locks are held, the client looks this often whether they still are.
const LOOK: Duration = Duration::from_millis(100);
/// A server that could not be reached for so long is given up, if there are others and nothing is held.
const FRUITLESS_MAX: Duration = Duration::from_secs(1);
/// A client that is to stop while its connection is broken waits so long for another one, if the server has not heard all
/// that was written here.
const LAST_CALL: Duration = Duration::from_secs(5);

/// The phase of a client.
#[derive(Clone, Debug)]
pub(crate) enum ClientPhase {
    /// It is over.
    Closed,
    /// There is a session, and its lease was acknowledged.
    Connected { peer: PeerId, lease: Duration },
    /// There is none.
    Connecting {
        /// What went wrong last.
        last: String,
        /// Of all endpoints none was willing, and one refused: trying again at once is of no use.
        refused: Option<ConnectError>,
    },
}

impl ClientPhase {
    /// Returns whether there is no use in waiting for another one.
    pub(crate) fn is_decided(&self) -> bool {
        match self {
            Self::Closed | Self::Connected { .. } => true,
            Self::Connecting { refused, .. } => {
                refused.as_ref().is_some_and(|error| !error.may_pass())
            }
        }
    }
}

/// The outcome of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionOutcome {
    /// Its lease ran out.
    Expired,
    /// It was established, and ended otherwise.
    Established,
    /// It ended before its first lease.
    NeverEstablished,
}

/// A supervisor, which keeps one client connected.
pub(crate) struct Supervisor {
    context: Arc<NodeContext>,
    endpoints: Vec<String>,
    phase: watch::Sender<ClientPhase>,
    /// Sessions so far.
    sessions: u64,
    /// The creditor of the last session, and its run.
    creditor: Option<(Vec<u8>, Boot)>,
    /// What a node in the middle lends by, and answers questions by.
    server: Option<Arc<Server>>,
    cluster: Arc<ClusterSessions>,
    /// What it has to say on what a node in the middle promises.
    renewals: RenewalHold,
    /// The member of a view with which its sessions are; without one, with whoever answers.
    member: Option<SupervisedMember>,
}

/// A member whose sessions a supervisor keeps.
#[derive(Clone, Debug)]
struct SupervisedMember {
    root: RootId,
    /// It is a member no more.
    left: CancellationToken,
}

impl Supervisor {
    /// The first of a borrower: with whoever answers at one of these addresses. If that is a member of a view, it becomes
    /// the one of that member.
    pub(crate) fn first(
        cluster: &Arc<ClusterSessions>,
        endpoints: Vec<String>,
        phase: watch::Sender<ClientPhase>,
    ) -> Self {
        Self {
            context: Arc::clone(cluster.context()),
            endpoints,
            phase,
            sessions: 0,
            creditor: None,
            server: cluster.below(),
            renewals: RenewalHold::new(cluster.context()),
            cluster: Arc::clone(cluster),
            member: None,
        }
    }

    /// The one of a member, until that has left.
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

    /// Runs until the client is closed, or nobody uses it, or the member has left.
    pub(crate) async fn run(mut self) {
        let stopping = self.context.stopping.clone();
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut turn = 0;
        // By the first endpoint that refused in this round.
        let mut refused = None;
        while !stopping.is_cancelled() && !self.has_left() {
            let endpoint = self.endpoints[turn % self.endpoints.len()].clone();
            turn += 1;
            let dialled = tokio::select! {
                dialled = self.dial(&endpoint) => dialled,
                () = stopping.cancelled() => break,
            };
            let (outcome, refusal) = match dialled {
                Ok(stream) => self.session(stream, &endpoint, &mut backoff).await,
                Err((why, refusal)) => {
                    self.note(why);
                    (SessionOutcome::NeverEstablished, refusal)
                }
            };
            if outcome == SessionOutcome::NeverEstablished {
                refused = weightier(refused, refusal);
            } else {
                refused = None;
                backoff.reset();
            }
            // Not before all were asked: where one refuses, another may be willing.
            if turn % self.endpoints.len() == 0
                && let Some(refused) = refused.take()
            {
                self.set(ClientPhase::Connecting {
                    last: refused.to_string(),
                    refused: Some(refused),
                });
            }
            let pause = match outcome {
                SessionOutcome::Expired => {
                    backoff.go_on_after(AFTERMATH);
                    AFTERMATH
                }
                SessionOutcome::Established | SessionOutcome::NeverEstablished => {
                    backoff.next_pause()
                }
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = stopping.cancelled() => {}
            }
        }
    }

    /// Makes one connection. The error has the reason for people, and the refusal if there was one.
    async fn dial(&self, endpoint: &str) -> Result<Stream, (String, Option<ConnectError>)> {
        match tokio::time::timeout(ATTEMPT, self.cluster.transport().dial(endpoint)).await {
            Ok(dialled) => dialled.map_err(|error| (error.to_string(), error.decided(endpoint))),
            Err(_) => Err((format!("no answer within {ATTEMPT:?}"), None)),
        }
    }

    /// Offers the session another connection whenever it has none. Never ends.
    async fn redial(
        &self,
        peer: &Peer,
        connectivity: &watch::Sender<Connectivity>,
        backoff: &mut Backoff,
    ) {
        let endpoint = &peer.name;
        let mut seen = connectivity.subscribe();
        loop {
            // The sender is ours: it does not go away.
            let _ = seen
                .wait_for(|now| matches!(now, Connectivity::Broken(_)))
                .await;
            // Only a session that was welcomed can break: the attempt before was a success.
            backoff.reset();
            while matches!(*seen.borrow(), Connectivity::Broken(_)) {
                tokio::time::sleep(backoff.next_pause()).await;
                match self.dial(endpoint).await {
                    Ok(stream) if connectivity.send_if_modified(Connectivity::on_dialled) => {
                        peer.offer(self.pending(stream));
                        let _ = seen
                            .wait_for(|now| !matches!(now, Connectivity::Calling(_)))
                            .await;
                    }
                    Ok(_) => {}
                    Err((error, _)) => {
                        tracing::debug!(target: LOG_TARGET, endpoint, error, "no connection")
                    }
                }
            }
        }
    }

    fn pending(&self, stream: Stream) -> PendingConnection {
        PendingConnection::dialled(&self.context.self_connections, stream)
    }

    /// Makes the next session, which is named after its endpoint.
    fn next_peer(&mut self, endpoint: &str) -> Arc<Peer> {
        self.sessions += 1;
        let context = &self.context;
        let config = DebtorConfig {
            name: context.name.clone().into_bytes(),
            boot: context.party.boot,
            ticket: context.ticket,
            session: self.sessions,
            reg: self.member.as_ref().map_or(0, |member| member.root.reg),
            capitals: context
                .domain()
                .map_or_else(Vec::new, |domain| domain.capitals()),
            window: WINDOW,
            patience: ATTEMPT,
        };
        let session = Session::Debtor(DebtorSession::connect(context.now(), config));
        let id = context.peers.fresh_id();
        let known = (endpoint.to_owned(), Identity::anonymous());
        Peer::new(&context.standing, id, Party::default(), known, session)
    }

    /// Returns whether this supervisor works for a member that has left the cluster: nothing rests on its sessions.
    fn has_left(&self) -> bool {
        let left = self.member.as_ref().map(|member| &member.left);
        left.is_some_and(CancellationToken::is_cancelled)
    }

    /// Publishes how it stands, for whoever asks.
    fn set(&self, phase: ClientPhase) -> ClientPhase {
        set(&self.phase, &self.cluster, self.member.as_ref(), phase)
    }

    fn note(&self, last: String) {
        let text = last.clone();
        let former = self.set(ClientPhase::Connecting {
            last,
            refused: None,
        });
        // Once for each time that something else goes wrong: it is tried many times a minute.
        if !matches!(former, ClientPhase::Connecting { last, .. } if last == text) {
            tracing::info!(target: LOG_TARGET, endpoints = ?self.endpoints, why = text, "no connection");
        }
    }

    /// One session, until it is void: what became of it, and why the server refused, if it did.
    async fn session(
        &mut self,
        stream: Stream,
        endpoint: &str,
        backoff: &mut Backoff,
    ) -> (SessionOutcome, Option<ConnectError>) {
        let peer = self.next_peer(endpoint);
        let mut events = ClientHandler::new(self, &peer, endpoint);
        let (connectivity, left) = (events.connectivity.clone(), events.left.subscribe());
        let mut departure = None;
        self.context.peers.add(&peer);
        tokio::select! {
            biased;
            () = peer.run(self.pending(stream), &mut events) => {}
            () = has_left(left.clone()) => {}
            () = self.redial(&peer, &connectivity, backoff) => {}
            () = self.watch(&peer, connectivity.subscribe(), left, &mut departure) => {}
        }
        self.context.peers.remove(peer.id);
        self.become_member(&events);
        if self.has_left() {
            // Debtors that were to go for its sake need not any more.
            self.renewals.allow();
        } else if events.outcome != SessionOutcome::NeverEstablished {
            let departure = departure.unwrap_or_else(|| self.renewals.let_debtors_go());
            tokio::select! {
                () = departure.over() => {
                    // Nobody below has anything of that member any more, and it is not the only one.
                    if self.member.is_some() {
                        self.renewals.allow();
                    }
                }
                () = self.context.stopping.cancelled() => {}
            }
        }
        self.creditor = events.creditor;
        (events.outcome, events.refused)
    }

    /// The first session turned out to be that with a member, and so are all that follow.
    fn become_member(&mut self, events: &ClientHandler) {
        if self.member.is_none() && events.member.is_some() {
            self.member.clone_from(&events.member);
            self.phase = events.phase.clone();
            if let Some(address) = self.cluster.address(events.member.as_ref().map(|m| m.root)) {
                self.endpoints = vec![address];
            }
        }
    }

    /// Ends a session that is of no more use: when told to stop, and when it cannot go on and nothing is held. Either
    /// way debtors go first. `departure` has those that were told to. Never ends.
    async fn watch(
        &self,
        peer: &Peer,
        mut seen: watch::Receiver<Connectivity>,
        left: watch::Receiver<Option<CancellationToken>>,
        departure: &mut Option<DismissedDebtors>,
    ) {
        let mut told: Option<Instant> = None;
        loop {
            tokio::select! {
                () = self.context.stopping.cancelled(), if told.is_none() => told = Some(Instant::now()),
                () = look_again(&mut seen, told.is_some() || departure.is_some()) => {}
            }
            let (connectivity, is_member) = (*seen.borrow(), left.borrow().is_some());
            if told.is_none() && !self.gives_up(connectivity, is_member) {
                // It goes on after all. Those who were let go come back.
                if departure.take().is_some() {
                    self.renewals.allow();
                }
                continue;
            }
            let departure = departure.get_or_insert_with(|| self.renewals.let_debtors_go());
            if !departure.is_over() {
                continue;
            }
            let is_held = || {
                let domain = self.context.domain();
                domain.is_some_and(|domain| domain.is_held_over(peer.id))
            };
            if let Some(told) = told {
                self.context.leaving.cancel();
                if told.elapsed() < LAST_CALL && self.waits_to_be_heard(peer, connectivity) {
                    continue;
                }
                self.end(peer, "the client is done");
            } else if !is_held() {
                self.end(peer, "the session cannot go on, and nothing was held");
            }
        }
    }

    /// Returns whether the session is of no more use, as soon as nothing is held.
    fn gives_up(&self, connectivity: Connectivity, is_member: bool) -> bool {
        // The other addresses are those of other members, unless all lead to one.
        let elsewhere = self.endpoints.len() > 1 && !(is_member && self.cluster.has_many());
        connectivity == Connectivity::Over
            || (elsewhere && connectivity.broken_for() >= Some(FRUITLESS_MAX))
    }

    /// Returns whether the connection is broken, so that a goodbye would leave behind what was written here.
    fn waits_to_be_heard(&self, peer: &Peer, connectivity: Connectivity) -> bool {
        connectivity.broken_for().is_some() && {
            self.return_values();
            peer.has_unheard()
        }
    }

    fn return_values(&self) {
        if let Some(domain) = self.context.domain() {
            domain.return_values();
        }
    }

    fn end(&self, peer: &Peer, reason: &str) {
        self.return_values();
        peer.bye(reason, |effect| {
            if let SessionEffect::Void(_) = effect
                && let Some(domain) = self.context.domain()
            {
                domain.on_creditor_down(peer.id, LostReason::SessionEnded);
            }
        });
    }
}

/// Returns the refusal that counts of two: the first, unless only the other one is for good.
fn weightier(one: Option<ConnectError>, other: Option<ConnectError>) -> Option<ConnectError> {
    match one {
        Some(one) if one.may_pass() => other.filter(|other| !other.may_pass()).or(Some(one)),
        one => one.or(other),
    }
}

/// Waits until a session is to be looked at again: not while it is connected, unless it is to end.
async fn look_again(seen: &mut watch::Receiver<Connectivity>, is_ending: bool) {
    if !is_ending {
        // The sender outlives the session.
        let _ = seen.wait_for(|now| *now != Connectivity::Connected).await;
    }
    tokio::time::sleep(LOOK).await;
}

/// Publishes how a session stands, for whoever asks.
fn set(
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

/// Makes the channel that tells how the sessions with one member stand. It begins as `Connecting`.
fn own_phase() -> watch::Sender<ClientPhase> {
    let last = "no connection yet".into();
    let refused = None;
    watch::Sender::new(ClientPhase::Connecting { last, refused })
}

/// Waits until the member whose session it is has left, if it is one's.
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
