//! Containment of panics in user callbacks: wakers, observers and `tracing` subscribers.
//!
//! User callbacks run with no lock held, and often on an unrelated thread. For example, the thread
//! that releases a lock wakes the waiters. A panic in a callback is therefore caught here, after
//! the panic hook has reported it. The other waiters are still woken, no hold is leaked, and
//! dropping a guard during unwinding does not abort the process.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::sync::IS_MODELLED;

/// Runs a user callback and discards any panic from it.
pub(super) fn shielded(callback: impl FnOnce()) {
    if IS_MODELLED {
        // Loom models use panics to end an execution.
        return callback();
    }

    // The callback has no access to our state, so a panic cannot leave that state inconsistent.
    drop(catch_unwind(AssertUnwindSafe(callback)));
}
