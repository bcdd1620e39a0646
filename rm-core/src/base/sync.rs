//! Synchronization primitives for the async runtime. They come from `std` by default, from loom
//! under `--cfg rm_loom`, and from shuttle under `--cfg rm_shuttle`.
//!
//! This module is public so that lock types and the model library can share it. It follows loom's
//! API and is exempt from semver. The crate uses its own flags because `--cfg loom` disables parts
//! of tokio throughout the dependency graph.
//!
//! Shuttle treats every atomic operation as sequentially consistent, regardless of its `Ordering`.
//! Use shuttle to find logic errors among many threads, and loom to check memory orderings.

#[cfg(all(rm_loom, rm_shuttle))]
compile_error!("rm_loom and rm_shuttle exclude each other: set one of them");

use std::sync::TryLockError;

use rm_process::Unpoisoned as _;

#[cfg(not(any(rm_loom, rm_shuttle)))]
pub use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
#[cfg(not(any(rm_loom, rm_shuttle)))]
use std::sync::{Mutex as Inner, MutexGuard as InnerGuard};

#[cfg(rm_loom)]
pub use loom::cell::UnsafeCell;
#[cfg(rm_loom)]
pub use loom::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
#[cfg(rm_loom)]
use loom::sync::{Mutex as Inner, MutexGuard as InnerGuard};

#[cfg(all(rm_shuttle, not(rm_loom)))]
pub use shuttle::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
#[cfg(all(rm_shuttle, not(rm_loom)))]
use shuttle::sync::{Mutex as Inner, MutexGuard as InnerGuard};

/// Whether this is a model-checking build. Such builds keep fixed-size structures small, because
/// every element takes part in every execution.
pub const IS_MODELLED: bool = cfg!(any(rm_loom, rm_shuttle));

/// Returns an index for the calling thread. Threads are numbered from 0 in the order of their first
/// call.
///
/// Indices of exited threads are not reused, so take the result modulo the number of shared slots.
#[cfg(not(any(rm_loom, rm_shuttle)))]
#[must_use]
pub fn thread_number() -> usize {
    use std::sync::atomic::AtomicUsize;

    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        // Relaxed ordering suffices because the indices only need to be distinct.
        static OWN: usize = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    // A thread that is being destroyed has lost its thread-local index, and any index works.
    OWN.try_with(|own| *own).unwrap_or(0)
}

/// Returns an index for the calling thread. In each execution, threads are numbered from 0 in the
/// order of their first call.
#[cfg(any(rm_loom, rm_shuttle))]
#[must_use]
pub fn thread_number() -> usize {
    #[cfg(rm_loom)]
    use loom as engine;
    #[cfg(all(rm_shuttle, not(rm_loom)))]
    use shuttle as engine;

    engine::lazy_static! {
        static ref NEXT: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);
    }
    engine::thread_local! {
        static OWN: usize = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    OWN.with(|own| *own)
}

/// Number of attempts to take a busy mutex without sleeping. They outlast most walks of a queue.
const SPIN_ROUNDS: u32 = 18;

/// A mutex that ignores poisoning. A panic while the mutex is held indicates a broken invariant,
/// and the panic message already reports that. Other threads continue with the protected state as
/// it is.
#[derive(Debug, Default)]
pub struct Mutex<T>(Inner<T>);

/// A guard that gives access to the data protected by a [`Mutex`].
pub type MutexGuard<'a, T> = InnerGuard<'a, T>;

impl<T> Mutex<T> {
    /// Creates a mutex that protects `value`.
    pub fn new(value: T) -> Self {
        Self(Inner::new(value))
    }

    /// Acquires the lock, blocking until it is available.
    #[cfg_attr(rm_loom, track_caller)]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        let guard = match IS_MODELLED {
            true => self.0.lock().unpoisoned(),
            false => self.0.try_lock().ok().unwrap_or_else(|| self.wait()),
        };
        // Record the caller for the trace of a failing model.
        #[cfg(rm_loom)]
        tracing::trace!(at = %core::panic::Location::caller(), "lock");
        guard
    }

    /// Acquires the lock, unless another thread holds it.
    #[inline]
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(guard),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Waits for a busy lock. An input to a resource outlasts the spinning of the standard mutex,
    /// but takes much less time than a thread's sleep and wakeup.
    #[cold]
    fn wait(&self) -> MutexGuard<'_, T> {
        let backoff = crossbeam_utils::Backoff::new();
        let guard = (0..SPIN_ROUNDS).find_map(|_| {
            backoff.spin();
            self.0.try_lock().ok()
        });
        guard.unwrap_or_else(|| self.0.lock().unpoisoned())
    }

    /// Returns `true` if another thread holds the lock. The result is only a hint, so models ignore
    /// it.
    pub(crate) fn is_busy(&self) -> bool {
        !IS_MODELLED && matches!(self.0.try_lock(), Err(TryLockError::WouldBlock))
    }
}

/// A cell whose users enforce their own aliasing rules. Under loom, every access is tracked.
#[cfg(not(rm_loom))]
#[derive(Debug, Default)]
pub struct UnsafeCell<T>(std::cell::UnsafeCell<T>);

#[cfg(not(rm_loom))]
impl<T> UnsafeCell<T> {
    /// Creates a cell that contains `value`.
    pub const fn new(value: T) -> Self {
        Self(std::cell::UnsafeCell::new(value))
    }

    /// Calls `f` with a pointer for reading the value.
    #[inline]
    pub fn with<R>(&self, f: impl FnOnce(*const T) -> R) -> R {
        f(self.0.get())
    }

    /// Calls `f` with a pointer for modifying the value.
    #[inline]
    pub fn with_mut<R>(&self, f: impl FnOnce(*mut T) -> R) -> R {
        f(self.0.get())
    }
}
