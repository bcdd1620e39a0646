//! One execution of a model: its tasks and its simulated server.
//!
//! **Steps.** Before each step, a task lets the [`Scheduler`] run other tasks. The step itself is
//! atomic, and its messages are delivered before the next step. Races inside the library are covered
//! by the library's own models.
//!
//! **Stopping.** After a failure, each task runs to its next `.await` and is dropped there.
//! Unwinding instead could poison the application's mutexes. No `RefCell` is borrowed while
//! application code runs.

mod cycles;
mod faults;
mod operations;
mod round_trip;
mod spawned;
mod stalls;
mod task;
mod turns;

use core::any::Any;
use core::cell::{Cell, RefCell};
use core::fmt;
use core::hash::Hash;
use core::mem::ManuallyDrop;
use core::task::{Context, Poll, Waker};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rm_core::monitor;
use rm_core::testing::panic_text;
use rm_core::testing::quiet::take_panic_site;
use rm_core::testing::trial::Deployment;
use rm_node::Client;
use rm_node::internal::client_in_model;

use self::cycles::TimedOutRequest;
use self::round_trip::Traffic;
pub(super) use self::round_trip::{Leg, SentUpdate, Transit};
use self::spawned::SpawnedTasks;
pub(super) use self::stalls::Activity;
use self::task::Cancellation;
pub(super) use self::task::{Lifetime, ModelTask, Pause, TaskFuture, TaskStatus};
use self::turns::{Turn, TurnState};
use super::choice::Chooser;
use super::clock::{Clock, WakeFlag};
use super::report::BlindSpot;
use super::trace::{CallSite, Site, StepTrace};
use super::waits::Waits;
use super::watchdog::Counters;
use super::{Model, World};

/// Maximum number of tasks in one execution. The number of nodes has the same limit.
pub const TASKS_MAX: usize = 200;

/// Maximum number of steps in one execution. Exceeding it indicates an endless loop.
pub const STEPS_MAX: usize = 120_000;

/// Maximum number of steps that a stopped execution takes before its tasks are unwound.
const STOPPING_STEPS_MAX: usize = 1_000;

/// The stack size of a task, in machine words. It equals that of a test's thread.
pub(super) const STACK_WORDS: usize = 1 << 18;

/// The node of the requests that a store has yet to apply.
const STORE_NODE: u8 = u8::MAX;

/// The node of a spawned task whose parent is not known.
const UNKNOWN_NODE: u8 = u8::MAX - 1;

thread_local! {
    static CURRENT: RefCell<Option<Rc<Execution>>> = const { RefCell::new(None) };
}

/// The mechanism that suspends and resumes tasks.
pub(super) trait Scheduler {
    /// Returns the task that calls this method, if any.
    fn current(&self) -> Option<u8>;

    /// Runs other tasks until it is the turn of the current task, which has set its status.
    fn switch(&self, execution: &Execution, task: u8);
}

/// The parts of a model that all its executions share.
pub(super) struct Setup {
    pub(super) model: Model,
    pub(super) scenario: Box<dyn Fn(&World)>,
    pub(super) counters: Arc<Counters>,
}

pub(super) struct Execution {
    pub(super) setup: Rc<Setup>,
    pub(super) clock: Rc<Clock>,
    pub(super) chooser: RefCell<Chooser>,
    pub(super) tasks: RefCell<Vec<ModelTask>>,
    pub(super) final_checks: RefCell<Vec<Box<dyn FnOnce()>>>,
    pub(super) steps: Cell<usize>,
    /// A description of the first cycle of waits that a timeout ended.
    pub(super) wait_cycle: RefCell<Option<String>>,
    pub(super) trace: RefCell<StepTrace>,
    pub(super) blind_spots: RefCell<BTreeSet<BlindSpot>>,
    /// Whether a task has accessed [`Shared`](super::Shared) data.
    pub(super) has_used_store: Cell<bool>,
    scheduler: Rc<dyn Scheduler>,
    deployment: RefCell<Deployment>,
    nodes: RefCell<Vec<Client>>,
    crashed_nodes: RefCell<BTreeSet<u8>>,
    spawned: SpawnedTasks,
    waits: RefCell<Waits>,
    /// The requests that have timed out since time last passed.
    timed_out: RefCell<Vec<TimedOutRequest>>,
    local_locks: Cell<usize>,
    /// The value of `steps` when time last passed.
    time_passed_at: Cell<usize>,
    /// Whether no task was ready at that time.
    was_stalled: Cell<bool>,
    /// The value of `steps` at the last step of a foreground task.
    foreground_ran_at: Cell<usize>,
    /// How often time has passed only for the sake of spawned tasks.
    final_waits: Cell<usize>,
    /// Why the execution has stopped, and the value of `steps` at that time.
    stop: RefCell<Option<(Stop, usize)>>,
}

