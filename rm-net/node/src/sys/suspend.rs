//! Detection of a suspended machine, once for all sessions that live on the same threads.
//!
//! Timers of a runtime stand still while the machine is suspended; leases do not. So one task compares the clock of timers
//! with the clock of leases. Where they moved apart it wakes all sessions and domains, which look at the clock of leases and
//! do what is due. Nobody else has to wake up for that.

use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use tokio::runtime::Handle;

use crate::sys::clock::look_at_clock;

/// Time between two comparisons.
const INTERVAL: Duration = Duration::from_millis(250);
/// Difference that is no suspension: the clocks are read one after the other.
const TOLERANCE: Duration = Duration::from_millis(50);

/// A context whose timers stand still while the machine is suspended.
pub(crate) trait Suspendable: Send + Sync {
    /// Looks at the clock of leases, and does what is due.
    fn look_at_time(&self);
}

/// A watch that wakes its contexts after the machine was suspended.
#[derive(Debug, Default)]
pub(crate) struct SuspendWatch(Mutex<Contexts>);

#[derive(Debug, Default)]
struct Contexts {
    all: Vec<Weak<dyn Suspendable>>,
    /// Whether there is a task that compares the clocks.
    is_watched: bool,
}

/// Both clocks at one moment.
#[derive(Clone, Copy, Debug)]
struct ClockPair {
    leases: Time,
    timers: Instant,
}

impl ClockPair {
    fn read() -> Self {
        Self {
            leases: look_at_clock(),
            timers: Instant::now(),
        }
    }

    /// Returns whether the machine was suspended since `before`.
    fn have_parted_since(&self, before: &Self) -> bool {
        let (leases, timers) = (
            self.leases.since(before.leases),
            self.timers - before.timers,
        );
        leases > timers + TOLERANCE
    }
}

impl SuspendWatch {
    /// Wakes this context as well, as long as it lives.
    pub(crate) fn add(self: &Arc<Self>, context: Weak<dyn Suspendable>, runtime: &Handle) {
        let mut contexts = self.contexts();
        if contexts.all.len() == contexts.all.capacity() {
            // Before the list grows, so that the cost of this is constant on average.
            contexts.all.retain(|context| context.strong_count() > 0);
        }
        contexts.all.push(context);
        let was_watched = std::mem::replace(&mut contexts.is_watched, true);
        drop(contexts);
        if !was_watched {
            runtime.spawn(Arc::clone(self).run());
        }
    }

    fn contexts(&self) -> MutexGuard<'_, Contexts> {
        self.0.lock().unpoisoned()
    }

    /// Returns whether there is a context left. If not, the next one starts another task.
    fn is_needed(&self) -> bool {
        let mut contexts = self.contexts();
        contexts.is_watched = contexts
            .all
            .iter()
            .any(|context| context.strong_count() > 0);
        contexts.is_watched
    }

    async fn run(self: Arc<Self>) {
        let mut before = ClockPair::read();
        while self.is_needed() {
            tokio::time::sleep(INTERVAL).await;
            let now = ClockPair::read();
            if now.have_parted_since(&before) {
                self.wake();
            }
            before = now;
        }
    }

    fn wake(&self) {
        let contexts: Vec<_> = self
            .contexts()
            .all
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        contexts.iter().for_each(|context| context.look_at_time());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_was_suspended_where_timers_have_missed_time() {
        let before = ClockPair::read();
        let after = |leases, timers| ClockPair {
            leases: before.leases.after(Duration::from_secs(leases)),
            timers: before.timers + Duration::from_secs(timers),
        };
        assert!(after(10, 1).have_parted_since(&before));
        assert!(!after(10, 10).have_parted_since(&before));
        // A clock of timers that goes on in suspend, and was read later.
        assert!(!after(10, 11).have_parted_since(&before));
    }
}
