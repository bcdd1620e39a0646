//! The I/O driver for one session. A session may use several connections in succession.
//!
//! **Reading and writing.** A thread that has just queued a message writes it directly, without a
//! task switch, as long as the socket accepts it. A writer task sends the remainder. The writer
//! task also takes over when many items are in flight or about to be queued, because batching then
//! matters more than latency. One task reads. It processes all packets from one read, and then
//! writes the responses together.
//!
//! **Connections.** One task runs the session from its first connection until it ends. If the
//! connection breaks, the task waits for the accepting or dialing code to hand over another
//! ([`Peer::offer`]). The newest connection replaces the current one. Unacknowledged messages from
//! a broken connection are resent over the next one.
//!
//! **Locks.** `queue` may take the session lock while a resource lock is held. The session lock may
//! also be taken while the output or inbox lock is held. A resource lock is never taken while any
//! of those is held, and no lock is held across `.await`.
//!
//! **Ordering.** Only the session's own task delivers its messages and events, except that a
//! [`direct_reader`] may deliver messages while that task waits. As a result, nothing is delivered
//! after the session has ended, and nothing from one connection is delivered after something from
//! the next. To end a session, other tasks ask the session's task ([`Peer::supersede`]).
//!
//! **Fairness.** If a peer sends continuously, the task yields to timers and other tasks after a
//! bounded number of reads or a bounded time. [Renewals](renewals) do not depend on the task.
//!
//! **Bounds.** The session's window limits the data queued for a peer that is disconnected or not
//! reading, and queued messages are merged. If the window still overflows, the session ends and its
//! credit is reclaimed when the lease expires. The session also limits the queued out-of-band
//! packets. At most one offered connection is pending at a time.

use std::io;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock, RwLock};

use rm_core::access::Identity;
use rm_core::id::{Incarnation, PeerId};
use rm_core::item::Item;
use rm_core::message::Message;
use rm_core::runtime::{LeaseDeadline, Quota};
use rm_core::sync::{Mutex, MutexGuard};
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use rm_protocol::cluster::borrower::BorrowerSession;
use rm_protocol::session::packet::{Body, Packet};
use rm_protocol::session::{DebtorSession, Queued, Session, SessionEffects, Window, WindowFull};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::handoff::Signal;
use crate::handoff::read_ahead::SessionState;
use crate::handoff::writers::ResponseBatch;
use crate::peer::connection::{Connection, PendingConnection};
use crate::peer::direct_reader::DirectReader;
use crate::peer::node_state::SharedNodeState;
use crate::sys::clock::read_lease_clock;

mod closing;
pub(crate) mod connection;
pub(crate) mod connection_limiter;
pub(crate) mod direct_reader;
mod ending;
mod inbox;
pub(crate) mod node_state;
mod reading;
mod renewals;
pub(crate) mod role;
pub(crate) mod self_connections;
mod sent_requests;
mod session_task;
mod timer;
mod writer;

pub(crate) use self::closing::DISCONNECT_MAX;

/// Limit on the data that may await a peer's acknowledgment. Exceeding it means that the peer is
/// not reading and that the queued messages cannot be merged. The window is large enough to hold
/// grants, including their values, for all of a session's waiting requests.
pub(crate) const WINDOW: Window = Window {
    items: 1 << 20,
    bytes: 512 << 20,
};

/// Maximum number of queries from one peer that are processed concurrently. Further queries are
/// dropped and time out at the sender.
const QUERIES_MAX: usize = 16;

impl Signal for Notify {
    fn wake(&self) {
        self.notify_one();
    }
}

/// The connection that a session uses next.
enum NextConnection {
    /// The most recently offered connection, if the session has not taken it yet.
    Open(Option<Box<PendingConnection>>),
    /// The session has ended.
    Closed,
}

/// A session and its current connection.
pub(crate) struct Peer {
    node_state: Arc<SharedNodeState>,
    pub(crate) id: PeerId,
    /// The incarnation that the peer announced, which identifies one run of the peer's process.
    pub(crate) incarnation: Incarnation,
    /// The name that the peer announced.
    pub(crate) name: String,
    /// The peer's authenticated identity. All connections of a session have the same identity.
    pub(crate) identity: Identity,
    state: Mutex<SessionState>,
    connection: RwLock<Option<Arc<Connection>>>,
    direct: Option<Box<DirectReader>>,
    next: Mutex<NextConnection>,
    /// Notified when a connection is offered, or when another task ends the session or asks for it
    /// to end.
    changed: Notify,
    responses: ResponseBatch,
    hints: writer::TrafficHints,
    /// On the debtor's side, the lease of the borrowed credit.
    pub(crate) borrower: BorrowerSession,
    /// Set if the send window overflowed. A message was then dropped, so the session is unusable.
    overrun: OnceLock<WindowFull>,
    /// The set of [reasons](ending::Ending) why the session ends.
    endings: AtomicU8,
    /// Canceled when the session has ended and its loans have been reclaimed.
    pub(crate) over: CancellationToken,
    /// On the creditor's side, the count of this peer's waiting wants (requests for credit).
    pub(crate) wants: std::sync::Mutex<Quota>,
    pub(crate) requests: sent_requests::SentRequests,
    /// A single permit, which limits the peer to one command at a time.
    pub(crate) commands: Arc<Semaphore>,
    /// One permit for each query from the peer that may be processed concurrently.
    pub(crate) queries: Arc<Semaphore>,
    /// Limits the number of hold checks (queries about whether a lock is still held) in flight to
    /// the peer. The limit is needed because the peer drops excess queries.
    pub(crate) hold_checks: Semaphore,
}

