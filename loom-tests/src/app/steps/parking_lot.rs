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
use std::sync::atomic::{AtomicBool, Ordering};

use super::{LockResult, PoisonError, TryLockError, TryLockResult};
pub use super::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};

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
}

/// The `RwLock` of `parking_lot`, with operations that are steps.
#[derive(Default)]
pub struct RwLock<T: ?Sized> {
    /// The mutex that the upgradable reader holds.
    upgrader: Mutex<()>,
    /// Whether that reader is exchanging its read guard for a write guard.
    // Relaxed ordering suffices, because `inner` and `upgrader` order the accesses.
    is_upgrading: AtomicBool,
    inner: super::RwLock<T>,
}

impl<T> RwLock<T> {
    /// Wraps a value.
    pub const fn new(value: T) -> Self {
        Self {
            upgrader: Mutex::new(()),
            is_upgrading: AtomicBool::new(false),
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

    /// Takes shared access, unless a writer holds the lock.
    #[track_caller]
    pub fn try_read(&self) -> Option<RwLockReadGuard<'_, T>> {
        unless_busy(self.inner.try_read())
    }

    /// Waits for exclusive access.
    #[track_caller]
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        loop {
            let guard = unpoisoned(self.inner.write());
            if !self.is_upgrading.load(Ordering::Relaxed) {
                return guard;
            }

            // An upgrade is atomic, so a writer that gets between its two guards must wait for it.
            drop(guard);
            drop(self.upgrader.lock());
        }
    }

    /// Takes exclusive access, unless the lock is busy.
    #[track_caller]
    pub fn try_write(&self) -> Option<RwLockWriteGuard<'_, T>> {
        let guard = unless_busy(self.inner.try_write())?;
        (!self.is_upgrading.load(Ordering::Relaxed)).then_some(guard)
    }

    /// Waits for shared access that excludes other upgradable readers.
    #[track_caller]
    pub fn upgradable_read(&self) -> RwLockUpgradableReadGuard<'_, T> {
        let right = UpgradeRight {
            lock: self,
            _upgrader: self.upgrader.lock(),
        };
        let reader = self.read();
        RwLockUpgradableReadGuard { reader, right }
    }
}

/// The guard of [`RwLock::upgradable_read`].
#[must_use = "dropping the guard unlocks the lock"]
pub struct RwLockUpgradableReadGuard<'a, T: ?Sized> {
    reader: RwLockReadGuard<'a, T>,
    right: UpgradeRight<'a, T>,
}

impl<'a, T: ?Sized> RwLockUpgradableReadGuard<'a, T> {
    /// Waits for exclusive access, without letting another writer in.
    #[track_caller]
    pub fn upgrade(guard: Self) -> RwLockWriteGuard<'a, T> {
        let Self { reader, right } = guard;
        right.lock.is_upgrading.store(true, Ordering::Relaxed);

        drop(reader);
        unpoisoned(right.lock.inner.write())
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

/// The exclusive right to upgrade. Dropping it ends the upgrade, even if its task unwinds.
struct UpgradeRight<'a, T: ?Sized> {
    lock: &'a RwLock<T>,
    _upgrader: MutexGuard<'a, ()>,
}

impl<T: ?Sized> Drop for UpgradeRight<'_, T> {
    fn drop(&mut self) {
        self.lock.is_upgrading.store(false, Ordering::Relaxed);
    }
}

/// Defines the items that both locks have.
macro_rules! common {
    ($Lock:ident, $constructor:ident, $try_lock:ident) => {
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
                let probe = || unless_busy(self.inner.inner.$try_lock()).is_none();
                super::step(&self.inner.last_user, "is_locked", probe)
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

common!(Mutex, const_mutex, try_lock);
common!(RwLock, const_rwlock, try_write);

fn unpoisoned<G>(result: LockResult<G>) -> G {
    result.unwrap_or_else(PoisonError::into_inner)
}

fn unless_busy<G>(result: TryLockResult<G>) -> Option<G> {
    match result {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(error)) => Some(error.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}
