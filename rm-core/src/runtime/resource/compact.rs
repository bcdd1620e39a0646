//! The compact form of a book: the numbers that are left of a resource in which nothing happens.
//!
//! A compact book lies in one of two places. While somebody has a handle, the resource stays *live*, where the handle points, and the
//! book lies in its [cell](super). Without handles the resource is freed, and its [shard](crate::runtime::table::shard) keeps the name and
//! the book: that is a *compact resource*.
//!
//! **Invariant.** Nobody waits for a compact book, and it has no deadline. So what is asked here is answered without waking it.

use std::sync::Arc;

use super::debtor_index::Concern;
use crate::id::PeerId;
use crate::owner::{CompactOwner, Owner};
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::runtime::context::DomainContext;
use crate::runtime::context::eviction::{Age, EvictionVerdict, Round};
use crate::runtime::stats::totals::Totals;

/// A compact book, and its age.
pub(in crate::runtime) struct CompactBook<T: ResourceType> {
    pub(in crate::runtime) owner: CompactOwner<T::Credit>,
    pub(in crate::runtime) age: Age,
    /// One request that had to ask is counted here: that of a cell's hold, also after its release. Always false in a shard, whose
    /// totals take the count when the resource is freed.
    pub(super) has_asked: bool,
}

impl<T: ResourceType> CompactBook<T> {
    /// A book in which no request is counted.
    pub(in crate::runtime) const fn new(owner: CompactOwner<T::Credit>, age: Age) -> Self {
        Self {
            owner,
            age,
            has_asked: false,
        }
    }

    /// Makes its owner anew.
    pub(in crate::runtime) fn restore(
        &self,
        context: &DomainContext,
        capital: T::Credit,
        policy: Policy,
    ) -> Owner<T> {
        let settings = Arc::clone(&context.owner_settings);
        Owner::restore(settings, capital, context.epoch(), &self.owner).with_policy(policy)
    }

    /// Returns whether the book concerns that debtor.
    pub(in crate::runtime) fn concerns(&self, debtor: PeerId, concern: Concern) -> bool {
        match concern {
            Concern::Known => self.owner.lends_to(debtor),
            Concern::Waits => false,
        }
    }

    /// Returns whether its spare credit stays or goes home.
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
