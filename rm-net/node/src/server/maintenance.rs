//! Periodic maintenance of a server: new epochs, the end of sessions that the rules forbid, and notes on disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rm_core::cluster::SavedLedgers;
use rm_core::inspect::NodeRole;
use rm_core::runtime::Host as _;
use rm_process::Unpoisoned as _;

use super::Server;
use crate::data_dir::LoanNotes;

const LOG_TARGET: &str = "rm_net::server::maintenance";

impl Server {
    /// Changes what is noted on disk, where that may wait.
    pub(super) fn note(self: &Arc<Self>, change: impl FnOnce(&mut LoanNotes) + Send + 'static) {
        if self.role == NodeRole::Standalone {
            let server = Arc::clone(self);
            self.context
                .executor
                .spawn_blocking(move || change(&mut server.notes()));
        }
    }

    /// Does what a server does now and then: a new epoch where numbers run out, and a note on disk when nobody trusts
    /// anything any more.
    pub(crate) fn periodic_maintenance(self: &Arc<Self>) {
        let Some(only) = OnlyOne::begin(&self.is_maintained) else {
            return;
        };
        let server = Arc::clone(self);
        // It may write to the disk.
        self.context.executor.spawn_blocking(move || {
            server.maintain();
            drop(only);
        });
    }

    fn maintain(&self) {
        let Some(domain) = self.context.domain() else {
            return;
        };
        self.end_sessions_beyond_rules(&domain);
        // A member's are the coordinator's.
        let is_ours = matches!(*self.notes(), LoanNotes::Disk(_));
        if is_ours && domain.needs_epoch() {
            let epoch = self.notes().next_epoch();
            match epoch {
                Ok(epoch) => self.enter(epoch),
                Err(error) => {
                    tracing::error!(target: LOG_TARGET, %error, "cannot write the next epoch")
                }
            }
        }
        if is_ours && self.grace().is_zero() {
            self.notes().on_grace_over();
        }
        if self.is_quiet()
            && let Err(error) = self.note_all_back()
        {
            tracing::error!(target: LOG_TARGET, %error, "cannot write to the data directory");
        }
    }

    fn is_quiet(&self) -> bool {
        let quiet = self.quiet.lock();
        let mut quiet = quiet.unpoisoned();
        quiet.has_lasted(self.context.now(), !self.sessions().is_empty())
    }

    /// Notes on disk that nobody trusts anything, if that is so. Returns whether it is.
    fn note_all_back(&self) -> std::io::Result<bool> {
        let mut notes = self.notes();
        let in_grace = !self.grace().is_zero();
        // Acquire pairs with the release in `Node::wind_up`, which looked at every resource before.
        let is_all_back = self.is_wound_up.load(Ordering::Acquire) || self.sessions().is_empty();
        if in_grace || !is_all_back {
            return Ok(false);
        }
        notes.set_all_back()
    }

    /// Lets go of the data directory, after a last note. Nobody gets a session any more. Returns whether the
    /// next start need not wait.
    pub(crate) fn close_store(&self, ledgers: Option<&SavedLedgers>) -> std::io::Result<bool> {
        if let (LoanNotes::Disk(store), Some(ledgers)) = (&*self.notes(), ledgers) {
            store.save_ledgers(ledgers);
        }
        let noted = self.note_all_back();
        *self.notes() = LoanNotes::Closed;
        noted
    }
}

/// The only run of something that one thread does at a time. It ends when it is dropped, also by a panic.
struct OnlyOne(Arc<AtomicBool>);

impl OnlyOne {
    /// `None` where another has begun and not ended.
    fn begin(is_running: &Arc<AtomicBool>) -> Option<Self> {
        let was_running = is_running.swap(true, Ordering::AcqRel);
        (!was_running).then(|| Self(Arc::clone(is_running)))
    }
}

impl Drop for OnlyOne {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn a_run_that_panics_does_not_keep_the_next_from_beginning() {
        let is_running = Arc::default();
        let first = OnlyOne::begin(&is_running).expect("nobody runs");
        assert!(OnlyOne::begin(&is_running).is_none());
        let fault = catch_unwind(AssertUnwindSafe(move || {
            let _first = first;
            panic!("a fault of the run");
        }));
        assert!(fault.is_err());
        assert!(OnlyOne::begin(&is_running).is_some());
    }
}
