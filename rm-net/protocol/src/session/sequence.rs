//! Reliable delivery of credit messages, which are numbered, acknowledged, and delivered in order
//! and exactly once.
//!
//! [`Outgoing`] numbers items from 1 in the order in which they are sent. It retains each item
//! until it is acknowledged, so that the item can be retransmitted on a new connection.
//! [`Incoming`] delivers each sequence number once.
//!
//! # Backpressure
//!
//! The data in flight (sent but not acknowledged) is limited to [`IN_FLIGHT`] or half of the
//! [`Window`], whichever is smaller. A lease renewal therefore waits behind only a few messages.
//! Further messages form a backlog without sequence numbers, from which superseded messages are
//! dropped (*merging*). A recall is superseded by a later recall or grant, and a want by a later
//! want or a withdrawal. Recalls and wants overwrite state at the receiver, so only the latest
//! matters. Transfers of credit are never dropped. The backlog thus stays at one message per
//! pending update. It is merged whenever it has doubled since the last merge, which keeps the
//! amortized cost per message low.
//!
//! # Invariants
//!
//! * Numbered items are consecutive and precede all unnumbered items. An item's number never
//!   changes.
//! * The retained items exceed the [`Window`], in count or in bytes, by at most one item. The items
//!   in flight exceed their limit by at most one item.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rm_core::id::{Order, ResourceKey, TypeId};
use rm_core::item::{IN_FLIGHT_ITEMS, Item};
use rm_core::message::Message;
use thiserror::Error;

use super::buffers::ITEMS;

/// Maximum amount of unacknowledged data in flight. The peer processes an item in a few
/// microseconds and normally acknowledges items long before this limit is reached.
pub const IN_FLIGHT: Window = Window {
    items: IN_FLIGHT_ITEMS,
    bytes: 1 << 20,
};

/// The backlog size at which superseded messages start to be dropped. A quarter of the send window
/// is used instead if that is smaller.
const MERGE_FROM: Window = Window {
    items: 1_024,
    bytes: 256 << 10,
};

/// The capacity, in items, to which an empty queue is shrunk.
const SPARE: usize = 16;

/// The size of a send window, which limits the unacknowledged items by count and by bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a plain configuration struct")]
pub struct Window {
    /// The number of items.
    pub items: usize,
    /// The number of bytes, as counted by [`Item::weight`].
    pub bytes: usize,
}

impl Default for Window {
    /// Returns a window of 4096 items and 1 MiB.
    fn default() -> Self {
        Self {
            items: 4_096,
            bytes: 1 << 20,
        }
    }
}

/// The send window is full because the peer is not acknowledging messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[error(
    "{items} messages ({bytes} bytes) are waiting for the peer to acknowledge them: wait for \
     it, or close the connection"
)]
#[non_exhaustive]
pub struct WindowFull {
    /// The number of queued items.
    pub items: usize,
    /// The size of the queued items in bytes.
    pub bytes: usize,
}

impl Window {
    /// Returns half of this window, but at least one item and one byte.
    fn half(self) -> Self {
        Self {
            items: (self.items / 2).max(1),
            bytes: (self.bytes / 2).max(1),
        }
    }

    /// Returns the component-wise minimum of two windows.
    fn min(self, other: Self) -> Self {
        Self {
            items: self.items.min(other.items),
            bytes: self.bytes.min(other.bytes),
        }
    }

    /// Returns the backlog size at which superseded messages start to be dropped, for this send
    /// window.
    fn merge_from(self) -> Self {
        let quarter = Self {
            items: self.items / 4,
            bytes: self.bytes / 4,
        };
        quarter.min(MERGE_FROM)
    }

    /// Returns twice this window, but at least `least`.
    fn double(self, least: Self) -> Self {
        Self {
            items: self.items.saturating_mul(2).max(least.items),
            bytes: self.bytes.saturating_mul(2).max(least.bytes),
        }
    }

    /// Returns `true` if this amount reaches `limit` in items or in bytes.
    const fn fills(self, limit: Self) -> bool {
        self.items >= limit.items || self.bytes >= limit.bytes
    }
}

