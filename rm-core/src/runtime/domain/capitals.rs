//! Checks that a debtor and its creditor agree on the resource types and their capitals. A
//! resource's *capital* is the total amount of its credit.
//!
//! A resource must have the same capital (total credit) on every node. A node that assumes a
//! smaller capital would mistake a part of it for exclusive access. A node that assumes a larger
//! capital would wait for credit that does not exist. A debtor therefore announces its capitals in
//! its hello message. If this node has a different capital for a type, or does not know the type,
//! it lends the debtor no credit of that type. Requests for that type fail immediately with a
//! description of the mismatch. Other types are unaffected.
//!
//! A debtor's hello message gives one capital (total credit) per type, because most types use the
//! same capital for all resources. If a resource has a different capital, the debtor includes it in
//! its requests for that resource. A mismatch then affects only that resource.

use super::Domain;
use crate::id::PeerId;
use crate::message::Message;
use crate::runtime::routing::mismatch::any_resource;
use crate::runtime::table::erased::AnyTable;
use crate::session::packet::{CAPITAL_BYTES_MAX, CAPITALS_MAX, Capital, Item};

impl Domain {
    /// Returns the total credit per resource for each of this node's resource types, to be
    /// announced to a creditor.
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

    /// Checks that a debtor defines the same total credit for each resource type as this node does,
    /// and records any mismatch. Call this before delivering the debtor's first message.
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
        self.context().announced_capitals.add(debtor, types);
    }

    /// Returns `true` if `item` is a request or claim from a debtor that disagrees with this node
    /// about the resource's total credit.
    pub(super) fn has_capital_mismatch(
        &self,
        from: PeerId,
        item: &Item,
        table: &dyn AnyTable,
    ) -> bool {
        if !matches!(item.message, Message::Want(_) | Message::Claim(_)) {
            return false;
        }
        let told = &self.context().announced_capitals;
        let differs = match &item.capital {
            Some(said) => **said != table.capital_of(&item.key),
            // The message does not state the resource's total credit. If the debtor announced a
            // default amount for each type, it must be assuming that default.
            None => table.has_own_capital(&item.key) && told.has(from),
        };
        differs || told.has_other(from, item.type_id)
    }
}
