//! Conversion between a session's message sequences and their saved form.

use rm_core::item::Item;

use super::{Incoming, Outgoing, Window};
use crate::session::saved::SavedSequences;

impl SavedSequences {
    pub(in crate::session) fn of(incoming: &Incoming, outgoing: &Outgoing) -> Self {
        Self {
            received: incoming.received,
            acknowledged: outgoing.acked,
            unacknowledged: outgoing.kept.iter().cloned().collect(),
        }
    }

    pub(in crate::session) fn restore(self, window: Window) -> (Incoming, Outgoing) {
        let outgoing = Outgoing {
            acked: self.acknowledged,
            // The peer may have received any of the messages, so each keeps its number.
            numbered: self.unacknowledged.len(),
            bytes: self.unacknowledged.iter().map(Item::weight).sum(),
            kept: self.unacknowledged.into(),
            ..Outgoing::new(window)
        };
        let received = self.received;
        (Incoming { received }, outgoing)
    }
}
