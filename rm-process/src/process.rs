//! Fork detection without system calls.
//!
//! A `pthread_atfork` handler increments a counter in each child. A value can reach another process
//! only by being inherited, and the counter rises from parent to child. A value therefore belongs
//! to this process if and only if it was created at the current count. Unlike a process ID, the
//! count is never reused by a descendant.
//!
//! The C library does not run the handler for `vfork`, `_Fork` or a raw `clone`. Such a child may
//! only call async-signal-safe functions, which excludes these crates.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The current process's number. All accesses are relaxed, because it changes only while the
/// process has a single thread.
static CURRENT: AtomicU64 = AtomicU64::new(Process::NUMBER_MIN);

/// A process identity that distinguishes a forked child from its ancestors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process(u64);

impl Process {
    /// The lowest possible [`number`](Self::number). It is large so that one atomic word can hold
    /// either a process number or an unrelated smaller value.
    pub const NUMBER_MIN: u64 = 1 << 63;

    /// Returns the identity of the calling process. The first call enables fork detection.
    #[inline]
    #[must_use]
    pub fn current() -> Self {
        // A `Once` would stay locked in a child that is forked during the call, so use a flag. If
        // several threads register the handler, each fork is counted several times, which is
        // harmless.
        static IS_REGISTERED: AtomicBool = AtomicBool::new(false);
        // Acquire pairs with the release below: the handler is in place before a value exists.
        if !IS_REGISTERED.load(Ordering::Acquire) {
            register_handler();
            IS_REGISTERED.store(true, Ordering::Release);
        }
        Self(CURRENT.load(Ordering::Relaxed))
    }

    /// Returns `true` if this is the calling process, and `false` if it is an ancestor.
    #[inline(always)]
    #[must_use]
    pub fn is_current(self) -> bool {
        Self::is_current_number(self.0)
    }

    /// Returns the identity as a number, for storing in an atomic.
    #[must_use]
    pub const fn number(self) -> u64 {
        self.0
    }

    /// Returns `true` if `number` is the [`number`](Self::number) of the calling process.
    #[inline(always)]
    #[must_use]
    pub fn is_current_number(number: u64) -> bool {
        number == CURRENT.load(Ordering::Relaxed)
    }
}

#[cfg(unix)]
#[cold]
#[expect(unsafe_code, reason = "`pthread_atfork` is a C function")]
fn register_handler() {
    type ForkHandler = Option<extern "C" fn()>;

    // SAFETY: This is the signature that POSIX specifies.
    unsafe extern "C" {
        fn pthread_atfork(
            prepare: ForkHandler,
            parent: ForkHandler,
            child: ForkHandler,
        ) -> std::ffi::c_int;
    }

    extern "C" fn count_fork() {
        CURRENT.fetch_add(1, Ordering::Relaxed);
    }

    // SAFETY: The handler only increments an atomic, which is async-signal-safe.
    if unsafe { pthread_atfork(None, None, Some(count_fork)) } != 0 {
        // The only possible error is `ENOMEM`.
        std::alloc::handle_alloc_error(std::alloc::Layout::new::<[ForkHandler; 3]>());
    }
}

#[cfg(not(unix))]
const fn register_handler() {}
