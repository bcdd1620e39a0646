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
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::owner) struct Extent {
    first: u64,
    last: u64,
}

impl Extent {
    const fn new(first: u64, last: u64) -> Self {
        Self { first, last }
    }

    pub(crate) const fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

/// The extent that overlaps every credit.
pub(crate) const EVERYWHERE: Extent = Extent::new(0, u64::MAX);

/// The attributes by which a hold is indexed.
#[derive(Clone, Copy, Default)]
pub(in crate::owner) struct HoldKeys {
    pub(crate) bucket: HoldBucket,
    /// The deadline for yielding.
    pub(crate) overdue_at: Option<Time>,
    pub(crate) group: Option<GroupId>,
}

/// An index of holds, which are identified by the index of their token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::owner) struct HoldIndex {
    holds: BTreeSet<(HoldBucket, u32)>,
    /// The deadlines by which holders have promised to yield.
    due: BTreeSet<(Time, u32)>,
    groups: BTreeSet<(GroupId, u32)>,
}

/// The key of all holds that have the same credit, group and last notice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::owner) struct HoldBucket {
    is_wanted: bool,
    /// The number of bits in the distance between the credit's first and last position.
    width: u32,
    first: u64,
    /// A hash of the attributes. A collision could only delay a notice.
    hash: u64,
}

impl HoldBucket {
    pub(crate) const fn new(is_wanted: bool, extent: Extent, hash: u64) -> Self {
        Self {
            is_wanted,
            width: u64::BITS - (extent.last - extent.first).leading_zeros(),
            first: extent.first,
            hash,
        }
    }
}

impl HoldIndex {
    pub(crate) fn add(&mut self, hold: u32, keys: HoldKeys) {
        self.holds.insert((keys.bucket, hold));
        self.due.extend(keys.overdue_at.map(|at| (at, hold)));
        self.groups.extend(keys.group.map(|group| (group, hold)));
    }

    pub(crate) fn remove(&mut self, hold: u32, keys: HoldKeys) {
        self.holds.remove(&(keys.bucket, hold));
        if let Some(at) = keys.overdue_at {
            self.due.remove(&(at, hold));
        }
        if let Some(group) = keys.group {
            self.groups.remove(&(group, hold));
        }
    }

    pub(crate) fn of_group(&self, group: GroupId) -> impl Iterator<Item = u32> {
        let members = self.groups.range((group, 0)..=(group, u32::MAX));
        members.map(|(_, hold)| *hold)
    }

    /// Returns `true` if any hold is contended.
    pub(crate) fn has_wanted(&self) -> bool {
        self.holds
            .last()
            .is_some_and(|(bucket, _)| bucket.is_wanted)
    }

    pub(crate) fn next_due(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(crate) fn members(&self, bucket: HoldBucket) -> impl Iterator<Item = u32> {
        let members = self.holds.range((bucket, 0)..=(bucket, u32::MAX));
        members.map(|(_, hold)| *hold)
    }

    /// Returns the contended or the uncontended buckets that may overlap an extent.
    pub(crate) fn buckets(
        &self,
        is_wanted: bool,
        extent: Extent,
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

                // Credit of this width that starts before `lowest` ends before the extent. Skip
                // such buckets, and those that start after the extent, with one search each.
                let longest = u64::MAX.checked_shr(u64::BITS - bucket.width);
                let lowest = extent.first.saturating_sub(longest.unwrap_or(0));
                if bucket.first < lowest {
                    start = at(bucket.width, lowest);
                } else if bucket.first > extent.last {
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
pub(crate) fn extent_of<C: Credit>(credit: &C) -> Extent {
    let extent = C::INTERVALS.and_then(|intervals| (intervals.extent)(credit));
    extent.map_or(EVERYWHERE, |(first, last)| Extent::new(first, last))
}

/// Sorts the extents and merges those that overlap.
pub(crate) fn merged(mut extents: Vec<Extent>) -> Vec<Extent> {
    extents.sort_unstable();
    extents.dedup_by(|next, previous| {
        let overlaps = next.first <= previous.last;
        if overlaps {
            previous.last = previous.last.max(next.last);
        }
        overlaps
    });
    extents
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(extent: Extent, hash: u64) -> HoldKeys {
        HoldKeys {
            bucket: HoldBucket::new(false, extent, hash),
            ..HoldKeys::default()
        }
    }

    #[test]
    fn search_finds_every_overlapping_hold() {
        let edges = [0, 1, 2, 3, 7, 8, 9, 1 << 63, u64::MAX - 1, u64::MAX];
        let pairs = edges.iter().flat_map(|&a| edges.map(|b| Extent::new(a, b)));
        let extents: Vec<_> = pairs.filter(|extent| extent.first <= extent.last).collect();
        let mut index = HoldIndex::default();
        for (hold, &extent) in (0..).zip(&extents) {
            index.add(hold, keys(extent, hold.into()));
        }
        for &query in &extents {
            let buckets = index.buckets(false, query);
            let found: Vec<_> = buckets.flat_map(|bucket| index.members(bucket)).collect();
            for (hold, extent) in (0..).zip(&extents) {
                let overlaps = extent.overlaps(query);
                assert!(!overlaps || found.contains(&hold), "{extent:?} {query:?}");
            }
        }
    }

    #[test]
    fn search_skips_distant_holds() {
        let mut index = HoldIndex::default();
        for hold in 0..1_000 {
            let first = u64::from(hold) * 16;
            index.add(hold, keys(Extent::new(first, first + 7), 0));
        }
        assert_eq!(index.buckets(false, Extent::new(8_000, 8_007)).count(), 1);
    }
}
