//! Randomized search with shuttle. All schedules derive from one seed.
//!
//! Half of the schedules pick a random thread at each step. The other half use the PCT algorithm,
//! which gives threads priorities and changes them at a few random steps. PCT is more likely to
//! find bugs that need a few preemptions at specific points.
//!
//! A failing schedule is printed and can be replayed. [`again`] builds the replay command from the
//! output of the model's process.

use core::time::Duration;
use std::env;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::time::Instant;

use shuttle::scheduler::{PctScheduler, RandomScheduler, ReplayScheduler, Scheduler};
use shuttle::{Config, Runner};

use super::{Bound, CASE, Report};

/// The environment variable that sets the seed. If it is unset, the seed is random.
const SEED_VARIABLE: &str = "RM_SEED";
/// The environment variable that sets the number of schedules per case.
const SCHEDULES_VARIABLE: &str = "RM_SHUTTLE_SCHEDULES";
/// The environment variable that selects a schedule to replay, as `MODEL:CASE:SCHEDULE`.
const REPLAY_VARIABLE: &str = "RM_SHUTTLE_REPLAY";

/// The default number of schedules per case.
const SCHEDULES: usize = 1_000;
/// The bug depth that PCT targets, which is one more than the number of priority changes per
/// schedule.
const DEPTH: usize = 3;
/// The stack size of each model thread. Shuttle's default is too small for the `Owner` state
/// machine and its invariant checks.
const STACK_BYTES: usize = 1 << 18;

/// The limits of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The number of schedules to generate.
    pub schedules: usize,
    /// The seed for generating schedules.
    pub seed: u64,
}

impl Limits {
    /// Reads the limits from the environment. Shuttle ignores `bound`.
    ///
    /// # Panics
    ///
    /// Panics if `RM_SEED` or `RM_SHUTTLE_SCHEDULES` is set but is not a number.
    #[must_use]
    pub fn new(bound: Bound) -> Self {
        let _ = bound;
        let schedules = number(SCHEDULES_VARIABLE).map(|number| number as usize);
        let fresh = || RandomState::new().build_hasher().finish();
        Self {
            schedules: schedules.unwrap_or(SCHEDULES),
            seed: number(SEED_VARIABLE).unwrap_or_else(fresh),
        }
    }

    /// Returns the limits unchanged, because shuttle runs are limited by schedule count instead of
    /// time.
    pub(super) const fn less(self, _: Duration) -> Self {
        self
    }
}

/// Runs `model` in this process under the number of schedules given by `limits`.
///
/// # Panics
///
/// Panics if a schedule fails or if not all schedules were run.
pub fn explore(name: &str, limits: Limits, model: impl Fn() + Send + Sync + 'static) -> Report {
    let Limits { schedules, seed } = limits;
    eprintln!("{SEED_VARIABLE}={seed}");
    let model = Arc::new(model);
    let started = Instant::now();
    let by_priority = schedules / 2;
    let executions = run(
        RandomScheduler::new_from_seed(seed, schedules - by_priority),
        &model,
    ) + run(
        PctScheduler::new_from_seed(seed, DEPTH, by_priority),
        &model,
    );
    assert_eq!(
        executions, schedules,
        "model {name} is incomplete: not all schedules were run"
    );
    Report {
        name: name.into(),
        cases: 1,
        executions: executions as u64,
        duration: started.elapsed(),
        search: format!("drawn from {SEED_VARIABLE}={seed}"),
    }
}

/// Runs `model` under a schedule printed by an earlier failure.
///
/// # Panics
///
/// Panics if the model fails or if the schedule belongs to a different model.
pub fn replay(schedule: &str, model: impl Fn() + Send + Sync + 'static) {
    run(
        ReplayScheduler::new_from_encoded(schedule),
        &Arc::new(model),
    );
}

fn run<M: Fn() + Send + Sync + 'static>(
    scheduler: impl Scheduler + 'static,
    model: &Arc<M>,
) -> usize {
    let mut config = Config::new();
    config.stack_size = STACK_BYTES;
    // Shuttle warns that it treats all orderings as `SeqCst`. The crate documentation already
    // covers this.
    config.silence_warnings = true;
    let model = Arc::clone(model);
    Runner::new(scheduler, config).run(move || model())
}

/// A schedule that the user asked to replay, and the index of its case.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) case: usize,
    pub(super) text: String,
}

/// Returns the schedule to replay for the model `name`, if one was requested.
pub(super) fn asked_for(name: &str) -> Option<Asked> {
    let value = env::var(REPLAY_VARIABLE).ok()?;
    // Split from the end, because model names also contain colons.
    let mut parts = value.rsplitn(3, ':');
    let (text, case, model) = (parts.next(), parts.next(), parts.next());
    let (Some(text), Some(Ok(case)), Some(model)) = (text, case.map(str::parse), model) else {
        panic!("{REPLAY_VARIABLE} must be MODEL:CASE:SCHEDULE, as printed by a failed model");
    };
    (model == name).then(|| Asked {
        case,
        text: text.into(),
    })
}

/// Parses the output of a failed model process, and builds the command that replays the failure.
pub(super) fn again(name: &str, stderr: &str) -> String {
    let mut case = None;
    let mut schedule = None;
    let mut lines = stderr.lines();
    while let Some(line) = lines.next() {
        if let Some((index, _)) = line.strip_prefix(CASE).and_then(|l| l.split_once(':')) {
            case = Some(index);
        }
        if line == "failing schedule:" {
            // The schedule is enclosed in quotation marks and may span several lines.
            let text = lines.by_ref().skip(1).take_while(|&line| line != "\"");
            schedule = Some(text.collect::<String>());
        }
    }
    let command = super::again::command("shuttle", name);
    match (case, schedule) {
        (Some(case), Some(schedule)) => {
            format!("replay: {REPLAY_VARIABLE}='{name}:{case}:{schedule}' {command}\n")
        }
        _ => format!("no schedule was printed; to retry, run: {command}\n"),
    }
}

fn number(variable: &str) -> Option<u64> {
    let value = env::var(variable).ok()?;
    let number = value.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable} must be a number, not {value:?}")))
}
