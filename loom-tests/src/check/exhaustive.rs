//! Exhaustive search with loom, which explores all interleavings up to a preemption bound.

use core::time::Duration;
use std::env;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use loom::model::Builder;

use super::{Bound, Report, steps};

/// The default number of preemptions per execution.
const PREEMPTIONS: usize = 3;
/// The time limit for one model, including all its cases. A model that takes longer fails as
/// incomplete.
const DURATION_MAX: Duration = Duration::from_secs(240);
/// The maximum number of steps in one execution. Exceeding it indicates a spin loop.
const BRANCHES_MAX: usize = 10_000;
/// The number of executions between limit checks. With loom's default, a run would exceed its time
/// limit by minutes.
const CHECKPOINT_INTERVAL: usize = 1_000;

/// The limits of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of preemptions per execution, or `None` for no limit.
    pub preemptions: Option<usize>,
    /// The maximum number of executions. The model fails if it reaches this limit.
    pub executions_max: Option<usize>,
    /// The maximum duration of the run. The model fails if it reaches this limit.
    pub duration_max: Duration,
    /// The number of executions between checks of the execution and time limits.
    pub checkpoint_interval: usize,
}

impl Limits {
    /// Returns the default limits for `bound`.
    ///
    /// # Panics
    ///
    /// Panics if `LOOM_MAX_PREEMPTIONS` is set but is not a number.
    #[must_use]
    pub fn new(bound: Bound) -> Self {
        let given = || Builder::new().preemption_bound.unwrap_or(PREEMPTIONS);
        let asked = env::var(steps::PREEMPTIONS_VARIABLE).ok();
        Self {
            preemptions: match (asked.and_then(|asked| asked.parse().ok()), bound) {
                (Some(asked), _) => Some(asked),
                (None, Bound::Full) => None,
                (None, Bound::Given) => Some(given()),
            },
            executions_max: None,
            duration_max: DURATION_MAX,
            checkpoint_interval: CHECKPOINT_INTERVAL,
        }
    }

    /// Returns these limits with the time limit reduced by `spent`.
    pub(super) const fn less(self, spent: Duration) -> Self {
        Self {
            duration_max: self.duration_max.saturating_sub(spent),
            ..self
        }
    }
}

/// Explores `model` in this process.
///
/// # Panics
///
/// Panics if an execution fails, or if the run reaches the execution or time limit.
pub fn explore(name: &str, limits: Limits, model: impl Fn() + Send + Sync + 'static) -> Report {
    let mut builder = Builder::new();
    builder.preemption_bound = limits.preemptions;
    builder.max_permutations = limits.executions_max;
    builder.max_duration = Some(limits.duration_max);
    builder.max_branches = BRANCHES_MAX;
    builder.checkpoint_interval = limits.checkpoint_interval;

    let count = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&count);
    let started = Instant::now();
    builder.check(move || {
        // Relaxed is enough, because the count is read only after the run.
        counter.fetch_add(1, Ordering::Relaxed);
        steps::begin_execution();
        model();
    });
    steps::end_case();
    let duration = started.elapsed();
    let executions = count.load(Ordering::Relaxed);

    // Loom checks its limits before each execution whose number is a multiple of the interval. If a
    // limit is reached, loom returns as if the search were complete. To be safe, a run that happens
    // to finish at that point also fails.
    let next = executions + 1;
    let at_checkpoint = next.is_multiple_of(limits.checkpoint_interval as u64);
    let too_many = limits.executions_max.is_some_and(|max| next >= max as u64);
    let too_long = duration >= limits.duration_max;
    assert!(
        !(at_checkpoint && (too_many || too_long)),
        "model {name} is incomplete: cut short after {executions} executions, {} ms: make it smaller",
        duration.as_millis()
    );
    Report {
        name: name.into(),
        cases: 1,
        executions,
        duration,
        search: match limits.preemptions {
            Some(preemptions) => format!("bound {preemptions}"),
            None => "no bound".into(),
        },
    }
}
