//! One execution of a model: its tasks, its simulated server and its clock.
//!
//! **Steps.** Each task is a loom thread. Before each step, the task updates one atomic that all
//! tasks share, so loom treats all steps as dependent and explores their orders. The step itself is
//! atomic, and its messages are delivered before the next step. Races inside the library are covered
//! by the library's own models.
//!
//! **Time.** The clock advances to the next timer when all tasks are blocked, or when the search
//! injects an event. If no timer unblocks a task, the tasks are deadlocked.
//!
//! **Failures.** After a failure, all tasks are woken and dropped, so that loom's threads end
//! normally. No `RefCell` is borrowed while loom switches threads.

use core::cell::{Cell, RefCell};
use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use std::collections::BTreeMap;
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

use loom::sync::atomic::AtomicUsize;
use loom::thread::{self, JoinHandle, Thread};
use rm_core::id::ResourceKey;
use rm_core::monitor::{Monitor, Operation};
use rm_core::runtime::Domain;
use rm_core::testing::trial::Deployment;

use super::trace::{CallSite, StepTrace};
use super::{Failure, Model};

/// Maximum number of tasks in a model. Loom supports five threads, and the model itself uses two.
pub const TASKS_MAX: usize = loom::MAX_THREADS - 2;

/// Maximum number of steps in one execution. Exceeding it indicates an endless loop.
pub const STEPS_MAX: usize = 1_000;

/// Maximum number of timers to fire before blocked tasks are reported as deadlocked. A blocked lock
/// transaction sends deadlock probes forever, so its timers never run out.
const STALL_TIMERS_MAX: usize = 1_000;

/// Maximum number of timers that an injected delay fires.
const DELAY_TIMERS_MAX: usize = 80;

/// The stack size of a loom thread, in machine words.
const STACK_WORDS: usize = 1 << 16;

pub(super) type TaskFuture = Pin<Box<dyn Future<Output = Result<(), Box<dyn Error>>>>>;

