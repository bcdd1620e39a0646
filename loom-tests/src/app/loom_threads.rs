//! The scheduler for scenarios that use loom's types. Each task is a loom thread.
//!
//! Before each step, a task updates one atomic that all tasks share, so loom treats all steps as
//! dependent and explores their orders. The search chooses only the faults.
//!
//! Loom assumes that a repeated execution takes the same steps. If it does not, loom may resume a
//! parked thread. That thread then unwinds out of loom, and the execution's objects are leaked.

use core::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;

use loom::model::Builder;
use loom::sync::atomic::{AtomicUsize, Ordering};
use loom::thread::{self, JoinHandle, Thread};
use rm_core::testing::panic_text;
use rm_core::testing::quiet::take_panic_text;

use super::choice::Chooser;
use super::clock::Clock;
use super::execution::{Execution, STACK_WORDS, Scheduler, Setup, Stop, TaskStatus};

/// Loom supports five threads, and the model itself uses two.
const THREADS_MAX: usize = loom::MAX_THREADS - 2;

/// Maximum number of steps under loom, whose vector clocks have 16 bits.
const LOOM_STEPS_MAX: usize = 2_000;

pub(super) const RANDOM: &str = if cfg!(tokio_unstable) {
    "the code makes random choices, as `select!` does without `biased;`"
} else {
    "the code makes random choices, as `select!` does without `biased;`; with `--cfg tokio_unstable` \
     in RUSTFLAGS, the choices of `select!` are the same in every run"
};
pub(super) const CRASHES: &str = "loom's threads cannot crash";
const TOO_LARGE: &str = "loom's types allow only 3 tasks, spawned by the scenario, and 2,000 steps";

loom::thread_local! {
    /// The index of the task that this loom thread runs.
    static TASK: Cell<Option<u8>> = Cell::new(None);
}

struct LoomThreads {
    steps: AtomicUsize,
    driver: Thread,
    /// The parked threads, with their tasks. `None` is the driver.
    parked: RefCell<BTreeMap<Option<u8>, Thread>>,
    count: Cell<usize>,
}

impl Scheduler for LoomThreads {
    fn current(&self) -> Option<u8> {
        TASK.with(Cell::get)
    }

    fn switch(&self, execution: &Execution, task: u8) {
        // The task has caught its own panics.
        drop(take_panic_text());
        self.update(execution);
        if execution.with_task(task, |it| it.status == TaskStatus::Blocked) {
            self.park(Some(task));
        }
        // AcqRel: each step happens after all earlier steps, as the acquisition of a lock happens
        // after its release.
        self.steps.fetch_add(1, Ordering::AcqRel);
        execution.settle();
        execution.inject_faults();
        self.update(execution);
    }
}

impl LoomThreads {
    fn run(self: &Rc<Self>, execution: &Rc<Execution>) {
        execution.run_scenario();
        drop(take_panic_text());
        self.count.set(execution.count(|_| true));
        if self.count.get() > THREADS_MAX {
            execution.stop(Stop::ExceedsLoom(TOO_LARGE));
            self.count.set(0);
        }
        let spawn = |task| {
            let (this, execution) = (Rc::clone(self), Rc::clone(execution));
            spawn_local(move || {
                TASK.with(|own| own.set(Some(task)));
                execution.run_task(task);
                this.on_task_end(&execution, task);
            })
        };
        let threads: Vec<_> = (0..self.count.get() as u8).map(spawn).collect();
        if !threads.is_empty() {
            self.park(None);
        }
        loom::stop_exploring();
        self.parked.take().values().for_each(Thread::unpark);
        threads.into_iter().for_each(|thread| drop(thread.join()));
        execution.stop(Stop::Finished);
        execution.run_final_checks();
        // The futures of tasks without a thread must be dropped within loom.
        for task in self.count.get()..execution.count(|_| true) {
            execution.run_task(task as u8);
        }
    }

    /// Parks the thread of a finished task until all tasks have finished. Loom could not detect
    /// that it has resumed a thread that no longer exists.
    fn on_task_end(&self, execution: &Execution, task: u8) {
        self.update(execution);
        if execution.count(|it| it.status == TaskStatus::Done) == self.count.get() {
            self.parked.borrow_mut().remove(&None);
            self.driver.unpark();
        }
        self.park(Some(task));
    }

    /// Advances the clock if no task is ready, and unparks the tasks that are.
    fn update(&self, execution: &Execution) {
        if execution.clock.alive_tasks() > 0 {
            execution.stop(Stop::ExceedsLoom(TOO_LARGE));
        }
        if execution.count(|_| true) > self.count.get() || execution.steps.get() > LOOM_STEPS_MAX {
            execution.stop(Stop::ExceedsLoom(TOO_LARGE));
        }
        let is_ready = |status| matches!(status, TaskStatus::Ready(_));
        execution.settle();
        if execution.count(|it| is_ready(it.status)) == 0 && !execution.has_stopped() {
            execution.inject_faults();
            if execution.count(|it| is_ready(it.status)) == 0 {
                execution.on_stall();
            }
        }
        self.parked.borrow_mut().retain(|task, thread| {
            let is_ready = task.is_some_and(|it| execution.with_task(it, |it| is_ready(it.status)));
            if is_ready {
                thread.unpark();
            }
            !is_ready
        });
    }

    fn park(&self, task: Option<u8>) {
        self.parked.borrow_mut().insert(task, thread::current());
        thread::park();
        if self.parked.borrow().contains_key(&task) {
            resume_unwind(Box::new(Some(Stop::ExceedsLoom(RANDOM))));
        }
    }
}

/// Explores all schedules with the faults of `chooser`, until `on_end` returns `false`. Fails if
/// loom itself has stopped the search.
pub(super) fn explore(
    setup: &Rc<Setup>,
    (chooser, preemptions): (Chooser, u8),
    on_end: impl Fn(&Execution) -> bool + 'static,
) -> Result<(), Stop> {
    let mut builder = builder();
    builder.preemption_bound = Some(preemptions.into());
    let (setup, clock) = (Rc::clone(setup), Rc::new(Clock::new(0)));
    let own_clock = Rc::clone(&clock);
    let execute = Rc::new(move || {
        let threads = Rc::new(LoomThreads {
            steps: AtomicUsize::new(0),
            driver: thread::current(),
            parked: RefCell::default(),
            count: Cell::new(0),
        });
        let scheduler: Rc<LoomThreads> = Rc::clone(&threads);
        let execution = Execution::start(&setup, &own_clock, scheduler, chooser.clone());
        threads.run(&execution);
        Execution::uninstall();
        if !on_end(&execution) {
            // Unwinding is the only way to stop loom's search.
            resume_unwind(Box::new(None::<Stop>));
        }
    });
    clock.enter(|| {
        check(&builder, move || {
            let execute = Rc::clone(&execute);
            // The stack of loom's main thread is too small for application code.
            let _ = spawn_local(move || execute()).join();
        })
    })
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
            resume_unwind(Box::new(None::<Stop>));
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
    (builder.max_duration, builder.max_permutations) = (None, None);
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
    outcome.or_else(|panic| match panic.downcast::<Option<Stop>>() {
        Ok(stop) => stop.map_or(Ok(()), Err),
        Err(panic) => {
            let text = panic_text(&*panic);
            Err(stop_for_panic(text).unwrap_or_else(|| Stop::Failed(format!("loom: {text}"))))
        }
    })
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
