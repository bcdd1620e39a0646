//! The link state that both sides of a session need: message sequences, acknowledgments, liveness
//! and the final packet.
//!
//! An acknowledgment is piggybacked on the next outgoing messages. If there are none, a standalone
//! acknowledgment is sent after [`ACK_EVERY`] messages or after [`ACK_DELAY`], whichever comes
//! first, to free the peer's send window. Timer ticks only mark packets as due, and the packets are
//! built when the driver transmits. A blocked socket therefore causes no work.
//!
//! A link outlives its connection. Messages are queued while it is disconnected, and the next
//! connection continues with the first item that the peer has not received. The peer counts as
//! unresponsive after a timeout or a disconnection, until the next proof that packets get through.
//!
//! A link that ends discards its queue, because those messages no longer matter. The exception is
//! an orderly disconnect ([`SessionLink::part`]), which sends the queue first because it contains
//! the values written on this node.

use core::time::Duration;

use rm_core::item::Item;
use rm_core::message::Message;
use rm_core::time::Time;

use super::effect::{EndReason, Misbehaviour, SessionEffect, SessionEffects};
use super::packet::Body;
use super::priority::OutOfBand;
use super::saved::SavedSequences;
use super::sequence::{CannotResume, IN_FLIGHT, Incoming, Outgoing, Window, WindowFull};

/// The number of received messages that triggers an immediate acknowledgment.
pub const ACK_EVERY: usize = 64;
/// The number of received bytes, as counted by [`Item::weight`], that triggers an immediate
/// acknowledgment. This is a quarter of the in-flight limit.
const ACK_BYTES: usize = IN_FLIGHT.bytes / 4;
/// Maximum delay before a received message is acknowledged.
pub const ACK_DELAY: Duration = Duration::from_millis(50);

/// The side of a session to which a link belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SessionSide {
    Creditor,
    Debtor,
}

/// The content of a `Data` packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Data {
    /// The sender of this packet has received all of its peer's messages up to this sequence
    /// number.
    pub(super) ack: u64,
    /// The sequence number of the first message in the packet.
    pub(super) first: u64,
    pub(super) items: Vec<Item>,
}

/// The phase of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LinkPhase {
    /// Packets flow in both directions.
    Open,
    /// The connection broke, and a new one may follow.
    Broken,
    /// The link has ended and accepts no more messages on any connection. Contains the final packet
    /// if it has yet to be sent. After an orderly disconnect, the remaining queued messages are
    /// sent before that packet.
    Over(Option<Box<Body>>),
}

/// The sending and receiving state of one session, across successive connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SessionLink {
    side: SessionSide,
    phase: LinkPhase,
    outgoing: Outgoing,
    incoming: Incoming,
    pub(super) out_of_band: OutOfBand,
    /// The highest sequence number that this side has acknowledged.
    acked: u64,
    /// The number of items received since the last acknowledgment.
    unacknowledged: usize,
    /// The total size in bytes of the items received since the last acknowledgment.
    unacknowledged_bytes: usize,
    /// The arrival time of the oldest unacknowledged item. `None` if there is no such item or an
    /// acknowledgment is already due.
    ack_since: Option<Time>,
    /// Whether an acknowledgment must be sent even if there are no messages to send with it.
    ack_due: bool,
    /// The last time at which the peer was known to be responsive.
    last_received: Time,
    /// Whether the peer has been reported as unresponsive.
    silent: bool,
}

impl SessionLink {
    pub(super) fn new(now: Time, side: SessionSide, window: Window) -> Self {
        Self {
            side,
            phase: LinkPhase::Open,
            outgoing: Outgoing::new(window),
            incoming: Incoming::default(),
            out_of_band: OutOfBand::default(),
            acked: 0,
            unacknowledged: 0,
            unacknowledged_bytes: 0,
            ack_since: None,
            ack_due: false,
            last_received: now,
            silent: false,
        }
    }

