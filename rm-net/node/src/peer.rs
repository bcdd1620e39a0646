//! One session of this node, over one connection after the other: bytes in, bytes out.
//!
//! Two parties write to a connection: whoever has just queued something, at once and without a change of
//! task while the socket takes it; and a writer task for the rest, and for all where many items are under way or about
//! to be queued, and few writes are worth more than an early one. One task reads. What a read brings is worked
//! off before the answers are written, all in one go.
//!
//! **Connections.** One task runs the session from its first connection to its end. Where the connection breaks it
//! waits for another, which whoever accepts or makes connections hands over ([`Peer::offer`]); the newest replaces the
//! one that there is. What was taken out of the session for a connection that broke is sent again over the next.
//!
//! **Locks.** A resource's lock may be held while `queue` takes the session's; the output's lock while the session's
//! is taken. Nobody takes a resource's lock while holding one of these, and none is held across `.await`.
//!
//! **Order.** What a session brings is handed over by the one task that runs it. So nothing of a session comes
//! after its end, nothing of a connection after something of the next, and whoever wants the session to end asks
//! that task ([`Peer::supersede`]).
//!
//! **Fairness.** A peer that sends without a pause is read for a while, then timers and other tasks have a turn.
//!
//! **Bounds.** The session's window bounds what waits for a peer that does not read, or is not there; what waits
//! merges. If that is not enough the session ends, and the lease settles the rest. Questions and answers outside the
//! sequence have a small queue of their own, which does not outlive its connection. Of connections that are handed
//! over, one waits at a time.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock};

use bytes::BytesMut;
use rm_core::access::Identity;
use rm_core::id::{Party, PeerId};
use rm_core::runtime::{LeaseDeadline, Quota};
use rm_core::session::packet::{Body, Item, Packet};
use rm_core::session::{Session, SessionEffect, SessionEffects, Window, WindowFull};
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use rm_wire::frame::PacketCodec;
use tokio::sync::{Notify, Semaphore};
use tokio_util::codec::Decoder as _;
use tokio_util::sync::CancellationToken;

use crate::peer::connection::{Connection, PendingConnection};
use crate::peer::node_state::NodeStanding;
use crate::sys::busy_poll;
use crate::sys::clock::look_at_clock;

pub(crate) mod connection;
pub(crate) mod connection_limiter;
pub(crate) mod node_state;
pub(crate) mod role;
pub(crate) mod self_connections;
mod session_task;
mod timer;
mod writer;

pub(crate) use self::session_task::PARTING_MAX;

/// What may wait for a peer's acknowledgement. More means that it takes nothing, and that what waits does not merge. There is
/// room for all wants of one session that may wait, granted at once with their values.
pub(crate) const WINDOW: Window = Window {
    items: 1 << 20,
    bytes: 512 << 20,
};

/// Questions and answers that wait to be written.
const ASIDE_MAX: usize = 64;

/// Questions of one peer that are being answered; more are dropped, and their asker gives up by itself.
const QUESTIONS_MAX: usize = 16;

/// The state of a session, and which of its connections it uses.
struct SessionState {
    session: Session,
    /// The number of the present or last connection; 0 before the first.
    connection: u64,
    /// Whether the other side had not heard everything when this side said goodbye.
    is_bye_early: bool,
}

/// The connection that a session uses next.
enum NextConnection {
    /// The newest that was handed over, if it was not taken yet.
    Open(Option<Box<PendingConnection>>),
    /// The session is over.
    Closed,
}

