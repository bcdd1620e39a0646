//! Lending policies, which decide how much extra credit a creditor grants and how much a debtor
//! keeps after a recall.
//!
//! Extra credit is taken from what remains free after all waiting requests have been considered, so
//! it never includes credit that a waiting request could use. Extra credit is only ever added to a
//! requested grant, so it cannot bounce between nodes on its own. A policy affects only the cost of
//! requests, never whether or in which order they are served. Each node may therefore use a
//! different policy.
//!
//! An owner uses the first of these policies that is set:
//!
//! 1. The domain's policy for the resource type ([`DomainSettings::policies`]).
//! 2. The resource type's policy for the resource ([`ResourceType::policy`]).
//! 3. The domain's default policy ([`Settings::policy`]).
//!
//! Only a program that creates its own domain can set the first and the last. With `rmd` or
//! `NodeBuilder`, the resource type chooses the policy.
//!
//! [`DomainSettings::policies`]: crate::runtime::DomainSettings::policies
//! [`ResourceType::policy`]: crate::resource::ResourceType::policy
//! [`Settings::policy`]: crate::owner::Settings::policy

use core::num::NonZeroU32;

/// A lending policy, which decides how much extra credit a creditor adds to a grant and a debtor
/// adds to a return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Policy {
    /// Learns from recalls which resources are shared. If a resource has only one debtor, that
    /// debtor gets all of the credit, unless it only reads a lock or uses a semaphore. All other
    /// debtors get and keep `1/n` of the spare credit, as with [`Slice`](Self::Slice). Grants
    /// add less as the number of debtors grows, so that thousands of them can cache credit. If a
    /// debtor's cached credit is repeatedly recalled without having been reused, the debtor returns
    /// it on release instead of waiting for a recall, until caching becomes worthwhile again.
    Adaptive(NonZeroU32),
    /// Grants exactly the requested credit. A debtor returns only what is recalled.
    Exact,
    /// Grants all credit that no other node has or wants. A debtor returns only what is recalled.
    Max,
    /// Adds `1/n` of the spare credit to each grant, so that later requests at the debtor need no
    /// messages. A debtor that answers a recall keeps `1/n` of its own spare credit and returns the
    /// rest.
    Slice(NonZeroU32),
}

impl Policy {
    /// Returns the adaptive policy with a slice of `1/parts` for shared resources. A value of 0 is
    /// treated as 1, which means all spare credit.
    #[must_use]
    pub const fn adaptive(parts: u32) -> Self {
        Self::Adaptive(at_least_one(parts))
    }

    /// Returns the slice policy with a slice of `1/parts`. A value of 0 is treated as 1, which
    /// means all spare credit.
    #[must_use]
    pub const fn slice(parts: u32) -> Self {
        Self::Slice(at_least_one(parts))
    }
}

impl Default for Policy {
    /// Returns the adaptive policy with a slice of 1/16.
    fn default() -> Self {
        Self::adaptive(16)
    }
}

const fn at_least_one(parts: u32) -> NonZeroU32 {
    match NonZeroU32::new(parts) {
        Some(parts) => parts,
        None => NonZeroU32::MIN,
    }
}

/// A policy decision or observation that is counted for metrics.
///
/// Decisions are counted under every lending policy. Requests that are served from the cache are
/// never counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u8)]
pub enum Decision {
    /// A grant to a debtor contained more credit than was requested.
    ExtraGranted,
    /// A debtor that answered a recall kept a part of its spare credit.
    SliceKept,
    /// A debtor returned credit on release, before it was recalled.
    ReturnedUnasked,
    /// A recall arrived for credit that this node has.
    Recalled,
    /// A recall found all credit idle: it was not held or lent, and no request was waiting for it.
    RecalledIdle,
    /// A recall found all credit idle and not reused since the previous recall, so caching it had
    /// no benefit.
    RecalledUnused,
}

impl Decision {
    /// All decisions, in declaration order.
    pub const ALL: [Self; 6] = [
        Self::ExtraGranted,
        Self::SliceKept,
        Self::ReturnedUnasked,
        Self::Recalled,
        Self::RecalledIdle,
        Self::RecalledUnused,
    ];

    /// Returns the name of the decision's counter in diagnostics and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ExtraGranted => "extras_granted",
            Self::SliceKept => "slices_kept",
            Self::ReturnedUnasked => "returned_unasked",
            Self::Recalled => "recalls",
            Self::RecalledIdle => "recalls_of_idle",
            Self::RecalledUnused => "recalls_of_unused",
        }
    }
}

/// A count of each [`Decision`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Decisions {
    counts: [u64; Decision::ALL.len()],
}

impl Decisions {
    /// Returns how many times `decision` was made.
    #[must_use]
    pub const fn count(&self, decision: Decision) -> u64 {
        self.counts[decision as usize]
    }

    /// Adds `more` to the count of `decision`, saturating on overflow.
    pub const fn add(&mut self, decision: Decision, more: u64) {
        let count = &mut self.counts[decision as usize];
        *count = count.saturating_add(more);
    }
}
