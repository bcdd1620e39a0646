//! The lock table of an object server, which grants shared and exclusive object locks in FIFO
//! order.
//!
//! A request names all of its objects together and enters all of their queues atomically. Two
//! requests therefore have the same relative order in every queue, so there is no deadlock within
//! one server. Locks have no leases, because a prepared transaction must keep its objects locked
//! until its outcome is known.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::id::Key;

/// The mode of an object lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum ObjectMode {
    Shared,
    Exclusive,
}

/// The locks of one request, sorted by key and without duplicate keys.
pub(crate) type Wanted = Arc<[(Key, ObjectMode)]>;

/// The lock table. `O` identifies the owner of a request.
#[derive(Clone, Debug)]
pub(crate) struct Locks<O> {
    objects: BTreeMap<Key, ObjectLock<O>>,
    requests: BTreeMap<O, LockRequest>,
    /// The queue position for the next request. A request uses the same position in every object's
    /// queue.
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
    /// The number of objects that the request is still waiting for.
    missing: usize,
}

/// The holders and waiters that block a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ObjectBlockers<O> {
    /// The owners that hold a conflicting lock on one of the requested objects.
    pub(crate) holders: BTreeSet<O>,
    /// Whether another request is queued for one of the requested objects.
    pub(crate) is_queued: bool,
    /// The first blocker, for diagnostics.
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

    /// Returns `true` if a new request for `mode` would be granted immediately.
    fn is_free_for(&self, mode: ObjectMode) -> bool {
        self.queue.is_empty() && self.admits(mode)
    }

    fn give(&mut self, owner: O, mode: ObjectMode) {
        self.holders.insert(owner);
        self.mode = mode;
    }

    /// Grants the lock to the compatible requests at the head of the queue, and appends their
    /// owners to `given`.
    fn grant_next(&mut self, given: &mut Vec<O>) {
        while let Some((&place, &(owner, mode))) = self.queue.first_key_value()
            && self.admits(mode)
        {
            self.queue.remove(&place);
            self.give(owner, mode);
            given.push(owner);
        }
    }
}

impl<O: Copy + Ord> Locks<O> {
    /// Requests all locks in `wanted`. Returns `true` if all were granted immediately. Otherwise
    /// `owner` is queued, and a later [`release`](Self::release) returns it once it holds all of
    /// them.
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
        debug_assert!(
            former.is_none(),
            "an owner must release its locks before it requests new ones"
        );
        missing == 0
    }

    /// Releases the locks that `owner` holds and cancels those that it waits for. Returns the
    /// owners that now hold all of their locks.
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
            object.grant_next(&mut given);
            if object.holders.is_empty() {
                self.objects.remove(key);
            }
        }
        given.retain(|owner| {
            let request = self.requests.get_mut(owner);
            let request = request.expect("every queued owner has a request");
            request.missing -= 1;
            request.missing == 0
        });
        given
    }

    /// Returns the holders and waiters that would block a new request for `wanted`.
    pub(crate) fn blockers(&self, wanted: &Wanted) -> ObjectBlockers<O> {
        let mut blockers = ObjectBlockers {
            holders: BTreeSet::new(),
            is_queued: false,
            first: None,
        };
        for (key, mode) in &**wanted {
            let Some(object) = self.objects.get(key) else {
                continue;
            };
            if !object.admits(*mode) {
                blockers.holders.extend(&object.holders);
            }
            if let Some((waiter, _)) = object.queue.values().next() {
                blockers.is_queued = true;
                blockers.first.get_or_insert(*waiter);
            }
        }
        blockers.first = blockers.holders.first().copied().or(blockers.first);
        blockers
    }

    /// Returns the locks that `owner` holds or is waiting for.
    pub(crate) fn wanted_by(&self, owner: O) -> Option<&Wanted> {
        self.requests.get(&owner).map(|request| &request.wanted)
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }
}

/// Hashes only the relative order of waiters, not their absolute queue positions.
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
    fn shared_and_exclusive_locks_are_granted_in_fifo_order() {
        let mut locks = Locks::default();
        assert!(locks.ask(1, wanted(&[("a", ObjectMode::Shared)])));
        assert!(locks.ask(2, wanted(&[("a", ObjectMode::Shared)])));
        assert!(!locks.ask(3, wanted(&[("a", ObjectMode::Exclusive)])));
        assert!(
            !locks.ask(4, wanted(&[("a", ObjectMode::Shared)])),
            "a reader does not overtake a queued writer"
        );
        assert_eq!(locks.release(1), []);
        assert_eq!(locks.release(2), [3]);
        assert_eq!(locks.release(3), [4]);
        assert_eq!(locks.release(4), []);
        assert!(locks.is_empty());
    }

    #[test]
    fn request_waiting_for_one_object_keeps_its_position_at_the_others() {
        let mut locks = Locks::default();
        let both = [("a", ObjectMode::Exclusive), ("b", ObjectMode::Exclusive)];
        assert!(locks.ask(1, wanted(&both[..1])));
        assert!(!locks.ask(2, wanted(&both)));
        assert!(
            !locks.ask(3, wanted(&both[1..])),
            "the second request came first"
        );
        assert_eq!(locks.release(1), [2]);
        assert_eq!(locks.release(2), [3]);
    }

    #[test]
    fn canceled_writer_unblocks_the_readers_behind_it() {
        let mut locks = Locks::default();
        assert!(locks.ask(1, wanted(&[("a", ObjectMode::Shared)])));
        assert!(!locks.ask(2, wanted(&[("a", ObjectMode::Exclusive)])));
        assert!(!locks.ask(3, wanted(&[("a", ObjectMode::Shared)])));
        assert_eq!(locks.release(2), [3]);
    }

    #[test]
    fn blockers_report_holders_and_queued_requests() {
        let mut locks = Locks::default();
        let write = wanted(&[("a", ObjectMode::Exclusive)]);
        assert!(locks.ask(1, wanted(&[("a", ObjectMode::Shared)])));
        let found = locks.blockers(&write);
        assert_eq!(
            (found.holders, found.is_queued),
            (BTreeSet::from([1]), false)
        );
        assert!(!locks.ask(2, write.clone()));
        assert!(locks.blockers(&write).is_queued);
    }
}