/// One session, and the connection that it has at the moment.
pub(crate) struct Peer {
    standing: Arc<NodeStanding>,
    pub(crate) id: PeerId,
    /// The other side's run, as far as it said.
    pub(crate) party: Party,
    /// What the other side calls itself.
    pub(crate) name: String,
    /// Who the other side is, as far as that was proved. All connections of the session are those of one.
    pub(crate) identity: Identity,
    state: Mutex<SessionState>,
    connection: RwLock<Option<Arc<Connection>>>,
    next: Mutex<NextConnection>,
    /// A connection was handed over, or somebody else ended the session or wants it to end.
    changed: Notify,
    /// Said outside the sequence, and by the driver alone.
    aside: Mutex<VecDeque<Body>>,
    /// The reader is at work, and writes when it is done.
    is_reading: AtomicBool,
    /// The last grants that came were a batch, and no renewal was answered since.
    had_batch: AtomicBool,
    lease: OnceLock<Arc<LeaseDeadline>>,
    /// The window was full: something could not be said, so the session is of no more use.
    overrun: OnceLock<WindowFull>,
    is_superseded: AtomicBool,
    is_dismissed: AtomicBool,
    /// It has ended, and what was lent over it is back.
    pub(crate) over: CancellationToken,
    /// Its wants that wait, as its creditor counts them.
    pub(crate) wants: Mutex<Quota>,
    /// The permit for its one command that may be carried out at a time.
    pub(crate) commands: Arc<Semaphore>,
    /// One permit for each of its questions that may be answered at once.
    pub(crate) questions: Arc<Semaphore>,
    /// One permit for each hold check that may be sent to the peer, which drops excess questions.
    pub(crate) hold_checks: Semaphore,
}

impl Peer {
    pub(crate) fn new(
        standing: &Arc<NodeStanding>,
        id: PeerId,
        party: Party,
        (name, identity): (String, Identity),
        session: Session,
    ) -> Arc<Self> {
        Arc::new(Self {
            standing: Arc::clone(standing),
            id,
            party,
            name,
            identity,
            state: Mutex::new(SessionState {
                session,
                connection: 0,
                is_bye_early: false,
            }),
            connection: RwLock::default(),
            next: Mutex::new(NextConnection::Open(None)),
            changed: Notify::new(),
            aside: Mutex::default(),
            is_reading: AtomicBool::new(false),
            had_batch: AtomicBool::new(false),
            lease: OnceLock::new(),
            overrun: OnceLock::new(),
            is_superseded: AtomicBool::new(false),
            is_dismissed: AtomicBool::new(false),
            over: CancellationToken::new(),
            wants: Mutex::default(),
            commands: Arc::new(Semaphore::new(1)),
            questions: Arc::new(Semaphore::new(QUESTIONS_MAX)),
            hold_checks: Semaphore::new(QUESTIONS_MAX * 3 / 4),
        })
    }

