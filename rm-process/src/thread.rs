//! Background threads that leave signals to the application's threads.
//!
//! The kernel delivers a signal to any thread that does not block it. If an application blocks
//! `SIGTERM` to read it with `sigwait` or `signalfd`, a library thread that accepted the signal
//! would terminate the process.

use std::io;
use std::thread::{Builder, JoinHandle};

/// Spawns a named thread that blocks signals from its start.
///
/// # Errors
///
/// Fails if the system cannot start the thread.
pub fn spawn_thread<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    with_signals_blocked(|| Builder::new().name(name.into()).spawn(work))
}

/// Calls `start` with signals blocked. The threads that it spawns inherit that signal mask.
pub fn with_signals_blocked<R>(start: impl FnOnce() -> R) -> R {
    #[cfg(unix)]
    let _restore = mask::BlockedSignals::new();
    start()
}

/// Blocks signals on the current thread permanently.
pub fn block_signals() {
    #[cfg(unix)]
    core::mem::forget(mask::BlockedSignals::new());
}

#[cfg(unix)]
#[expect(unsafe_code, reason = "signal masks have only a C interface")]
mod mask {
    use libc::{SIGBUS, SIGFPE, SIGILL, SIGPROF, SIGSEGV, SIGSYS, SIGTRAP, c_int, sigset_t};

    /// The signals that concern the receiving thread itself: its faults, and a profiler's samples.
    const NEVER_BLOCKED: [c_int; 7] = [SIGBUS, SIGFPE, SIGILL, SIGPROF, SIGSEGV, SIGSYS, SIGTRAP];

    /// A guard that restores the thread's previous signal mask.
    pub(super) struct BlockedSignals(sigset_t);

    impl BlockedSignals {
        pub(super) fn new() -> Self {
            // SAFETY: A `sigset_t` consists of integers, so zero is a valid value. All pointers
            // refer to the two local sets.
            unsafe {
                let [mut blocked, mut previous]: [sigset_t; 2] = core::mem::zeroed();
                libc::sigfillset(&raw mut blocked);
                for signal in NEVER_BLOCKED {
                    libc::sigdelset(&raw mut blocked, signal);
                }
                libc::pthread_sigmask(libc::SIG_BLOCK, &raw const blocked, &raw mut previous);
                Self(previous)
            }
        }
    }

    impl Drop for BlockedSignals {
        fn drop(&mut self) {
            // SAFETY: The set is initialized, and the last argument may be null.
            unsafe {
                libc::pthread_sigmask(libc::SIG_SETMASK, &raw const self.0, core::ptr::null_mut());
            }
        }
    }
}