/// An event, and the number of the step that it precedes.
pub(super) type Injection = (InjectedEvent, usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum InjectedEvent {
    /// The running tasks are delayed until a blocked task's timer fires.
    Delay,
    /// The lease of the node with this index expires.
    LeaseLoss(usize),
}

loom::thread_local! {
    /// The index of the task that this loom thread runs.
    static TASK: Cell<Option<usize>> = Cell::new(None);
}

pub(super) struct Execution {
    pub(super) deployment: RefCell<Deployment>,
    pub(super) final_checks: RefCell<Vec<Box<dyn FnOnce()>>>,
    nodes: RefCell<Vec<(String, Domain)>>,
    tasks: RefCell<Vec<ModelTask>>,
    steps: AtomicUsize,
    local_locks: Cell<usize>,
    loses_leases: bool,
    injection: Option<Injection>,
    possible: RefCell<Vec<Injection>>,
    trace: RefCell<StepTrace>,
    failure: RefCell<Option<String>>,
}

#[derive(Default)]
struct ModelTask {
    node: String,
    name: String,
    future: Option<TaskFuture>,
    status: ModelTaskStatus,
    wake_flag: Arc<WakeFlag>,
    /// The call site of the next operation on each lock. The key `None` applies to all locks.
    sites: BTreeMap<Option<ResourceKey>, CallSite>,
    /// The lock of the task's undecided request.
    requested: Option<String>,
    error: Option<String>,
}

#[derive(Default)]
enum ModelTaskStatus {
    #[default]
    Runnable,
    Blocked(Thread),
    Done,
}

// Relaxed ordering suffices because all loom threads run on one system thread.
#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Execution {
    pub(super) fn new(model: &Model, injection: Option<Injection>) -> Self {
        Self {
            deployment: RefCell::new(Deployment::new(&model.types)),
            final_checks: RefCell::default(),
            nodes: RefCell::default(),
            tasks: RefCell::default(),
            steps: AtomicUsize::new(0),
            local_locks: Cell::new(0),
            loses_leases: model.loses_leases,
            injection,
            possible: RefCell::default(),
            trace: RefCell::default(),
            failure: RefCell::default(),
        }
    }

    /// Returns the domain of the node called `name`, and connects that node if it is new.
    pub(super) fn node(&self, name: &str) -> Domain {
        let mut nodes = self.nodes.borrow_mut();
        if let Some((_, domain)) = nodes.iter().find(|(known, _)| known == name) {
            return domain.clone();
        }
        let domain = self.deployment.borrow_mut().connect(name);
        nodes.push((name.into(), domain.clone()));
        domain
    }

    #[track_caller]
    pub(super) fn add_task(&self, node: &str, future: TaskFuture) {
        assert!(
            current_task().is_none(),
            "a task cannot spawn tasks; spawn them in the scenario"
        );
        let mut tasks = self.tasks.borrow_mut();
        assert!(
            tasks.len() < TASKS_MAX,
            "a model can have at most {TASKS_MAX} tasks"
        );
        let name = match tasks.iter().filter(|task| task.node == node).count() {
            0 => node.into(),
            earlier => format!("{node}#{}", earlier + 1),
        };
        tasks.push(ModelTask {
            node: node.into(),
            name,
            future: Some(future),
            ..ModelTask::default()
        });
    }

    /// Runs the scenario, its tasks and its final checks.
    pub(super) fn run(self: &Rc<Self>, scenario: impl FnOnce()) -> Result<(), Failure> {
        self.catch("the scenario", scenario);
        let count = self.tasks.borrow().len();
        let spawn = |task| {
            let (this, driver) = (Rc::clone(self), thread::current());
            spawn_local(move || this.run_task(task, &driver))
        };
        let threads: Vec<_> = (0..count).map(spawn).collect();
        if threads.is_empty() {
            self.fail("the scenario has no tasks; add them with `Node::spawn`".into());
        } else {
            // Waiting for each task separately would add schedules.
            thread::park();
        }
        threads.into_iter().for_each(|thread| drop(thread.join()));
        for check in self.final_checks.take() {
            if !self.has_failed() {
                self.catch("the final check", check);
            }
        }
        self.failure
            .take()
            .map_or(Ok(()), |message| Err(self.failure(message)))
    }

    fn run_task(&self, task: usize, driver: &Thread) {
        TASK.with(|own| own.set(Some(task)));
        let (name, future, flag) = self.with_task(task, |it| {
            (it.name.clone(), it.future.take(), Arc::clone(&it.wake_flag))
        });
        self.catch(&name, || {
            let mut future = future.expect("a task runs only once");
            let waker = Waker::from(Arc::clone(&flag));
            while !self.has_failed() {
                flag.0.store(false, Ordering::Relaxed);
                match future.as_mut().poll(&mut Context::from_waker(&waker)) {
                    Poll::Pending => self.wait(task, &flag),
                    Poll::Ready(Ok(())) => break,
                    Poll::Ready(Err(error)) => {
                        self.record(format!("returns an error: {error}"), None);
                        self.with_task(task, |it| it.error = Some(error.to_string()));
                        break;
                    }
                }
            }
        });
        self.suspend(task, ModelTaskStatus::Done);
        if self.count(|status| !matches!(status, ModelTaskStatus::Done)) == 0 {
            driver.unpark();
        }
    }

    /// Blocks a pending task until it is woken.
    fn wait(&self, task: usize, flag: &WakeFlag) {
        let has_yielded = flag.0.load(Ordering::Relaxed);
        self.settle();
        if !flag.0.load(Ordering::Relaxed) {
            if let Some(lock) = self.with_task(task, |it| it.requested.clone()) {
                self.trace_task(|trace, name| trace.outcome(name, &lock, format_args!("waits")));
            }
            self.suspend(task, ModelTaskStatus::Blocked(thread::current()));
            if self.with_task(task, |it| matches!(it.status, ModelTaskStatus::Blocked(_))) {
                thread::park();
            }
        } else if !has_yielded {
            // The server answered immediately, which belongs to the step of the request.
            return;
        }
        self.step();
    }

    /// Marks a task as blocked or done. If no task can run then, advances the clock.
    fn suspend(&self, task: usize, status: ModelTaskStatus) {
        self.with_task(task, |it| it.status = status);
        self.settle();
        let is_stalled = self.count(|status| matches!(status, ModelTaskStatus::Runnable)) == 0;
        if is_stalled && self.blocked() > 0 && !self.advance_clock(STALL_TIMERS_MAX) {
            let describe = |task: &ModelTask| {
                let cause = task.requested.as_deref().unwrap_or("a wakeup");
                matches!(task.status, ModelTaskStatus::Blocked(_))
                    .then(|| format!("{} waits for {cause}", task.name))
            };
            let waits: Vec<_> = self.tasks.borrow().iter().filter_map(describe).collect();
            self.fail(format!("deadlock: {}", waits.join(", and ")));
            self.settle();
        }
    }

    /// Lets loom switch tasks, and injects the event that is due before the current task's step.
    pub(super) fn step(&self) {
        if current_task().is_none() || std::thread::panicking() {
            return;
        }
        self.settle();
        // AcqRel: each step happens after all earlier steps, as the acquisition of a lock happens
        // after its release.
        let step = self.steps.fetch_add(1, Ordering::AcqRel);
        if step >= STEPS_MAX {
            self.fail(format!("the tasks are still running after {STEPS_MAX} steps; a loop that polls must call `Node::sleep`"));
            resume_unwind(Box::new(()));
        }
        self.settle();
        self.deployment.borrow().tick();
        match self.injection {
            Some((event, due)) if due == step && !self.has_failed() => self.inject(event),
            Some(_) => {}
            None => self.find_possible_events(step),
        }
    }

    fn find_possible_events(&self, step: usize) {
        let mut possible = self.possible.borrow_mut();
        if self.blocked() > 0 && self.deployment.borrow().has_timer() {
            possible.push((InjectedEvent::Delay, step));
        }
        for (node, (_, domain)) in self.nodes.borrow().iter().enumerate() {
            if self.loses_leases && domain.totals().holds > 0 {
                possible.push((InjectedEvent::LeaseLoss(node), step));
            }
        }
    }

    fn inject(&self, event: InjectedEvent) {
        match event {
            InjectedEvent::Delay => {
                self.advance_clock(DELAY_TIMERS_MAX);
            }
            InjectedEvent::LeaseLoss(node) => {
                let action = format!("the lease of {} expires", self.nodes.borrow()[node].0);
                self.trace.borrow_mut().push("*", action, None);
                self.deployment.borrow_mut().expire_lease(node);
                self.settle();
            }
        }
    }

    /// Fires timers until a blocked task is woken. Returns `false` if none is woken.
    fn advance_clock(&self, timers_max: usize) -> bool {
        let (blocked, start) = (self.blocked(), self.deployment.borrow().now());
        let has_woken = (0..timers_max).any(|_| {
            self.deployment.borrow_mut().fire_timer();
            self.settle();
            self.blocked() < blocked
        });
        if has_woken {
            let seconds = self.deployment.borrow().now().since(start).as_secs_f64();
            self.trace
                .borrow_mut()
                .push("*", format!("{seconds:.3} s pass"), None);
        }
        has_woken
    }

    /// Delivers all messages, and unblocks the tasks that were woken.
    fn settle(&self) {
        self.deployment.borrow_mut().settle();
        for (index, task) in self.tasks.borrow_mut().iter_mut().enumerate() {
            if let ModelTaskStatus::Blocked(thread) = &task.status
                && (task.wake_flag.0.load(Ordering::Relaxed) || self.has_failed())
            {
                if current_task() != Some(index) {
                    thread.unpark();
                }
                task.status = ModelTaskStatus::Runnable;
            }
        }
    }

    fn blocked(&self) -> usize {
        self.count(|status| matches!(status, ModelTaskStatus::Blocked(_)))
    }

    fn count(&self, is_counted: fn(&ModelTaskStatus) -> bool) -> usize {
        self.tasks
            .borrow()
            .iter()
            .filter(|task| is_counted(&task.status))
            .count()
    }

    fn with_task<R>(&self, task: usize, f: impl FnOnce(&mut ModelTask) -> R) -> R {
        f(&mut self.tasks.borrow_mut()[task])
    }

    /// Adds an action of the current task to the trace.
    pub(super) fn record(&self, action: String, site: Option<CallSite>) {
        self.trace_task(|trace, name| trace.push(name, action, site));
    }

    /// Calls `f` with the trace and the current task's name, unless the execution has failed.
    fn trace_task(&self, f: impl FnOnce(&mut StepTrace, &str)) {
        if let Some(task) = current_task()
            && !self.has_failed()
            && !std::thread::panicking()
        {
            self.with_task(task, |it| f(&mut self.trace.borrow_mut(), &it.name));
        }
    }

    /// Runs application code, and records its panic as the failure.
    fn catch(&self, actor: &str, code: impl FnOnce()) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(code)) {
            self.fail(format!(
                "{actor} panicked: {}",
                rm_core::testing::panic_text(&*panic)
            ));
        }
    }

    fn fail(&self, message: String) {
        self.failure.borrow_mut().get_or_insert(message);
    }

    fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    pub(super) fn failure(&self, message: String) -> Failure {
        Failure {
            message,
            trace: self.trace.borrow().to_string(),
        }
    }

    pub(super) fn possible_injections(&self) -> Vec<Injection> {
        self.possible.take()
    }

    /// Returns each task's name, and its error if it returned one.
    pub(super) fn task_errors(&self) -> impl Iterator<Item = (String, Option<String>)> {
        self.tasks
            .take()
            .into_iter()
            .map(|task| (task.name, task.error))
    }
}