/// The reason for which an execution stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// All foreground tasks have ended.
    Finished,
    Failed(String),
    /// A fault had no effect, so the search has already seen the rest of the execution.
    Redundant,
    /// The scenario uses a type of loom, which works only within a loom model.
    NeedsLoom,
    /// The scenario exceeds the limits of loom, for this reason.
    ExceedsLoom(&'static str),
    /// A task blocks on a type of loom while the tasks are not loom threads.
    BlocksInLoom,
}

impl Execution {
    /// Creates an execution, and makes it the current one of this thread.
    pub(super) fn start(
        setup: &Rc<Setup>,
        clock: &Rc<Clock>,
        scheduler: Rc<dyn Scheduler>,
        chooser: Chooser,
    ) -> Rc<Self> {
        setup.counters.executions.fetch_add(1, Ordering::Relaxed);
        setup.counters.steps.fetch_add(1, Ordering::Relaxed);
        let execution = Rc::new(Self {
            setup: Rc::clone(setup),
            clock: Rc::clone(clock),
            chooser: RefCell::new(chooser),
            tasks: RefCell::default(),
            final_checks: RefCell::default(),
            steps: Cell::new(0),
            wait_cycle: RefCell::default(),
            trace: RefCell::default(),
            blind_spots: RefCell::default(),
            has_used_store: Cell::new(false),
            scheduler,
            deployment: RefCell::new(Deployment::new(&setup.model.types)),
            nodes: RefCell::default(),
            crashed_nodes: RefCell::default(),
            spawned: SpawnedTasks::default(),
            waits: RefCell::default(),
            timed_out: RefCell::default(),
            local_locks: Cell::new(0),
            time_passed_at: Cell::new(0),
            was_stalled: Cell::new(false),
            foreground_ran_at: Cell::new(0),
            final_waits: Cell::new(0),
            stop: RefCell::default(),
        });
        monitor::install(Some(Rc::<Self>::clone(&execution)));
        CURRENT.set(Some(Rc::clone(&execution)));
        execution
    }

    pub(super) fn current() -> Option<Rc<Self>> {
        CURRENT.try_with(|it| it.borrow().clone()).ok()?
    }

    /// Removes and returns the current execution of this thread.
    pub(super) fn uninstall() -> Option<Rc<Self>> {
        monitor::install(None);
        CURRENT.take()
    }

    /// Returns the index and the client of the node called `name`. Connects the node if it is new.
    #[track_caller]
    pub(super) fn node(&self, name: &str) -> (u8, Client) {
        let known = self.find_node(name);
        let mut nodes = self.nodes.borrow_mut();
        let index = known.map_or(nodes.len(), usize::from);
        assert!(
            index < TASKS_MAX,
            "a model can have at most {TASKS_MAX} nodes"
        );
        if known.is_none() {
            let domain = self.deployment.borrow_mut().connect(name);
            nodes.push(client_in_model(domain, name, Deployment::LEASE));
        }
        (index as u8, nodes[index].clone())
    }

    fn find_node(&self, name: &str) -> Option<u8> {
        let nodes = self.nodes.borrow();
        (0..)
            .zip(nodes.iter())
            .find_map(|(index, node)| (node.name() == name).then_some(index))
    }

