//! A lockspace's orphaned locks, which are persistent locks whose owner has exited.
//!
//! Adding, adopting and removing a lock take logarithmic time. Among the locks with the same name
//! and mode, the one that was orphaned first is adopted first.

use std::collections::BTreeMap;

use super::call::{CallError, LockId};
use super::session::Owned;
use crate::mode::Mode;

/// A lock's name, its mode unless it is still converting, and a sequence number.
type OrphanKey = (Box<[u8]>, Option<Mode>, u64);

/// The orphaned locks of one lockspace on this node.
#[derive(Debug, Default)]
pub(super) struct OrphanedLocks {
    by_id: BTreeMap<LockId, OrphanLock>,
    by_name: BTreeMap<OrphanKey, LockId>,
    added: u64,
}

#[derive(Debug)]
struct OrphanLock {
    key: OrphanKey,
    process: u32,
    owned: Owned,
}

impl OrphanedLocks {
    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Adds a lock that `process` has left behind.
    pub(super) fn insert(&mut self, process: u32, owned: Owned) {
        self.added += 1;
        let id = owned.lock.id();
        let key: OrphanKey = (owned.lock.name().into(), owned.lock.held(), self.added);
        self.by_name.insert(key.clone(), id);
        let orphan = OrphanLock {
            key,
            process,
            owned,
        };
        self.by_id.insert(id, orphan);
    }

    /// Records the mode of a lock whose conversion has ended after its owner's exit.
    pub(super) fn update_mode(&mut self, id: LockId) {
        if let Some(orphan) = self.by_id.get_mut(&id) {
            self.by_name.remove(&orphan.key);
            orphan.key.1 = orphan.owned.lock.held();
            self.by_name.insert(orphan.key.clone(), id);
        }
    }

    pub(super) fn remove(&mut self, id: LockId) -> Option<Owned> {
        let orphan = self.by_id.remove(&id)?;
        self.by_name.remove(&orphan.key);
        Some(orphan.owned)
    }

    /// Removes a lock with this name and mode, so that a new owner can adopt it.
    pub(super) fn take(&mut self, name: &[u8], mode: Mode) -> Result<Owned, CallError> {
        let first = |lowest, highest| {
            let keys = (Box::from(name), lowest, 0)..=(Box::from(name), Some(highest), u64::MAX);
            self.by_name.range(keys).next().map(|(_, id)| *id)
        };
        match first(Some(mode), mode) {
            Some(id) => self.remove(id).ok_or(CallError::NoSuchLock),
            None if first(None, Mode::Ex).is_some() => Err(CallError::OtherMode),
            None => Err(CallError::NoSuchLock),
        }
    }

    /// Removes the locks of `process`, or all locks if `process` is 0.
    pub(super) fn take_all_of(&mut self, process: u32) -> Vec<Owned> {
        let all = self.by_id.iter();
        let selected = all.filter(|(_, orphan)| process == 0 || orphan.process == process);
        let ids: Vec<_> = selected.map(|(id, _)| *id).collect();
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }
}