impl Peer {
    pub(crate) fn new(
        node_state: &Arc<SharedNodeState>,
        id: PeerId,
        incarnation: Incarnation,
        name: String,
        identity: Identity,
        session: Session,
    ) -> Arc<Self> {
        Arc::new(Self {
            node_state: Arc::clone(node_state),
            id,
            incarnation,
            name,
            identity,
            state: Mutex::new(SessionState::new(session, read_lease_clock())),
            connection: RwLock::default(),
            direct: (node_state.reads_directly.load(Ordering::Relaxed)).then(DirectReader::new),
            next: Mutex::new(NextConnection::Open(None)),
            changed: Notify::new(),
            responses: ResponseBatch::default(),
            hints: writer::TrafficHints::default(),
            borrower: BorrowerSession::new(id),
            overrun: OnceLock::new(),
            endings: AtomicU8::new(0),
            over: CancellationToken::new(),
            wants: std::sync::Mutex::default(),
            requests: sent_requests::SentRequests::default(),
            commands: Arc::new(Semaphore::new(1)),
            queries: Arc::new(Semaphore::new(QUERIES_MAX)),
            hold_checks: Semaphore::new(QUERIES_MAX * 3 / 4),
        })
    }

    fn state(&self) -> MutexGuard<'_, SessionState> {
        self.state.lock()
    }

    fn connection(&self) -> Option<Arc<Connection>> {
        self.connection.read().unpoisoned().clone()
    }

    /// Appends a credit message to the send queue.
    pub(crate) fn queue(&self, item: Item) {
        if matches!(item.message, Message::Want(_)) {
            self.requests.note();
        }

        let is_return = matches!(item.message, Message::Return { .. });
        let hints = &self.hints;
        hints.ends_with_return.store(is_return, Ordering::Relaxed);

        // The caller holds a resource lock, so it cannot end an overrun session itself.
        let session = &mut self.state().session;
        if let Err(full) = session.push(item) {
            let _ = self.overrun.set(full);
            self.changed.notify_one();
        } else if matches!(session, Session::Debtor(session) if session.is_idle()) {
            // The session's task is sleeping until the next renewal of the idle lease.
            self.changed.notify_one();
        }
    }

    /// Sets the number of revocations for this debtor that wait for the borrower list.
    pub(crate) fn on_revocations_held(&self, count: usize) {
        if let Session::Creditor(session) = &mut self.state().session {
            session.on_revocations_held(count);
        }
    }

    /// Calls `f` with the session if this node is its debtor. `f` must not produce effects.
    pub(crate) fn as_debtor<R>(&self, f: impl FnOnce(&mut DebtorSession) -> R) -> Option<R> {
        match &mut self.state().session {
            Session::Debtor(session) => Some(f(session)),
            Session::Creditor(_) => None,
        }
    }

    /// Records that this node has queued all of its claims (reports of the credit that it already
    /// holds) for the view of `epoch`.
    pub(crate) fn say_claims(&self, epoch: u32) {
        self.state().session.say_claims(epoch);
    }

    /// Returns `true` if the send window has capacity for many more messages.
    pub(crate) fn has_room(&self) -> bool {
        self.state().session.has_room()
    }

    /// Sends an out-of-band packet. Returns `false` if there is no connection or the queue is full.
    pub(crate) fn send_out_of_band(&self, body: Body) -> bool {
        if self.connection().is_none() {
            return false;
        }

        let queued = self.state().session.push_out_of_band(body);
        match queued {
            Queued::WithRoom => self.flush(),
            // A flush may be deferred, and one batch of input can cause hundreds of probes.
            Queued::Filling | Queued::Dropped => self.write_now(),
        }
        queued != Queued::Dropped
    }

    /// Runs the session's timers, which send renewals and detect an expired lease.
    fn on_tick(&self, handler: &mut dyn Handler) {
        let mut fx = SessionEffects::new();
        let now = read_lease_clock();
        self.update_session(&mut fx, |state, fx| state.session.on_tick(now, fx));
        forward_effects(handler)(now, &mut fx);
        self.flush();
    }

    /// Wakes the session's task so that it checks its deadlines.
    pub(crate) fn check_clock(&self) {
        self.changed.notify_one();
    }

    fn on_disconnect(&self, handler: &mut dyn Handler) {
        self.on_local_input(forward_effects(handler), Session::on_disconnect);
    }

    /// Feeds a locally generated input to the session, handles its effects, and flushes the output.
    fn on_local_input(
        &self,
        on_effects: impl FnOnce(Time, &mut SessionEffects),
        input: impl FnOnce(&mut Session, Time, &mut SessionEffects),
    ) {
        let mut fx = SessionEffects::new();
        self.update_session(&mut fx, |state, fx| {
            input(&mut state.session, read_lease_clock(), fx);
        });
        on_effects(read_lease_clock(), &mut fx);

        self.flush();
        if let Some(connection) = self.connection() {
            connection.output.task.notify_one();
        }
    }

    /// Calls `f` with the session locked. Use this for every input that can end the session.
    fn update_session(
        &self,
        fx: &mut SessionEffects,
        f: impl FnOnce(&mut SessionState, &mut SessionEffects),
    ) {
        let mut state = self.state();
        state.update(fx, f);
        self.end_lease_locked(&state);
    }

    /// Ends the lease of a terminated session, before any thread can write the final packet.
    #[inline]
    fn end_lease_locked(&self, state: &SessionState) {
        if let Session::Debtor(session) = &state.session
            && let Some(why) = session.termination_reason()
        {
            self.borrower.end_lease(read_lease_clock(), why);
        }
    }

    pub(crate) fn lease(&self) -> Option<&Arc<LeaseDeadline>> {
        self.borrower.lease()
    }

    /// Ends the session because local code observed the lease as expired before the renewal
    /// response arrived.
    pub(crate) fn lapse(&self, handler: &mut dyn Handler) {
        self.on_local_input(forward_effects(handler), |session, _, fx| session.lapse(fx));
    }

    /// For a session with a debtor, returns the time at which the loans will be reclaimed unless
    /// the debtor renews its lease.
    pub(crate) fn take_back_at(&self) -> Option<Time> {
        self.state().session.take_back_at()
    }

    /// Returns the numbers of the last acknowledged message and of the last queued one, unless the
    /// session has ended and discarded its queue.
    pub(crate) fn progress(&self) -> Option<(u64, u64)> {
        let progress = self.state().session.progress();
        self.can_resume().then_some(progress)
    }

    fn is_terminated(&self) -> bool {
        self.state().session.is_terminated()
    }

    /// Returns `true` if any message is queued or unacknowledged.
    pub(crate) fn has_unacknowledged(&self) -> bool {
        self.state().session.has_unacknowledged()
    }

    /// Returns `true` if the creditor is currently unreachable, or has not yet been told that this
    /// node has finished reporting the credit that it holds.
    pub(crate) fn has_unsent_claims(&self) -> bool {
        self.state().session.has_unsent_claims()
    }

    /// Returns `true` if a session exists, whether or not it is currently connected.
    pub(crate) fn can_resume(&self) -> bool {
        self.state().session.can_resume()
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.state().session.is_connected()
    }

    /// Returns `true` if the other end of the current connection is on another machine.
    #[cfg(feature = "etcd")]
    pub(crate) fn is_remote(&self) -> bool {
        let ends = self.connection().and_then(|open| open.stream.ends());
        ends.is_some_and(|(here, there)| there.ip() != here.ip() && !there.ip().is_loopback())
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state().session.is_open()
    }

    /// Returns `true` if this node is the creditor in this session.
    pub(crate) fn is_creditor(&self) -> bool {
        matches!(self.state().session, Session::Creditor(_))
    }
}