    fn state(&self) -> MutexGuard<'_, SessionState> {
        self.state.lock().unpoisoned()
    }

    fn connection(&self) -> Option<Arc<Connection>> {
        let connection = self.connection.read();
        connection.unpoisoned().clone()
    }

    /// Puts a credit message at the end of what is to be said.
    pub(crate) fn queue(&self, item: Item) {
        if let Err(full) = self.state().session.push(item) {
            let _ = self.overrun.set(full);
            self.changed.notify_one();
        }
    }

    /// The same run of the debtor has a later session, so this one is to end. The session's own task ends it:
    /// what another task did could come before messages that this one has taken out and not yet handed over.
    pub(crate) fn supersede(&self) {
        // Release pairs with the acquire in `is_superseded`.
        self.is_superseded.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Acquire)
    }

    /// This node is to end it, as a creditor: its own task says goodbye, and waits for the debtor or its lease.
    pub(crate) fn dismiss(&self) {
        // Release pairs with the acquire in `is_dismissed`.
        self.is_dismissed.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Acquire)
    }

    /// All claims by that view are queued.
    pub(crate) fn say_claims(&self, epoch: u32) {
        self.state().session.say_claims(epoch);
    }

    /// Returns whether many more messages can be queued at once.
    pub(crate) fn has_room(&self) -> bool {
        self.state().session.has_room()
    }

    fn aside(&self) -> MutexGuard<'_, VecDeque<Body>> {
        self.aside.lock().unpoisoned()
    }

    /// Says something outside the sequence. Returns whether there was a connection, and room.
    pub(crate) fn say(&self, body: Body) -> bool {
        if self.connection().is_none() {
            return false;
        }
        let mut aside = self.aside();
        let has_room = aside.len() < ASIDE_MAX;
        if has_room {
            aside.push_back(body);
        }
        drop(aside);
        self.flush();
        has_room
    }

    /// Works off all packets in `input`. Then writes the answers.
    ///
    /// A packet of a view that is still to be adopted is left in `held`, and all after it in `input`.
    fn on_input(
        &self,
        connection: &Arc<Connection>,
        (codec, input, held): (&mut PacketCodec, &mut BytesMut, &mut Option<Box<Packet>>),
        handler: &mut dyn Handler,
    ) -> Conduct {
        // Relaxed: see `flush`.
        self.is_reading.store(true, Ordering::Relaxed);
        let mut fx = SessionEffects::new();
        let mut conduct = Ok(());
        loop {
            let next = match held.take() {
                Some(packet) => Ok(Some(*packet)),
                None => codec.decode(input),
            };
            let packet = match next {
                Ok(Some(packet)) => packet,
                Ok(None) => break,
                Err(error) => {
                    conduct = Err(error.to_string());
                    break;
                }
            };
            if self.standing.has_to_adopt(packet.epoch)
                && !is_before_views(&packet, self.is_creditor())
            {
                *held = Some(Box::new(packet));
                break;
            }
            let now = look_at_clock();
            handler.on_head(now, &packet);
            if is_aside(&packet.body) {
                conduct = handler.on_aside(packet.body).and(conduct);
                continue;
            }
            if let Body::Data { items, .. } = &packet.body {
                busy_poll::note_messages(connection, items.len());
            }
            self.note_batch(&packet.body);
            self.input(|state| {
                state.session.on_packet(now, packet.body, &mut fx);
            });
            let stands = |effect: &_| {
                matches!(
                    effect,
                    SessionEffect::Established(_) | SessionEffect::Resumed
                )
            };
            if fx.as_slice().iter().any(stands) {
                codec.on_session();
            }
            if !fx.is_empty() {
                conduct = handler.on_effects(now, &mut fx).and(conduct);
            }
        }
        self.is_reading.store(false, Ordering::Relaxed);
        self.write_now();
        conduct
    }

    fn on_tick(&self, handler: &mut dyn Handler) {
        let mut fx = SessionEffects::new();
        let now = look_at_clock();
        self.input(|state| state.session.on_tick(now, &mut fx));
        tell(handler)(now, &mut fx);
        self.flush();
    }

    /// Wakes the session's task, which looks at the clock.
    pub(crate) fn look_at_time(&self) {
        self.changed.notify_one();
    }

    fn on_disconnect(&self, handler: &mut dyn Handler) {
        self.act(tell(handler), Session::on_disconnect);
    }

    pub(crate) fn bye(&self, reason: &str, f: impl FnMut(SessionEffect)) {
        {
            let mut state = self.state();
            state.is_bye_early |= state.session.has_unheard();
        }
        self.act(
            |_, fx| fx.drain().for_each(f),
            |session, now, fx| session.bye(now, reason, fx),
        );
        // The session's own task may be waiting for a connection that is not needed any more.
        self.changed.notify_one();
    }

    fn on_superseded(&self, handler: &mut dyn Handler) {
        self.act(tell(handler), |session, _, fx| {
            if let Session::Creditor(session) = session {
                session.on_superseded(fx);
            }
        });
    }

    /// An input of the driver's own, its effects, and what there is to say then.
    fn act(
        &self,
        on_effects: impl FnOnce(Time, &mut SessionEffects),
        input: impl FnOnce(&mut Session, Time, &mut SessionEffects),
    ) {
        let mut fx = SessionEffects::new();
        self.input(|state| {
            input(&mut state.session, look_at_clock(), &mut fx);
        });
        on_effects(look_at_clock(), &mut fx);
        self.flush();
        if let Some(connection) = self.connection() {
            connection.work.notify_one();
        }
    }

    fn input(&self, f: impl FnOnce(&mut SessionState)) {
        let mut state = self.state();
        f(&mut state);
        // Before anybody can write the last words, upon which the creditor lends again.
        if state.session.is_void()
            && let Some(lease) = self.lease.get()
            // Asked first, so that a lease that ran out is remembered as that.
            && lease.is_good(look_at_clock())
        {
            lease.end();
        }
    }

    /// The creditor's answer pushes on until when what is borrowed over this session may be used.
    pub(crate) fn extend_lease(&self, deadline: Time) -> Extended {
        if let Some(lease) = self.lease.get() {
            return if lease.extend(deadline) {
                Extended::Further
            } else {
                Extended::TooLate
            };
        }
        let lease = self
            .lease
            .get_or_init(|| Arc::new(LeaseDeadline::until(deadline)));
        Extended::First(Arc::clone(lease))
    }

    #[cfg(test)]
    pub(crate) fn lease(&self) -> Option<&Arc<LeaseDeadline>> {
        self.lease.get()
    }

    /// The lease is over: a user of what was borrowed found the deadline past before an answer came.
    pub(crate) fn lapse(&self, handler: &mut dyn Handler) {
        self.act(tell(handler), |session, _, fx| session.lapse(fx));
    }

    /// As a creditor: when what was lent is taken back, if the debtor does not renew.
    pub(crate) fn take_back_at(&self) -> Option<Time> {
        self.state().session.take_back_at()
    }

    fn is_void(&self) -> bool {
        self.state().session.is_void()
    }

    /// Returns whether anything is queued, or was sent and not acknowledged.
    pub(crate) fn has_unheard(&self) -> bool {
        self.state().session.has_unheard()
    }

    /// Returns whether a creditor is still to hear from here that everything is claimed, or cannot be reached at the moment.
    pub(crate) fn has_claims_to_say(&self) -> bool {
        self.state().session.has_claims_to_say()
    }

    /// Returns whether there is a session, with a connection or without.
    pub(crate) fn can_resume(&self) -> bool {
        self.state().session.can_resume()
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.state().session.is_connected()
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state().session.is_open()
    }

    /// Returns whether this node lends over it.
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