impl Monitor for Execution {
    fn on_call(&self, lock: Option<&ResourceKey>, site: CallSite) {
        if let Some(task) = current_task() {
            self.with_task(task, |it| it.sites.insert(lock.cloned(), site));
        }
    }

    fn before(&self, key: &ResourceKey, operation: Operation<'_>) {
        // Loom is not available if its own panic drops a guard.
        if std::thread::panicking() {
            return;
        }
        let Some(task) = current_task() else {
            return;
        };
        self.step();
        let lock = format!("`{key}`");
        let site = self.with_task(task, |it| match operation {
            Operation::Acquire(_) | Operation::Convert(_) => {
                it.requested = Some(lock.clone());
                it.sites
                    .remove(&Some(key.clone()))
                    .or(it.sites.get(&None).copied())
            }
            Operation::Release => None,
            Operation::Check
            | Operation::Downgrade
            | Operation::ReadValue
            | Operation::WriteValue => it.sites.remove(&Some(key.clone())),
        });
        let action = match operation {
            Operation::Acquire(mode) => format!("requests {lock} ({mode})"),
            Operation::Convert(mode) => format!("converts {lock} to {mode}"),
            Operation::Downgrade => format!("downgrades {lock}"),
            Operation::Check => format!("checks its guard of {lock}"),
            Operation::ReadValue => format!("reads the value of {lock}"),
            Operation::WriteValue => format!("writes the value of {lock}"),
            Operation::Release => format!("releases {lock}"),
        };
        self.trace_task(|trace, name| {
            trace.push(name, action, site);
            trace.expect_outcome(lock);
        });
    }

