//! The common part of both sides of a session: the sequences, acknowledgements, silence, last words.
//!
//! An acknowledgement rides on the next items. Where there are none, one goes alone after [`ACK_EVERY`] items
//! or [`ACK_DELAY`], whichever comes first, so that the other side's window is emptied. Ticks only mark what
//! is due; transmitting does it. So a socket that takes nothing causes no work.
//!
//! A link outlives its connection. Between two of them what is said waits; over the next one it goes on where the
//! other side left off. Who hears nothing, and who has no connection, is silent: the next proof of hearing ends it.
//!
//! A link that ends forgets what is queued, since nobody goes by it any more. Only a goodbye in good order goes behind it
//! ([`SessionLink::part`]): the values that were written here are in there.

use core::time::Duration;

use crate::message::Message;
use crate::time::Time;

use super::effect::{EndReason, Misbehaviour, SessionEffect, SessionEffects};
use super::packet::{Body, Item};
use super::sequence::{CannotResume, Incoming, Outgoing, UNDER_WAY, Window, WindowFull};

/// So many received items are acknowledged at once.
pub const ACK_EVERY: usize = 64;
/// So many received bytes are, as [`Item::weight`] counts them: a quarter of what may be under way.
const ACK_BYTES: usize = UNDER_WAY.bytes / 4;
/// A received item is acknowledged after so long.
pub const ACK_DELAY: Duration = Duration::from_millis(50);

/// The side of a session: who lends, and who borrows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SessionSide {
    Creditor,
    Debtor,
}

/// The content of a `Data` packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Data {
    /// All of the receiver's items up to this number have come.
    pub(super) ack: u64,
    /// The number of the first item.
    pub(super) first: u64,
    pub(super) items: Vec<Item>,
}

/// The phase of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LinkPhase {
    /// Packets go both ways.
    Open,
    /// The connection broke, and there may be another.
    Broken,
    /// Nothing more is queued, over any connection. What still goes: the last packet, and before it what a parting left
    /// in the queue.
    Over(Option<Box<Body>>),
}

/// The link of one session: what it says and hears, over one connection after the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SessionLink {
    side: SessionSide,
    phase: LinkPhase,
    outgoing: Outgoing,
    incoming: Incoming,
    /// All up to this number are acknowledged.
    acked: u64,
    /// Items received since the last acknowledgement.
    unacknowledged: usize,
    /// Their bytes.
    unacknowledged_bytes: usize,
    /// When the first of them came; `None` where there are none, or the acknowledgement is due.
    ack_since: Option<Time>,
    /// An acknowledgement goes out, alone if need be.
    ack_due: bool,
    /// When anything was last heard.
    heard_at: Time,
    /// Silence has been told.
    silent: bool,
}

