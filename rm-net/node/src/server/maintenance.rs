//! Periodic server maintenance, which starts new epochs, ends sessions that violate the rules,
//! updates the on-disk loan record, and returns freed memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rm_core::driver::Driver;
use rm_core::inspect::NodeRole;
use rm_core::runtime::Host as _;
use rm_process::Unpoisoned as _;
use rm_protocol::cluster::SavedLedgers;

use super::Server;
use crate::data_dir::LoanNotes;

const LOG_TARGET: &str = "rm_net::server::maintenance";

impl Server {
    /// Updates the on-disk loan record in the background. Use this only for changes that may be
    /// delayed.
    pub(super) fn note(self: &Arc<Self>, change: impl FnOnce(&mut LoanNotes) + Send + 'static) {
        if self.role == NodeRole::Standalone {
            let server = Arc::clone(self);
            let executor = &self.context.executor;
            executor.spawn_blocking(move || change(&mut server.notes()));
        }
    }

    /// Starts periodic maintenance unless the previous run is still in progress. Maintenance starts
    /// a new epoch if the epoch's counters are almost exhausted. If no lease is outstanding, it
    /// records that on disk.
    pub(crate) fn periodic_maintenance(self: &Arc<Self>) {
        let Some(run) = ExclusiveRun::begin(&self.is_maintained) else {
            return;
        };
        let server = Arc::clone(self);
        // Use a blocking thread, because maintenance may write to the disk.
        self.context.executor.spawn_blocking(move || {
            server.maintain();
            drop(run);
        });
    }

    fn maintain(&self) {
        let Some(domain) = self.context.domain() else {
            return;
        };

        self.end_sessions_beyond_rules(&domain);

        let epoch = self.context.node_state.epoch();
        let lease = self.config.terms.length();
        self.heap.lock().unpoisoned().observe(&domain, epoch, lease);

        // Only a standalone server starts its own epochs. A cluster member gets them from the
        // cluster coordinator.
        let is_standalone = matches!(*self.notes(), LoanNotes::Disk(_));
        if is_standalone
            && Driver::of(&domain).needs_epoch()
            && let Err(error) = self.raise_epoch(self.context.node_state.epoch())
        {
            tracing::error!(target: LOG_TARGET, %error, "cannot write the next epoch");
        }

        if is_standalone && self.grace().is_zero() {
            self.notes().on_grace_over();
        }
        if self.is_idle()
            && let Err(error) = self.record_all_returned()
        {
            tracing::error!(target: LOG_TARGET, %error, "cannot write to the data directory");
        }
    }

    fn is_idle(&self) -> bool {
        let mut idle_time = self.idle_time.lock().unpoisoned();
        idle_time.has_lasted(self.context.now(), !self.sessions().is_empty())
    }

    /// If no lease is outstanding, records that on disk and returns `true`.
    fn record_all_returned(&self) -> std::io::Result<bool> {
        // While this lock is held, no session can be admitted between the check and the write.
        let mut notes = self.notes();
        let in_grace = !self.grace().is_zero();
        // Acquire pairs with the release in `Node::shut_down_gracefully`, which sets the flag after
        // it has checked every resource.
        let is_all_returned =
            self.is_shutdown_complete.load(Ordering::Acquire) || self.sessions().is_empty();
        if in_grace || !is_all_returned {
            return Ok(false);
        }
        notes.set_all_back()
    }

    /// Writes the final state and unlocks the data directory. No session is admitted afterwards.
    /// Returns `true` if the next start does not have to wait for leases.
    pub(crate) fn close_store(&self, ledgers: Option<&SavedLedgers>) -> std::io::Result<bool> {
        if let (LoanNotes::Disk(store), Some(ledgers)) = (&*self.notes(), ledgers) {
            store.save_ledgers(ledgers);
        }

        let noted = self.record_all_returned();
        *self.notes() = LoanNotes::Closed;
        noted
    }
}

/// A guard that allows only one run of a job at a time. The run ends when the guard is dropped,
/// including by a panic.
struct ExclusiveRun(Arc<AtomicBool>);

impl ExclusiveRun {
    /// Starts a run, or returns `None` if another run is in progress.
    fn begin(is_running: &Arc<AtomicBool>) -> Option<Self> {
        let was_running = is_running.swap(true, Ordering::AcqRel);
        (!was_running).then(|| Self(Arc::clone(is_running)))
    }
}

impl Drop for ExclusiveRun {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn panicking_run_does_not_block_next_run() {
        let is_running = Arc::default();
        let first = ExclusiveRun::begin(&is_running).expect("no run is in progress");
        assert!(ExclusiveRun::begin(&is_running).is_none());
        let fault = catch_unwind(AssertUnwindSafe(move || {
            let _first = first;
            panic!("simulated failure");
        }));
        assert!(fault.is_err());
        assert!(ExclusiveRun::begin(&is_running).is_some());
    }
}
