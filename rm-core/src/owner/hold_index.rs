//! The index of a large hold table, which finds the holds that a request may conflict with.
//!
//! Holds that always receive the same contention notices form a *bucket*, so one check covers
//! thousands of readers. Buckets are sorted by the width and position of their credit, so a search
//! for one byte range skips the holds on distant ranges.

use core::ops::Bound;
use std::collections::BTreeSet;

use crate::credit::Credit;
use crate::id::GroupId;
use crate::time::Time;

/// The first and last position of a credit.
pub(super) type Extent = (u64, u64);

/// The extent that overlaps every credit.
pub(super) const EVERYWHERE: Extent = (0, u64::MAX);

/// A hold's bucket, its deadline for yielding and its group.
pub(super) type HoldKeys = (HoldBucket, Option<Time>, Option<GroupId>);

/// An index of holds, which are identified by the index of their token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HoldIndex {
    holds: BTreeSet<(HoldBucket, u32)>,
    /// The deadlines by which holders have promised to yield.
    due: BTreeSet<(Time, u32)>,
    groups: BTreeSet<(GroupId, u32)>,
}

/// The key of all holds that have the same credit, group and last notice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HoldBucket {
    is_wanted: bool,
    /// The number of bits in the distance between the credit's first and last position.
    width: u32,
    first: u64,
    /// A hash of the attributes. A collision could only delay a notice.
    hash: u64,
}

impl HoldBucket {
    pub(super) const fn new(is_wanted: bool, (first, last): Extent, hash: u64) -> Self {
        Self {
            is_wanted,
            width: u64::BITS - (last - first).leading_zeros(),
            first,
            hash,
        }
    }
}

impl HoldIndex {
    pub(super) fn add(&mut self, hold: u32, (bucket, due, group): HoldKeys) {
        self.holds.insert((bucket, hold));
        self.due.extend(due.map(|at| (at, hold)));
        self.groups.extend(group.map(|group| (group, hold)));
    }

    pub(super) fn remove(&mut self, hold: u32, (bucket, due, group): HoldKeys) {
        self.holds.remove(&(bucket, hold));
        if let Some(at) = due {
            self.due.remove(&(at, hold));
        }
        if let Some(group) = group {
            self.groups.remove(&(group, hold));
        }
    }

    pub(super) fn of_group(&self, group: GroupId) -> impl Iterator<Item = u32> {
        let members = self.groups.range((group, 0)..=(group, u32::MAX));
        members.map(|(_, hold)| *hold)
    }

    /// Returns `true` if any hold is contended.
    pub(super) fn has_wanted(&self) -> bool {
        self.holds
            .last()
            .is_some_and(|(bucket, _)| bucket.is_wanted)
    }

    pub(super) fn next_due(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(super) fn members(&self, bucket: HoldBucket) -> impl Iterator<Item = u32> {
        let members = self.holds.range((bucket, 0)..=(bucket, u32::MAX));
        members.map(|(_, hold)| *hold)
    }

    /// Returns the contended or the uncontended buckets that may overlap an extent.
    pub(super) fn buckets(
        &self,
        is_wanted: bool,
        (first, last): Extent,
    ) -> impl Iterator<Item = HoldBucket> {
        let at = move |width, first| {
            let bucket = HoldBucket {
                is_wanted,
                width,
                first,
                hash: 0,
            };
            Bound::Included((bucket, 0))
        };
        let mut start = at(0, 0);
        core::iter::from_fn(move || {
            loop {
                let next = self.holds.range((start, Bound::Unbounded)).next();
                let &(bucket, _) = next.filter(|(bucket, _)| bucket.is_wanted == is_wanted)?;
                let longest = u64::MAX.checked_shr(u64::BITS - bucket.width);
                let lowest = first.saturating_sub(longest.unwrap_or(0));
                if bucket.first < lowest {
                    start = at(bucket.width, lowest);
                } else if bucket.first > last {
                    start = at(bucket.width + 1, 0);
                } else {
                    start = Bound::Excluded((bucket, u32::MAX));
                    return Some(bucket);
                }
            }
        })
    }
}

/// Returns the extent of `credit`. Credit without positions overlaps all other credit.
pub(super) fn extent_of<C: Credit>(credit: &C) -> Extent {
    let extent = C::INTERVALS.and_then(|intervals| (intervals.extent)(credit));
    extent.unwrap_or(EVERYWHERE)
}

/// Sorts the extents and merges those that overlap.
pub(super) fn merged(mut extents: Vec<Extent>) -> Vec<Extent> {
    extents.sort_unstable();
    extents.dedup_by(|next, previous| {
        let overlaps = next.0 <= previous.1;
        if overlaps {
            previous.1 = previous.1.max(next.1);
        }
        overlaps
    });
    extents
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_finds_every_overlapping_hold() {
        let edges = [0, 1, 2, 3, 7, 8, 9, 1 << 63, u64::MAX - 1, u64::MAX];
        let pairs = edges.iter().flat_map(|&a| edges.map(|b| (a, b)));
        let extents: Vec<_> = pairs.filter(|(a, b)| a <= b).collect();
        let mut index = HoldIndex::default();
        for (hold, &extent) in (0..).zip(&extents) {
            index.add(
                hold,
                (HoldBucket::new(false, extent, hold.into()), None, None),
            );
        }
        for &query in &extents {
            let buckets = index.buckets(false, query);
            let found: Vec<_> = buckets.flat_map(|it| index.members(it)).collect();
            for (hold, extent) in (0..).zip(&extents) {
                let overlaps = extent.0 <= query.1 && query.0 <= extent.1;
                assert!(!overlaps || found.contains(&hold), "{extent:?} {query:?}");
            }
        }
    }

    #[test]
    fn search_skips_distant_holds() {
        let mut index = HoldIndex::default();
        for hold in 0..1_000 {
            let first = u64::from(hold) * 16;
            index.add(
                hold,
                (HoldBucket::new(false, (first, first + 7), 0), None, None),
            );
        }
        assert_eq!(index.buckets(false, (8_000, 8_007)).count(), 1);
    }
}