    /// Creates a disconnected link that continues the saved sequences.
    pub(super) fn restore(side: SessionSide, window: Window, saved: SavedSequences) -> Self {
        let mut link = Self::new(Time::ZERO, side, window);
        (link.incoming, link.outgoing) = saved.restore(window);
        link.on_disconnect();
        link
    }

    pub(super) fn save(&self) -> SavedSequences {
        SavedSequences::of(&self.incoming, &self.outgoing)
    }

    /// Returns `true` if the peer has acknowledged every queued message.
    pub(super) fn is_drained(&self) -> bool {
        !self.outgoing.has_unsent() && self.outgoing.in_flight() == 0
    }

    /// Measures the peer's silence from `now`, because no packet was expected until now.
    pub(super) const fn expect_answer(&mut self, now: Time) {
        self.last_received = now;
    }

    pub(super) const fn is_open(&self) -> bool {
        matches!(self.phase, LinkPhase::Open)
    }

    /// Returns `true` if the link has ended and accepts no more items on any connection.
    pub(super) const fn is_over(&self) -> bool {
        matches!(self.phase, LinkPhase::Over(_))
    }

    /// Returns `true` if the connection is still needed.
    pub(super) const fn is_needed(&self) -> bool {
        matches!(self.phase, LinkPhase::Open | LinkPhase::Over(Some(_)))
    }

    /// Returns the sequence number of the next item expected from the peer.
    pub(super) const fn next_expected(&self) -> u64 {
        self.incoming.received().saturating_add(1)
    }

    pub(super) const fn outgoing(&self) -> &Outgoing {
        &self.outgoing
    }

    /// Queues a message. If the link has ended, the message is no longer needed and is discarded.
    pub(super) fn push(&mut self, item: Item) -> Result<(), WindowFull> {
        let downward = item.message.is_downward();
        assert_eq!(
            downward,
            self.side == SessionSide::Creditor,
            "only the other side of the loan may send this message"
        );
        if self.is_over() {
            Ok(())
        } else {
            self.outgoing.push(item)
        }
    }

    pub(super) fn on_received(&mut self, now: Time, fx: &mut SessionEffects) {
        self.last_received = now;
        if core::mem::take(&mut self.silent) {
            fx.push(SessionEffect::Heard);
        }
    }

    /// Handles a `Data` packet. Returns `true` if it acknowledged new items, which proves that the
    /// peer receives packets.
    pub(super) fn on_data(
        &mut self,
        now: Time,
        data: Data,
        fx: &mut SessionEffects,
    ) -> Result<bool, Misbehaviour> {
        let mut items = data.items;

        let from_creditor = self.side == SessionSide::Debtor;
        let is_misdirected = |item: &Item| item.message.is_downward() != from_creditor;
        if items.iter().any(is_misdirected) {
            return Err(Misbehaviour::WrongDirection);
        }

        // Work on a copy, so that an invalid acknowledgment leaves the state unchanged.
        let mut incoming = self.incoming.clone();
        let known = incoming.count_in(data.first, items.len())?;
        let acked = self.outgoing.on_ack(data.ack)?;
        self.incoming = incoming;

        let before = self.unacknowledged;
        if known > 0 {
            items.drain(..known);
        }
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

    /// Ends the link and discards its queue. Only `final_packet` is still sent, and only over the
    /// current connection.
    ///
    /// Does nothing if the link has already ended.
    pub(super) fn end(&mut self, final_packet: Option<Body>) {
        if !self.is_over() {
            let can_be_sent = self.is_open();
            self.phase = LinkPhase::Over(final_packet.filter(|_| can_be_sent).map(Box::new));
            self.outgoing.clear();
            self.ack_due = false;
        }
    }

    /// Ends the link in an orderly way. The queued messages are sent over the current connection,
    /// ignoring the limit on unacknowledged data, and are followed by `final_packet`.
    ///
    /// If the link is not open, this call behaves like [`end`](Self::end) without a final packet.
    pub(super) fn part(&mut self, final_packet: Body) {
        if self.is_open() {
            self.phase = LinkPhase::Over(Some(Box::new(final_packet)));
            self.outgoing.close();
            self.ack_due = false;
        } else {
            self.end(None);
        }
    }

    /// Handles a broken connection. A pending final packet is dropped. If the link has not ended,
    /// queued items wait for the next connection.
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

    /// Handles a new connection. The handshake packet contains the next expected sequence number,
    /// so it acknowledges all messages received so far.
    pub(super) fn on_connection(&mut self, now: Time) {
        if !self.is_over() {
            self.phase = LinkPhase::Open;
            self.out_of_band = OutOfBand::default();
            self.acknowledge();
            self.last_received = now;
            // The peer counts as unresponsive until it proves otherwise on this connection.
            self.silent = true;
        }
    }

    /// Rewinds the send queue to the message that the peer expects next.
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
        if !self.silent && now >= self.last_received.after(silence) {
            self.silent = true;
            fx.push(SessionEffect::Silent);
        }
    }

