//! Containment of panics in user callbacks: wakers, observers, subscribers of `tracing`.
//!
//! They run while no lock is held, and often on the thread of somebody who has nothing to do with them: whoever lets go of a
//! lock wakes those who wait. So a panic of theirs ends here. The panic hook has reported it; everybody else is woken all the
//! same, no hold is forgotten, and a guard that is dropped while its thread unwinds aborts nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::sync::IS_MODELLED;

/// Runs a user's callback. A panic of it goes no further.
pub(super) fn shielded(callback: impl FnOnce()) {
    if IS_MODELLED {
        // Models end their executions by panics.
        return callback();
    }
    // Nothing of ours is in its hands, so nothing of ours can be left half done.
    drop(catch_unwind(AssertUnwindSafe(callback)));
}
