//! The warnings about names with two limits, and their rate limit.

use core::fmt;
use core::num::NonZeroU64;
use core::time::Duration;
use std::collections::BTreeSet;

use super::{LimitId, split_limit};
use crate::id::ResourceKey;
use crate::time::Time;

/// A warning is repeated at most once in this period.
const PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of warnings in one period.
const WARNINGS_MAX: usize = 64;

/// A semaphore whose sibling with the limit `other` is in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    pub(super) key: ResourceKey,
    pub(super) other: NonZeroU64,
    /// Whether the semaphore itself was open too.
    pub(super) is_overlap: bool,
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, own) = split_limit(&self.key).unwrap_or((&[], self.other));
        let (name, other) = (rm_process::escape_name(name), self.other);

        write!(f, "the semaphore '{name}' is in use with the limit {other}")?;
        if self.is_overlap {
            let (lower, higher) = (own.min(other), own.max(other));
            write!(f, " and also with {own}: ")?;
            write!(f, "the limit {higher} stops until {lower} is idle")
        } else {
            write!(f, ": requests with the limit {own} wait until it is idle")
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Warnings {
    unreported: Vec<Conflict>,
    /// The semaphores that have had a warning in the current period.
    warned: BTreeSet<LimitId>,
    period_end: Time,
}

impl Warnings {
    pub(super) fn add(&mut self, now: Time, id: LimitId, conflict: Conflict) {
        if now >= self.period_end {
            self.warned.clear();
            self.period_end = now.after(PERIOD);
        }
        if self.warned.len() < WARNINGS_MAX && self.warned.insert(id) {
            self.unreported.push(conflict);
        }
    }

    pub(super) const fn has_unreported(&self) -> bool {
        !self.unreported.is_empty()
    }

    pub(super) fn take(&mut self) -> Vec<Conflict> {
        core::mem::take(&mut self.unreported)
    }
}