/// The effect of an extension.
#[derive(Debug)]
pub(crate) enum Extended {
    /// It is the first: from now on, borrowed credit may be used.
    First(Arc<LeaseDeadline>),
    /// The deadline moved on.
    Further,
    /// The former deadline had been found past: what is lost stays lost.
    TooLate,
}

/// The conduct of a peer: as an error, the rule that it broke.
pub(crate) type Conduct = Result<(), String>;

/// The receiver of all that a session brings: a server, or the supervisor of a client.
pub(crate) trait Handler: Send {
    /// The session has a connection, its first or a later one: [`Peer::say`] goes over it from here on.
    fn on_connection(&mut self) {}

    /// Takes in the epoch and the clocks of a packet, before its body is worked off.
    fn on_head(&mut self, now: Time, packet: &Packet);

    /// Works off a packet that is [no input of the session](is_aside).
    fn on_aside(&mut self, body: Body) -> Conduct;

    /// Takes all effects of one input out of `fx`, and works them off.
    fn on_effects(&mut self, now: Time, fx: &mut SessionEffects) -> Conduct;

    /// The connection broke, and not by an end in order.
    fn on_broken(&mut self, error: &io::Error);

    /// The peer broke the rules: what follows is the end of the connection.
    fn on_offence(&mut self, _why: &str) {}
}

/// Hands over effects that no packet has caused, so that the peer can have broken no rule by them.
fn tell(handler: &mut dyn Handler) -> impl FnOnce(Time, &mut SessionEffects) {
    move |now, fx| drop(handler.on_effects(now, fx))
}

/// Returns whether a packet is for the node, and no input of its session.
const fn is_aside(body: &Body) -> bool {
    matches!(
        body,
        Body::Command { .. }
            | Body::Inspect { .. }
            | Body::CheckHold { .. }
            | Body::Inspected { .. }
            | Body::Look(_)
            | Body::Report(_)
            | Body::ReportAck { .. }
            | Body::View(_)
    )
}

/// Returns whether a packet is for whoever has not adopted its view yet: the view itself, or what comes before any. A debtor's
/// goodbye is not: it says nothing of what the view has moved from here.
const fn is_before_views(packet: &Packet, is_creditor: bool) -> bool {
    match packet.body {
        Body::View(_) | Body::Welcome(_) | Body::Gone { .. } | Body::Refuse { .. } => true,
        Body::Bye { .. } => !is_creditor,
        _ => false,
    }
}

#[cfg(test)]
mod tests;
