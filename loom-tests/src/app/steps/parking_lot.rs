//! Replacements for the `Mutex` and the `RwLock` of the crate `parking_lot`.
//!
//! These locks wrap those of [`steps`](super), and are never poisoned. They have no timeouts,
//! mapped guards or downgrades.
//!
//! # Examples
//!
//! ```
//! use rm_loom::app::steps::parking_lot::Mutex;
//!
//! let jobs = Mutex::new(Vec::new());
//! jobs.lock().push("resize");
//! ```

use core::fmt;
use core::ops::Deref;

pub use super::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};
use super::{unless_busy, unpoisoned};
use crate::app::execution::LockRole;

/// The `Mutex` of `parking_lot`, with operations that are steps.
#[derive(Default)]
pub struct Mutex<T: ?Sized> {
    inner: super::Mutex<T>,
}

impl<T> Mutex<T> {
    /// Wraps a value.
    pub const fn new(value: T) -> Self {
        Self {
            inner: super::Mutex::new(value),
        }
    }
}

impl<T: ?Sized> Mutex<T> {
    /// Waits for the lock.
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        unpoisoned(self.inner.lock())
    }

    /// Takes the lock, unless it is busy.
    #[track_caller]
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        unless_busy(self.inner.try_lock())
    }

    fn is_busy(&self) -> bool {
        unless_busy(self.inner.inner.try_lock()).is_none()
    }
}

/// The `RwLock` of `parking_lot`, with operations that are steps.
///
/// A writer blocks new readers while it waits for other readers, but not while it waits for an
/// upgradable reader.
#[derive(Default)]
pub struct RwLock<T: ?Sized> {
    /// The mutex that the upgradable reader holds, or the one writer that waits for `inner`.
    turn: super::Mutex<()>,
    inner: super::RwLock<T>,
}

impl<T> RwLock<T> {
    /// Wraps a value.
    pub const fn new(value: T) -> Self {
        Self {
            turn: super::Mutex::new(()),
            inner: super::RwLock::new(value),
        }
    }
}

impl<T: ?Sized> RwLock<T> {
    /// Waits for shared access.
    #[track_caller]
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        unpoisoned(self.inner.read())
    }

    /// Takes shared access, unless a writer holds the lock or waits for its readers.
    #[track_caller]
    pub fn try_read(&self) -> Option<RwLockReadGuard<'_, T>> {
        unless_busy(self.inner.try_read())
    }

    /// Waits for exclusive access.
    #[track_caller]
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        let writer = RwLockWriteGuard::begin(&self.inner, LockRole::Step);
        let _turn = self.wait_for_turn();
        unpoisoned(writer.wait())
    }

    /// Takes exclusive access, unless the lock is busy.
    #[track_caller]
    pub fn try_write(&self) -> Option<RwLockWriteGuard<'_, T>> {
        let mut writer = RwLockWriteGuard::begin(&self.inner, LockRole::Step);

        // The turn must be free again when other tasks run, or a failed try would affect them.
        if let Some(_turn) = unless_busy(self.turn.inner.try_lock()) {
            writer.try_take();
        }
        unless_busy(writer.end_try())
    }

    /// Waits for shared access that excludes other upgradable readers.
    #[track_caller]
    pub fn upgradable_read(&self) -> RwLockUpgradableReadGuard<'_, T> {
        let reader = RwLockReadGuard::begin(&self.inner, LockRole::Step);
        RwLockUpgradableReadGuard {
            turn: self.wait_for_turn(),
            reader: unpoisoned(reader.wait()),
            lock: self,
        }
    }

    #[track_caller]
    fn wait_for_turn(&self) -> MutexGuard<'_, ()> {
        unpoisoned(MutexGuard::begin(&self.turn, LockRole::Auxiliary).wait())
    }

    fn is_busy(&self) -> bool {
        let turn = unless_busy(self.turn.inner.try_lock());
        turn.is_none() || unless_busy(self.inner.inner.try_write()).is_none()
    }
}

/// The guard of [`RwLock::upgradable_read`].
#[must_use = "dropping the guard unlocks the lock"]
pub struct RwLockUpgradableReadGuard<'a, T: ?Sized> {
    /// This field is dropped first, because other tasks run when `reader` is dropped.
    turn: MutexGuard<'a, ()>,
    reader: RwLockReadGuard<'a, T>,
    lock: &'a RwLock<T>,
}

impl<'a, T: ?Sized> RwLockUpgradableReadGuard<'a, T> {
    /// Waits for exclusive access, without letting another writer in.
    #[track_caller]
    pub fn upgrade(mut guard: Self) -> RwLockWriteGuard<'a, T> {
        let writer = RwLockWriteGuard::begin(&guard.lock.inner, LockRole::Step);

        // No task may run between the release and the wait, which blocks new readers.
        guard.reader.role = LockRole::Auxiliary;
        drop(guard.reader);
        let writer = unpoisoned(writer.wait());

        drop(guard.turn);
        writer
    }
}

impl<T: ?Sized> Deref for RwLockUpgradableReadGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.reader
    }
}

forward_format!(<T> Debug for RwLockUpgradableReadGuard<'_, T>, |guard| &**guard);
forward_format!(<T> Display for RwLockUpgradableReadGuard<'_, T>, |guard| &**guard);

/// Defines the items that both locks have.
macro_rules! common {
    ($Lock:ident, $constructor:ident) => {
        #[doc = concat!("Calls [`", stringify!($Lock), "::new`].")]
        pub const fn $constructor<T>(value: T) -> $Lock<T> {
            $Lock::new(value)
        }

        impl<T> $Lock<T> {
            /// Returns the value.
            pub fn into_inner(self) -> T {
                unpoisoned(self.inner.into_inner())
            }
        }

        impl<T: ?Sized> $Lock<T> {
            /// Borrows the value.
            pub fn get_mut(&mut self) -> &mut T {
                unpoisoned(self.inner.get_mut())
            }

            /// Returns `true` if the lock has a holder.
            #[track_caller]
            pub fn is_locked(&self) -> bool {
                // No other task may run while the probe holds the lock.
                super::step(&self.inner.last_user, "is_locked", || self.is_busy())
            }
        }

        impl<T> From<T> for $Lock<T> {
            fn from(value: T) -> Self {
                Self::new(value)
            }
        }

        forward_format!(<T> Debug for $Lock<T>, |lock| &lock.inner);
    };
}

common!(Mutex, const_mutex);
common!(RwLock, const_rwlock);