/// The sending side of a session's sequence of messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    window: Window,
    /// The limit on the amount in flight.
    in_flight_max: Window,
    /// The unacknowledged messages. Those sent on this connection come first, then those sent only
    /// on earlier connections, then those that have no sequence number yet.
    kept: VecDeque<Item>,
    /// The number of items in `kept` that were sent over the current connection.
    sent: usize,
    /// The total size in bytes of the items in `kept` that were sent over the current connection.
    sent_bytes: usize,
    /// The number of items in `kept` that were sent over any connection and so have a sequence
    /// number.
    numbered: usize,
    /// The total size in bytes of the items in `kept`.
    bytes: usize,
    /// The peer has acknowledged all items up to this number.
    acked: u64,
    /// The backlog size at which superseded messages are next dropped.
    merge_at: Window,
}

impl Outgoing {
    /// Creates an empty sequence.
    #[must_use]
    pub fn new(window: Window) -> Self {
        Self {
            window,
            in_flight_max: window.half().min(IN_FLIGHT),
            kept: VecDeque::new(),
            sent: 0,
            sent_bytes: 0,
            numbered: 0,
            bytes: 0,
            acked: 0,
            merge_at: window.merge_from(),
        }
    }

    /// Returns `true` if the send window is full. [`push`](Self::push) then fails unless superseded
    /// messages can be dropped.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.kept().fills(self.window)
    }

    /// Returns `true` if less than a quarter of the window is in use, so that many more items fit.
    #[must_use]
    pub fn has_room(&self) -> bool {
        !self.kept().fills(self.window.half().half())
    }

    fn kept(&self) -> Window {
        Window {
            items: self.kept.len(),
            bytes: self.bytes,
        }
    }

    /// Returns `true` if an item has not been sent over the current connection.
    #[must_use]
    pub fn has_unsent(&self) -> bool {
        self.sent < self.kept.len()
    }

    /// Returns the number of unacknowledged items sent over the current connection.
    #[must_use]
    pub const fn in_flight(&self) -> usize {
        self.sent
    }

    /// Returns the sequence number of the last item that was sent over the current connection or
    /// acknowledged over an earlier one. Returns 0 before the first item.
    #[must_use]
    pub const fn last_sent(&self) -> u64 {
        self.acked + self.sent as u64
    }

    /// Returns `true` if the messages up to `last`, an earlier result of
    /// [`last_kept`](Self::last_kept), were sent over the current connection or acknowledged.
    pub(super) fn has_sent(&self, last: u64) -> bool {
        self.last_sent() >= last || !self.has_unsent()
    }

    /// Returns an upper bound on the sequence number of the last queued message. The actual number
    /// is lower if superseded messages are dropped before it is sent.
    #[must_use]
    pub fn last_kept(&self) -> u64 {
        self.acked + self.kept.len() as u64
    }

    /// Returns the number of items that the peer has acknowledged, and the number queued in total.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.acked, self.last_kept())
    }

    /// Appends a message. If the backlog is large, superseded messages are dropped first.
    ///
    /// # Errors
    ///
    /// Returns [`WindowFull`] and discards the message if the window is full even without
    /// superseded messages. Later messages depend on it, so the session is then unusable.
    pub fn push(&mut self, item: Item) -> Result<(), WindowFull> {
        if self.is_merge_due() {
            self.merge();
        }
        if self.is_full() {
            return Err(WindowFull {
                items: self.kept.len(),
                bytes: self.bytes,
            });
        }
        self.bytes += item.weight();
        self.kept.push_back(item);
        Ok(())
    }

    /// Returns the next items to send over the current connection, with the sequence number of the
    /// first, and marks them as sent.
    ///
    /// A batch has at most `limit.items` items and at most `limit.bytes` bytes, unless its first
    /// item alone is larger. Returns `None` if there are no unsent items or the in-flight limit is
    /// reached.
    pub fn next_batch(&mut self, limit: Window) -> Option<(u64, Vec<Item>)> {
        let mut bytes = 0_usize;
        let mut count = 0;
        for item in self.kept.range(self.sent..).take(limit.items.max(1)) {
            let in_flight = Window {
                items: self.sent + count,
                bytes: self.sent_bytes + bytes,
            };
            let more = bytes.saturating_add(item.weight());
            if in_flight.fills(self.in_flight_max) || (count > 0 && more > limit.bytes) {
                break;
            }
            bytes = more;
            count += 1;
        }
        if count == 0 {
            return None;
        }

        let first = self.last_sent() + 1;
        let end = self.sent + count;
        let mut items = ITEMS.take(count);
        // A loop copies each item fewer times than `extend` does.
        for index in self.sent..end {
            items.push(self.kept[index].clone());
        }

        self.sent = end;
        self.sent_bytes += bytes;
        self.numbered = self.numbered.max(end);

        self.merge_at = self.merge_at.min(self.next_merge());
        Some((first, items))
    }

    /// Records that the peer has received all items up to `ack`. Returns the number of newly
    /// acknowledged items.
    ///
    /// # Errors
    ///
    /// Returns [`AckBeyondSent`] if item `ack` has not been sent.
    pub fn on_ack(&mut self, ack: u64) -> Result<usize, AckBeyondSent> {
        let sent = self.last_sent();
        if ack > sent {
            return Err(AckBeyondSent { ack, sent });
        }
        let fresh = ack.saturating_sub(self.acked) as usize;
        self.sent_bytes -= self.forget_first(fresh);
        self.sent -= fresh;
        self.numbered -= fresh;
        self.acked += fresh as u64;
        self.trim();
        Ok(fresh)
    }

    /// Rewinds the sequence for a new connection, so that sending continues with item
    /// `next_expected`.
    ///
    /// # Errors
    ///
    /// Returns [`CannotResume`] and changes nothing if the peer claims to have an item that was
    /// never sent, or expects one that it has already acknowledged.
    pub(super) fn resume(&mut self, next_expected: u64) -> Result<(), CannotResume> {
        let ack = next_expected.saturating_sub(1);
        let sent = self.acked + self.numbered as u64;
        if ack > sent {
            return Err(AckBeyondSent { ack, sent }.into());
        }
        if ack < self.acked {
            let acked = self.acked;
            return Err(CannotResume::Forgotten {
                next_expected,
                acked,
            });
        }
        let fresh = (ack - self.acked) as usize;
        self.forget_first(fresh);
        self.numbered -= fresh;
        self.acked = ack;
        self.sent = 0;
        self.sent_bytes = 0;
        Ok(())
    }

    /// Drops the `count` oldest messages in place and returns their total size in bytes.
    fn forget_first(&mut self, count: usize) -> usize {
        let weight = self.kept.range(..count).map(Item::weight).sum();
        self.kept.drain(..count);
        self.bytes -= weight;
        weight
    }

    /// Lifts the in-flight limit when the session closes. The limit exists to keep renewals from
    /// being delayed, and no more renewals will be sent.
    pub(super) const fn close(&mut self) {
        self.in_flight_max = Window {
            items: usize::MAX,
            bytes: usize::MAX,
        };
    }

    /// Discards all items when the link ends.
    pub(super) fn clear(&mut self) {
        self.kept.clear();
        self.trim();
        self.bytes = 0;
        self.sent = 0;
        self.sent_bytes = 0;
        self.numbered = 0;
    }

    /// Frees the memory of a long queue once it is empty.
    fn trim(&mut self) {
        if self.kept.is_empty() {
            self.kept.shrink_to(SPARE);
        }
    }

    /// Returns the size of the backlog, which consists of the items without a sequence number.
    fn waiting(&self) -> Window {
        Window {
            items: self.kept.len() - self.numbered,
            // This also counts messages that await retransmission. At worst, superseded messages
            // are dropped earlier than necessary.
            bytes: self.bytes - self.sent_bytes,
        }
    }

    fn is_merge_due(&self) -> bool {
        self.waiting().fills(self.merge_at)
    }

    /// Drops queued recalls and wants that a later queued message supersedes.
    ///
    /// Scans from newest to oldest. A recall is dropped if a later recall or grant for the same
    /// resource follows, because both carry the complete recall state. A want is dropped if a later
    /// want or an `Unwant` for the same request follows.
    fn merge(&mut self) {
        let mut is_kept = vec![true; self.kept.len()];
        let mut superseded_registers: BTreeSet<(TypeId, &ResourceKey, Option<Order>)> =
            BTreeSet::new();
        let mut next_of_resource = BTreeMap::new();

        for (index, item) in self.kept.iter().enumerate().skip(self.numbered).rev() {
            let next = next_of_resource.insert((item.type_id, &item.key), index);
            // A fragment is dropped together with the message that follows it.
            if let (Message::Fragment(_), Some(next)) = (&item.message, next) {
                is_kept[index] = is_kept[next];
            }

            let (register, goes) = match &item.message {
                Message::Recall { .. } => (None, true),
                Message::Grant(_) => (None, false),
                Message::Want(want) => (Some(want.order), true),
                Message::Unwant { order } => (Some(*order), false),
                Message::AskLimit { .. }
                | Message::Busy { .. }
                | Message::Claim(_)
                | Message::Claimed(_)
                | Message::Deny { .. }
                | Message::Fragment(_)
                | Message::Limit { .. }
                | Message::Return { .. }
                | Message::Revoke { .. }
                | Message::Unclaimed { .. } => continue,
            };
            let is_latest_update = superseded_registers.insert((item.type_id, &item.key, register));
            is_kept[index] = is_latest_update || !goes;
        }

        let mut is_kept = is_kept.into_iter();
        let bytes = &mut self.bytes;
        self.kept.retain(|item| {
            let stays = is_kept.next().unwrap_or(true);
            if !stays {
                *bytes -= item.weight();
            }
            stays
        });
        self.merge_at = self.next_merge();
    }

    /// Returns the backlog size at which it is next worth dropping superseded messages.
    fn next_merge(&self) -> Window {
        self.waiting().double(self.window.merge_from())
    }
}

