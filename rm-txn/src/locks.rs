//! The lock table of a home: read and write locks on its objects, in the order of asking.
//!
//! Whoever asks names all of its objects at once, and stands in all of their queues at the same moment. So of two that want
//! the same objects one is ahead of the other everywhere, and there is no circle within one home. A lock has no lease: a
//! prepared transaction keeps its objects until its outcome is known.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::id::Key;

/// The way in which an object is locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum ObjectMode {
    Shared,
    Exclusive,
}

/// The locks that somebody wants: each key once, in their order.
pub(crate) type Wanted = Arc<[(Key, ObjectMode)]>;

/// The table. `O` names whoever asks.
#[derive(Clone, Debug)]
pub(crate) struct Locks<O> {
    objects: BTreeMap<Key, ObjectLock<O>>,
    requests: BTreeMap<O, LockRequest>,
    /// The place of the next request in all queues.
    next_place: u64,
}

#[derive(Clone, Debug)]
struct ObjectLock<O> {
    holders: BTreeSet<O>,
    mode: ObjectMode,
    queue: BTreeMap<u64, (O, ObjectMode)>,
}

#[derive(Clone, Debug)]
struct LockRequest {
    wanted: Wanted,
    place: u64,
    /// The number of its objects that it still waits for.
    missing: usize,
}

/// The holders and waiters that are in the way of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ObjectBlockers<O> {
    /// Those that have an object of it.
    pub(crate) holders: BTreeSet<O>,
    /// Whether somebody waits for an object of it.
    pub(crate) is_queued: bool,
    /// The first of them, for people.
    pub(crate) first: Option<O>,
}

impl<O> Default for Locks<O> {
    fn default() -> Self {
        Self {
            objects: BTreeMap::new(),
            requests: BTreeMap::new(),
            next_place: 0,
        }
    }
}

impl<O: Copy + Ord> ObjectLock<O> {
    fn admits(&self, mode: ObjectMode) -> bool {
        self.holders.is_empty() || (mode == ObjectMode::Shared && self.mode == ObjectMode::Shared)
    }

    /// Returns whether somebody who asks now gets it at once.
    fn is_free_for(&self, mode: ObjectMode) -> bool {
        self.queue.is_empty() && self.admits(mode)
    }

    fn give(&mut self, owner: O, mode: ObjectMode) {
        self.holders.insert(owner);
        self.mode = mode;
    }

    /// Gives it to those at the head of the queue who can have it now.
    fn give_next(&mut self, given: &mut Vec<O>) {
        while let Some(next) = self.queue.first_entry() {
            let (owner, mode) = *next.get();
            if !(self.holders.is_empty()
                || (mode == ObjectMode::Shared && self.mode == ObjectMode::Shared))
            {
                return;
            }
            next.remove();
            self.give(owner, mode);
            given.push(owner);
        }
    }
}

impl<O: Copy + Ord> Locks<O> {
    /// Asks for all of these. Returns whether they are all there at once; else `owner` stands in line, and some later
    /// [`release`](Self::release) names it.
    pub(crate) fn ask(&mut self, owner: O, wanted: Wanted) -> bool {
        let place = self.next_place;
        self.next_place += 1;
        let mut missing = 0;
        for (key, mode) in &*wanted {
            let object = self
                .objects
                .entry(key.clone())
                .or_insert_with(|| ObjectLock {
                    holders: BTreeSet::new(),
                    mode: ObjectMode::Shared,
                    queue: BTreeMap::new(),
                });
            if object.is_free_for(*mode) {
                object.give(owner, *mode);
            } else {
                object.queue.insert(place, (owner, *mode));
                missing += 1;
            }
        }
        let request = LockRequest {
            wanted,
            place,
            missing,
        };
        let former = self.requests.insert(owner, request);
        debug_assert!(former.is_none(), "whoever asks has let go of what it had");
        missing == 0
    }

    /// Takes back what `owner` has or waits for. Returns those who have all that they want now.
    pub(crate) fn release(&mut self, owner: O) -> Vec<O> {
        let mut given = Vec::new();
        let Some(request) = self.requests.remove(&owner) else {
            return given;
        };
        for (key, _) in &*request.wanted {
            let Some(object) = self.objects.get_mut(key) else {
                continue;
            };
            if !object.holders.remove(&owner) {
                object.queue.remove(&request.place);
            }
            object.give_next(&mut given);
            if object.holders.is_empty() {
                self.objects.remove(key);
            }
        }
        given.retain(|owner| {
            let request = self.requests.get_mut(owner);
            let request = request.expect("whoever is in a queue has a request");
            request.missing -= 1;
            request.missing == 0
        });
        given
    }

