//! A thread that reports the progress of a long search, and detects a task that blocks the search.

use core::time::Duration;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};

/// Interval between progress reports.
const INTERVAL: Duration = Duration::from_secs(10);

/// Number of intervals without a step after which the search counts as blocked.
const SILENT_INTERVALS_MAX: u32 = 6;

const BLOCKED: &str = "a task blocks its thread, which all tasks of a model share; do not hold a \
    mutex from `std` during an `.await`, an access to `Shared` data or a use of \
    `rm_loom::app::steps`, and yield in each loop";

// Relaxed ordering suffices because the counters guard no data.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) executions: AtomicU64,
    pub(super) steps: AtomicU64,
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
            print(BLOCKED);
            // Nothing can interrupt the test's thread, so the alternative is to hang.
            std::process::exit(101);
        }
        let executions = counters.executions.load(Ordering::Relaxed);
        print(&format!(
            "{executions} executions and {steps} steps after {elapsed:?}"
        ));
    }
}
