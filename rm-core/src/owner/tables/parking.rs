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
//! Unlike the [tail](crate::owner::shortcuts::tail) of a queue, parking also applies while some
//! credit is free or has not been requested, as in a queue of readers.

use core::hash::{BuildHasher as _, BuildHasherDefault, Hash};
use core::ops::Bound;
use std::collections::BTreeSet;
use std::hash::DefaultHasher;

use hashbrown::HashTable;

use crate::id::{Class, Order};
use crate::owner::request::{Requester, Waiting};

/// Maximum number of local requests for the same amount that take part in a pass over the queue.
pub(in crate::owner) const UNPARKED_MAX: usize = 64;

/// The record of which requests in a queue are parked.
#[derive(Clone, Debug)]
pub(in crate::owner) struct Parking<L> {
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
    pub(in crate::owner) fn of<'a>(items: impl Iterator<Item = &'a Waiting<L>>) -> Self
    where
        L: 'a,
    {
        let mut parking = Self {
            lines: HashTable::new(),
            unparked: BTreeSet::new(),
        };
        items.for_each(|request| parking.add(request));
        parking
    }

    pub(in crate::owner) fn add(&mut self, request: &Waiting<L>) {
        self.unparked.insert(request.order);
        if !may_park(request) {
            return;
        }

        let entry = self.lines.entry(
            fixed_hash(&request.level),
            |line| line.level == request.level,
            |line| fixed_hash(&line.level),
        );
        let entry = entry.or_insert_with(|| RequestLine {
            level: request.level.clone(),
            unparked: BTreeSet::new(),
            parked: BTreeSet::new(),
        });
        let line = entry.into_mut();

        // An older request that arrives late takes the place of the newest unparked one.
        line.unparked.insert(request.order);
        if line.unparked.len() > UNPARKED_MAX
            && let Some(newest) = line.unparked.pop_last()
        {
            line.parked.insert(newest);
            self.unparked.remove(&newest);
        }
    }

    pub(in crate::owner) fn remove(&mut self, request: &Waiting<L>) {
        self.unparked.remove(&request.order);

        let hash = fixed_hash(&request.level);
        let Ok(mut entry) = self
            .lines
            .find_entry(hash, |line| line.level == request.level)
        else {
            return;
        };

        // The oldest parked request takes the place of an unparked one that leaves.
        let line = entry.get_mut();
        if !line.unparked.remove(&request.order) {
            line.parked.remove(&request.order);
        } else if let Some(next) = line.parked.pop_first() {
            line.unparked.insert(next);
            self.unparked.insert(next);
        } else if line.unparked.is_empty() {
            entry.remove();
        }
    }

    /// Returns `true` if the queued request `order` is parked.
    pub(in crate::owner) fn is_parked(&self, order: Order) -> bool {
        !self.unparked.contains(&order)
    }

    pub(in crate::owner) fn unparked_len(&self) -> usize {
        self.unparked.len()
    }

    /// Returns the oldest request that is newer than `after` and is not parked.
    pub(in crate::owner) fn next_unparked(&self, after: Option<Order>) -> Option<Order> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.unparked
            .range((start, Bound::Unbounded))
            .next()
            .copied()
    }

    /// Returns `true` if the request's line has both an older request and parked requests.
    pub(in crate::owner) fn is_inside_long_line(&self, request: &Waiting<L>) -> bool {
        let line = self.line(&request.level).filter(|_| may_park(request));
        line.is_some_and(|line| {
            !line.parked.is_empty() && line.unparked.first() != Some(&request.order)
        })
    }

    /// Asserts that this record equals a recomputed one.
    pub(in crate::owner) fn check(&self, recomputed: &Self) {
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
pub(super) const fn may_park<L>(request: &Waiting<L>) -> bool {
    matches!(request.requester, Requester::Local(_))
        && !request.try_only
        && !request.is_empty
        && (request.group.is_none() || matches!(request.order.class, Class::New))
}

/// Returns a hash that is the same in every run. Use it only for local data, because a peer could
/// construct collisions.
pub(super) fn fixed_hash(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
