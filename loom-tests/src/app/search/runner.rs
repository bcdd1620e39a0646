//! Runs one plan with the engine that suits the scenario, and accumulates the results.

use core::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Instant;

use crate::app::choice::{Alternative, Budget, Chooser, Plan};
use crate::app::coroutines::Coroutines;
use crate::app::execution::{Execution, Setup, Stop};
use crate::app::{Coverage, Failure, Report, loom_threads};

/// Number of attempts to repeat an execution in order to locate a call of `tokio::spawn`.
const LOCATE_ATTEMPTS: usize = 20;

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
    /// The search must start again with another engine.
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
    /// See [`Chooser::prefix`]. `None` under loom.
    pub(super) prefix: Option<u64>,
    /// Whether the time limit has ended loom's exploration.
    pub(super) is_cut: bool,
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
    /// The length of the last execution that was not redundant.
    points: Cell<u32>,
    /// For each task, `None` if it has succeeded in any execution, and otherwise its first failure.
    errors: RefCell<BTreeMap<Rc<str>, Option<Failure>>>,
    wait_cycle: RefCell<Option<String>>,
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
    }

    pub(super) fn executions(&self) -> u64 {
        self.totals.executions.get()
    }

    pub(super) fn set_executions(&self, executions: u64) {
        self.totals.executions.set(executions);
    }

    pub(super) fn points(&self) -> u32 {
        self.totals.points.get()
    }

    pub(super) fn forget_task_errors(&self) {
        self.totals.errors.take();
    }

    /// Runs a plan. Under loom, this explores all its schedules with up to `preemptions`, until
    /// `end`.
    pub(super) fn run(
        &self,
        chooser: Chooser,
        preemptions: u8,
        end: Option<Instant>,
    ) -> Result<Run, Halt> {
        if self.engine != Engine::LoomThreads {
            return self.run_once(chooser);
        }
        let state = Rc::new(RefCell::new((BTreeSet::new(), Ok(false))));
        let (totals, shared) = (Rc::clone(&self.totals), Rc::clone(&state));
        let on_end = move |execution: &Execution| {
            let (deviations, is_cut) = &mut *shared.borrow_mut();
            *is_cut = totals.add(execution).map(|run| {
                deviations.extend(run.alternatives.iter().map(|it| it.deviation));
                end.is_some_and(|end| Instant::now() >= end)
            });
            matches!(is_cut, Ok(false))
        };
        let explored = loom_threads::explore(&self.setup, (chooser, preemptions), on_end);
        explored.or_else(|stop| halt(stop, String::new(), None))?;
        let (deviations, is_cut) = state.replace((BTreeSet::new(), Ok(false)));
        let alternative = |deviation| Alternative {
            deviation,
            fingerprint: 0,
        };
        Ok(Run {
            alternatives: deviations.into_iter().map(alternative).collect(),
            is_cut: is_cut?,
            ..Run::default()
        })
    }

    /// Runs one execution with coroutines.
    pub(super) fn run_once(&self, chooser: Chooser) -> Result<Run, Halt> {
        let execution = self.execute(chooser, None)?;
        match execution.outcome() {
            Stop::Escaped(function, resumption) => {
                let site = self.locate(&execution, resumption);
                let failure = escape(function, site, execution.trace.borrow().to_string());
                Err(Halt::Failed(failure, None))
            }
            _ => self.totals.add(&execution),
        }
    }

    fn execute(&self, chooser: Chooser, unassisted: Option<usize>) -> Result<Rc<Execution>, Halt> {
        let (setup, coroutines) = (Rc::clone(&self.setup), Rc::clone(&self.coroutines));
        let execute = move || coroutines.execute(&setup, chooser, unassisted);
        if self.engine == Engine::Coroutines {
            return Ok(execute());
        }
        let execution = Rc::new(Cell::new(None));
        let output = Rc::clone(&execution);
        let hosted = loom_threads::host(move || output.set(Some(execute())));
        hosted.or_else(|stop| halt(stop, String::new(), None))?;
        execution.take().ok_or(Halt::BlocksInLoom)
    }

    /// Returns the first line that uses tokio's runtime in one resumption of an execution.
    fn locate(&self, execution: &Execution, resumption: usize) -> Option<String> {
        let plan = execution.chooser.borrow().made.clone();
        let budget = Budget {
            preemptions: u32::MAX,
            faults: u8::MAX,
        };
        (0..LOCATE_ATTEMPTS).find_map(|_| {
            let again = self
                .execute(Chooser::follow(&plan, budget), Some(resumption))
                .ok()?;
            let is_found = matches!(again.outcome(), Stop::Failed(it) if it.contains("Tokio 1.x"));
            is_found.then(|| again.trace.borrow().panic_site())?
        })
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

    /// Returns the verdict of a search in which no execution has failed.
    pub(super) fn report(&self, coverage: Coverage) -> Result<Report, Failure> {
        match self.totals.errors.take().into_values().flatten().next() {
            Some(never_succeeded) => Err(never_succeeded),
            None => Ok(Report {
                coverage,
                executions: self.executions(),
                wait_cycle: self.totals.wait_cycle.take(),
            }),
        }
    }
}