    pub(super) fn next_tick(&self, silence: Duration) -> Option<Time> {
        if !self.is_open() {
            return None;
        }
        let ack = self.ack_since.map(|at| at.after(ACK_DELAY));
        let silent = (!self.silent).then(|| self.last_received.after(silence));
        earliest([ack, silent])
    }

    /// Returns the next packet of a link that has ended. Any messages left over from an orderly
    /// disconnect come first. The final packet is then returned once.
    pub(super) fn next_last(&mut self, batch: Window) -> Option<Body> {
        let LinkPhase::Over(Some(_)) = self.phase else {
            return None;
        };
        if let Some(data) = self.data(batch) {
            return Some(data);
        }
        self.outgoing.clear();
        match &mut self.phase {
            LinkPhase::Over(final_packet) => final_packet.take().map(|words| *words),
            LinkPhase::Open | LinkPhase::Broken => None,
        }
    }

    /// Returns the next `Data` packet, if there are items to send or an acknowledgment is due.
    #[inline]
    pub(super) fn next_data(&mut self, batch: Window) -> Option<Body> {
        if self.is_open() && (self.ack_due || self.outgoing.has_unsent()) {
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

    /// Clears the pending acknowledgment, because the next outgoing packet acknowledges all
    /// received messages.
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

        /// Returns `true` if the connection is still needed, even if only to send the final
        /// packets.
        #[must_use]
        pub const fn is_connected(&self) -> bool {
            self.link.is_needed()
        }

        /// Returns `true` if the send queue has capacity for many more messages.
        #[must_use]
        pub fn has_room(&self) -> bool {
            self.link.outgoing().has_room()
        }

        /// Returns the number of items that the peer has acknowledged, and the number queued since
        /// the session began.
        #[must_use]
        pub fn progress(&self) -> (u64, u64) {
            self.link.outgoing().progress()
        }

        /// Returns `true` if a queued item has not been sent over the current connection.
        #[must_use]
        pub fn has_unsent(&self) -> bool {
            self.link.outgoing().has_unsent()
        }
    };
}

/// A pattern for the commands, queries and other packets that the driver handles on both sides.
macro_rules! driver_packet {
    () => {
        Body::Command { .. }
            | Body::Commanded { .. }
            | Body::Inspect { .. }
            | Body::FindHolders { .. }
            | Body::Inspected { .. }
            | Body::ListTypes { .. }
            | Body::FindRoots { .. }
            | Body::Look(_)
            | Body::Types { .. }
            | Body::Report(_)
            | Body::RenewOrphans(_)
            | Body::View(_)
    };
}
pub(super) use {driver_packet, link_accessors};

/// Returns `true` if any of the items is a grant.
pub(super) fn has_grant(items: &[Item]) -> bool {
    items
        .iter()
        .any(|item| matches!(item.message, Message::Grant(_)))
}

/// Returns the reason for ending a connection after an unexpected packet.
pub(super) const fn unexpected(packet: &'static str) -> EndReason {
    EndReason::Misbehaved(Misbehaviour::Unexpected { packet })
}

pub(super) fn earliest<const N: usize>(times: [Option<Time>; N]) -> Option<Time> {
    times.into_iter().flatten().min()
}
