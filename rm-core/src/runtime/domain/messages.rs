//! Routes each message from a peer to the table for its resource type.

use super::Driver;
use crate::error::{LostReason, PeerMisbehaved};
use crate::id::PeerId;
use crate::item::Item;
use crate::message::{Blockers, Message, Unclaimed};
use crate::runtime::routing::mismatch;
use crate::sync::Ordering;
use crate::time::Time;

impl Driver<'_> {
    /// Delivers a message from a directly connected peer.
    ///
    /// If the resource type is not registered on this node, requests for credit and claims are
    /// refused, and granted credit is sent back. Any other message is dropped and counted. This is
    /// not an error, because other nodes may have more types.
    ///
    /// # Errors
    ///
    /// Fails if the peer violated the protocol. The state is then unchanged.
    #[inline]
    pub fn deliver(self, from: PeerId, item: Item) -> Result<(), PeerMisbehaved> {
        self.deliver_at(None, from, item)
    }

    /// Like [`deliver`](Self::deliver), but takes the arrival time of the packet, if known. A
    /// standalone server uses that time instead of reading the clock.
    ///
    /// # Errors
    ///
    /// See [`deliver`](Self::deliver).
    pub fn deliver_at(
        self,
        now: Option<Time>,
        from: PeerId,
        item: Item,
    ) -> Result<(), PeerMisbehaved> {
        // On a cluster member, ignore the arrival time. The membership that allows this node to
        // lend may have expired since the packet arrived.
        let now = now.filter(|_| self.context().lends_forever());

        match &item.message {
            Message::Revoke { reason, .. } if **reason != *LostReason::REFUSED_CLAIM => {
                // Record the reason first, so that a holder finds it as soon as its hold is lost.
                self.context().reasons.note(item.type_id, &item.key, reason);
            }
            Message::Unclaimed {
                why: Unclaimed::Refused,
                ..
            } if self.borrowed_loan(item.type_id, &item.key).is_some() => {
                // Record the refusal first, because this message may answer the last pending claim.
                // Record it again afterward, because a relay may renew a debtor's lease during the
                // delivery.
                self.note_refused_claim();
                let delivered = self.dispatch(now, from, item);
                self.note_refused_claim();
                return delivered;
            }
            _ => {}
        }

        self.dispatch(now, from, item)
    }

    /// Passes a message to the table for its type, unless the sender disagrees about that type.
    #[inline]
    fn dispatch(self, now: Option<Time>, from: PeerId, item: Item) -> Result<(), PeerMisbehaved> {
        let context = self.context();
        let Some(table) = self.tables().get(&item.type_id) else {
            if !context.turn_away(from, item, mismatch::unknown_type(&context.name)) {
                // Relaxed: the counter is only for diagnostics.
                context.unknown.fetch_add(1, Ordering::Relaxed);
            }
            return Ok(());
        };

        let why = if self.has_capital_mismatch(from, &item, &**table) {
            mismatch::other_capital(&table.describe_capital(&item.key), &table.modes())
        } else if let Some(why) = self.level_mismatch(&item) {
            why
        } else {
            return table.deliver(now, from, item);
        };
        context.turn_away(from, item, why);
        Ok(())
    }

    /// Returns the reason to deny `item` if it is a want that its custom type cannot decode. The
    /// table would take such a want for a protocol violation, which ends the session.
    #[inline]
    fn level_mismatch(self, item: &Item) -> Option<Blockers> {
        let Message::Want(want) = &item.message else {
            return None;
        };

        let check = self.types().level_checks.get(&item.type_id)?;
        check(&want.level, &self.context().name)
    }

    /// Refuses a debtor's request or claim without processing it, because the debtor has exceeded a
    /// limit.
    pub fn refuse(self, debtor: PeerId, item: Item) {
        self.context().turn_away(debtor, item, Blockers::new());
    }

    /// Logs that `limit`, which is `value`, has refused a request of `debtor`. Each limit is logged
    /// at most every ten seconds.
    pub fn warn_of_limit(self, debtor: PeerId, limit: &'static str, value: u64) {
        self.context().warn_of_limit(Some(debtor), limit, value);
    }
}
