//! Detects that the machine was suspended. All sessions on the same executor share one detector.
//!
//! Runtime timers stop while the machine is suspended, but leases keep running. One task therefore
//! compares the timer clock with the lease clock. If they have diverged, it wakes all sessions and
//! domains, which then check their deadlines against the lease clock. No other task has to wake up
//! periodically for this.

use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use tokio::runtime::Handle;

use crate::sys::clock::read_lease_clock;

/// Interval between clock comparisons.
const INTERVAL: Duration = Duration::from_millis(250);
/// Largest difference between the two clocks that is not treated as a suspension. Some difference
/// is normal, because the clocks are read one after the other.
const TOLERANCE: Duration = Duration::from_millis(50);

/// A component that must be woken when the machine resumes from suspend, because its timers were
/// stopped.
pub(crate) trait Suspendable: Send + Sync {
    /// Checks the lease clock and handles any expired deadlines.
    fn check_clock(&self);
}

/// A detector that wakes its registered contexts after the machine was suspended.
#[derive(Debug, Default)]
pub(crate) struct SuspendWatch(Mutex<Contexts>);

#[derive(Debug, Default)]
struct Contexts {
    all: Vec<Weak<dyn Suspendable>>,
    /// The time of the last comparison of the clocks, or `None` if their task is not running.
    checked_at: Option<Instant>,
}

/// Readings of both clocks, taken at the same moment.
#[derive(Clone, Copy, Debug)]
struct ClockPair {
    leases: Time,
    timers: Instant,
}

impl ClockPair {
    fn read() -> Self {
        Self {
            leases: read_lease_clock(),
            timers: Instant::now(),
        }
    }

    /// Returns `true` if the machine has been suspended since `before`.
    fn was_suspended_since(&self, before: &Self) -> bool {
        self.leases.since(before.leases) > self.timers - before.timers + TOLERANCE
    }
}

impl SuspendWatch {
    /// Registers a context to be woken after each suspension, for as long as the context exists.
    pub(crate) fn add(self: &Arc<Self>, context: Weak<dyn Suspendable>, runtime: &Handle) {
        let mut contexts = self.contexts();
        if contexts.all.len() == contexts.all.capacity() {
            // Prune only when the list would grow, which keeps the amortized cost constant.
            contexts.all.retain(|context| context.strong_count() > 0);
        }
        contexts.all.push(context);
        let was_watched = contexts.checked_at.is_some();
        contexts.checked_at.get_or_insert_with(Instant::now);
        drop(contexts);
        if !was_watched {
            super::task::spawn_on(runtime, Arc::clone(self).run());
        }
    }

    /// Returns how long the executor has been too busy to run the detector.
    pub(crate) fn delay(&self) -> Duration {
        let checked_at = self.contexts().checked_at;
        checked_at.map_or(Duration::ZERO, |at| at.elapsed().saturating_sub(INTERVAL))
    }

    fn contexts(&self) -> MutexGuard<'_, Contexts> {
        self.0.lock().unpoisoned()
    }

    /// Returns `true` if any context is left. Otherwise the task ends, and the next `add` starts a
    /// new one.
    fn is_needed(&self) -> bool {
        let mut contexts = self.contexts();
        let is_needed = contexts.all.iter().any(|it| it.strong_count() > 0);
        contexts.checked_at = is_needed.then(Instant::now);
        is_needed
    }

    async fn run(self: Arc<Self>) {
        let mut before = ClockPair::read();
        while self.is_needed() {
            tokio::time::sleep(INTERVAL).await;
            let now = ClockPair::read();
            if now.was_suspended_since(&before) {
                self.wake();
            }
            before = now;
        }
    }

    fn wake(&self) {
        let contexts = Vec::from_iter(self.contexts().all.iter().filter_map(Weak::upgrade));
        contexts.iter().for_each(|context| context.check_clock());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspension_is_detected_when_timers_lag() {
        let before = ClockPair::read();
        let after = |leases, timers| ClockPair {
            leases: before.leases.after(Duration::from_secs(leases)),
            timers: before.timers + Duration::from_secs(timers),
        };
        assert!(after(10, 1).was_suspended_since(&before));
        assert!(!after(10, 10).was_suspended_since(&before));
        // The timer clock kept running during the suspension and was read later.
        assert!(!after(10, 11).was_suspended_since(&before));
    }
}
