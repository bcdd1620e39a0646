//! The deadlines of a domain's resources, sorted by time so that the node needs only one timer.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use crate::sync::Mutex;
use crate::time::Time;

/// An object, such as a resource, that is notified when its deadline is reached.
pub(in crate::runtime) trait Due: Send + Sync {
    fn on_due(&self, now: Time);
}

/// A list that keeps a domain's jobs or graceful shutdowns alive, because the timer holds only weak
/// references.
pub(in crate::runtime) struct KeptAlive<T: ?Sized>(Mutex<Vec<Arc<T>>>);

impl<T: ?Sized> KeptAlive<T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::default())
    }

    pub(crate) fn add(&self, item: Arc<T>) {
        self.0.lock().push(item);
    }

    /// Removes the item at the address `done`.
    pub(crate) fn remove<D>(&self, done: &D) {
        let mut items = self.0.lock();
        let is_done = |item: &Arc<T>| core::ptr::addr_eq(Arc::as_ptr(item), done);
        let index = items.iter().position(is_done);
        let removed = index.map(|index| items.remove(index));

        // Drop the item after releasing the lock.
        drop(items);
        drop(removed);
    }

    /// Empties the list. The caller may then run code that calls [`remove`](Self::remove).
    pub(crate) fn take_all(&self) -> Vec<Arc<T>> {
        core::mem::take(&mut *self.0.lock())
    }
}

/// The deadlines of all resources in a domain, with at most one entry per resource.
///
/// A timer may still fire after the request that set it has been granted. The resource then ignores
/// it.
#[derive(Default)]
pub(in crate::runtime) struct Timers {
    entries: Mutex<Entries>,
}

/// One deadline of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::runtime) struct TimerKey {
    pub(crate) at: Time,
    /// Distinguishes entries that have the same time.
    number: u64,
}

#[derive(Default)]
struct Entries {
    by_time: BTreeMap<TimerKey, Weak<dyn Due>>,
    next_number: u64,
}

impl Timers {
    /// Replaces the resource's previous deadline. Returns the new entry and whether it is now the
    /// earliest deadline.
    pub(crate) fn set(
        &self,
        former: Option<TimerKey>,
        at: Time,
        due: Weak<dyn Due>,
    ) -> (TimerKey, bool) {
        let mut entries = self.entries.lock();
        if let Some(former) = former {
            entries.by_time.remove(&former);
        }

        let entry = TimerKey {
            at,
            number: entries.next_number,
        };
        entries.next_number += 1;
        entries.by_time.insert(entry, due);

        let first = entries.by_time.first_key_value().map(|(first, _)| *first);
        (entry, first == Some(entry))
    }

    /// Removes a deadline, for example when its resource is evicted.
    pub(crate) fn remove(&self, entry: TimerKey) {
        self.entries.lock().by_time.remove(&entry);
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<Time> {
        let entries = self.entries.lock();
        entries.by_time.keys().next().map(|key| key.at)
    }

    /// Notifies every resource whose deadline has been reached.
    pub(crate) fn run(&self, now: Time) {
        loop {
            // Release the lock before the callback, which may add the resource's next deadline.
            let due = {
                let mut entries = self.entries.lock();
                match entries.by_time.first_entry() {
                    Some(first) if first.key().at <= now => first.remove(),
                    _ => return,
                }
            };

            if let Some(due) = due.upgrade() {
                due.on_due(now);
            }
        }
    }
}