    /// Adds a task, and returns its index.
    #[track_caller]
    pub(super) fn add_task(&self, node: u8, lifetime: Lifetime, future: Option<TaskFuture>) -> u8 {
        let is_from_scenario = lifetime == Lifetime::Foreground && self.current_task().is_none();
        let cancellation = match is_from_scenario && self.setup.model.cancels_tasks {
            true => Cancellation::Possible,
            false => Cancellation::Never,
        };
        let status = match lifetime {
            _ if self.crashed_nodes.borrow().contains(&node) => TaskStatus::Crashed,
            Lifetime::Spawned => TaskStatus::Blocked,
            Lifetime::Foreground | Lifetime::Background => TaskStatus::Ready(Pause::Open),
        };

        let (index, name) = (self.tasks.borrow().len(), self.next_task_name(node));
        assert!(
            index < TASKS_MAX,
            "a model can have at most {TASKS_MAX} tasks"
        );
        self.tasks.borrow_mut().push(ModelTask {
            name,
            node,
            status,
            result: None,
            lifetime,
            cancellation,
            future,
            wake_flag: self.clock.wake_flag(),
            traffic: Traffic::default(),
            turn: Turn::default(),
            calls: 0,
            ungranted: None,
            sites: BTreeMap::new(),
        });
        index as u8
    }

    fn next_task_name(&self, node: u8) -> Rc<str> {
        match self.count(|task| task.node == node) {
            0 => self.node_name(node).into(),
            earlier => format!("{}#{}", self.node_name(node), earlier + 1).into(),
        }
    }

    fn node_name(&self, node: u8) -> String {
        match node {
            STORE_NODE => "store".into(),
            UNKNOWN_NODE => "task".into(),
            _ => self.nodes.borrow()[usize::from(node)].name().into(),
        }
    }

    fn task_name(&self, task: u8) -> Rc<str> {
        self.with_task(task, |task| Rc::clone(&task.name))
    }

    fn has_crashed(&self, task: u8) -> bool {
        let node = self.with_task(task, |task| task.node);
        self.crashed_nodes.borrow().contains(&node)
    }

    pub(super) fn note_blind_spot(&self, blind_spot: BlindSpot) {
        if !self.has_stopped() {
            self.blind_spots.borrow_mut().insert(blind_spot);
        }
    }

    pub(super) fn run_scenario(self: &Rc<Self>) {
        let world = World::new(Rc::clone(self));
        self.catch("the scenario", || (self.setup.scenario)(&world));
        if !self.has_foreground_task() {
            self.fail("the scenario has no tasks; add them with `Node::spawn`".into());
        }
    }

    /// Runs the final checks if the tasks have finished, and otherwise drops the checks.
    pub(super) fn run_final_checks(&self) {
        let has_finished = self.stop.borrow_mut().take_if(|it| it.0 == Stop::Finished);
        self.report_cycle(self.waits.borrow().unrefuted_cycle());
        for check in self.final_checks.take() {
            self.catch("the final check", || {
                if has_finished.is_some() && !self.has_stopped() {
                    check();
                }
            });
        }
        self.stop(Stop::Finished);
    }

    /// Polls a task until it ends, and then drops its future.
    pub(super) fn run_task(&self, task: u8) {
        let (name, future, flag) = self.with_task(task, |it| {
            (
                Rc::clone(&it.name),
                it.future.take(),
                Arc::clone(&it.wake_flag),
            )
        });
        // If loom unwinds this function, the future's loom objects can no longer be dropped.
        let mut future = ManuallyDrop::new(future.expect("a task runs only once"));
        let waker = Waker::from(Arc::clone(&flag));
        while !self.must_end(task) {
            flag.clear();
            match self.catch(&name, || {
                future.as_mut().poll(&mut Context::from_waker(&waker))
            }) {
                Some(Poll::Pending) if !self.must_end(task) => self.wait(task, &flag),
                Some(Poll::Ready(result)) => {
                    self.catch(&name, || self.on_return(task, result));
                    break;
                }
                Some(Poll::Pending) | None => break,
            }
        }
        let drop_future = AssertUnwindSafe(|| drop(ManuallyDrop::into_inner(future)));
        if let Err(panic) = catch_unwind(drop_future)
            && !self.has_crashed(task)
        {
            // A background task is dropped after the other tasks have finished. `step` unwinds with `()`.
            (self.stop.borrow_mut()).take_if(|it| it.0 == Stop::Finished && !panic.is::<()>());
            self.on_panic(&name, &*panic);
        }
        self.with_task(task, |it| it.status = TaskStatus::Done);
    }

