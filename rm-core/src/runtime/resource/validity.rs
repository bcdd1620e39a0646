//! The relation between a resource and the lease that covers it: how long the lease remains valid,
//! and what depends on the lease.

use core::time::Duration;
use std::sync::Arc;

use super::{Resource, ResourceState};
use crate::id::PeerId;
use crate::owner::Owner;
use crate::resource::ResourceType;
use crate::runtime::routing::routes::{CreditorLink, LeaseReview};
use crate::time::Time;

impl<T: ResourceType> Resource<T> {
    /// Returns how long this node's holds on the resource stay valid if no lease is renewed, or
    /// `None` if no lease limits them.
    ///
    /// This is for code that supervises guards but has no reference to them. The result does not
    /// apply to a hold that is already lost.
    #[doc(hidden)]
    #[must_use]
    pub fn lease_valid_for(&self) -> Option<Duration> {
        if self.is_inherited() {
            return Some(Duration::ZERO);
        }

        self.input(|inner, now| Some(inner.link.as_ref()?.valid_until().since(now)))
    }

    /// Returns `true` if the resource has credit, a request or a claim at `creditor`.
    pub(in crate::runtime) fn needs(&self, creditor: PeerId) -> bool {
        let needs = |owner: &Owner<T>| owner.creditor() == Some(creditor) && !owner.is_idle();
        self.read_compact(|compact| compact.owner().creditor() == Some(creditor))
            .unwrap_or_else(|| self.with_owner(needs))
    }

    /// Applies any change in the state of the resource's lease. Then adds the resource's debtors to
    /// the scan of each lease under which their credit was borrowed or claimed.
    pub(in crate::runtime) fn review_loans(&self, leases: &mut [LeaseReview]) {
        // Avoid expanding a compact ledger that has no debtors to report.
        if self.read_compact(|compact| compact.owner().debtors()) == Some(0) {
            return;
        }

        self.input_unused(|inner, _| {
            for LeaseReview { link, scan } in leases {
                if let Some(scan) = scan
                    && inner.ends_with(self, |own| Arc::ptr_eq(own, link))
                {
                    scan.found
                        .extend(inner.owner.loans().map(|(debtor, _)| debtor));
                }
            }
        });
    }
}

impl<T: ResourceType> ResourceState<T> {
    pub(super) fn links(&self) -> impl Iterator<Item = &Arc<CreditorLink>> {
        self.link.iter().chain(&self.next_link)
    }

    /// Makes a relay withhold the resource's credit for as long as its lease requires it.
    pub(super) fn check_withheld(&mut self, now: Time) {
        let is_withheld = self.links().any(|link| link.onward.is_withheld());
        self.owner.withhold(now, is_withheld, &mut self.fx);
    }
}
