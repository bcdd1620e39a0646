//! Delivery of messages from peers to the table of their resource type.

use super::Domain;
use crate::error::PeerMisbehaved;
use crate::id::PeerId;
use crate::message::{Blockers, Message};
use crate::runtime::routing::mismatch;
use crate::session::packet::Item;
use crate::sync::Ordering;
use crate::time::Time;

impl Domain {
    /// A message from a neighbour.
    ///
    /// Of a type that is not registered here nothing can be known: a want is refused, a grant goes back, and
    /// anything else is dropped and counted. Another node may well have more types, so it is no error.
    ///
    /// # Errors
    /// What the peer did wrong, where no correct peer does it. Nothing changed.
    #[doc(hidden)]
    pub fn deliver(&self, from: PeerId, item: Item) -> Result<(), PeerMisbehaved> {
        self.deliver_at(None, from, item)
    }

    /// Delivers a message as [`deliver`](Self::deliver) does, with the time at which its packet came, where that is known:
    /// a lone server needs no other.
    ///
    /// # Errors
    /// As [`deliver`](Self::deliver).
    #[doc(hidden)]
    pub fn deliver_at(
        &self,
        now: Option<Time>,
        from: PeerId,
        item: Item,
    ) -> Result<(), PeerMisbehaved> {
        // A member may have lost its right to lend since the packet came.
        let now = now.filter(|_| self.context().lends_for_ever());
        if let Message::Revoke { reason, .. } = &item.message {
            let (type_id, key) = (item.type_id, &item.key);
            self.context().reasons.note(type_id, key, reason);
        }
        match self.types().tables.get(&item.type_id) {
            Some(table) if self.is_unlike(from, &item, &**table) => {
                let why = mismatch::other_capital(&table.capital_in_words(&item.key));
                self.context().turn_away(from, item, why);
                Ok(())
            }
            Some(table) => table.deliver(now, from, item),
            None => {
                if !self
                    .context()
                    .turn_away(from, item, mismatch::unknown_type())
                {
                    // Relaxed: a count for people.
                    self.context().unknown.fetch_add(1, Ordering::Relaxed);
                }
                Ok(())
            }
        }
    }

    /// Refuses what a debtor wants or claims without another look at it: it is over a limit.
    #[doc(hidden)]
    pub fn refuse(&self, debtor: PeerId, item: Item) {
        self.context().turn_away(debtor, item, Blockers::new());
    }
}
