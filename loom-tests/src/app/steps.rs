//! Replacements for the locks and atomics of [`std::sync`], whose operations are steps of a model.
//!
//! A model can preempt a task before and after each operation, also while the task holds a guard.
//! A deadlock fails the model. Outside a model, these types behave like those of `std`.
//!
//! [`parking_lot`] has the locks of that crate. docs/tutorial/model-checking.md shows a stand-in
//! for dashmap.
//!
//! A task of `tokio::spawn` can use these types, but cannot be preempted there. See
//! docs/reference/models.md for the other limitations.
//!
//! # Examples
//!
//! Select the types with a cargo feature, because `cfg(test)` is off in a library that the tests in
//! `tests/` use. The tutorial shows how to enable the feature only for tests.
//!
//! ```
//! #[cfg(feature = "model")]
//! use rm_loom::app::steps as sync;
//! #[cfg(not(feature = "model"))]
//! use std::sync;
//!
//! let jobs = sync::Mutex::new(Vec::new());
//! jobs.lock().unwrap().push("resize");
//! ```
//!
//! # Statics
//!
//! A static keeps its value between executions, so reset it at the start of the scenario. The
//! poison of an earlier execution is cleared. Models that share a static of these types run one at
//! a time.

use core::fmt;
use core::ops::{Deref, DerefMut};
use core::panic::Location;
use std::sync;
pub use std::sync::{Arc, LockResult, PoisonError, TryLockError, TryLockResult, Weak};
use std::time::Instant;

use super::execution::{Execution, LockCall, LockRole};
use super::isolation::LastUser;

/// Defines a wrapper of a type of `std`, with the methods that are not steps.
macro_rules! wrapper {
    ($std:ident::$Name:ident $(<$T:ident>)?, $Value:ty, $Owned:ty, $Borrowed:ty) => {
        #[doc = concat!("The `", stringify!($Name), "` of `std`, with operations that are steps.")]
        #[derive(Default)]
        pub struct $Name$(<$T: ?Sized>)? {
            last_user: LastUser,
            inner: $std::$Name$(<$T>)?,
        }

        impl$(<$T>)? $Name$(<$T>)? {
            /// Wraps a value.
            pub const fn new(value: $Value) -> Self {
                Self { last_user: LastUser::new(), inner: $std::$Name::new(value) }
            }

            /// Returns the value.
            pub fn into_inner(self) -> $Owned {
                self.inner.into_inner()
            }
        }

        impl$(<$T: ?Sized>)? $Name$(<$T>)? {
            /// Borrows the value.
            pub fn get_mut(&mut self) -> $Borrowed {
                self.inner.get_mut()
            }
        }

        impl$(<$T>)? From<$Value> for $Name$(<$T>)? {
            fn from(value: $Value) -> Self {
                Self::new(value)
            }
        }

        forward_format!($(<$T>)? Debug for $Name$(<$T>)?, |wrapper| &wrapper.inner);
    };
}

macro_rules! forward_format {
    ($(<$T:ident>)? $Trait:ident for $Wrapper:ty, |$wrapper:ident| $inner:expr) => {
        impl$(<$T: fmt::$Trait + ?Sized>)? fmt::$Trait for $Wrapper {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let $wrapper = self;
                fmt::$Trait::fmt($inner, f)
            }
        }
    };
}

/// Defines a method that calls the method of `std` in one step.
macro_rules! method {
    ($name:ident($($argument:ident: $Type:ty),*) $(-> $Output:ty)?) => {
        #[doc = concat!("Calls `", stringify!($name), "` of `std` in one step.")]
        #[track_caller]
        pub fn $name(&self, $($argument: $Type),*) $(-> $Output)? {
            step(&self.last_user, stringify!($name), || self.inner.$name($($argument),*))
        }
    };
}

// These modules use the macros above.
pub mod atomic;
pub mod parking_lot;

