//! One execution of a model: its tasks and its simulated server.
//!
//! **Steps.** Before each step, a task lets the [`Scheduler`] run other tasks. The step itself is
//! atomic, and its messages are delivered before the next step. Races inside the library are covered
//! by the library's own models.
//!
//! **Stopping.** After a failure, each task runs to its next `.await` and is dropped there.
//! Unwinding instead could poison the application's mutexes. No `RefCell` is borrowed while
//! application code runs.

mod faults;
mod operations;
mod round_trip;

use core::any::Any;
use core::cell::{Cell, RefCell};
use core::fmt;
use core::hash::Hash;
use core::mem::ManuallyDrop;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use std::collections::BTreeMap;
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rm_core::id::ResourceKey;
use rm_core::monitor;
use rm_core::runtime::Domain;
use rm_core::testing::panic_text;
use rm_core::testing::quiet::take_panic_site;
use rm_core::testing::trial::Deployment;

use self::round_trip::Traffic;
pub(super) use self::round_trip::{Leg, Transit};
use super::choice::Chooser;
use super::clock::{Clock, WakeFlag};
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

pub(super) type TaskFuture = Pin<Box<dyn Future<Output = Result<(), Box<dyn Error>>>>>;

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
    scheduler: Rc<dyn Scheduler>,
    deployment: RefCell<Deployment>,
    nodes: RefCell<Vec<(String, Domain)>>,
    waits: RefCell<Waits>,
    local_locks: Cell<usize>,
    /// The value of `steps` when time last passed.
    time_passed_at: Cell<usize>,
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
    /// A task has called this function of tokio during this resumption.
    Escaped(&'static str, usize),
    /// The scenario uses a type of loom, which works only within a loom model.
    NeedsLoom,
    /// The scenario exceeds the limits of loom, for this reason.
    ExceedsLoom(&'static str),
    /// A task blocks on a type of loom while the tasks are not loom threads.
    BlocksInLoom,
}

pub(super) struct ModelTask {
    pub(super) name: Rc<str>,
    pub(super) node: u8,
    pub(super) status: TaskStatus,
    /// The value that the task returned, if it has.
    pub(super) result: Option<Result<(), String>>,
    lifetime: Lifetime,
    cancellation: Cancellation,
    future: Option<TaskFuture>,
    wake_flag: Arc<WakeFlag>,
    traffic: Traffic,
    /// The call site of the next operation on each lock. The key `None` applies to all locks.
    sites: BTreeMap<Option<ResourceKey>, CallSite>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifetime {
    Foreground,
    Background,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cancellation {
    Never,
    Possible,
    /// The future is dropped the next time that it is pending.
    Requested,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskStatus {
    Ready(Pause),
    /// The future is pending.
    Blocked,
    Done,
}

/// The tasks that may run while a task is paused before a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    /// All tasks.
    Open,
    /// All tasks. The paused task awaits a store, and a timer or another task may wake it.
    Interruptible,
    /// Only the tasks of other nodes. Applications check and drop guards while they hold a mutex
    /// from `std`, and a task of the same node that locked that mutex would block all tasks.
    Exclusive,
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
            scheduler,
            deployment: RefCell::new(Deployment::new(&setup.model.types)),
            nodes: RefCell::default(),
            waits: RefCell::default(),
            local_locks: Cell::new(0),
            time_passed_at: Cell::new(0),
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

    /// Returns the index and the domain of the node called `name`. Connects the node if it is new.
    #[track_caller]
    pub(super) fn node(&self, name: &str) -> (u8, Domain) {
        let mut nodes = self.nodes.borrow_mut();
        let known = nodes.iter().position(|(known, _)| known == name);
        let index = known.unwrap_or(nodes.len());
        assert!(
            index < TASKS_MAX,
            "a model can have at most {TASKS_MAX} nodes"
        );
        if known.is_none() {
            nodes.push((name.into(), self.deployment.borrow_mut().connect(name)));
        }
        (index as u8, nodes[index].1.clone())
    }

    #[track_caller]
    pub(super) fn add_task(&self, node: u8, lifetime: Lifetime, future: TaskFuture) {
        let count = self.tasks.borrow().len();
        assert!(
            count < TASKS_MAX,
            "a model can have at most {TASKS_MAX} tasks"
        );
        let (mut tasks, node_name) = (self.tasks.borrow_mut(), self.node_name(node));
        let name = match tasks.iter().filter(|task| task.node == node).count() {
            0 => node_name,
            earlier => format!("{node_name}#{}", earlier + 1),
        };
        let cancellation = match (lifetime, self.scheduler.current()) {
            (Lifetime::Foreground, None) if self.setup.model.cancels_tasks => {
                Cancellation::Possible
            }
            _ => Cancellation::Never,
        };
        tasks.push(ModelTask {
            name: name.into(),
            node,
            status: TaskStatus::Ready(Pause::Open),
            result: None,
            lifetime,
            cancellation,
            future: Some(future),
            wake_flag: self.clock.wake_flag(),
            traffic: Traffic::default(),
            sites: BTreeMap::new(),
        });
    }

    fn node_name(&self, node: u8) -> String {
        self.nodes.borrow()[usize::from(node)].0.clone()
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
        if let Err(panic) = catch_unwind(drop_future) {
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
        self.deployment.borrow_mut().settle();
        if flag.is_set() && !has_yielded {
            // The server answered immediately, which belongs to the step of the request.
            return;
        }
        for lock in self.waits.borrow_mut().newly_awaited_by(task) {
            self.trace_task(|trace, name| trace.outcome(name, &lock, "waits"));
        }
        if !self.pause_in_transit(task, flag) {
            self.suspend(task, TaskStatus::Blocked);
        }
    }

    /// Lets other tasks run before the current task's next step.
    pub(super) fn step(&self, pause: Pause) {
        let Some(task) = self.current_task() else {
            return;
        };
        let stopped_at = self.stop.borrow().as_ref().map(|(_, steps)| *steps);
        match stopped_at {
            None => self.suspend(task, TaskStatus::Ready(pause)),
            Some(steps) if self.steps.get() < steps + STOPPING_STEPS_MAX => self.count_step(),
            Some(_) => {
                self.steps.set(self.steps.get() - STOPPING_STEPS_MAX);
                resume_unwind(Box::new(()));
            }
        }
    }

    /// Lets other tasks run after a step, if the current task's node has any. Those tasks may share
    /// memory with the current task, whose accesses the model cannot see.
    pub(super) fn step_within_node(&self) {
        let Some(task) = self.current_task() else {
            return;
        };
        let node = self.with_task(task, |it| it.node);
        let is_neighbor = |it: &ModelTask| it.node == node && it.status != TaskStatus::Done;
        if self.count(is_neighbor) > 1 && !self.has_stopped() {
            self.with_task(task, |it| it.status = TaskStatus::Ready(Pause::Open));
            self.scheduler.switch(self, task);
        }
    }

    fn suspend(&self, task: u8, status: TaskStatus) {
        self.count_step();
        if self.steps.get() > STEPS_MAX {
            let (name, waits) = (
                self.with_task(task, |it| Rc::clone(&it.name)),
                self.blocked(),
            );
            self.fail(format!(
                "{name} is still running after {STEPS_MAX} steps{}{waits}; check what ends its loop, \
                 or use `Node::spawn_background` if the task need not end",
                if waits.is_empty() { "" } else { ", while " },
            ));
        }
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
        let has_stopped = self.has_stopped();
        for task in self.tasks.borrow_mut().iter_mut() {
            if task.status == TaskStatus::Blocked && (task.wake_flag.is_set() || has_stopped) {
                task.status = TaskStatus::Ready(Pause::Open);
            }
        }
    }

    /// Returns `true` if a task that must end has not ended yet.
    pub(super) fn has_foreground_task(&self) -> bool {
        self.count(|it| it.lifetime == Lifetime::Foreground && it.status != TaskStatus::Done) > 0
    }

    pub(super) fn count(&self, is_counted: impl Fn(&ModelTask) -> bool) -> usize {
        self.tasks
            .borrow()
            .iter()
            .filter(|it| is_counted(it))
            .count()
    }

    /// Describes what the blocked tasks wait for.
    fn blocked(&self) -> String {
        let (tasks, waits) = (self.tasks.borrow(), self.waits.borrow());
        let describe = |(index, task): (u8, &ModelTask)| {
            let lock = waits.awaited_by(index).last();
            let is_idle = task.lifetime == Lifetime::Background && lock.is_none();
            let cause = lock.map_or("a wakeup".into(), |lock| format!("`{lock}`"));
            (task.status == TaskStatus::Blocked && !is_idle)
                .then(|| format!("{} waits for {cause}", task.name))
        };
        let waits: Vec<_> = (0..).zip(tasks.iter()).filter_map(describe).collect();
        waits.join(", and ")
    }

    pub(super) fn with_task<R>(&self, task: u8, f: impl FnOnce(&mut ModelTask) -> R) -> R {
        f(&mut self.tasks.borrow_mut()[usize::from(task)])
    }

    /// Returns the running task, unless it is unwinding. No other task can run during a panic.
    fn current_task(&self) -> Option<u8> {
        (!std::thread::panicking()).then(|| self.scheduler.current())?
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
