//! Step-by-step traces of failing executions.
//!
//! Loom reports each step through `tracing`, and the mutexes in `rm_core::sync` report the source
//! location at which they are locked. Tracing slows a search down many times over, so it is
//! disabled during the search. After a failure, the search is repeated with the fewest preemptions
//! that still fail, which yields a short, readable execution. A final run traces only that
//! execution. This works because loom is deterministic.

use core::fmt::{self, Write as _};
use std::env;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, Once, PoisonError};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};

use super::{CASE, Ended, run};

/// The environment variable that overrides the model's preemption bound.
pub(super) const PREEMPTIONS_VARIABLE: &str = "RM_LOOM_PREEMPTIONS";
/// The environment variable that selects the execution to trace, as `CASE:EXECUTION`.
const TRACE_VARIABLE: &str = "RM_LOOM_HEAR";
/// The highest preemption bound to try when searching for the shortest failure.
const PREEMPTIONS_MAX: usize = 4;
/// The prefix of the output line that identifies the failed execution.
const FAILED: &str = "failed in execution ";
/// The prefix of an output line that describes a step.
const STEP: &str = "step ";
/// The maximum number of steps to print. Earlier steps are omitted.
const STEPS_MAX: usize = 200;

/// The number of the current execution, starting at 1.
static EXECUTION: AtomicU64 = AtomicU64::new(0);
static IS_TRACING: AtomicBool = AtomicBool::new(false);
static RECORDED: Mutex<RecordedSteps> = Mutex::new(RecordedSteps {
    thread: String::new(),
    steps: Vec::new(),
});

/// The recorded steps of one execution.
struct RecordedSteps {
    /// The thread that performs the next step. Empty for the main thread.
    thread: String,
    steps: Vec<String>,
}

/// Marks the start of a case. From now on, a panic prints the execution number and any recorded
/// steps.
pub(super) fn begin_case(case: usize) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let former = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            tell();
            former(info);
        }));
        // Every run that counts executions needs the subscriber, because its presence affects which
        // code path a request takes.
        if env::var(PREEMPTIONS_VARIABLE).is_ok() {
            let listening = tracing::subscriber::set_global_default(StepRecorder);
            listening
                .expect("no other tracing subscriber should be installed in a model's process");
        }
    });
    // Relaxed is enough here and below, because loom runs all of a model's threads on one OS
    // thread.
    EXECUTION.store(0, Ordering::Relaxed);
    CASE_NUMBER.store(case as u64, Ordering::Relaxed);
}

static CASE_NUMBER: AtomicU64 = AtomicU64::new(0);

/// Marks the start of an execution.
pub(super) fn begin_execution() {
    let number = EXECUTION.fetch_add(1, Ordering::Relaxed) + 1;
    let case = CASE_NUMBER.load(Ordering::Relaxed);
    let is_asked = || env::var(TRACE_VARIABLE).is_ok_and(|it| it == format!("{case}:{number}"));
    if tracing::level_enabled!(tracing::Level::TRACE) {
        IS_TRACING.store(is_asked(), Ordering::Relaxed);
    }
}

/// Marks the end of a case, so that a later panic is not attributed to an execution.
pub(super) fn end_case() {
    EXECUTION.store(0, Ordering::Relaxed);
}

/// Prints the number and recorded steps of the failing execution, at most once.
fn tell() {
    let number = EXECUTION.swap(0, Ordering::Relaxed);
    if number == 0 {
        return;
    }
    eprintln!("{FAILED}{number}");
    IS_TRACING.store(false, Ordering::Relaxed);
    // If the mutex is locked, this thread holds it, so blocking would deadlock.
    let Ok(recorded) = RECORDED.try_lock() else {
        return;
    };
    let skipped = recorded.steps.len().saturating_sub(STEPS_MAX);
    if skipped > 0 {
        eprintln!("{STEP}.. {skipped} earlier steps omitted");
    }
    for (index, step) in recorded.steps.iter().enumerate().skip(skipped) {
        eprintln!("{STEP}{:>4}  {step}", index + 1);
    }
}

/// Returns the case and the steps of the failing execution with the fewest preemptions.
pub(super) fn shortest(name: &str, stderr: &str) -> Option<String> {
    // A run that was truncated or never started has no failing execution.
    failed_in(stderr)?;
    (0..=PREEMPTIONS_MAX).find_map(|preemptions| {
        let bound = (PREEMPTIONS_VARIABLE, preemptions.to_string());
        let Ended { stderr, .. } = run(name, core::slice::from_ref(&bound));
        let (case, execution) = failed_in(&stderr)?;
        let number = case.split(':').next()?;
        let trace = (TRACE_VARIABLE, format!("{number}:{execution}"));
        let Ended { stderr, .. } = run(name, &[bound, trace]);
        let mut text =
            format!("shortest failing execution (preemptions: {preemptions}), on case {case}\n");
        for step in stderr.lines().filter_map(|line| line.strip_prefix(STEP)) {
            writeln!(text, "  {step}").expect("writing to a string cannot fail");
        }
        Some(text)
    })
}

/// Returns the case and the execution in which a search failed.
fn failed_in(stderr: &str) -> Option<(&str, &str)> {
    let mut cases = stderr.lines().filter_map(|line| line.strip_prefix(CASE));
    let execution = stderr.lines().find_map(|line| line.strip_prefix(FAILED))?;
    Some((cases.next_back()?, execution))
}

/// A `tracing` subscriber that records loom's events during the selected execution.
struct StepRecorder;

impl Subscriber for StepRecorder {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // Enabling the library's own spans would change its code path, so the traced execution
        // would differ from the one that failed.
        let is_step = ["loom", "rm_loom", "rm_core::base::sync"]
            .iter()
            .any(|target| metadata.target().starts_with(target));
        is_step && IS_TRACING.load(Ordering::Relaxed)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut fields = EventFields::default();
        event.record(&mut fields);
        let mut recorded = RECORDED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(switch) = fields.message.strip_prefix("~~~~~~~~ THREAD ") {
            recorded.thread = switch.trim_end_matches([' ', '~']).into();
        } else if let Some(step) = fields.describe() {
            let thread = if recorded.thread.is_empty() {
                "0"
            } else {
                &recorded.thread
            };
            let step = format!("thread {thread} {step}");
            recorded.steps.push(step);
        }
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// The fields of one event.
#[derive(Default)]
struct EventFields {
    message: String,
    /// The ID of the atomic or thread.
    what: String,
    how: String,
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            // Extract the number from debug output such as `Ref<..>(7)` or `Id(1)`.
            "state" | "thread" => {
                let text = format!("{value:?}");
                let number = text.rsplit('(').next().unwrap_or_default();
                self.what = number.trim_end_matches(')').into();
            }
            "ordering" | "success" | "at" | "mode" => self.how = format!("{value:?}"),
            _ => {}
        }
    }
}

impl EventFields {
    /// Describes the step, or returns `None` if the event is irrelevant.
    fn describe(&self) -> Option<String> {
        let Self { what, how, .. } = self;
        Some(match self.message.as_str() {
            "lock" => format!("locks a mutex at {how}"),
            "visit" => format!("is in the critical section, as {how}"),
            "Atomic::load" => format!("loads atomic {what} ({how})"),
            "Atomic::store" => format!("stores atomic {what} ({how})"),
            "Atomic::rmw" => format!("changes atomic {what} ({how})"),
            "Notify::notify" => format!("wakes thread {what}"),
            "Notify::wait 1" => "waits to be woken".into(),
            "spawn" => format!("starts thread {what}"),
            "thread_done: terminate" => "ends".into(),
            _ => return None,
        })
    }
}