/// Defines a guard, and the two methods that return it.
macro_rules! guard {
    ($Guard:ident, $Lock:ident, $lock:ident, $try_lock:ident, is_shared: $is_shared:literal) => {
        #[doc = concat!("The guard of [`", stringify!($Lock), "::", stringify!($lock), "`].")]
        #[must_use = "dropping the guard unlocks the lock"]
        pub struct $Guard<'a, T: ?Sized> {
            lock: &'a sync::$Lock<T>,
            /// `None` before the lock is taken, and while the guard is dropped.
            inner: Option<sync::$Guard<'a, T>>,
            /// `None` outside a model.
            call: Option<LockCall>,
            role: LockRole,
        }

        impl<T: ?Sized> $Lock<T> {
            /// Waits for the lock. Returns the guard, within an error if the lock is poisoned.
            #[track_caller]
            pub fn $lock(&self) -> LockResult<$Guard<'_, T>> {
                $Guard::begin(self, LockRole::Step).wait()
            }

            /// Takes the lock without waiting. Fails if the lock is busy or poisoned.
            #[track_caller]
            pub fn $try_lock(&self) -> TryLockResult<$Guard<'_, T>> {
                let mut guard = $Guard::begin(self, LockRole::Step);
                guard.try_take();
                guard.end_try()
            }
        }

        impl<'a, T: ?Sized> $Guard<'a, T> {
            /// Starts a call, which does not hold or await the lock yet.
            #[track_caller]
            fn begin(lock: &'a $Lock<T>, role: LockRole) -> Self {
                let call = LockCall::begin(&lock.last_user, $is_shared, role);

                // Resetting a static does not clear the poison of an earlier execution.
                if lock.inner.is_poisoned()
                    && let Some((execution, call)) = Execution::current().zip(call)
                    && !execution.has_panicked_under(call)
                {
                    lock.inner.clear_poison();
                }
                Self { lock: &lock.inner, inner: None, call, role }
            }

            fn wait(mut self) -> LockResult<Self> {
                let Some((execution, call)) = Execution::current().zip(self.call) else {
                    self.inner = Some(unpoisoned(self.lock.$lock()));
                    return self.complete();
                };

                // Blocking could deadlock with another thread that waits for a paused task.
                let start = Instant::now();
                loop {
                    self.report(Execution::wait_for_lock);
                    self.inner = unless_busy(self.lock.$try_lock());
                    if self.inner.is_some() {
                        return self.complete();
                    }
                    execution.wait_for_thread(call, start);
                }
            }

            /// Takes the lock unless the call would have to wait. No other task runs meanwhile.
            fn try_take(&mut self) {
                let in_model = Execution::current().zip(self.call);
                if in_model.is_none_or(|(execution, call)| !execution.is_blocked(call)) {
                    self.inner = unless_busy(self.lock.$try_lock());
                }
            }

            fn end_try(self) -> TryLockResult<Self> {
                match self.inner {
                    Some(_) => Ok(self.complete()?),
                    None => Err(TryLockError::WouldBlock),
                }
            }

            fn complete(self) -> LockResult<Self> {
                self.report(|execution, call| execution.on_lock(call, self.role));
                if self.lock.is_poisoned() { Err(PoisonError::new(self)) } else { Ok(self) }
            }

            fn report(&self, event: impl FnOnce(&Execution, LockCall)) {
                if let Some((execution, call)) = Execution::current().zip(self.call) {
                    // Such poison would only cause further panics, which can abort the test.
                    if execution.is_poison_spurious() {
                        self.lock.clear_poison();
                    }
                    event(&execution, call);
                }
            }
        }

        impl<T: ?Sized> Drop for $Guard<'_, T> {
            fn drop(&mut self) {
                // The lock must be free when other tasks run.
                self.inner = None;
                self.report(|execution, call| execution.on_unlock(call, self.role));
            }
        }

        impl<T: ?Sized> Deref for $Guard<'_, T> {
            type Target = T;

            fn deref(&self) -> &T {
                self.inner.as_ref().expect("the lock is held")
            }
        }

        forward_format!(<T> Debug for $Guard<'_, T>, |guard| &**guard);
        forward_format!(<T> Display for $Guard<'_, T>, |guard| &**guard);
    };
}

/// Defines a lock and its exclusive guard.
macro_rules! lock {
    ($Guard:ident, $Lock:ident, $lock:ident, $try_lock:ident) => {
        wrapper!(sync::$Lock<T>, T, LockResult<T>, LockResult<&mut T>);
        guard!($Guard, $Lock, $lock, $try_lock, is_shared: false);

        impl<T: ?Sized> $Lock<T> {
            method!(is_poisoned() -> bool);
            method!(clear_poison());
        }

        impl<T: ?Sized> DerefMut for $Guard<'_, T> {
            fn deref_mut(&mut self) -> &mut T {
                self.inner.as_mut().expect("the lock is held")
            }
        }
    };
}

lock!(MutexGuard, Mutex, lock, try_lock);
lock!(RwLockWriteGuard, RwLock, write, try_write);
guard!(RwLockReadGuard, RwLock, read, try_read, is_shared: true);

/// Runs an operation that never waits, and lets other tasks run before and after it.
#[track_caller]
fn step<R: fmt::Debug>(last_user: &LastUser, method: &str, operation: impl FnOnce() -> R) -> R {
    let Some(execution) = Execution::current() else {
        return operation();
    };

    execution.begin_operation(last_user, Location::caller());
    let output = operation();
    let action = format!("calls `{method}`: {output:?}").replace(": ()", "");
    execution.record(method, action, Some(Location::caller()));

    // The next statement may be invisible to the model, like `Notify::notified`.
    execution.memory_step();
    output
}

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
