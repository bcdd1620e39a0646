//! A thread that reports the progress of a long search, and detects a task that blocks the search.

use core::time::Duration;
use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::ids::TaskId;
use super::trace::CallSite;

/// Interval between progress reports.
const INTERVAL: Duration = Duration::from_secs(10);

/// Number of intervals without a step after which the search counts as blocked.
const SILENT_INTERVALS_MAX: u32 = 6;

const BLOCKED: &str = "a task blocks its thread, which all tasks of a model share; either another \
    task has paused under a guard that the model cannot see, such as one of `std`, parking_lot or \
    dashmap, or a loop never yields; replace that lock with one of `rm_loom::app::steps`, or drop \
    its guard before each `.await`, access to `Shared` data and use of `steps`; the closures of \
    `OnceLock::get_or_init` and `watch::Sender::send_modify` also run under such a guard";

// Relaxed ordering suffices because the counters guard no data.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) executions: AtomicU64,
    pub(super) steps: AtomicU64,
    last_steps: Mutex<LastSteps>,
}

impl Counters {
    pub(super) fn last_steps(&self) -> MutexGuard<'_, LastSteps> {
        let locked = self.last_steps.lock();
        locked.unwrap_or_else(PoisonError::into_inner)
    }
}

/// The last step of each task that has not ended, oldest first. A blocked task may have taken steps
/// after the holder of the guard paused, so the latest step alone can mislead.
#[derive(Debug, Default)]
pub(super) struct LastSteps(Vec<LastStep>);

#[derive(Debug)]
struct LastStep {
    task: TaskId,
    site: CallSite,
}

impl LastSteps {
    pub(super) fn insert(&mut self, task: TaskId, site: CallSite) {
        self.remove(task);
        self.0.push(LastStep { task, site });
    }

    pub(super) fn remove(&mut self, task: TaskId) {
        self.0.retain(|step| step.task != task);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns the message for a search that is blocked after these steps.
    fn describe_block(&self) -> String {
        let line = |step: &LastStep| format!("{}:{}", step.site.file(), step.site.line());
        match Vec::from_iter(self.0.iter().rev().map(line)).as_slice() {
            [] => BLOCKED.into(),
            [last] => format!("{BLOCKED}; the last step was at {last}"),
            [last, others @ ..] => format!(
                "{BLOCKED}; the last step was at {last}, and those of the other tasks at {}",
                others.join(", ")
            ),
        }
    }
}

/// Watches a search until this value is dropped.
pub(super) struct Watchdog {
    pub(super) counters: Arc<Counters>,
    _stop: mpsc::Sender<()>,
}

impl Watchdog {
    pub(super) fn start() -> Self {
        let (counters, (stop, stopped)) = (Arc::<Counters>::default(), mpsc::channel());
        let test = std::thread::current().name().unwrap_or("main").to_owned();
        let watched = Arc::clone(&counters);
        // The search works without the thread.
        let _ = std::thread::Builder::new().spawn(move || watch(&test, &watched, &stopped));
        Self {
            counters,
            _stop: stop,
        }
    }
}

fn watch(test: &str, counters: &Counters, stopped: &mpsc::Receiver<()>) {
    // The test harness would capture `eprintln!` until the test has ended.
    let print = |text: &str| drop(writeln!(std::io::stderr(), "model in {test}: {text}"));
    let (mut elapsed, mut last_steps, mut silent) = (Duration::ZERO, 0, 0);
    while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
        elapsed += INTERVAL;
        let steps = counters.steps.load(Ordering::Relaxed);
        silent = if steps == last_steps { silent + 1 } else { 0 };
        last_steps = steps;
        if silent == SILENT_INTERVALS_MAX {
            print(&counters.last_steps().describe_block());
            // Nothing can interrupt the test's thread, so the alternative is to hang.
            std::process::exit(101);
        }
        let executions = counters.executions.load(Ordering::Relaxed);
        print(&format!(
            "{executions} executions and {steps} steps after {elapsed:?}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use core::panic::Location;

    use super::*;
    use crate::app::execution::Execution;
    use crate::app::steps::atomic::AtomicU8;
    use crate::app::{Model, Shared};

    /// Returns the watchdog's message at the point where a task would block on a guard, under which
    /// another task runs `step`.
    #[expect(
        clippy::await_holding_lock,
        reason = "the watchdog reports this mistake"
    )]
    fn message_under_a_guard(step: impl AsyncFn(&Shared<u8>) + Copy + 'static) -> String {
        let verdict = Model::lenient().explore(move |world| {
            let (hidden, row) = (Arc::<Mutex<()>>::default(), world.shared("row", 0));
            for _ in 0..2 {
                let (hidden, row) = (Arc::clone(&hidden), row.clone());
                world.node("web").spawn(async move |_| {
                    let counters = Arc::clone(&Execution::current().unwrap().setup.counters);
                    let message = counters.last_steps().describe_block();
                    let _guard = hidden.try_lock().expect(&message);
                    step(&row).await;
                    Ok(())
                });
            }
        });
        verdict.unwrap_err().message
    }

    /// Asserts that the message names the cause, and the line of the call as the last step.
    #[track_caller]
    fn assert_names_this_line(step: impl AsyncFn(&Shared<u8>) + Copy + 'static) {
        let site = Location::caller();
        let expected = format!("the last step was at {}:{}:", site.file(), site.line());

        let message = message_under_a_guard(step);
        assert!(message.contains("paused under a guard"), "{message}");
        assert!(message.contains(&expected), "{message}");
    }

    #[test]
    fn message_names_the_line_of_an_atomic() {
        assert_names_this_line(async |_| AtomicU8::new(0).store(1, Ordering::SeqCst));
    }

    #[test]
    fn message_names_the_line_of_an_access_to_a_store() {
        assert_names_this_line(async |row| row.set(1));
    }

    #[test]
    fn message_names_the_line_of_a_request_to_a_store() {
        assert_names_this_line(async |row| row.send_update(|row| *row = 1).await);
    }

    #[test]
    fn message_lists_the_steps_of_other_tasks_too() {
        let paused = Location::caller();
        let blocked = Location::caller();
        let mut steps = LastSteps::default();
        steps.insert(TaskId(0), paused);
        steps.insert(TaskId(1), blocked);

        let others = format!("the other tasks at {}:{}", paused.file(), paused.line());
        assert!(steps.describe_block().ends_with(&others));
    }
}
