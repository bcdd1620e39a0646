//! The search over schedules and events.
//!
//! The first loom run injects no event, and records the steps at which each event is possible. Each
//! of those injections then gets a loom run of its own, so an event does not count as a preemption.

use core::cell::{Cell, RefCell};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::time::Instant;

use rm_core::monitor;

use super::execution::{Execution, Injection, STEPS_MAX, spawn_local};
use super::{Failure, Model, World};

/// The time limit for one model. A model that takes longer fails as incomplete.
const DURATION_MAX: Duration = Duration::from_secs(240);

thread_local! {
    /// The search on this system thread, which all of its loom threads share. Loom requires its
    /// model to be `Send`, so the model cannot capture the search.
    static CURRENT: RefCell<Option<Rc<Search>>> = const { RefCell::new(None) };
}

pub(super) struct Search {
    model: Model,
    scenario: Box<dyn Fn(&World)>,
    started: Instant,
    executions: Cell<u64>,
    injections: RefCell<BTreeSet<Injection>>,
    /// For each task, `None` if it has succeeded in any execution, and otherwise its first failure.
    errors: RefCell<BTreeMap<String, Option<Failure>>>,
}

impl Search {
    pub(super) fn new(model: Model, scenario: Box<dyn Fn(&World)>) -> Self {
        Self {
            model,
            scenario,
            started: Instant::now(),
            executions: Cell::new(0),
            injections: RefCell::default(),
            errors: RefCell::default(),
        }
    }

    pub(super) fn run(self: &Rc<Self>) -> Result<u64, Failure> {
        self.explore_and_minimize(None)?;
        for injection in self.injections.take() {
            self.explore_and_minimize(Some(injection))?;
        }
        let never_succeeded = self.errors.take().into_values().flatten().next();
        never_succeeded.map_or(Ok(self.executions.get()), Err)
    }

    /// Explores all schedules, and reports a failure with as few preemptions as possible.
    fn explore_and_minimize(self: &Rc<Self>, injection: Option<Injection>) -> Result<(), Failure> {
        self.explore(injection, self.model.preemptions)
            .or_else(|failure| {
                (0..self.model.preemptions).try_for_each(|bound| self.explore(injection, bound))?;
                Err(failure)
            })
    }

    fn explore(
        self: &Rc<Self>,
        injection: Option<Injection>,
        preemptions: u8,
    ) -> Result<(), Failure> {
        let mut builder = loom::model::Builder::new();
        builder.preemption_bound = Some(preemptions.into());
        builder.max_branches = 20 * STEPS_MAX;
        // Loom would report success when it reaches one of these limits.
        (builder.max_duration, builder.max_permutations) = (None, None);
        CURRENT.set(Some(Rc::clone(self)));
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            builder.check(move || {
                let search = CURRENT.with_borrow(Clone::clone).expect("it was set above");
                let failure = Rc::new(Cell::new(None));
                let result = Rc::clone(&failure);
                // The stack of loom's main thread is too small for application code.
                let _ = spawn_local(move || result.set(search.execute(injection).err())).join();
                if let Some(failure) = failure.take() {
                    // Unwinding is the only way to stop loom's search.
                    resume_unwind(Box::new(failure));
                }
            });
        }));
        CURRENT.set(None);
        // If loom itself panicked, the execution's loom objects can no longer be dropped.
        core::mem::forget(monitor::current());
        monitor::install(None);
        outcome.map_err(|panic| {
            *panic
                .downcast()
                .unwrap_or_else(|other| resume_unwind(other))
        })
    }

    fn execute(&self, injection: Option<Injection>) -> Result<(), Failure> {
        let executions = self.executions.replace(self.executions.get() + 1);
        if self.started.elapsed() > DURATION_MAX {
            return Err(Failure {
                message: format!(
                    "the search is incomplete after {executions} executions; use fewer steps or preemptions"
                ),
                trace: String::new(),
            });
        }
        let execution = Rc::new(Execution::new(&self.model, injection));
        monitor::install(Some(Rc::<Execution>::clone(&execution)));
        let outcome = execution.run(|| (self.scenario)(&World::new(Rc::clone(&execution))));
        monitor::install(None);
        self.injections
            .borrow_mut()
            .extend(execution.possible_injections());
        let mut errors = self.errors.borrow_mut();
        for (task, error) in execution.task_errors() {
            if let Some(error) = error {
                let message = format!("{task} returns an error in every execution: {error}");
                errors
                    .entry(task)
                    .or_insert_with(|| Some(execution.failure(message)));
            } else {
                errors.insert(task, None);
            }
        }
        outcome
    }
}
