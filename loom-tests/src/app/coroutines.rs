//! The default scheduler, which runs each task on its own stack and lets the search order the steps.

use core::cell::{Cell, RefCell};
use std::rc::Rc;

use generator::{Generator, Gn};
use rm_core::testing::quiet::take_panic_text;

use super::choice::{Choice, Chooser, Openness};
use super::clock::Clock;
use super::execution::{
    Activity, Execution, Pause, STACK_WORDS, Scheduler, Setup, Stop, TaskStatus,
};
use super::ids::TaskId;

/// Number of consecutive steps after which a task lets the others run, without a preemption.
const SLICE: usize = 256;

/// The part of its slice that a task uses up by yielding.
const YIELD_STEPS: usize = 16;

/// Maximum number of spurious wakeups before time passes. See [`Driver::on_stall`].
const SPURIOUS_WAKEUPS_MAX: usize = 8;

pub(super) type Coroutine = Generator<'static, (), ()>;

/// The scheduler of one search. It keeps the stacks from one execution to the next.
#[derive(Default)]
pub(super) struct Coroutines {
    running: Cell<Option<TaskId>>,
    /// The stack of each task of the current execution. A spawned or running task has none.
    stacks: RefCell<Vec<Option<Coroutine>>>,
    unused: RefCell<Vec<Coroutine>>,
}

impl Scheduler for Coroutines {
    fn current(&self) -> Option<TaskId> {
        self.running.get()
    }

    fn switch(&self, _: &Execution, _: TaskId) {
        self.running.set(None);
        #[expect(deprecated, reason = "the scoped API cannot yield from a nested call")]
        generator::yield_with(());
    }

    fn resume_nested(&self, task: TaskId) {
        let outer = self.running.get();
        self.resume_own(task);
        self.running.set(outer);
    }

    fn can_resume(&self, task: TaskId) -> bool {
        matches!(self.stacks.borrow().get(task.index()), Some(Some(stack)) if !stack.is_done())
    }

    fn can_delay_polls(&self) -> bool {
        true
    }
}

impl Coroutines {
    /// Returns a coroutine that runs `task`.
    pub(super) fn start(&self, task: TaskId) -> Coroutine {
        let run = move || Execution::current().expect("it is running").run_task(task);
        let Some(mut coroutine) = self.unused.borrow_mut().pop() else {
            return Gn::new_opt(STACK_WORDS, run);
        };
        coroutine.init_code(run);
        coroutine
    }

    /// Runs `task` up to its next pause. Returns `false` if it blocks on a type of loom instead.
    pub(super) fn resume(&self, task: TaskId, coroutine: &mut Coroutine) -> bool {
        self.running.set(Some(task));
        coroutine.resume();

        // Only loom suspends a coroutine without calling `switch`.
        self.running.take().is_none() || coroutine.is_done()
    }

    /// Like [`resume`](Self::resume), for a task whose stack this scheduler owns.
    fn resume_own(&self, task: TaskId) -> bool {
        let stack = self.stacks.borrow_mut()[task.index()].take();
        let mut stack = stack.expect("a paused task has a stack");
        let has_paused = self.resume(task, &mut stack);
        self.stacks.borrow_mut()[task.index()] = Some(stack);
        has_paused
    }

    /// Keeps the stacks of finished coroutines for the next execution.
    pub(super) fn recycle(&self, coroutines: impl Iterator<Item = Coroutine>) {
        self.unused.borrow_mut().extend(coroutines);
    }

    /// Runs one execution.
    pub(super) fn execute(self: &Rc<Self>, setup: &Rc<Setup>, chooser: Chooser) -> Rc<Execution> {
        let (scheduler, clock): (Rc<Self>, _) =
            (Rc::clone(self), Rc::new(Clock::new(chooser.seed)));
        let execution = Execution::start(setup, &clock, scheduler, chooser);
        let mut driver = Driver {
            execution: &execution,
            scheduler: self,
            queue: Vec::new(),
            slice: None,
            spurious_wakeups: 0,
        };
        driver.run_code(|| execution.run_scenario());
        driver.run_tasks();
        if driver.finish() {
            self.recycle(self.stacks.take().into_iter().flatten());
        } else {
            // Neither the suspended tasks nor the checks can drop their loom objects.
            core::mem::forget((self.stacks.take(), Rc::clone(&execution)));
        }
        Execution::uninstall();
        execution
    }
}

