//! Runs one plan with the engine that suits the scenario, and accumulates the results.

use core::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Instant;

use crate::app::blind_spot::{self, BlindSpot};
use crate::app::choice::{Alternative, Chooser, FaultClass, Plan};
use crate::app::coroutines::Coroutines;
use crate::app::execution::{Execution, Setup, Stop};
use crate::app::{Coverage, Failure, Report, coop, loom_threads};

/// Number of steps that cost as much as one more execution.
const STEPS_PER_COST: usize = 64;

const UNWINDING: &str =
    "a destructor has deadlocked during a panic, so further models need another thread";

const DISTURBED: &str = "another model has used the same static";

/// The point at which loom's exploration of one plan is cut short.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoomLimit {
    pub(super) cost: u64,
    pub(super) end: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Engine {
    Coroutines,
    /// Loom explores the schedules, because the scenario uses its types.
    LoomThreads,
    /// Coroutines within one loom thread, because loom cannot explore the scenario for this reason.
    Hosted(&'static str),
}

/// The reason for which a search ends early.
pub(super) enum Halt {
    /// The model has failed, in the execution with this plan if it can be replayed.
    Failed(Failure, Option<Plan>),
    /// The search must start again with this engine.
    Use(Engine),
    /// See [`Stop::BlocksInLoom`].
    BlocksInLoom,
}

impl Halt {
    pub(super) fn without_trace(message: String) -> Self {
        Self::Failed(Failure::new(message, String::new()), None)
    }
}

/// The result of a plan that did not fail. Under loom, it covers many executions.
#[derive(Default)]
pub(super) struct Run {
    pub(super) plan: Plan,
    pub(super) alternatives: Vec<Alternative>,
    pub(super) fingerprint: u64,
    /// The number of points, unless the execution was redundant.
    pub(super) points: Option<u32>,
    /// See [`Chooser::prefix`]. `None` under loom.
    pub(super) prefix: Option<u64>,
    /// Whether a limit has ended loom's exploration.
    pub(super) is_cut: bool,
    /// The number of counted awaits of tokio's types.
    pub(super) awaits: usize,
}

pub(super) struct Runner {
    pub(super) engine: Engine,
    setup: Rc<Setup>,
    coroutines: Rc<Coroutines>,
    totals: Rc<SearchTotals>,
}

#[derive(Default)]
struct SearchTotals {
    executions: Cell<u64>,
    /// The number of executions, in which a long one counts as several.
    cost: Cell<u64>,
    /// The length of the last execution that was not redundant.
    points: Cell<u32>,
    /// The highest number of operations of [`steps`](crate::app::steps) in one execution.
    operations: Cell<u64>,
    /// For each task, `None` if it has succeeded without a fault, and otherwise its first failure.
    errors: RefCell<BTreeMap<Rc<str>, Option<Failure>>>,
    wait_cycle: RefCell<Option<String>>,
    /// Whether a local step may have distorted the last execution.
    is_distorted: Cell<bool>,
}

impl Runner {
    pub(super) fn new(setup: &Rc<Setup>) -> Self {
        Self {
            engine: Engine::Coroutines,
            setup: Rc::clone(setup),
            coroutines: Rc::default(),
            totals: Rc::default(),
        }
    }

    pub(super) fn restart(&mut self, engine: Engine) {
        (self.engine, self.totals) = (engine, Rc::default());
        self.setup.blind_spots.take();
    }

    pub(super) fn executions(&self) -> u64 {
        self.totals.executions.get()
    }

    pub(super) fn cost(&self) -> u64 {
        self.totals.cost.get()
    }

    pub(super) fn set_executions(&self, executions: u64) {
        self.totals.executions.set(executions);
    }

    pub(super) fn points(&self) -> u32 {
        self.totals.points.get()
    }

    pub(super) fn is_distorted(&self) -> bool {
        self.totals.is_distorted.get()
    }

    pub(super) fn forget_task_errors(&self) {
        self.totals.errors.take();
    }

    /// Runs a plan. Under loom, this explores all its schedules with up to `preemptions`, within
    /// `limit`.
    pub(super) fn run(
        &self,
        chooser: Chooser,
        preemptions: u8,
        limit: LoomLimit,
    ) -> Result<Run, Halt> {
        if self.engine != Engine::LoomThreads {
            return self.run_once(chooser);
        }
        let state = Rc::new(RefCell::new((BTreeSet::new(), Ok(false))));
        let (totals, shared) = (Rc::clone(&self.totals), Rc::clone(&state));
        let cost_max = self.cost().saturating_add(limit.cost);
        let on_end = move |execution: &Execution| {
            let (deviations, is_cut) = &mut *shared.borrow_mut();
            *is_cut = totals.add(execution).map(|run| {
                deviations.extend(
                    run.alternatives
                        .iter()
                        .map(|alternative| alternative.deviation),
                );
                totals.cost.get() >= cost_max || limit.end.is_some_and(|end| Instant::now() >= end)
            });
            matches!(is_cut, Ok(false))
        };
        let explored = loom_threads::explore(&self.setup, chooser, preemptions, on_end);
        explored.or_else(|stop| halt(stop, String::new(), None))?;
        let (deviations, is_cut) = state.replace((BTreeSet::new(), Ok(false)));
        let alternative = |deviation| Alternative {
            deviation,
            fingerprint: 0,
            follows_fault: false,
        };
        Ok(Run {
            alternatives: deviations.into_iter().map(alternative).collect(),
            is_cut: is_cut?,
            ..Run::default()
        })
    }

    /// Runs one execution with coroutines.
    pub(super) fn run_once(&self, chooser: Chooser) -> Result<Run, Halt> {
        let (setup, coroutines) = (Rc::clone(&self.setup), Rc::clone(&self.coroutines));
        let totals = Rc::clone(&self.totals);
        let execute = move || totals.add(&coroutines.execute(&setup, chooser));
        if self.engine == Engine::Coroutines {
            return execute();
        }

        // The execution is dropped within loom, because its spawned tasks may own loom's types.
        let outcome = Rc::new(Cell::new(None));
        let output = Rc::clone(&outcome);
        let hosted = loom_threads::host(move || output.set(Some(execute())));
        hosted.or_else(|stop| halt(stop, String::new(), None))?;
        outcome.take().ok_or(Halt::BlocksInLoom)?
    }

    pub(super) fn blocks_in_loom(&self) -> Failure {
        let reason = match self.engine {
            Engine::Hosted(reason) => reason,
            Engine::Coroutines | Engine::LoomThreads => "the tasks are not loom threads",
        };
        let message = format!(
            "a task blocks on one of loom's types, which cannot be explored, because {reason}; use \
             `tokio::sync` instead"
        );
        Failure::new(message, String::new())
    }

    pub(super) fn note_blind_spot(&self, blind_spot: BlindSpot) {
        self.setup.blind_spots.borrow_mut().insert(blind_spot);
    }

    /// Returns the blind spots of all executions so far.
    pub(super) fn blind_spots(&self) -> Vec<BlindSpot> {
        // The other engines run only if the tasks have data in loom's types.
        let has_no_data = !self.setup.has_used_store.get() && self.engine == Engine::Coroutines;
        let no_data = has_no_data.then_some(blind_spot::NO_SHARED_DATA);
        no_data
            .into_iter()
            .chain((!coop::is_readable()).then_some(blind_spot::UNREADABLE_BUDGET))
            .chain(self.setup.blind_spots.borrow().iter().copied())
            .collect()
    }

    /// Returns the verdict of a search in which no execution has failed.
    pub(super) fn report(
        &self,
        coverage: Coverage,
        is_out_of_time: bool,
    ) -> Result<Report, Failure> {
        if let Some(never_succeeded) = self.totals.errors.take().into_values().flatten().next() {
            return Err(never_succeeded);
        }

        Ok(Report {
            coverage,
            executions: self.executions(),
            wait_cycle: self.totals.wait_cycle.take(),
            operations: self.totals.operations.get(),
            faults: self.setup.model.fault_kinds(),
            blind_spots: self.blind_spots(),
            spawned_releasers: Vec::from_iter(self.setup.spawned_releasers.take()),
            is_out_of_time,
        })
    }
}

impl SearchTotals {
    /// Adds an execution that has ended.
    fn add(&self, execution: &Execution) -> Result<Run, Halt> {
        let (mut chooser, stop) = (execution.chooser.borrow_mut(), execution.outcome());
        let trace = || execution.trace.borrow().to_string();
        let cost = 1 + execution.steps.get() / STEPS_PER_COST;
        self.cost.update(|total| total + cost as u64);
        self.is_distorted.set(execution.local.is_distorted.get());

        let operations = execution.operations();
        self.operations.update(|most| most.max(operations));

        // The other model must wait until this search has ended, and its verdict will not count.
        if execution.setup.attempt.is_disturbed() {
            return Err(Halt::without_trace(DISTURBED.into()));
        }

        // No step works during a panic, so the failure can be neither shortened nor repeated.
        if std::thread::panicking() {
            let message = match stop {
                Stop::Failed(cause) => format!("{cause}; {UNWINDING}"),
                _ => UNWINDING.into(),
            };
            return Err(Halt::Failed(Failure::new(message, trace()), None));
        }

        let is_redundant = stop == Stop::Redundant;
        if !is_redundant {
            self.executions.update(|count| count + 1);
            self.points.set(chooser.points);
        }
        if !matches!(stop, Stop::Finished | Stop::Redundant) {
            halt(stop, trace(), Some(chooser.made.clone()))?;
        }

        // A result that follows a fault or a forced yield says nothing about the other executions.
        let is_faultless =
            chooser.made.class() == FaultClass::Faultless && !chooser.made.has_local_step();
        let mut errors = self.errors.borrow_mut();
        for task in execution.tasks.borrow().iter() {
            let name = Rc::clone(&task.name);
            match &task.result {
                Some(Err(error)) if is_faultless => {
                    let message = format!("{name} returns an error in every execution: {error}");
                    errors
                        .entry(name)
                        .or_insert_with(|| Some(Failure::new(message, trace())));
                }
                Some(Ok(())) if is_faultless => drop(errors.insert(name, None)),
                Some(_) | None => {}
            }
        }

        if let Some(cycle) = execution.wait_cycle.take() {
            self.wait_cycle.borrow_mut().get_or_insert(cycle);
        }
        Ok(Run {
            plan: chooser.made.clone(),
            alternatives: core::mem::take(&mut chooser.alternatives),
            fingerprint: chooser.fingerprint(),
            points: (!is_redundant).then_some(chooser.points),
            prefix: Some(chooser.prefix),
            is_cut: false,
            awaits: execution.local.awaits.get(),
        })
    }
}

/// Returns the effect of a stopped execution on the search.
fn halt(stop: Stop, trace: String, plan: Option<Plan>) -> Result<(), Halt> {
    Err(match stop {
        Stop::Finished | Stop::Redundant => return Ok(()),
        Stop::Failed(message) => Halt::Failed(Failure::new(message, trace), plan),
        Stop::NeedsType => Halt::Use(Engine::Coroutines),
        Stop::NeedsLoom => Halt::Use(Engine::LoomThreads),
        Stop::ExceedsLoom(reason) => Halt::Use(Engine::Hosted(reason)),
        Stop::BlocksInLoom => Halt::BlocksInLoom,
    })
}
