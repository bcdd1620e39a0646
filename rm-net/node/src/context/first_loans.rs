//! The conditions on which a standalone server first lends a counter or a range of IDs.
//!
//! A counter waits until its name is synced to the data directory. After a start on a directory
//! that may have been lost, counters and IDs also wait for the end of the grace period, which does
//! not cover them by itself.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

use rm_core::id::{ResourceKey, TypeId};
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use tokio::sync::Notify;

use super::NodeContext;
use crate::data_dir::{COUNTER_TYPE, NameChange};

/// The names of a standalone server's counters, and the changes that are not on disk yet.
#[derive(Debug)]
pub(crate) struct FirstLoans {
    /// The time before which no new counter and no range of IDs is lent.
    pub(crate) not_before: Time,
    list: Mutex<NameList>,
    /// Notified when there are changes to write.
    pub(crate) changed: Notify,
}

#[derive(Debug)]
enum NameList {
    /// The list has every counter that may have a value.
    Complete {
        names: HashMap<ResourceKey, Listing>,
        changes: Vec<NameChange>,
    },
    /// The list has turned out to be incomplete. No counter is lent until all are in doubt.
    Disproved,
    /// Any counter may have had a value, so no name is recorded.
    Incomplete,
}

/// The state of a name in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Listing {
    /// An earlier process listed the name.
    Inherited,
    /// This process is adding the name.
    Unsynced,
    /// This process has added the name.
    Synced,
}

impl NodeContext {
    /// Returns the list that covers the resource type, if there is one.
    pub(super) fn counters(&self, type_id: TypeId) -> Option<&FirstLoans> {
        self.first_loans.get().filter(|_| type_id == COUNTER_TYPE)
    }
}

impl FirstLoans {
    pub(crate) fn new<'a>(
        names: Option<impl IntoIterator<Item = &'a ResourceKey>>,
        not_before: Time,
    ) -> Self {
        let inherit = |name: &ResourceKey| (name.clone(), Listing::Inherited);
        let list = names.map_or(NameList::Incomplete, |names| NameList::Complete {
            names: names.into_iter().map(inherit).collect(),
            changes: Vec::new(),
        });
        Self {
            not_before,
            list: Mutex::new(list),
            changed: Notify::new(),
        }
    }

    fn list(&self) -> MutexGuard<'_, NameList> {
        self.list.lock().unpoisoned()
    }

    /// Lists the counter `name`. Returns `true` if the counter may be lent at `now`.
    pub(super) fn record(&self, now: Time, name: &ResourceKey) -> bool {
        let mut list = self.list();
        let NameList::Complete { names, changes } = &mut *list else {
            return matches!(*list, NameList::Incomplete);
        };

        // A name that is listed during the wait would be in doubt after a crash.
        if now < self.not_before {
            return false;
        }
        if let Some(&listing) = names.get(name) {
            return listing != Listing::Unsynced;
        }
        names.insert(name.clone(), Listing::Unsynced);
        changes.push(NameChange::Add(name.clone()));
        self.changed.notify_one();
        false
    }

    /// Removes a counter that has no value from the list.
    pub(super) fn forget(&self, name: &ResourceKey) {
        if let NameList::Complete { names, changes } = &mut *self.list()
            && names.remove(name).is_some()
        {
            changes.push(NameChange::Remove(name.clone()));
            self.changed.notify_one();
        }
    }

    /// Returns `true` if no earlier process can have left a value for the counter `name`.
    pub(super) fn is_new(&self, name: &ResourceKey) -> bool {
        match &*self.list() {
            NameList::Complete { names, .. } => names.get(name) != Some(&Listing::Inherited),
            NameList::Disproved | NameList::Incomplete => false,
        }
    }

    /// Takes the changes that have to be written.
    pub(crate) fn take_changes(&self) -> Vec<NameChange> {
        match &mut *self.list() {
            NameList::Complete { changes, .. } => std::mem::take(changes),
            NameList::Disproved | NameList::Incomplete => Vec::new(),
        }
    }

    /// Records that the addition of `name` is synced.
    pub(crate) fn on_synced(&self, name: &ResourceKey) {
        if let NameList::Complete { names, .. } = &mut *self.list()
            && let Some(listing) = names.get_mut(name)
        {
            *listing = Listing::Synced;
        }
    }

    /// Discards the list. If it was complete, calls `doubt_counters` before any counter is lent.
    pub(crate) fn abandon(&self, doubt_counters: impl FnOnce()) {
        let mut list = self.list();
        if matches!(*list, NameList::Complete { .. }) {
            *list = NameList::Disproved;
            drop(list);
            doubt_counters();
            *self.list() = NameList::Incomplete;
        }
    }
}
