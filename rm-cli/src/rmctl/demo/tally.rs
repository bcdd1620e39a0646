//! The counters of the demo clients, and the reports in which the clients send them.

use std::sync::Mutex;
use std::time::Duration;

use rm_process::Unpoisoned as _;
use serde::{Deserialize, Serialize};

/// Maximum number of violations and failures to describe. All of them are counted.
const DESCRIBED_MAX: usize = 3;

/// The counters of one client, or their sum over all clients.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct DemoCounts {
    /// Operations completed under read locks.
    pub(super) reads: u64,
    /// Operations completed under write locks.
    pub(super) writes: u64,
    /// The number of write operations that transferred money between the demo's accounts.
    pub(super) transfers: u64,
    /// The number of times a file was found in an inconsistent state.
    pub(super) violations: u64,
    /// The number of operations that failed to acquire a lock, lost a lock, or hit an I/O error.
    pub(super) failures: u64,
    /// Acquisitions that needed a request to the server.
    pub(super) remote_acquires: u64,
    /// Acquisitions served from the client's cache.
    pub(super) cached_acquires: u64,
    /// The longest time that a writer waited for a lock, in milliseconds.
    pub(super) writer_wait_ms_max: u64,
    /// Descriptions of the first few violations and failures.
    pub(super) described: Vec<String>,
}

/// A report from a client process.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct ClientLine {
    pub(super) counts: DemoCounts,
    /// Whether this is the final report, sent after the client has finished and disconnected.
    pub(super) is_finished: bool,
}

impl DemoCounts {
    pub(super) fn add(&mut self, other: &Self) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.transfers += other.transfers;
        self.violations += other.violations;
        self.failures += other.failures;
        self.remote_acquires += other.remote_acquires;
        self.cached_acquires += other.cached_acquires;
        self.writer_wait_ms_max = self.writer_wait_ms_max.max(other.writer_wait_ms_max);
        self.described.extend_from_slice(&other.described);
        self.described.truncate(DESCRIBED_MAX);
    }

    fn describe(&mut self, what: String) {
        if self.described.len() < DESCRIBED_MAX {
            self.described.push(what);
        }
    }
}

/// One client's counters, shared by its tasks.
#[derive(Debug, Default)]
pub(super) struct Tally {
    counts: Mutex<DemoCounts>,
}

/// The ways in which a demo operation can fail.
#[derive(Debug)]
pub(super) enum DemoFault {
    /// A file was in an inconsistent state.
    Violation(String),
    /// The operation could not be completed.
    Failure(String),
}

impl Tally {
    /// Returns a snapshot of the counters.
    pub(super) fn counts(&self) -> DemoCounts {
        self.with(|counts| counts.clone())
    }

    /// Records the result of an operation. Calls `count` on success, and records the fault
    /// otherwise.
    pub(super) fn count(&self, done: Result<(), DemoFault>, count: impl FnOnce(&mut DemoCounts)) {
        self.with(|counts| match done {
            Ok(()) => count(counts),
            Err(DemoFault::Violation(what)) => {
                counts.violations += 1;
                counts.describe(what);
            }
            Err(DemoFault::Failure(what)) => {
                counts.failures += 1;
                counts.describe(what);
            }
        });
    }

    /// Records how long a writer waited for a lock.
    pub(super) fn on_writer_wait(&self, waited: Duration) {
        let waited = crate::io::output::millis(waited);
        self.with(|counts| counts.writer_wait_ms_max = counts.writer_wait_ms_max.max(waited));
    }

    fn with<R>(&self, count: impl FnOnce(&mut DemoCounts) -> R) -> R {
        // Counter updates leave no inconsistent state, so poisoning can be ignored.
        count(&mut self.counts.lock().unpoisoned())
    }
}

/// Formats the progress line that is printed every second.
pub(super) fn live(elapsed: Duration, before: &DemoCounts, now: &DemoCounts) -> String {
    let acquires = now.cached_acquires + now.remote_acquires;
    let cached = (100 * now.cached_acquires)
        .checked_div(acquires)
        .unwrap_or(0);
    format!(
        "{:>3} s  reads {} (+{})  writes {} (+{})  locks {acquires}, {cached} % cached  longest writer wait {} ms  violations {}",
        elapsed.as_secs(),
        now.reads,
        now.reads.saturating_sub(before.reads),
        now.writes,
        now.writes.saturating_sub(before.writes),
        now.writer_wait_ms_max,
        now.violations,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_violations_are_counted_and_the_first_are_described() {
        let tally = Tally::default();
        for index in 0..9 {
            let wrong = DemoFault::Violation(format!("number {index}"));
            tally.count(Err(wrong), |counts| counts.reads += 1);
        }
        tally.count(Ok(()), |counts| counts.reads += 1);
        let counts = tally.counts();
        assert_eq!((counts.violations, counts.reads), (9, 1));
        assert_eq!(counts.described, ["number 0", "number 1", "number 2"]);
    }

    #[test]
    fn add_sums_counters_and_keeps_the_longest_wait() {
        let mut sum = DemoCounts::default();
        for (reads, writer_wait_ms_max) in [(1, 30), (2, 10)] {
            sum.add(&DemoCounts {
                reads,
                writer_wait_ms_max,
                ..DemoCounts::default()
            });
        }
        assert_eq!((sum.reads, sum.writer_wait_ms_max), (3, 30));
    }
}