/// The scheduling state of one execution.
struct Driver<'a> {
    execution: &'a Execution,
    scheduler: &'a Coroutines,
    /// The tasks, starting with the one that ran least recently.
    queue: Vec<TaskId>,
    /// The task that ran last and can continue, and the steps that it has taken in a row.
    slice: Option<(TaskId, usize)>,
    spurious_wakeups: usize,
}

impl Driver<'_> {
    fn run_tasks(&mut self) {
        let execution = self.execution;
        let mut background_steps = 0..SLICE;
        execution.settle();
        while !execution.has_stopped() && !std::thread::panicking() {
            let preempted = execution.take_preempted();
            execution.chooser.borrow_mut().openness = self.openness(preempted);
            execution.inject_faults();
            execution.delay_requests();
            self.start_new_tasks();
            let is_ending = !execution.must_continue() && !execution.is_disrupted();
            if is_ending && background_steps.next().is_none() {
                execution.finish(Activity::Ongoing);
            }
            if execution.has_stopped() {
                return;
            }
            match self.choose_task(preempted) {
                Some(task) => self.take_turn(task),
                None => self.on_stall(),
            }
        }
    }

    /// Returns the deviations that the search needs before the next turn. They are restricted only
    /// if the task that ran last continues a compound operation by default.
    fn openness(&self, preempted: Option<TaskId>) -> Openness {
        let Some((task, _)) = self.slice.filter(|&(_, steps)| steps < SLICE) else {
            return Openness::Open;
        };

        let openness = self.execution.openness_of(task);
        let continues = || preempted.is_none() && self.ready_tasks().last() == Some(&task);
        match openness != Openness::Open && continues() {
            true => openness,
            false => Openness::Open,
        }
    }

    fn start_new_tasks(&mut self) {
        for task in self.execution.task_ids().skip(self.queue.len()) {
            let start = || self.scheduler.start(task);
            self.scheduler
                .stacks
                .borrow_mut()
                .push((!self.execution.is_spawned(task)).then(start));
            self.queue.push(task);
        }
    }

    /// Returns the tasks that can run, starting with the one that ran least recently.
    fn ready_tasks(&self) -> Vec<TaskId> {
        let tasks = self.execution.tasks.borrow();
        let is_node_open = |node| {
            let mut same_node = tasks.iter().filter(|task| task.node == node);
            same_node.all(|task| task.pause() != Some(Pause::Exclusive))
        };
        let can_run = |task: &TaskId| {
            let task = &tasks[task.index()];
            task.is_ready() && (task.pause() == Some(Pause::Exclusive) || is_node_open(task.node))
        };

        // The later of two unfinished polls must end first.
        let is_within_poll = |task: &&TaskId| {
            tasks[task.index()]
                .pause()
                .is_some_and(Pause::is_within_poll)
        };
        if let Some(&later) = self.queue.iter().filter(is_within_poll).nth(1) {
            return Vec::from_iter(tasks[later.index()].is_ready().then_some(later));
        }
        self.queue.iter().copied().filter(can_run).collect()
    }

    fn choose_task(&mut self, preempted: Option<TaskId>) -> Option<TaskId> {
        let (mut ready, mut chooser) = (self.ready_tasks(), self.execution.chooser.borrow_mut());

        // A local step has paid for its preemption. Tokio may already have run a spawned task.
        if let Some(preempted) = preempted {
            self.slice = None;
            if ready.len() > 1 && self.execution.clock.alive_tasks() == 0 {
                ready.retain(|&task| task != preempted);
            }
        }
        if ready.is_empty() {
            return None;
        }

        // Leaving a task that has become slow is no preemption.
        self.slice
            .take_if(|(task, _)| !self.execution.with_task(*task, |task| task.is_ready()));
        let switch = match self.slice {
            None => Choice::Switch,
            Some((_, steps)) if steps < SLICE => {
                // The task that ran last is the default.
                ready.rotate_right(1);
                Choice::Preempt
            }
            Some((task, _)) => {
                chooser.demote(task);
                self.slice = None;
                Choice::Preempt
            }
        };
        Some(chooser.schedule(&ready, switch))
    }

    fn take_turn(&mut self, task: TaskId) {
        self.queue.retain(|&other| other != task);
        self.queue.push(task);

        let (execution, mut steps) = (self.execution, 1);
        let status = || execution.with_task(task, |task| task.status);
        execution.on_behalf_of(task, || {
            self.resume(task);
            if status() == TaskStatus::Blocked {
                steps = YIELD_STEPS;
            }
            execution.settle();
        });

        let earlier = match self.slice {
            Some((last, steps)) if last == task => steps,
            Some(_) | None => 0,
        };
        self.slice = matches!(status(), TaskStatus::Ready(_)).then_some((task, earlier + steps));
        if self.slice.is_some() {
            execution.count_busy_steps(steps);
        }

        // New tasks go before the current one.
        let known = self.queue.len();
        self.start_new_tasks();
        self.queue[known - 1..].rotate_left(1);
    }

    /// Within an async test, `yield_now` hands its waker to the test's runtime, which cannot run.
    /// Only a spurious wakeup lets such a task continue.
    fn on_stall(&mut self) {
        if self.execution.clock.is_nested() && self.spurious_wakeups < SPURIOUS_WAKEUPS_MAX {
            self.spurious_wakeups += 1;
            self.execution.wake_spuriously();
            for task in self.ready_tasks() {
                self.take_turn(task);
                if self
                    .execution
                    .with_task(task, |task| task.status != TaskStatus::Blocked)
                {
                    // The task has made progress, so the search chooses again.
                    self.spurious_wakeups = 0;
                    return;
                }
            }
            self.slice = None;
        } else {
            self.spurious_wakeups = 0;
            self.execution.on_stall();
        }
    }

    fn resume(&mut self, task: TaskId) {
        if self.execution.is_spawned(task) {
            return self.execution.give_turn(task);
        }
        self.run_code(|| {
            if !self.scheduler.resume_own(task) {
                self.execution.stop(Stop::BlocksInLoom);
            }
        });
    }

    fn run_code(&self, code: impl FnOnce()) {
        // Only a panic after `code` comes from a spawned task.
        self.execution.clock.run(|| {
            code();
            drop(take_panic_text());
        });
        self.execution.check_spawned_panic();
    }

    /// Ends the tasks of a stopped execution, and runs the final checks. Returns `false` if that is
    /// impossible.
    fn finish(&mut self) -> bool {
        let execution = self.execution;
        if !self.drop_tasks() {
            return false;
        }
        self.run_code(|| execution.run_final_checks());

        // The destructors of a crashed node can no longer affect the verdict.
        for task in execution.tasks.borrow_mut().iter_mut() {
            if task.status == TaskStatus::Crashed {
                task.status = TaskStatus::Ready(Pause::Open);
            }
        }
        self.drop_tasks()
    }

    /// Ends the tasks that have stacks and have not crashed. Returns `false` if that is impossible.
    fn drop_tasks(&mut self) -> bool {
        // A panic persists here if a destructor has deadlocked during it.
        while self.execution.outcome() != Stop::BlocksInLoom && !std::thread::panicking() {
            self.start_new_tasks();
            self.execution.settle();
            let has_stack = |&task: &TaskId| !self.execution.is_spawned(task);
            let Some(task) = self.ready_tasks().into_iter().find(has_stack) else {
                return true;
            };
            self.resume(task);
            if self.scheduler.can_resume(task) {
                break;
            }
        }
        false
    }
}