    /// Returns whoever is in the way of a request that came now.
    pub(crate) fn obstacles(&self, wanted: &Wanted) -> ObjectBlockers<O> {
        let mut obstacles = ObjectBlockers {
            holders: BTreeSet::new(),
            is_queued: false,
            first: None,
        };
        for (key, mode) in &**wanted {
            let Some(object) = self.objects.get(key) else {
                continue;
            };
            if !object.admits(*mode) {
                obstacles.holders.extend(&object.holders);
            }
            if let Some((waiter, _)) = object.queue.values().next() {
                obstacles.is_queued = true;
                obstacles.first.get_or_insert(*waiter);
            }
        }
        obstacles.first = obstacles.holders.first().copied().or(obstacles.first);
        obstacles
    }

    /// Returns what `owner` has or waits for.
    pub(crate) fn wanted_by(&self, owner: O) -> Option<&Wanted> {
        self.requests.get(&owner).map(|request| &request.wanted)
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }
}

/// The places in queues count by their order alone.
impl<O: Hash> Hash for Locks<O> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for (key, object) in &self.objects {
            (key, &object.holders, object.mode).hash(state);
            object.queue.len().hash(state);
            object.queue.values().for_each(|waiter| waiter.hash(state));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(locks: &[(&str, ObjectMode)]) -> Wanted {
        let key = |name: &str| Key::new(name.as_bytes()).expect("a key");
        locks
            .iter()
            .map(|(name, mode)| (key(name), *mode))
            .collect()
    }

    #[test]
    fn readers_share_and_a_writer_is_alone_in_the_order_of_asking() {
        let mut locks = Locks::default();
        assert!(locks.ask(1, wanted(&[("a", ObjectMode::Shared)])));
        assert!(locks.ask(2, wanted(&[("a", ObjectMode::Shared)])));
        assert!(!locks.ask(3, wanted(&[("a", ObjectMode::Exclusive)])));
        assert!(
            !locks.ask(4, wanted(&[("a", ObjectMode::Shared)])),
            "it passes no writer"
        );
        assert_eq!(locks.release(1), []);
        assert_eq!(locks.release(2), [3]);
        assert_eq!(locks.release(3), [4]);
        assert_eq!(locks.release(4), []);
        assert!(locks.is_empty());
    }

    #[test]
    fn who_waits_for_one_object_has_its_place_at_the_others() {
        let mut locks = Locks::default();
        let both = [("a", ObjectMode::Exclusive), ("b", ObjectMode::Exclusive)];
        assert!(locks.ask(1, wanted(&both[..1])));
        assert!(!locks.ask(2, wanted(&both)));
        assert!(
            !locks.ask(3, wanted(&both[1..])),
            "the second came before it"
        );
        assert_eq!(locks.release(1), [2]);
        assert_eq!(locks.release(2), [3]);
    }

    #[test]
    fn a_writer_that_gives_up_lets_the_readers_behind_it_pass() {
        let mut locks = Locks::default();
        assert!(locks.ask(1, wanted(&[("a", ObjectMode::Shared)])));
        assert!(!locks.ask(2, wanted(&[("a", ObjectMode::Exclusive)])));
        assert!(!locks.ask(3, wanted(&[("a", ObjectMode::Shared)])));
        assert_eq!(locks.release(2), [3]);
    }

    #[test]
    fn obstacles_are_those_who_have_an_object_and_whether_somebody_waits() {
        let mut locks = Locks::default();
        let write = wanted(&[("a", ObjectMode::Exclusive)]);
        assert!(locks.ask(1, wanted(&[("a", ObjectMode::Shared)])));
        let found = locks.obstacles(&write);
        assert_eq!(
            (found.holders, found.is_queued),
            (BTreeSet::from([1]), false)
        );
        assert!(!locks.ask(2, write.clone()));
        assert!(locks.obstacles(&write).is_queued);
    }
}