    fn must_end(&self, task: u8) -> bool {
        self.has_stopped() || self.with_task(task, |it| it.cancellation == Cancellation::Requested)
    }

    fn on_return(&self, task: u8, result: Result<(), Box<dyn Error>>) {
        let result = result.map_err(|error| error.to_string());
        if let Err(error) = &result {
            self.record("error", format!("returns an error: {error}"), None);
        }
        if !self.has_stopped() {
            self.with_task(task, |it| it.result = Some(result));
        }
    }

    /// Suspends a pending task until it is woken.
    fn wait(&self, task: u8, flag: &Arc<WakeFlag>) {
        let has_yielded = flag.is_set();
        self.wait_for_blocking_closures();
        self.deployment.borrow_mut().settle();
        if flag.is_set() && !has_yielded {
            // The server answered immediately, which belongs to the step of the request.
            return;
        }
        self.trace_waits(task);

        let (status, turn) = match self.with_task(task, |task| task.turn.state) {
            TurnState::Requested => (TaskStatus::Ready(Pause::Open), TurnState::Granted),
            TurnState::Unwanted | TurnState::Granted => (TaskStatus::Blocked, TurnState::Unwanted),
        };
        if !self.pause_in_transit(task, flag) {
            self.suspend(task, status);
        }
        self.with_task(task, |task| task.turn.state = turn);
    }

    /// Adds the requests for which `task` has begun to wait to the trace.
    fn trace_waits(&self, task: u8) {
        for lock in self.waits.borrow_mut().newly_awaited_by(task) {
            if !self.has_stopped() {
                self.trace
                    .borrow_mut()
                    .outcome(self.task_name(task), &lock, "waits");
            }
        }
    }

    /// Lets other tasks run before the current task's next step.
    pub(super) fn step(&self, pause: Pause) {
        let Some(task) = self.current_task() else {
            return;
        };
        let stopped_at = self.stop.borrow().as_ref().map(|(_, steps)| *steps);
        match stopped_at {
            None if self.can_suspend(task, pause) => self.suspend(task, TaskStatus::Ready(pause)),
            None => self.count_step_of(task),
            Some(steps) if self.steps.get() < steps + STOPPING_STEPS_MAX => self.count_step(),
            Some(_) => {
                self.steps.set(self.steps.get() - STOPPING_STEPS_MAX);
                resume_unwind(Box::new(()));
            }
        }
    }

    /// Returns `true` if `task` can be suspended within its poll.
    fn can_suspend(&self, task: u8, pause: Pause) -> bool {
        // Tokio would poll the spawned tasks of all nodes during the pause.
        let would_run_neighbors = pause == Pause::Exclusive && self.clock.alive_tasks() > 0;
        !self.is_spawned(task) && !would_run_neighbors
    }

    /// Lets other tasks run after a step, if the current task's node has any. Those tasks may share
    /// memory with the current task, whose accesses the model cannot see.
    pub(super) fn step_within_node(&self, pause: Pause) {
        let Some(task) = self.current_task() else {
            return;
        };
        let node = self.with_task(task, |it| it.node);
        let is_neighbor = |it: &ModelTask| it.node == node && !it.has_ended();
        if self.count(is_neighbor) > 1 && !self.has_stopped() && self.can_suspend(task, pause) {
            self.with_task(task, |it| it.status = TaskStatus::Ready(pause));
            self.scheduler.switch(self, task);
        }
    }

    fn suspend(&self, task: u8, status: TaskStatus) {
        self.count_step_of(task);
        self.with_task(task, |it| {
            (it.status, it.traffic.is_rested) = (status, false)
        });
        self.scheduler.switch(self, task);
        self.deployment.borrow().tick();
    }

    fn count_step(&self) {
        self.steps.update(|steps| steps + 1);
        self.setup.counters.steps.fetch_add(1, Ordering::Relaxed);
    }

