//! The eviction policy for cached credit. It is a sampled LRU in which cache hits halve the age by
//! which a resource is ranked.
//!
//! The periodic sweep that examines each resource and applies the eviction policy is in
//! `table::reclaim`.

use core::time::Duration;

use crate::owner::CompactOwner;
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

/// Limits on the credit that a debtor caches.
#[derive(Clone, Copy, Debug)]
pub(in crate::runtime) struct CacheBudget {
    /// How long unused credit stays cached.
    pub(crate) idle_time: Option<Duration>,
    /// How long credit stays cached after its only use, if that is shorter.
    pub(crate) first_use_time: Option<Duration>,
    /// Maximum number of resources per type.
    pub(crate) resources: u64,
    /// Maximum memory per type, in bytes.
    pub(crate) bytes: u64,
}

/// How long a resource has been unused, kept between eviction sweeps. The struct is packed because
/// every idle resource stores one in its compact form.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed)]
pub(in crate::runtime) struct Age {
    /// The last time that an eviction sweep found the resource in use.
    used_at: Tick,
    reuse: Reuse,
}

/// How many eviction sweeps have found a new cache hit. Each one halves the idle time by which the
/// resource is ranked for eviction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Reuse {
    /// None, and only one request has used the credit.
    FirstUse,
    #[default]
    Never,
    Once,
    Twice,
    Often,
}

impl Reuse {
    const fn after_hit(self) -> Self {
        match self {
            Self::FirstUse | Self::Never => Self::Once,
            Self::Once => Self::Twice,
            Self::Twice | Self::Often => Self::Often,
        }
    }

    const fn halvings(self) -> u32 {
        match self {
            Self::FirstUse | Self::Never => 0,
            Self::Once => 1,
            Self::Twice => 2,
            Self::Often => 3,
        }
    }
}

/// A time on the host's clock, in units of 67 ms. It wraps around after nine years.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::runtime) struct Tick(u32);

impl Tick {
    const SHIFT: u32 = 26;

    pub(crate) const fn at(now: Time) -> Self {
        Self((now.as_nanos() >> Self::SHIFT) as u32)
    }

    /// Returns the ticks since `earlier`, or zero if `earlier` is later. A sweep reads the clock
    /// only at its start, so another thread can record a later use.
    fn since(self, earlier: Self) -> u32 {
        let signed_ticks = self.0.wrapping_sub(earlier.0).cast_signed();
        u32::try_from(signed_ticks).unwrap_or(0)
    }
}

/// The usage of a resource, as observed by an eviction sweep.
#[derive(Clone, Copy, Debug)]
pub(in crate::runtime) struct Occupancy {
    pub(crate) used: Use,
    /// Whether the cache has served a request since the eviction sweep last examined the resource.
    pub(crate) from_cache: bool,
    /// Whether one caller holds the resource and nothing has happened since the eviction sweep last
    /// examined it. If so, the resource's state can be compacted to save memory.
    pub(crate) is_only_held: bool,
}

/// How recently a resource was used, relative to when the eviction sweep last examined it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) enum Use {
    No,
    Lately,
    /// The resource has a holder or a waiter.
    Now,
}

/// The action that an eviction sweep takes on a resource.
pub(in crate::runtime) enum EvictionVerdict<C> {
    /// Return the unused credit to the creditor, because the resource has been idle for too long.
    Return,
    /// Return the unused credit, because its first use was not followed by a second.
    ReturnFirstUse,
    /// Return the unused credit only if the cache is over its limit. Contains the resource's idle
    /// time, which is scaled down if it has had cache hits.
    ReturnIfCrowded(u32),
    /// Free the resource, and keep only a compact record of its loans in the table's shard.
    CompactInShard(CompactOwner<C>, Age),
    /// Compact the resource's state but keep the resource allocated, because a handle to it still
    /// exists.
    CompactInCell,
    Stay,
    Evict,
}

/// The state of one eviction sweep.
pub(in crate::runtime) struct Round {
    pub(crate) now: Tick,
    /// Whether this node is a root and therefore has no borrowed credit.
    pub(crate) is_root: bool,
    /// The cache limits. `None` at a root, which has no creditor to return credit to.
    pub(crate) budget: Option<CacheBudget>,
    /// The number of resources that must still return their credit to bring the cache within its
    /// limits.
    pub(crate) excess: u64,
    /// The exact time at which the sweep began.
    pub(crate) began: Time,
    /// Whether the next sweep must follow soon, because credit was used or transferred, or will be
    /// returned after its first use.
    pub(crate) is_busy: bool,
}

impl Age {
    /// Resets the idle time of a resource. Called when the eviction sweep finds that the resource
    /// is held, or was used without a cache hit.
    pub(crate) const fn refresh(&mut self, now: Tick) {
        self.used_at = now;
    }

    /// Marks the credit as used by only one request.
    pub(crate) const fn begin_first_use(&mut self) {
        self.reuse = Reuse::FirstUse;
    }

    /// Undoes [`begin_first_use`](Self::begin_first_use).
    pub(crate) fn end_first_use(&mut self) {
        if self.is_first_use() {
            self.reuse = Reuse::Never;
        }
    }

    pub(crate) fn is_first_use(self) -> bool {
        self.reuse == Reuse::FirstUse
    }

    /// Records that the eviction sweep found the resource to have been used.
    pub(crate) fn on_use(&mut self, found: Occupancy, now: Tick) {
        self.used_at = now;
        if found.from_cache {
            self.reuse = self.reuse.after_hit();
        }
    }

    /// Decides whether to keep unused credit cached or return it. `debtors` is the number of
    /// debtors that the resource has on this node.
    pub(crate) fn verdict<T: ResourceType>(
        self,
        round: &mut Round,
        debtors: usize,
    ) -> EvictionVerdict<T::Credit> {
        let Some(budget) = round.budget else {
            return EvictionVerdict::Stay;
        };

        let idle_ticks = round.now.since(self.used_at);
        let duration = Duration::from_nanos(u64::from(idle_ticks) << Tick::SHIFT);

        if let Some(limit) = budget.first_use_time
            && self.is_first_use()
            && debtors == 0
        {
            // A delayed sweep would keep this credit beyond the limit.
            round.is_busy = true;
            if duration >= limit {
                return EvictionVerdict::ReturnFirstUse;
            }
        }

        // Consumable credit, such as a range of sequence numbers, cannot be reused once it is
        // returned, and leaves a gap. Return it only when the cache is over its limit.
        if T::LENDING == Lending::Loaned && budget.idle_time.is_some_and(|limit| duration >= limit)
        {
            EvictionVerdict::Return
        } else if round.excess > 0 && debtors == 0 {
            EvictionVerdict::ReturnIfCrowded(idle_ticks >> self.reuse.halvings())
        } else {
            EvictionVerdict::Stay
        }
    }
}
