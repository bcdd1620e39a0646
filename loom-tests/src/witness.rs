//! A checker that detects overlapping critical sections.
//!
//! The witness checks two properties:
//!
//! - **Exclusion.** All holders in the critical section are compatible. The list of holders is
//!   invisible to the engine.
//! - **Ordering.** A holder sees the writes of every earlier conflicting holder. Each visit writes
//!   to a loom cell, and loom fails the model if that write does not happen before a later read.
//!   Shuttle is sequentially consistent, so this check has no effect there.

use std::sync::{Mutex, MutexGuard};

use rm_core::sync::{AtomicU64, Ordering, UnsafeCell};

use crate::lock::ModelLock;

/// The critical-section checker for one lock.
#[derive(Debug)]
pub struct Witness<L: ModelLock> {
    visits: Mutex<Vec<Visit<L::Mode>>>,
    /// Provides a preemption point inside each critical section. Without one, the engine could
    /// never make two critical sections overlap.
    steps: AtomicU64,
}

#[derive(Debug)]
struct Visit<M> {
    mode: M,
    is_over: bool,
    /// A cell that this visit writes and later visits read, so that loom can detect missing
    /// synchronization. The witness itself does not synchronize these accesses.
    trace: UnsafeCell<()>,
}

impl<L: ModelLock> Default for Witness<L> {
    fn default() -> Self {
        Self {
            visits: Mutex::default(),
            steps: AtomicU64::new(0),
        }
    }
}

impl<L: ModelLock> Witness<L> {
    /// Simulates the critical section of a holder in `mode`. Call this while holding the guard.
    ///
    /// # Panics
    ///
    /// Panics if an incompatible holder is in the critical section, or if the writes of an earlier
    /// conflicting holder are not visible.
    pub fn visit(&self, mode: L::Mode) {
        let index = self.enter(mode);
        #[cfg(rm_loom)]
        tracing::trace!(?mode, "visit");
        // Use relaxed ordering, so that only the lock under test synchronizes the threads.
        self.steps.fetch_add(1, Ordering::Relaxed);
        self.visits()[index].is_over = true;
    }

    /// Returns how many times the critical section has been entered.
    pub fn visited(&self) -> usize {
        self.visits().len()
    }

    fn enter(&self, mode: L::Mode) -> usize {
        let mut visits = self.visits();
        let inside = visits.iter().filter(|visit| !visit.is_over);
        let mut inside: Vec<_> = inside.map(|visit| visit.mode).collect();
        inside.push(mode);
        assert!(
            L::fit(&inside),
            "together in the critical section: {inside:?}"
        );
        let before = visits.iter().filter(|visit| L::conflict(visit.mode, mode));
        before.for_each(|visit| visit.trace.with(|_| ()));
        let trace = UnsafeCell::new(());
        trace.with_mut(|_| ());
        visits.push(Visit {
            mode,
            is_over: false,
            trace,
        });
        visits.len() - 1
    }

    fn visits(&self) -> MutexGuard<'_, Vec<Visit<L::Mode>>> {
        self.visits
            .lock()
            .expect("an execution ends with its first panic")
    }
}
