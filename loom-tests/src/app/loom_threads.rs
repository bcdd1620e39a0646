//! The scheduler for scenarios that use loom's types. Each task is a loom thread.
//!
//! Before each step, a task updates one atomic that all tasks share, so loom treats all steps as
//! dependent and explores their orders. The search chooses only the faults.
//!
//! Loom has threads for only three tasks, and foreground tasks get them first. The *other* tasks run
//! on the current thread whenever those three must wait. That is one of the possible orders, so
//! a failure is real, and another task cannot hide a race between the three.
//!
//! Loom assumes that a repeated execution takes the same steps. If it does not, loom may resume a
//! parked thread. That thread then unwinds out of loom, and the execution's objects are leaked.

use core::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook, take_hook};
use std::rc::Rc;
use std::sync::Once;

use generator::{Gn, LocalGenerator};
use loom::model::Builder;
use loom::sync::atomic::{AtomicUsize, Ordering, fence};
use loom::thread::{self, JoinHandle, Thread};
use rm_core::testing::panic_text;
use rm_core::testing::quiet::take_panic_text;

use super::ModelStrategy;
use super::blind_spot;
use super::choice::Chooser;
use super::clock::Clock;
use super::coroutines::{Coroutine, Coroutines};
use super::execution::{
    Execution, Lifetime, ModelTask, STACK_WORDS, Scheduler, Setup, Stop, TaskPhase, TaskStatus,
};
use super::ids::TaskId;

/// Loom supports five threads, and the model itself uses two.
const THREADS_MAX: usize = loom::MAX_THREADS - 2;

/// Maximum number of steps under loom, whose vector clocks have 16 bits.
const LOOM_STEPS_MAX: usize = 2_000;

pub(super) const RANDOM: &str = if cfg!(tokio_unstable) {
    "the code makes random choices, as `select!` does without `biased;`, or a static keeps its \
     value between executions; reset each static at the start of the scenario"
} else {
    "the code makes random choices, as `select!` does without `biased;`, or a static keeps its \
     value between executions; reset each static at the start of the scenario; with \
     `--cfg tokio_unstable` in RUSTFLAGS, the choices of `select!` are the same in every run"
};
pub(super) const CRASHES: &str = "loom's threads cannot crash";
pub(super) const TOO_LARGE: &str =
    "loom's types allow only 3 tasks, spawned by the scenario, and 2,000 steps";

loom::thread_local! {
    /// The task that this loom thread runs.
    static TASK: Cell<Option<TaskId>> = Cell::new(None);
}

/// The owner of a parked loom thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Parked {
    /// The thread that runs the scenario and the final checks.
    Driver,
    Task(TaskId),
}

/// The payload with which a thread unwinds out of loom. Nothing else can end loom's search early.
enum Unwind {
    /// The caller needs no further executions.
    Finished,
    /// Loom cannot continue, for this reason.
    Stopped(Stop),
}

struct LoomThreads {
    steps: AtomicUsize,
    driver: Thread,
    parked: RefCell<BTreeMap<Parked, Thread>>,
    /// The tasks that have a thread.
    threaded: RefCell<Vec<TaskId>>,
    coroutines: Rc<Coroutines>,
    /// The stacks of the other tasks.
    stacks: RefCell<BTreeMap<TaskId, Coroutine>>,
}

impl Scheduler for LoomThreads {
    fn current(&self) -> Option<TaskId> {
        self.coroutines.current().or_else(|| TASK.with(Cell::get))
    }

    fn switch(&self, execution: &Execution, task: TaskId) {
        // The task has caught its own panics.
        drop(take_panic_text());

        if self.coroutines.current().is_some() {
            // Outside an `.await`, the task may hold a mutex on which the threads would block.
            if execution.with_task(task, |task| task.phase == TaskPhase::BetweenPolls) {
                self.coroutines.switch(execution, task);
            }
            return;
        }

        self.without_switching(|| self.update(execution));
        if execution.with_task(task, |task| task.status == TaskStatus::Blocked) {
            self.park(Parked::Task(task));
        }

        // AcqRel: each step happens after all earlier steps, as the acquisition of a lock happens
        // after its release.
        self.steps.fetch_add(1, Ordering::AcqRel);

        self.without_switching(|| {
            execution.settle();
            execution.inject_faults();
            self.update(execution);
        });

        while execution.with_task(task, |task| matches!(task.status, TaskStatus::Slow(_))) {
            self.park(Parked::Task(task));
            self.synchronize();
        }
    }