    fn after(&self, key: &ResourceKey, outcome: fmt::Arguments<'_>) {
        let lock = format!("`{key}`");
        self.trace_task(|trace, name| trace.outcome(name, &lock, outcome));
        if let Some(task) = current_task() {
            self.with_task(task, |it| {
                it.requested.take_if(|requested| *requested == lock)
            });
        }
    }

    fn local_lock(&self) -> (Domain, String) {
        self.local_locks.set(self.local_locks.get() + 1);
        (
            self.deployment.borrow().server().clone(),
            format!("local lock {}", self.local_locks.get()),
        )
    }
}

impl fmt::Debug for Execution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Execution").finish_non_exhaustive()
    }
}

fn current_task() -> Option<usize> {
    TASK.with(Cell::get)
}

/// Spawns a loom thread with a large stack. Loom's builder requires a `Send` closure, so `work` is
/// passed through a variable of the system thread.
pub(super) fn spawn_local(work: impl FnOnce() + 'static) -> JoinHandle<()> {
    thread_local! {
        static NEXT_KEY: Cell<u64> = const { Cell::new(0) };
        static WORK: RefCell<BTreeMap<u64, Box<dyn FnOnce()>>> = RefCell::default();
    }
    let key = NEXT_KEY.replace(NEXT_KEY.get() + 1);
    WORK.with_borrow_mut(|all| all.insert(key, Box::new(work)));
    let run = move || {
        WORK.with_borrow_mut(|all| all.remove(&key))
            .expect("it was inserted above")()
    };
    thread::Builder::new()
        .stack_size(STACK_WORDS)
        .spawn(run)
        .expect("loom threads always start")
}
