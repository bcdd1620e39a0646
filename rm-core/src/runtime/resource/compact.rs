//! The compact form of a ledger, which reduces an inactive resource to a few numbers.
//!
//! A compact ledger is stored in one of two places. While a handle exists, the resource stays
//! allocated (*live*), and the ledger is in its [cell](super). Without handles, the resource is
//! freed, and its [shard](crate::runtime::table::shard) stores the name and the ledger. This is
//! called a *compact resource*.
//!
//! **Invariant.** A compact ledger has no waiters and no deadline, so the queries in this file need
//! not expand it.

use std::sync::Arc;

use super::debtor_index::Concern;
use crate::id::PeerId;
use crate::owner::{CompactOwner, Owner};
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::runtime::context::DomainContext;
use crate::runtime::context::eviction::{Age, EvictionVerdict, Round};
use crate::runtime::stats::totals::Totals;

/// A compact ledger and its age.
pub(in crate::runtime) struct CompactLedger<T: ResourceType> {
    pub(in crate::runtime) owner: CompactOwner<T::Credit>,
    pub(in crate::runtime) age: Age,
    /// Whether this ledger counts as one cache miss in the statistics. The miss is the request
    /// whose hold existed when the ledger was compacted. The flag stays `true` after that hold is
    /// released. It is always `false` once the resource is freed, because the count then moves to
    /// the shard's totals.
    pub(super) has_asked: bool,
}

impl<T: ResourceType> CompactLedger<T> {
    /// Creates a compact ledger with no recorded cache miss.
    pub(in crate::runtime) const fn new(owner: CompactOwner<T::Credit>, age: Age) -> Self {
        Self {
            owner,
            age,
            has_asked: false,
        }
    }

    /// Rebuilds the owner from the compact form.
    pub(in crate::runtime) fn restore(
        &self,
        context: &DomainContext,
        capital: T::Credit,
        policy: Policy,
    ) -> Owner<T> {
        let settings = Arc::clone(&context.owner_settings);
        Owner::restore(settings, capital, context.epoch(), &self.owner).with_policy(policy)
    }

    /// Returns `true` if the debtor has the relation `concern` to the resource (it uses the
    /// resource, or it is waiting for it).
    pub(in crate::runtime) fn concerns(&self, debtor: PeerId, concern: Concern) -> bool {
        match concern {
            Concern::Known => self.owner.lends_to(debtor),
            Concern::Waits => false,
        }
    }

    /// Decides whether to keep unused credit cached or return it to the creditor.
    pub(in crate::runtime) fn verdict(&self, round: &Round) -> EvictionVerdict<T::Credit> {
        if self.owner.has_spare() {
            self.age.verdict::<T>(round, self.owner.debtors())
        } else {
            EvictionVerdict::Stay
        }
    }

    pub(in crate::runtime) fn totals(&self) -> Totals {
        Totals {
            resources: 1,
            asked_acquires: self.has_asked.into(),
            loans: self.owner.debtors() as u64,
            ..Totals::default()
        }
    }
}
