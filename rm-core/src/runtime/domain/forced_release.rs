//! Forced release: an operator revokes a resource's loans, and the holders learn who revoked them
//! and why.
//!
//! At the root, [`Domain::release`] either asks the debtors to return their loans or cancels the
//! loans immediately. The caller can use [`Driver::lent`](crate::driver::Driver::lent) to check
//! which loans remain. Guards in the root's own process are not revoked. To release those, drop
//! them or stop that process.
//!
//! On the holder's node, a revoked hold is lost with
//! [`LostReason::Revoked`](crate::error::LostReason::Revoked), and [`Domain::release_reason`]
//! returns the operator's reason. The node retains the last
//! [`REASONS_MAX`](crate::runtime::REASONS_MAX) reasons.
//!
//! **Fairness.** A forced release is not a request. Waiters keep their positions, and the first
//! waiter is granted next.

use std::sync::Arc;

use super::{Domain, Driver};
use crate::command::Force;
use crate::id::{ResourceKey, TypeId};
use crate::runtime::resource::forced_release::Lent;

impl Domain {
    /// Revokes the loans of a resource, even if they are in use. `reason` describes who is revoking
    /// them and why. Returns the loans that existed before the call.
    ///
    /// * [`Force::Polite`] asks the debtors to return their loans. Their guards are lost at once.
    ///   The credit returns when a debtor has dropped those guards, or at their deadline, so mutual
    ///   exclusion is preserved. An unreachable debtor keeps its loan until its lease expires.
    /// * [`Force::Now`] closes the loans immediately. Later fencing tokens are larger than any that
    ///   the debtors can have issued. Reachable debtors are notified, but there is no guarantee
    ///   that their holders have stopped.
    ///
    /// This frees the resource only when called at its root. On a node that relays borrowed credit,
    /// it revokes only the loans that this node made.
    pub fn release(
        &self,
        type_id: TypeId,
        key: &ResourceKey,
        force: Force,
        reason: &Arc<str>,
    ) -> Lent {
        let resource = self.find(type_id, key);
        resource.map_or_else(Lent::default, |resource| resource.force(force, reason))
    }

    /// Returns the reason that an operator gave for the latest forced release of this resource on
    /// this node.
    ///
    /// Returns `None` if there was no forced release, or if
    /// [`REASONS_MAX`](crate::runtime::REASONS_MAX) other resources have been forcibly released
    /// since.
    #[must_use]
    pub fn release_reason(&self, type_id: TypeId, key: &ResourceKey) -> Option<Arc<str>> {
        if self.is_inherited() {
            return None;
        }
        self.context().reasons.of(type_id, key)
    }
}

impl Driver<'_> {
    /// Gives up all borrowed credit, as if the creditors had revoked it for `reason`. A relay also
    /// revokes the loans of its debtors.
    pub fn give_up_loans(self, reason: &Arc<str>) {
        self.each(|table| table.give_up_loans(reason));
    }

    /// Declares that work under the holds of a type can outlast their guards. The credit of a
    /// revoked hold then stays held until the hold's deadline.
    pub fn outlast_revoked_guards(self, type_id: TypeId) {
        if !self.is_inherited() {
            self.context().outlasting.add_type(type_id);
        }
    }

    /// Returns `true` if the deadline of such a revoked hold has not passed.
    #[must_use]
    pub fn has_outlasting_holds(self) -> bool {
        let context = self.context();
        !self.is_inherited() && context.host.now() < context.outlasting.until()
    }

    /// Returns the current loans of a resource.
    #[must_use]
    pub fn lent(self, type_id: TypeId, key: &ResourceKey) -> Lent {
        let resource = self.find(type_id, key);
        resource.map_or_else(Lent::default, |resource| resource.lent())
    }
}
