//! Forced release: an operator takes back what is lent, and a holder learns who took it away, and why.
//!
//! At the root, [`Domain::release`] asks the debtors, or closes their loans; who asked looks with [`Domain::lent`] for
//! what came back. Guards of the root's own process are not taken away: end that process, or their use, instead.
//!
//! At the holder's node, the hold is lost with [`LostReason::Revoked`](crate::error::LostReason::Revoked), and
//! [`Domain::release_reason`] knows what the operator said. The last [`REASONS_MAX`](crate::runtime::REASONS_MAX) are kept.
//!
//! **Fairness.** It is no request: no request that waits loses its place, and the first of them is granted next.

use std::sync::Arc;

use super::Domain;
use crate::command::Force;
use crate::id::{ResourceKey, TypeId};
use crate::resource::ResourceType;
use crate::runtime::resource::loans::Lent;
use crate::runtime::table::Table;
use crate::runtime::table::erased::AnyRelease;

impl<T: ResourceType> AnyRelease for Table<T> {
    fn force(&self, key: &ResourceKey, force: Force, reason: &Arc<str>) -> Lent {
        let resource = self.find(key);
        resource.map_or_else(Lent::default, |resource| resource.force(force, reason))
    }

    fn lent(&self, key: &ResourceKey) -> Lent {
        let resource = self.find(key);
        resource.map_or_else(Lent::default, |resource| resource.with_owner(Lent::of))
    }
}

impl Domain {
    /// Takes back what is lent of a resource, though somebody uses it. `reason` says who does it, and why. Returns what
    /// was lent before.
    ///
    /// * [`Force::Polite`]: its debtors are asked. Their holders lose what they hold, and it comes back with the highest
    ///   token that they had; exclusion holds. An absent debtor is not heard, and keeps its loan as long as its lease.
    /// * [`Force::Now`]: the loans are closed at once. Later tokens are larger than any that the debtors can have given
    ///   out. They are told, if they hear; nothing says that they have stopped.
    ///
    /// Only at the root of the resource does it free the resource. A node in the middle of a tree takes back what it
    /// lent itself.
    pub fn release(
        &self,
        type_id: TypeId,
        key: &ResourceKey,
        force: Force,
        reason: &Arc<str>,
    ) -> Lent {
        let table = self.table(type_id);
        table.map_or_else(Lent::default, |table| table.force(key, force, reason))
    }

    /// The loans of a resource now.
    #[doc(hidden)]
    #[must_use]
    pub fn lent(&self, type_id: TypeId, key: &ResourceKey) -> Lent {
        let table = self.table(type_id);
        table.map_or_else(Lent::default, |table| table.lent(key))
    }

    /// The words of the operator who last took this resource away from this node by force; `None` where nobody did, or more than
    /// [`REASONS_MAX`](crate::runtime::REASONS_MAX) others were taken away since.
    #[must_use]
    pub fn release_reason(&self, type_id: TypeId, key: &ResourceKey) -> Option<Arc<str>> {
        if self.is_inherited() {
            return None;
        }
        self.context().reasons.of(type_id, key)
    }
}
