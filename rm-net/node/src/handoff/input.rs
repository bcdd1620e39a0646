//! The handoff between the threads that poll and read one socket.
//!
//! **Invariant.** Input that has arrived is read. A poller reports each arrival only once, so
//! [`InputFlag`] stays set from that report until a read has emptied the socket.

use rm_core::sync::{AtomicBool, Ordering};

use super::Signal;

/// Whether input may remain for which the poller reports no further event. All accesses are
/// relaxed, because the callers order their reads, and the kernel orders a read with an arrival.
#[derive(Debug)]
pub(crate) struct InputFlag(AtomicBool);

impl InputFlag {
    pub(crate) fn new() -> Self {
        Self(AtomicBool::new(true))
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Records an event of a poller, or input that has left the socket but is not processed yet.
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Leaves the remaining input to `task`, which may already be waiting for the poller.
    pub(crate) fn hand_over(&self, task: &impl Signal) {
        self.set();
        task.wake();
    }

    /// Calls `read`. The flag stays set unless the result shows that the socket `is_empty`.
    #[inline]
    pub(crate) fn read<R>(&self, read: impl FnOnce() -> R, is_empty: impl FnOnce(&R) -> bool) -> R {
        // Clear the flag first, so that an event during the read is not erased.
        self.0.store(false, Ordering::Relaxed);
        let result = read();
        if !is_empty(&result) {
            self.set();
        }
        result
    }
}