    fn synchronize(&self) {
        // Loom orders all such fences, and does not switch threads at a fence.
        fence(Ordering::SeqCst);
    }

    fn can_delay_polls(&self) -> bool {
        false
    }
}

impl LoomThreads {
    /// Runs `code` on the current loom thread alone, because it may poll tokio's runtime.
    fn without_switching(&self, code: impl FnOnce()) {
        loom::stop_exploring();

        // The other tasks move between threads, and loom does not see that a task wakes another.
        self.synchronize();
        code();
        self.synchronize();
        loom::explore();
    }

    /// Runs one execution, on the driver's thread.
    fn run(self: &Rc<Self>, execution: &Rc<Execution>) {
        execution.run_scenario();
        drop(take_panic_text());

        let threads = self.spawn_threads(execution);
        if !threads.is_empty() {
            self.park(Parked::Driver);
        }

        // All tasks have ended, so the order in which their threads exit does not matter.
        loom::stop_exploring();
        self.parked.take().values().for_each(Thread::unpark);
        threads.into_iter().for_each(|thread| drop(thread.join()));

        self.synchronize();
        execution.stop(Stop::Finished);
        self.end_other_tasks(execution);
        execution.run_final_checks();
        self.end_other_tasks(execution);
        self.coroutines.recycle(self.stacks.take().into_values());
    }

    /// Drops the futures of the tasks without a thread, which must happen within loom.
    fn end_other_tasks(&self, execution: &Execution) {
        execution.settle();
        while self.run_other_task(execution) {}
    }

    /// Runs a task without a thread up to its next `.await`. Returns `false` if none is ready.
    fn run_other_task(&self, execution: &Execution) -> bool {
        let can_run = |&task: &TaskId| {
            let is_dropped = execution.has_stopped() && execution.is_spawned(task);
            execution.is_ready(task) && !is_dropped && !self.threaded.borrow().contains(&task)
        };
        let Some(task) = execution.task_ids().find(can_run) else {
            return false;
        };

        if execution.is_spawned(task) {
            execution.give_turn(task);
        } else {
            let stack = self.stacks.borrow_mut().remove(&task);
            let mut stack = stack.unwrap_or_else(|| self.coroutines.start(task));
            if !self.coroutines.resume(task, &mut stack) {
                core::mem::forget(stack);
                resume_unwind(Box::new(Unwind::Stopped(Stop::ExceedsLoom(TOO_LARGE))));
            }
            drop(take_panic_text());
            self.stacks.borrow_mut().insert(task, stack);
        }
        execution.settle();
        true
    }

    fn spawn_threads(self: &Rc<Self>, execution: &Rc<Execution>) -> Vec<JoinHandle<()>> {
        let mut tasks: Vec<_> = execution.task_ids().collect();
        tasks.retain(|&task| !execution.is_spawned(task));
        tasks.sort_by_key(|&task| {
            execution.with_task(task, |task| task.lifetime != Lifetime::Foreground)
        });
        tasks.truncate(THREADS_MAX);
        tasks.sort_unstable();
        self.threaded.replace(tasks.clone());

        let spawn = |task| {
            let scheduler = Rc::clone(self);
            let execution = Rc::clone(execution);
            spawn_local(move || {
                TASK.with(|own| own.set(Some(task)));
                execution.run_task(task);
                scheduler.on_task_end(&execution, task);
            })
        };
        tasks.into_iter().map(spawn).collect()
    }