/// The reason why a session cannot be resumed on a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum CannotResume {
    /// The peer claims to have received an item that was never sent.
    #[error(transparent)]
    Beyond(#[from] AckBeyondSent),
    /// The peer expects an item that it has already acknowledged and that is no longer retained.
    #[error(
        "expects message {next_expected} again, although it acknowledged all messages up to {acked}"
    )]
    Forgotten {
        /// The sequence number that the peer expects.
        next_expected: u64,
        /// The highest sequence number that the peer acknowledged.
        acked: u64,
    },
    /// The session has ended permanently.
    #[error("tried to resume a session that has ended")]
    Over,
}

/// An acknowledgment of an item that was never sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[error("acknowledged message {ack}, but only {sent} were sent to it")]
#[non_exhaustive]
pub struct AckBeyondSent {
    /// The acknowledged sequence number.
    pub ack: u64,
    /// The sequence number of the last item sent.
    pub sent: u64,
}

/// The receiving side of a session's sequence of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Incoming {
    /// All items up to this number have been received.
    received: u64,
}

/// A gap in the sequence numbers of received items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[error("sent message {first} when message {expected} was expected: some are missing")]
#[non_exhaustive]
pub struct Gap {
    /// The received sequence number.
    pub first: u64,
    /// The expected sequence number.
    pub expected: u64,
}

impl Incoming {
    /// Returns the sequence number up to which all items have been received.
    #[must_use]
    pub const fn received(&self) -> u64 {
        self.received
    }

    /// Records the receipt of `count` items that are numbered consecutively from `first`. Returns
    /// how many of them are duplicates.
    ///
    /// # Errors
    ///
    /// Returns [`Gap`] if earlier items are missing or `first` is 0. No item then counts as
    /// received.
    pub(super) fn count_in(&mut self, first: u64, count: usize) -> Result<usize, Gap> {
        let expected = self.received.saturating_add(1);
        if count > 0 && (first == 0 || first > expected) {
            return Err(Gap { first, expected });
        }
        let count = count as u64;
        // An empty batch has no duplicates, whatever the value of `first`.
        let known = expected.saturating_sub(first).min(count);
        self.received = self.received.saturating_add(count - known);
        Ok(known as usize)
    }
}

mod saved;
#[cfg(test)]
mod tests;
