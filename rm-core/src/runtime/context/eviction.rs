//! The age of cached credit, and the verdict on it: sampled LRU, where a use out of the cache halves the age.
//!
//! The hand that passes over the resources is that of `table::reclaim`.

use core::time::Duration;

use crate::owner::CompactOwner;
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

/// The most uses out of the cache that halve the age.
pub(super) const REUSES_MAX: u8 = 3;

/// The limits on what a debtor keeps cached.
#[derive(Clone, Copy, Debug)]
pub(in crate::runtime) struct CacheBudget {
    /// The time for which unused credit stays.
    pub(in crate::runtime) idle_time: Option<Duration>,
    /// Resources of one type.
    pub(in crate::runtime) resources: u64,
    /// Memory of one type, in bytes.
    pub(in crate::runtime) bytes: u64,
}

/// The age of a resource, as the hand remembers it from visit to visit. Packed: each compact book has one.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed)]
pub(in crate::runtime) struct Age {
    /// The time at which it was last found used.
    used_at: Tick,
    /// The number of visits that found it to have served out of its cache.
    reuses: u8,
}

/// A time of the host's clock in units of 67 ms: it begins anew after nine years.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::runtime) struct Tick(u32);

impl Tick {
    const SHIFT: u32 = 26;

    pub(in crate::runtime) const fn at(now: Time) -> Self {
        Self((now.as_nanos() >> Self::SHIFT) as u32)
    }

    const fn since(self, earlier: Self) -> u32 {
        self.0.wrapping_sub(earlier.0)
    }
}

/// The state in which the hand finds a resource.
#[derive(Clone, Copy, Debug)]
pub(in crate::runtime) struct Occupancy {
    pub(in crate::runtime) used: Use,
    /// Its cache served a request since the hand's last visit.
    pub(in crate::runtime) from_cache: bool,
    /// One caller holds it, and nothing has happened since the last visit: its book may be compacted.
    pub(in crate::runtime) is_only_held: bool,
}

/// The latest use of a resource, seen from the hand's last visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) enum Use {
    No,
    Lately,
    /// It is held or waited for.
    Now,
}

/// The verdict of the hand on a resource.
pub(in crate::runtime) enum EvictionVerdict<C> {
    /// Its spare credit goes home: it was not used for long.
    Home,
    /// The same, if there is no room for it. It has this age.
    HomeIfCrowded(u32),
    /// It is freed, and its book stays in its shard.
    CompactInShard(CompactOwner<C>, Age),
    /// Its book is compacted in its cell, since somebody has a handle.
    CompactInCell,
    Stay,
    Vanish,
}

/// One run of the hand.
pub(in crate::runtime) struct Round {
    pub(in crate::runtime) now: Tick,
    /// The node is a root, and so has borrowed nothing.
    pub(in crate::runtime) is_root: bool,
    /// `None` at a root, whose credit has nowhere to go.
    pub(in crate::runtime) budget: Option<CacheBudget>,
    /// How many more are to go home for want of room.
    pub(in crate::runtime) excess: u64,
    /// Of a resource that vanished, nothing is known but what is known of all: at a member's lender that may be less,
    /// for as long as something may still be lent that it has no book of.
    pub(in crate::runtime) may_vanish: bool,
    /// Whether something was used or moved since the last sweep.
    pub(in crate::runtime) is_busy: bool,
}

impl Age {
    /// The hand found it held, or used without a hit in the cache.
    pub(in crate::runtime) const fn refresh(&mut self, now: Tick) {
        self.used_at = now;
    }

    /// Counts a use that was found.
    pub(in crate::runtime) fn on_use(&mut self, found: Occupancy, now: Tick) {
        self.used_at = now;
        if found.from_cache {
            self.reuses = (self.reuses + 1).min(REUSES_MAX);
        }
    }

    /// Returns whether unused credit goes home, whose owner has so many debtors.
    pub(in crate::runtime) fn verdict<T: ResourceType>(
        self,
        round: &Round,
        debtors: usize,
    ) -> EvictionVerdict<T::Credit> {
        let Some(budget) = round.budget else {
            return EvictionVerdict::Stay;
        };
        let unused = round.now.since(self.used_at);
        let span = Duration::from_nanos(u64::from(unused) << Tick::SHIFT);
        // Credit that is used up cannot go home: it would leave a hole, and does so only for want of room.
        if T::LENDING == Lending::Loaned && budget.idle_time.is_some_and(|limit| span >= limit) {
            EvictionVerdict::Home
        } else if round.excess > 0 && debtors == 0 {
            EvictionVerdict::HomeIfCrowded(unused >> self.reuses)
        } else {
            EvictionVerdict::Stay
        }
    }
}