    /// Parks the thread of a finished task until all tasks have finished. Loom could not detect
    /// that it has resumed a thread that no longer exists.
    fn on_task_end(&self, execution: &Execution, task: TaskId) {
        self.without_switching(|| self.update(execution));

        if !self.any_thread(execution, |task| task.status != TaskStatus::Done) {
            self.parked.borrow_mut().remove(&Parked::Driver);
            self.driver.unpark();
        }

        self.park(Parked::Task(task));
    }

    fn any_thread(&self, execution: &Execution, condition: fn(&ModelTask) -> bool) -> bool {
        let threaded = self.threaded.borrow();
        threaded
            .iter()
            .any(|&task| execution.with_task(task, |task| condition(task)))
    }

    /// Records that loom cannot explore all orders, and ends an execution that is too long for it.
    fn check_limits(&self, execution: &Execution) {
        let is_too_long = execution.steps.get() > LOOM_STEPS_MAX;
        let has_other_tasks = execution.clock.alive_tasks() > 0
            || execution.task_count() > self.threaded.borrow().len();
        if is_too_long || has_other_tasks {
            execution.note_blind_spot(blind_spot::BEYOND_LOOM);
            if execution.setup.model.strategy == ModelStrategy::Exhaust {
                execution.stop(Stop::ExceedsLoom(TOO_LARGE));
            }
        }
        if is_too_long {
            execution.stop(Stop::Redundant);
        }
    }

    /// Runs the other tasks and advances the clock until a thread is ready, and unparks it.
    fn update(&self, execution: &Execution) {
        self.check_limits(execution);
        execution.settle();
        while !self.any_thread(execution, ModelTask::is_ready) && !execution.has_stopped() {
            if self.run_other_task(execution) {
                self.check_limits(execution);
                continue;
            }

            // A fault may wake a task, and then no time has to pass.
            execution.inject_faults();
            if execution.count(ModelTask::is_ready) == 0 {
                execution.on_stall();
            }
        }

        // A stop wakes every task.
        if execution.has_stopped() {
            execution.settle();
        }

        self.parked.borrow_mut().retain(|parked, thread| {
            let is_ready = match *parked {
                Parked::Driver => false,
                Parked::Task(task) => execution.with_task(task, |task| task.is_ready()),
            };
            if is_ready {
                thread.unpark();
            }
            !is_ready
        });
    }

    fn park(&self, parked: Parked) {
        self.parked.borrow_mut().insert(parked, thread::current());
        thread::park();

        // Unparking removes the entry. If it remains, loom has resumed the thread because this
        // execution took other steps than the one that it repeats.
        if self.parked.borrow().contains_key(&parked) {
            resume_unwind(Box::new(Unwind::Stopped(Stop::ExceedsLoom(RANDOM))));
        }
    }
}

