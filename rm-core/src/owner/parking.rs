//! Parking, which keeps the cost of a pass over the queue independent of the number of identical
//! requests.
//!
//! Local requests for the same amount form a *line*, and are granted strictly in order. Only the
//! oldest [`UNPARKED_MAX`] requests of a line take part in a pass. The others are *parked*: they
//! reserve no credit and cause no wants. Conversions, `try` requests, debtors' wants and requests
//! whose group holds credit are never parked.
//!
//! **Invariant.** A parked request cannot be granted. An older request of its line lacks some
//! credit, and has reserved all free credit of that kind.
//!
//! Unlike the [tail](super::tail) of a queue, parking also applies while some credit is free or has
//! not been requested, as in a queue of readers.

use core::hash::{BuildHasher as _, BuildHasherDefault, Hash};
use core::ops::Bound;
use std::collections::BTreeSet;
use std::hash::DefaultHasher;

use hashbrown::HashTable;

use super::request::{Requester, Waiting};
use crate::id::{Class, Order};

/// Maximum number of local requests for the same amount that take part in a pass over the queue.
pub(super) const UNPARKED_MAX: usize = 64;

/// The record of which requests in a queue are parked.
#[derive(Clone, Debug)]
pub(super) struct Parking<L> {
    lines: HashTable<RequestLine<L>>,
    /// All requests of the queue that are not parked.
    unparked: BTreeSet<Order>,
}

/// The local requests for one amount.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RequestLine<L> {
    level: L,
    unparked: BTreeSet<Order>,
    parked: BTreeSet<Order>,
}

impl<L: Clone + Eq + Hash> Parking<L> {
    pub(super) fn of<'a>(items: impl Iterator<Item = &'a Waiting<L>>) -> Self
    where
        L: 'a,
    {
        let mut parking = Self {
            lines: HashTable::new(),
            unparked: BTreeSet::new(),
        };
        items.for_each(|item| parking.add(item));
        parking
    }

    pub(super) fn add(&mut self, item: &Waiting<L>) {
        self.unparked.insert(item.order);
        if !may_park(item) {
            return;
        }
        let entry = self.lines.entry(
            fixed_hash(&item.level),
            |line| line.level == item.level,
            |line| fixed_hash(&line.level),
        );
        let entry = entry.or_insert_with(|| RequestLine {
            level: item.level.clone(),
            unparked: BTreeSet::new(),
            parked: BTreeSet::new(),
        });
        let line = entry.into_mut();
        line.unparked.insert(item.order);
        if line.unparked.len() > UNPARKED_MAX
            && let Some(newest) = line.unparked.pop_last()
        {
            line.parked.insert(newest);
            self.unparked.remove(&newest);
        }
    }

    pub(super) fn remove(&mut self, item: &Waiting<L>) {
        self.unparked.remove(&item.order);
        let hash = fixed_hash(&item.level);
        let Ok(mut entry) = self.lines.find_entry(hash, |line| line.level == item.level) else {
            return;
        };
        let line = entry.get_mut();
        if !line.unparked.remove(&item.order) {
            line.parked.remove(&item.order);
        } else if let Some(next) = line.parked.pop_first() {
            line.unparked.insert(next);
            self.unparked.insert(next);
        } else if line.unparked.is_empty() {
            entry.remove();
        }
    }

    /// Returns `true` if the queued request `order` is parked.
    pub(super) fn is_parked(&self, order: Order) -> bool {
        !self.unparked.contains(&order)
    }

    pub(super) fn unparked_len(&self) -> usize {
        self.unparked.len()
    }

    /// Returns the oldest request that is newer than `after` and is not parked.
    pub(super) fn next_unparked(&self, after: Option<Order>) -> Option<Order> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.unparked
            .range((start, Bound::Unbounded))
            .next()
            .copied()
    }

    /// Returns `true` if the request's line has both an older request and parked requests.
    pub(super) fn is_inside_long_line(&self, item: &Waiting<L>) -> bool {
        let line = self.line(&item.level).filter(|_| may_park(item));
        line.is_some_and(|line| {
            !line.parked.is_empty() && line.unparked.first() != Some(&item.order)
        })
    }

    /// Asserts that this record equals a recomputed one.
    pub(super) fn check(&self, recomputed: &Self) {
        let mut lines = recomputed.lines.iter();
        assert!(
            self.unparked == recomputed.unparked
                && self.lines.len() == recomputed.lines.len()
                && lines.all(|line| self.line(&line.level) == Some(line)),
            "the record of parked requests must match the queue"
        );
    }

    fn line(&self, level: &L) -> Option<&RequestLine<L>> {
        self.lines
            .find(fixed_hash(level), |line| line.level == *level)
    }
}

/// Returns `true` if the request is of a kind that can be parked.
pub(super) const fn may_park<L>(item: &Waiting<L>) -> bool {
    matches!(item.requester, Requester::Local(_))
        && !item.try_only
        && !item.is_empty
        && (item.group.is_none() || matches!(item.order.class, Class::New))
}

/// Returns a hash that is the same in every run. Use it only for local data, because a peer could
/// construct collisions.
pub(super) fn fixed_hash(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
