//! The compact form of a ledger, which reduces an inactive resource to a few numbers.
//!
//! A compact ledger is stored in one of two places. While a handle exists, the resource stays
//! allocated (*live*) and keeps the ledger in its own [cell](super). Without handles, the resource
//! is freed, and the table's [shard](crate::runtime::table::shard) stores only its name and ledger.
//! Such an entry is called a *compact resource*.
//!
//! **Invariant.** A compact ledger has no waiters and no deadline, so the queries in this file need
//! not expand it.

use std::sync::Arc;

use super::debtor_index::DebtorRelation;
use crate::id::PeerId;
use crate::owner::{CompactOwner, Owner};
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::runtime::context::DomainContext;
use crate::runtime::context::eviction::{Age, EvictionVerdict, Round};
use crate::runtime::stats::totals::Totals;

/// The compact state of an inactive resource, and how long the resource has been unused.
pub(in crate::runtime) struct CompactLedger<T: ResourceType> {
    pub(crate) owner: CompactOwner<T::Credit>,
    pub(crate) age: Age,
    /// Whether the statistics must include one cache miss for this resource, namely the request
    /// that held it when it was compacted. The flag stays `true` after that hold is released. It is
    /// always `false` once the resource is freed, because the count then moves to the shard's
    /// totals.
    pub(super) has_asked: bool,
}

impl<T: ResourceType> CompactLedger<T> {
    /// Creates a compact ledger with no recorded cache miss.
    pub(crate) const fn new(owner: CompactOwner<T::Credit>, age: Age) -> Self {
        Self {
            owner,
            age,
            has_asked: false,
        }
    }

    /// Rebuilds the resource's state machine from the compact form.
    pub(crate) fn restore(
        &self,
        context: &DomainContext,
        capital: T::Credit,
        policy: Policy,
    ) -> Owner<T> {
        let settings = Arc::clone(&context.owner_settings);
        let mut owner = Owner::restore(settings, capital, context.epoch(), &self.owner);
        owner.forget_permission();
        owner.with_policy(policy)
    }

    /// Returns `true` if the debtor uses the resource or is waiting for it, as selected by
    /// `relation`.
    pub(crate) fn concerns(&self, debtor: PeerId, relation: DebtorRelation) -> bool {
        match relation {
            DebtorRelation::Known => self.owner.is_concerned_with(debtor),
            DebtorRelation::Waits => false,
        }
    }

    /// Decides whether to keep unused credit cached or return it to the creditor.
    pub(crate) fn verdict(&self, round: &mut Round) -> EvictionVerdict<T::Credit> {
        if self.owner.has_spare() {
            self.age.verdict::<T>(round, self.owner.debtors())
        } else {
            EvictionVerdict::Stay
        }
    }

    pub(crate) fn totals(&self) -> Totals {
        Totals {
            resources: 1,
            asked_acquires: self.has_asked.into(),
            loans: self.owner.debtors() as u64,
            ..Totals::default()
        }
    }
}
