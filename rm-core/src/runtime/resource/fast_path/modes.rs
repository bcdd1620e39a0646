//! The amounts that the fast path grants.
//!
//! Most types have one shared and one exclusive amount. The modes of a conflict table take turns
//! instead: each kind of fast path grants the mode of the request that last opened it.
//!
//! **Invariant.** The selected modes change only while the fast path is closed and has no holders.
//! A caller that has entered therefore reads the selection under which it was admitted.

use crate::credit::{Credit, Level};
use crate::modes::mode_index;
use crate::monitor;
use crate::primitives::FastPath;
use crate::resource::ResourceType;
use crate::runtime::fast_path::Pass;
use crate::runtime::resource::{Resource, ResourceState};
use crate::sync::{AtomicU8, Ordering};

/// The index that selects no mode.
const NO_MODE: u8 = u8::MAX;

/// For each kind of fast path, the index of its mode in [`ResourceType::MODE_LEVELS`].
pub(in crate::runtime::resource) struct SelectedModes([AtomicU8; 2]);

impl SelectedModes {
    pub(in crate::runtime::resource) fn new() -> Self {
        Self([NO_MODE; 2].map(AtomicU8::new))
    }

    #[inline(always)]
    fn get(&self, path: FastPath) -> usize {
        // Relaxed: entering the fast path acquires the selection. A value that is read before
        // entering is only a hint, which `pass_as` checks again.
        self.0[path as usize].load(Ordering::Relaxed).into()
    }

    fn set(&self, path: FastPath, mode: u8) {
        // Relaxed: the fast path is closed, and opening it releases the selection.
        self.0[path as usize].store(mode, Ordering::Relaxed);
    }
}

impl<T: ResourceType> Resource<T> {
    /// Enters the fast path if it is open for the amount `ask`.
    #[inline(always)]
    pub(in crate::runtime) fn pass_for(
        &self,
        path: FastPath,
        ask: &T::Level,
    ) -> Option<(Pass, u64)> {
        self.pass_as(path, mode_index::<T>(ask))
    }

    /// Enters the fast path if it is open for the mode with the given index. The index is ignored
    /// unless the type is a conflict table.
    #[inline(always)]
    pub(in crate::runtime) fn pass_as(&self, path: FastPath, mode: usize) -> Option<(Pass, u64)> {
        if T::MODE_LEVELS.is_empty() {
            return self.pass(path);
        }

        if self.modes.get(path) != mode {
            return None;
        }
        let (pass, fence) = self.pass(path)?;

        // Another thread may have reopened the fast path for a different mode in the meantime.
        if self.modes.get(path) != mode {
            self.leave_fast_path(pass);
            return None;
        }

        Some((pass, fence))
    }

    /// Returns the amount that the given fast path currently grants.
    pub(super) fn fast_level(&self, path: FastPath) -> Option<T::Level> {
        let selected = || T::MODE_LEVELS.get(self.modes.get(path)).cloned();
        match (T::MODE_LEVELS, path) {
            ([], FastPath::Shared) => T::shared(&self.capital),
            ([], FastPath::Exclusive) => T::exclusive(&self.capital),
            // An open fast path always admits shared holders. If no mode is selected, they get no
            // credit and leave immediately.
            (_, FastPath::Shared) => selected().or_else(|| Some(T::Level::of(&T::Credit::empty()))),
            (_, FastPath::Exclusive) => selected(),
        }
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// Prepares the closed fast path to grant `ask`. Returns `false` if it cannot grant that
    /// amount.
    pub(in crate::runtime::resource) fn select_mode(
        &self,
        resource: &Resource<T>,
        path: FastPath,
        ask: &T::Level,
    ) -> bool {
        // A monitor must see every operation, and the fast path bypasses its hooks.
        if monitor::current().is_some() {
            return false;
        }

        if T::MODE_LEVELS.is_empty() {
            debug_assert!(
                resource.fast_level(path).as_ref() == Some(ask),
                "a fast-path request must use the level that its resource type defines for \
                 that path"
            );
            return true;
        }

        let mode = T::MODE_LEVELS.iter().position(|level| level == ask);
        let Some(mode) = mode.filter(|_| T::fast_path_for(ask, &resource.capital) == Some(path))
        else {
            return false;
        };

        // The current holders were admitted in the selected mode, so the selection must not change.
        if self.fast_holders.is_recorded() {
            return resource.modes.get(path) == mode;
        }
        resource.modes.set(path, mode as u8);

        // A shared mode that is not cached must not keep the exclusive fast path closed.
        let shared = resource.fast_level(FastPath::Shared);
        if path == FastPath::Exclusive
            && !shared.is_some_and(|level| self.owner.allows_fast_path(&level))
        {
            resource.modes.set(FastPath::Shared, NO_MODE);
        }

        true
    }
}