impl std::fmt::Debug for Peer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peer")
            .field("id", &self.id)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// The result of processing a peer's input. An error describes the protocol violation.
pub(crate) type ProtocolResult = Result<(), String>;

/// A handler for a session's messages and events. It is implemented by the server and by the
/// client's supervisor.
pub(crate) trait Handler: Send {
    /// Called whenever the session gets a new connection, including the first. [`Peer::send_out_of_band`] then
    /// uses that connection.
    fn on_connection(&mut self) {}

    /// Returns `false` if `packet` must be left to another handler.
    fn accepts(&self, _packet: &Packet) -> bool {
        true
    }

    /// Returns `true` while a session waits for the answer to its resumption. Until then, the
    /// connection may lead to another program.
    fn is_resuming(&self) -> bool {
        false
    }

    /// Returns `true` if a `Gone` packet should be treated as out-of-band, because it may come from
    /// another server than the session's.
    fn gone_may_be_foreign(&self) -> bool {
        false
    }

    /// Called with the epoch and the clock readings of a packet, before its body is processed.
    fn on_head(&mut self, now: Time, packet: &Packet);

    /// Processes an out-of-band packet, which bypasses the session's state machine.
    fn on_out_of_band(&mut self, body: Body) -> ProtocolResult;

    /// Drains and processes the effects of one input.
    fn on_effects(&mut self, now: Time, fx: &mut SessionEffects) -> ProtocolResult;

    /// Called when the connection breaks without an orderly close.
    fn on_broken(&mut self, error: &io::Error);

    /// Called when the peer violates the protocol. The connection is closed afterwards.
    fn on_violation(&mut self, _why: &str) {}
}

/// Returns a callback that passes locally caused effects to `handler`. These effects do not come
/// from a packet, so they cannot be protocol violations, and the result is ignored.
fn forward_effects(handler: &mut dyn Handler) -> impl FnOnce(Time, &mut SessionEffects) {
    move |now, fx| drop(handler.on_effects(now, fx))
}

#[cfg(test)]
mod tests;