impl SessionLink {
    pub(super) const fn new(now: Time, side: SessionSide, window: Window) -> Self {
        Self {
            side,
            phase: LinkPhase::Open,
            outgoing: Outgoing::new(window),
            incoming: Incoming::NONE,
            acked: 0,
            unacknowledged: 0,
            unacknowledged_bytes: 0,
            ack_since: None,
            ack_due: false,
            heard_at: now,
            silent: false,
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        matches!(self.phase, LinkPhase::Open)
    }

    /// Returns whether nothing can be said any more, over any connection.
    pub(super) const fn is_over(&self) -> bool {
        matches!(self.phase, LinkPhase::Over(_))
    }

    /// Returns whether the connection is still needed.
    pub(super) const fn is_needed(&self) -> bool {
        matches!(self.phase, LinkPhase::Open | LinkPhase::Over(Some(_)))
    }

    /// The number of the other side's next item that has not come.
    pub(super) const fn next_expected(&self) -> u64 {
        self.incoming.received().saturating_add(1)
    }

    pub(super) const fn outgoing(&self) -> &Outgoing {
        &self.outgoing
    }

    /// Queues an item. Over a link that is over nothing can be said, and nothing needs to be.
    pub(super) fn push(&mut self, item: Item) -> Result<(), WindowFull> {
        let downward = item.message.is_downward();
        assert_eq!(
            downward,
            self.side == SessionSide::Creditor,
            "a message of the other side of the loan"
        );
        if self.is_over() {
            Ok(())
        } else {
            self.outgoing.push(item)
        }
    }

    pub(super) fn on_heard(&mut self, now: Time, fx: &mut SessionEffects) {
        self.heard_at = now;
        if core::mem::take(&mut self.silent) {
            fx.push(SessionEffect::Heard);
        }
    }

    /// A `Data` packet. Returns whether it acknowledged anything new: proof that the other side hears.
    pub(super) fn on_data(
        &mut self,
        now: Time,
        data: Data,
        fx: &mut SessionEffects,
    ) -> Result<bool, Misbehaviour> {
        let Data {
            ack,
            first,
            mut items,
        } = data;
        let from_creditor = self.side == SessionSide::Debtor;
        if items
            .iter()
            .any(|item| item.message.is_downward() != from_creditor)
        {
            return Err(Misbehaviour::WrongDirection);
        }
        // On a copy, so that a bad acknowledgement leaves all as it was.
        let mut incoming = self.incoming.clone();
        let known = incoming.count_in(first, items.len())?;
        let acked = self.outgoing.on_ack(ack)?;
        self.incoming = incoming;
        let before = self.unacknowledged;
        items.drain(..known);
        self.unacknowledged += items.len();
        self.unacknowledged_bytes += items.iter().map(Item::weight).sum::<usize>();
        fx.deliver(items);
        if self.unacknowledged >= ACK_EVERY || self.unacknowledged_bytes >= ACK_BYTES {
            self.ack_due = true;
            self.ack_since = None;
        } else if before == 0 && self.unacknowledged > 0 {
            self.ack_since = Some(now);
        }
        Ok(acked > 0)
    }

    /// Nothing goes any more, over any connection, but for a last packet over the one that there is.
    ///
    /// Nothing happens where it was over already.
    pub(super) fn end(&mut self, last_words: Option<Body>) {
        if !self.is_over() {
            let can_be_said = self.is_open();
            self.phase = LinkPhase::Over(last_words.filter(|_| can_be_said).map(Box::new));
            self.outgoing.clear();
            self.ack_due = false;
        }
    }

    /// Nothing more can be queued. What is goes out over the connection that there is, however much is under way, and
    /// then the last packet.
    ///
    /// Where there is no connection, or it was over already, this is [`end`](Self::end) without last words.
    pub(super) fn part(&mut self, last_words: Body) {
        if self.is_open() {
            self.phase = LinkPhase::Over(Some(Box::new(last_words)));
            self.outgoing.close();
            self.ack_due = false;
        } else {
            self.end(None);
        }
    }

    /// The connection is gone: not even last words can be said. What was queued waits for another one.
    pub(super) fn on_disconnect(&mut self) {
        match self.phase {
            LinkPhase::Open => {
                self.phase = LinkPhase::Broken;
                self.silent = true;
            }
            LinkPhase::Broken => {}
            LinkPhase::Over(_) => {
                self.phase = LinkPhase::Over(None);
                self.outgoing.clear();
            }
        }
    }

    /// There is another connection. The opening packet says what is expected next, so it acknowledges all that came.
    pub(super) fn on_connection(&mut self, now: Time) {
        if !self.is_over() {
            self.phase = LinkPhase::Open;
            self.acknowledge();
            self.heard_at = now;
            // Until it is proved over this one.
            self.silent = true;
        }
    }

    /// Goes back to what the other side expects next, which is sent next.
    pub(super) fn resume(&mut self, next_expected: u64) -> Result<(), CannotResume> {
        if self.is_over() {
            return Err(CannotResume::Over);
        }
        self.outgoing.resume(next_expected)
    }

    pub(super) fn on_tick(&mut self, now: Time, silence: Duration, fx: &mut SessionEffects) {
        if !self.is_open() {
            return;
        }
        if self.ack_since.is_some_and(|at| now >= at.after(ACK_DELAY)) {
            self.ack_due = true;
            self.ack_since = None;
        }
        if !self.silent && now >= self.heard_at.after(silence) {
            self.silent = true;
            fx.push(SessionEffect::Silent);
        }
    }

    pub(super) fn next_tick(&self, silence: Duration) -> Option<Time> {
        if !self.is_open() {
            return None;
        }
        let ack = self.ack_since.map(|at| at.after(ACK_DELAY));
        let silent = (!self.silent).then(|| self.heard_at.after(silence));
        earliest([ack, silent])
    }

    /// Returns what a link that is over still says: what a parting left in the queue, then the last packet, once.
    pub(super) fn next_last(&mut self, batch: Window) -> Option<Body> {
        let LinkPhase::Over(Some(_)) = self.phase else {
            return None;
        };
        if let Some(data) = self.data(batch) {
            return Some(data);
        }
        self.outgoing.clear();
        match &mut self.phase {
            LinkPhase::Over(last_words) => last_words.take().map(|words| *words),
            LinkPhase::Open | LinkPhase::Broken => None,
        }
    }

    /// The next `Data` packet: items, or an acknowledgement that is due.
    pub(super) fn next_data(&mut self, batch: Window) -> Option<Body> {
        if self.is_open() {
            self.data(batch)
        } else {
            None
        }
    }

    fn data(&mut self, batch: Window) -> Option<Body> {
        let next = self.outgoing.next_batch(batch);
        let has_room = self.side == SessionSide::Debtor || self.outgoing.has_room();
        if next.is_none() && !(self.ack_due && has_room) {
            return None;
        }
        if has_room {
            self.acknowledge();
        }
        let (first, items) = next.unwrap_or_else(|| (self.outgoing.last_sent() + 1, Vec::new()));
        Some(Body::Data {
            ack: self.acked,
            first,
            items,
        })
    }

    /// All that came is acknowledged with what is said next.
    const fn acknowledge(&mut self) {
        self.acked = self.incoming.received();
        self.unacknowledged = 0;
        self.unacknowledged_bytes = 0;
        self.ack_since = None;
        self.ack_due = false;
    }
}

/// Defines the accessors that both sides of a session forward to their `link` field.
macro_rules! link_accessors {
    () => {
        /// Returns `true` if packets flow in both directions. Otherwise there is no connection, or
        /// only the final packets remain to be sent.
        #[must_use]
        pub const fn is_open(&self) -> bool {
            self.link.is_open()
        }

        /// Returns `true` if the connection is still needed, if only for the final packets.
        #[must_use]
        pub const fn is_connected(&self) -> bool {
            self.link.is_needed()
        }

        /// Returns `true` if [`push`](Self::push) would fail unless merging frees some capacity.
        #[must_use]
        pub fn is_full(&self) -> bool {
            self.link.outgoing().is_full()
        }

        /// Returns `true` if the send queue has capacity for many more items.
        #[must_use]
        pub fn has_room(&self) -> bool {
            self.link.outgoing().has_room()
        }

        /// Returns the number of unacknowledged items sent over the current connection.
        #[must_use]
        pub const fn under_way(&self) -> usize {
            self.link.outgoing().under_way()
        }

        /// Returns `true` if a queued item has never been sent.
        #[must_use]
        pub fn has_unsent(&self) -> bool {
            self.link.outgoing().has_unsent()
        }
    };
}

pub(super) use link_accessors;

/// Returns whether credit comes with it.
pub(super) fn has_grant(items: &[Item]) -> bool {
    items
        .iter()
        .any(|item| matches!(item.message, Message::Grant(_)))
}

/// The reason to end a connection where a packet has no place.
pub(super) const fn unexpected(packet: &'static str) -> EndReason {
    EndReason::Misbehaved(Misbehaviour::Unexpected { packet })
}

pub(super) fn earliest<const N: usize>(times: [Option<Time>; N]) -> Option<Time> {
    times.into_iter().flatten().min()
}