/// A clock that stays entered until this value is dropped. The guard has its own stack, because
/// loom may leak the stacks of its threads.
struct EnteredClock(LocalGenerator<'static, (), ()>);

impl EnteredClock {
    fn new(clock: Rc<Clock>) -> Self {
        let mut guard = Gn::new_scoped_opt_local(STACK_WORDS, move |mut scope| {
            clock.enter(|| scope.yield_with(()));
        });
        guard.resume();
        Self(guard)
    }
}

impl Drop for EnteredClock {
    fn drop(&mut self) {
        self.0.resume();
    }
}

/// Explores all schedules with the faults of `chooser`, until `on_end` returns `false`. Fails if
/// loom itself has stopped the search.
pub(super) fn explore(
    setup: &Rc<Setup>,
    chooser: Chooser,
    preemptions: u8,
    on_end: impl Fn(&Execution) -> bool + 'static,
) -> Result<(), Stop> {
    let mut builder = builder();
    builder.preemption_bound = Some(preemptions.into());

    let setup = Rc::clone(setup);
    let coroutines = Rc::<Coroutines>::default();
    let entered = Rc::new(Cell::new(None));
    let own_entered = Rc::clone(&entered);
    let execute = Rc::new(move || {
        let threads = Rc::new(LoomThreads {
            steps: AtomicUsize::new(0),
            driver: thread::current(),
            parked: RefCell::default(),
            threaded: RefCell::default(),
            coroutines: Rc::clone(&coroutines),
            stacks: RefCell::default(),
        });

        // Only the end of its runtime drops a spawned task, so each execution has its own.
        let clock = Rc::new(Clock::new(0));
        own_entered.set(Some(EnteredClock::new(Rc::clone(&clock))));

        let scheduler: Rc<LoomThreads> = Rc::clone(&threads);
        let execution = Execution::start(&setup, &clock, scheduler, chooser.clone());
        threads.run(&execution);
        Execution::uninstall();
        own_entered.set(None);

        let continues = on_end(&execution);
        drop((execution, clock));
        if !continues {
            resume_unwind(Box::new(Unwind::Finished));
        }
    });

    let outcome = check(&builder, move || {
        let execute = Rc::clone(&execute);
        // The stack of loom's main thread is too small for application code.
        let _ = spawn_local(move || execute()).join();
    });
    entered.set(None);
    outcome
}

/// Runs `code` once on a loom thread, where loom's types work without exploring anything.
pub(super) fn host(code: impl FnOnce() + 'static) -> Result<(), Stop> {
    let mut builder = builder();
    builder.expect_explicit_explore = true;

    let code = Cell::new(Some(code));
    check(&builder, move || {
        let code = code.take().expect("loom explores nothing");
        spawn_local(move || {
            code();
            resume_unwind(Box::new(Unwind::Finished));
        });

        // While this thread can run, loom suspends a blocked task instead of panicking in it.
        loop {
            thread::yield_now();
        }
    })
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.max_branches = 30 * LOOM_STEPS_MAX;

    // Loom would report success when it reaches one of these limits.
    builder.max_duration = None;
    builder.max_permutations = None;
    builder
}

/// Runs a loom model whose closure is not `Send`.
fn check(builder: &Builder, model: impl Fn() + 'static) -> Result<(), Stop> {
    thread_local! {
        static MODEL: RefCell<Option<Rc<dyn Fn()>>> = const { RefCell::new(None) };
    }

    MODEL.set(Some(Rc::new(model)));
    let run = || MODEL.with_borrow(Clone::clone).expect("it was set above")();
    let outcome = catch_unwind(AssertUnwindSafe(|| builder.check(run)));
    MODEL.set(None);

    // If loom itself panicked, the execution's loom objects can no longer be dropped.
    core::mem::forget(Execution::uninstall());

    outcome.or_else(
        |panic| match panic.downcast::<Unwind>().map(|unwind| *unwind) {
            Ok(Unwind::Finished) => Ok(()),
            Ok(Unwind::Stopped(stop)) => Err(stop),
            Err(panic) => {
                let text = panic_text(&*panic);
                Err(stop_for_panic(text).unwrap_or_else(|| Stop::Failed(format!("loom: {text}"))))
            }
        },
    )
}

/// Makes a deadlock of loom's types print its trace. Loom reports it with a panic, after which
/// destructors panic too and abort the process.
pub(super) fn print_deadlocks() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let former = take_hook();
        set_hook(Box::new(move |info| {
            if panic_text(info.payload()).starts_with("deadlock; threads")
                && let Some(execution) = Execution::current()
            {
                execution.trace_stuck_tasks(|task| !task.has_ended());

                // An abort would discard the output that the test harness has captured.
                let trace = execution.trace.borrow();
                let _ = write!(std::io::stderr(), "deadlock on loom's types\n{trace}");
            }
            former(info);
        }));
    });
}

/// Returns the meaning of a panic with which loom rejects a scenario.
pub(super) fn stop_for_panic(text: &str) -> Option<Stop> {
    if text.contains("from outside a Loom model") {
        return Some(Stop::NeedsLoom);
    }
    (text.contains("Is the model fully deterministic?")).then_some(Stop::ExceedsLoom(RANDOM))
}

/// Spawns a loom thread with a large stack. Loom's builder requires a `Send` closure, so `work` is
/// passed through a variable of the system thread.
fn spawn_local(work: impl FnOnce() + 'static) -> JoinHandle<()> {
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