    /// Delivers all messages, and unblocks the tasks that were woken.
    pub(super) fn settle(&self) {
        self.deployment.borrow_mut().settle();
        self.run_spawned_tasks();
        self.check_woken_holders();

        let has_stopped = self.has_stopped();
        for task in self.tasks.borrow_mut().iter_mut() {
            let is_woken = task.wake_flag.is_set() || has_stopped;
            if task.is_blocked() && is_woken && task.lifetime != Lifetime::Spawned {
                task.status = TaskStatus::Ready(Pause::Open);
            }
        }
    }

    /// Returns `true` if a task that must end has not ended yet.
    fn has_foreground_task(&self) -> bool {
        self.count(|it| it.lifetime == Lifetime::Foreground && !it.has_ended()) > 0
    }

    pub(super) fn count(&self, is_counted: impl Fn(&ModelTask) -> bool) -> usize {
        self.tasks
            .borrow()
            .iter()
            .filter(|it| is_counted(it))
            .count()
    }

    pub(super) fn with_task<R>(&self, task: u8, f: impl FnOnce(&mut ModelTask) -> R) -> R {
        f(&mut self.tasks.borrow_mut()[usize::from(task)])
    }

    /// Returns the running task, unless it is unwinding. No other task can run during a panic.
    pub(super) fn current_task(&self) -> Option<u8> {
        if std::thread::panicking() {
            return None;
        }
        self.current_spawned_task()
            .or_else(|| self.scheduler.current())
    }

    /// Adds an action of the current task to the trace. `identity` is the part of the action that
    /// must be equal when the execution is repeated.
    pub(super) fn record(&self, identity: impl Hash, action: String, site: Option<CallSite>) {
        self.trace_task(|trace, name| {
            let position = site.map(|site| (site.line(), site.column()));
            self.chooser.borrow_mut().observe((identity, position));
            trace.push(name, action, site.into());
        });
    }

    /// Calls `f` with the trace and the current task's name, unless the execution has stopped.
    fn trace_task(&self, f: impl FnOnce(&mut StepTrace, Rc<str>)) {
        if let Some(task) = self.current_task()
            && !self.has_stopped()
        {
            let name = self.with_task(task, |it| Rc::clone(&it.name));
            f(&mut self.trace.borrow_mut(), name);
        }
    }

    /// Runs application code, and records its panic as the failure.
    fn catch<R>(&self, actor: &str, code: impl FnOnce() -> R) -> Option<R> {
        let outcome = catch_unwind(AssertUnwindSafe(code));
        outcome.map_err(|panic| self.on_panic(actor, &*panic)).ok()
    }

    fn on_panic(&self, actor: &str, panic: &(dyn Any + Send)) {
        let text = panic_text(panic);
        if let Some(stop) = super::loom_threads::stop_for_panic(text) {
            self.stop(stop);
        } else if !self.has_stopped() {
            if let Some(site) = take_panic_site() {
                let (actor, action) = match actor.strip_prefix("the ") {
                    Some(_) => ("*", format!("{actor} panics")),
                    None => (actor, "panics".into()),
                };
                (self.trace.borrow_mut()).push(actor.into(), action, Site::Panic(site));
            }
            self.fail(if text.contains("IO is disabled") {
                format!("{actor} uses a socket of tokio; replace the connection with `Shared` data")
            } else {
                format!("{actor} panicked: {text}")
            });
        }
    }

    fn fail(&self, message: String) {
        self.stop(Stop::Failed(message));
    }

    /// Stops the execution, unless it has stopped already.
    pub(super) fn stop(&self, stop: Stop) {
        self.stop
            .borrow_mut()
            .get_or_insert((stop, self.steps.get()));
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.stop.borrow().is_some()
    }

    /// Returns the reason for which the execution has stopped.
    pub(super) fn outcome(&self) -> Stop {
        let stop = self.stop.borrow().clone();
        stop.map_or(Stop::Finished, |(stop, _)| stop)
    }
}

impl fmt::Debug for Execution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Execution").finish_non_exhaustive()
    }
}
