//! Agreement of a debtor and its creditor on resource types and their capital.
//!
//! The capital of a resource is the same on every node. One that takes it for less believes to be alone with a part of it;
//! one that takes it for more waits for what there is not. So a debtor says in its hello what it goes by, and where this
//! node goes by something else, or does not know the type, the debtor is lent nothing of that type. Whoever asks for it
//! there is told at once what differs. All other types are served as ever.
//!
//! A hello speaks of one resource, since a type mostly has the same capital for all. Where one has another, the debtor says so
//! with what it asks of it, and is lent nothing of that one resource if it is wrong.

use super::Domain;
use crate::id::PeerId;
use crate::message::Message;
use crate::runtime::routing::mismatch::any_resource;
use crate::runtime::table::erased::AnyTable;
use crate::session::packet::{CAPITAL_BYTES_MAX, CAPITALS_MAX, Capital, Item};

impl Domain {
    /// The capitals of this node's types, to be said to a creditor.
    #[must_use]
    pub fn capitals(&self) -> Vec<Capital> {
        let key = any_resource();
        let capital = |type_id| {
            let amount = self.table(type_id)?.capital_of(&key);
            (amount.0.len() <= CAPITAL_BYTES_MAX).then_some(Capital { type_id, amount })
        };
        self.type_ids()
            .filter_map(capital)
            .take(CAPITALS_MAX)
            .collect()
    }

    /// A debtor has said what it takes the capital of its types for. To be told before its first message is delivered.
    pub fn compare_capitals(&self, debtor: PeerId, capitals: &[Capital]) {
        if capitals.is_empty() {
            return;
        }
        let key = any_resource();
        let differs = |capital: &&Capital| {
            let table = self.table(capital.type_id);
            table.is_some_and(|table| table.capital_of(&key) != capital.amount)
        };
        let strange = capitals.iter().filter(differs);
        let types = strange.map(|capital| capital.type_id);
        self.context().told_capitals.add(debtor, types);
    }

    /// Returns whether a debtor asks for something of which it takes the capital for another one than it is here.
    pub(super) fn is_unlike(&self, from: PeerId, item: &Item, table: &dyn AnyTable) -> bool {
        if !matches!(item.message, Message::Want(_) | Message::Claim(_)) {
            return false;
        }
        let told = &self.context().told_capitals;
        let differs = match &item.capital {
            Some(said) => **said != table.capital_of(&item.key),
            // It takes it for the usual one, if it says capitals at all.
            None => table.has_own_capital(&item.key) && told.has(from),
        };
        differs || told.has_other(from, item.type_id)
    }
}