impl SearchTotals {
    /// Adds an execution that has ended.
    fn add(&self, execution: &Execution) -> Result<Run, Halt> {
        let (mut chooser, stop) = (execution.chooser.borrow_mut(), execution.outcome());
        let trace = || execution.trace.borrow().to_string();
        if stop != Stop::Redundant {
            self.executions.update(|count| count + 1);
            self.points.set(chooser.points);
        }
        if !matches!(stop, Stop::Finished | Stop::Redundant) {
            halt(stop, trace(), Some(chooser.made.clone()))?;
        }
        let mut errors = self.errors.borrow_mut();
        for task in execution.tasks.borrow().iter() {
            let name = Rc::clone(&task.name);
            match &task.result {
                // An error that follows a fault says nothing about the other executions.
                Some(Err(error)) if !chooser.made.has_fault() => {
                    let message = format!("{name} returns an error in every execution: {error}");
                    errors
                        .entry(name)
                        .or_insert_with(|| Some(Failure::new(message, trace())));
                }
                Some(Ok(())) => drop(errors.insert(name, None)),
                Some(Err(_)) | None => {}
            }
        }
        if let Some(cycle) = execution.wait_cycle.take() {
            self.wait_cycle.borrow_mut().get_or_insert(cycle);
        }
        Ok(Run {
            plan: chooser.made.clone(),
            alternatives: core::mem::take(&mut chooser.alternatives),
            fingerprint: chooser.fingerprint(),
            prefix: Some(chooser.prefix),
            is_cut: false,
        })
    }
}

/// Returns the effect of a stopped execution on the search.
fn halt(stop: Stop, trace: String, plan: Option<Plan>) -> Result<(), Halt> {
    Err(match stop {
        Stop::Finished | Stop::Redundant => return Ok(()),
        Stop::Failed(message) => Halt::Failed(Failure::new(message, trace), plan),
        Stop::Escaped(function, _) => Halt::Failed(escape(function, None, trace), None),
        Stop::NeedsLoom => Halt::Use(Engine::LoomThreads),
        Stop::ExceedsLoom(reason) => Halt::Use(Engine::Hosted(reason)),
        Stop::BlocksInLoom => Halt::BlocksInLoom,
    })
}

fn escape(function: &str, site: Option<String>, trace: String) -> Failure {
    let site = site.map_or(String::new(), |site| format!(" at or just after {site}"));
    let remedy = match function {
        "tokio::spawn" => "use `Node::spawn` or `Node::spawn_background`, or `tokio::join!`",
        _ => "call the function directly, or replace it with `Shared` data",
    };
    let message = format!("`{function}` is called{site}, but a model cannot schedule it; {remedy}");
    Failure::new(message, trace)
}
