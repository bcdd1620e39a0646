//! The holders and waiters of the locks in [`steps`](crate::app::steps).
//!
//! A task can pause while it holds a guard, so a rival must wait without blocking the thread. A
//! task with its own stack is suspended. Code that cannot be suspended, such as a spawned task or a
//! destructor during a panic, *helps* instead: it runs the holder until the holder unlocks.
//!
//! A task also helps if its wait can never end. The last task that is helped then finds a holder
//! that cannot run, and reports the deadlock. Suspended tasks therefore never form a cycle.
//!
//! Another thread can hold a lock too, and may itself wait for a paused task. A task therefore
//! polls such a lock instead of blocking.

use core::cell::{Cell, RefCell};
use core::time::Duration;
use std::collections::BTreeSet;
use std::io::{Write as _, stderr};
use std::thread::{panicking, sleep};
use std::time::Instant;

use super::{Execution, Pause, Stop, TaskPhase, TaskStatus};
use crate::app::blind_spot;
use crate::app::ids::TaskId;
use crate::app::isolation::LastUser;
use crate::app::trace::CallSite;

const MIXED: &str = "loom's threads cannot wait for a lock of `rm_loom::app::steps`";

/// The interval at which a task polls a lock that another thread holds.
const THREAD_POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Time after which that thread is assumed to wait for a task of this model.
const THREAD_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Mutexes {
    /// The number of operations that tasks have begun on locks and atomics.
    operations: Cell<u64>,
    held: RefCell<Vec<LockCall>>,
    awaited: RefCell<Vec<LockCall>>,
    /// The addresses of the locks whose guards were dropped during a panic.
    unwound: RefCell<BTreeSet<usize>>,
    /// The state of the code that helps the running task, if any.
    pub(super) helper: Cell<Option<Helper>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Helper {
    /// Whether the thread's latest panic belongs to the helper, and not to the task.
    owns_panic: bool,
}

/// A call that holds or awaits a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::app) struct LockCall {
    /// `None` in the scenario and in a final check.
    task: Option<TaskId>,
    /// The identity of the lock, which cannot move while it is borrowed.
    address: usize,
    is_shared: bool,
    site: CallSite,
}

/// The way in which a call appears to the search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::app) enum LockRole {
    /// Other tasks can run before the call, after the acquisition and after the release.
    Step,
    /// The call belongs to the step of another call. Other tasks run only if it has to wait.
    Auxiliary,
}

impl LockCall {
    /// Takes the step before the lock of `last_user` is locked. Returns `None` outside a model.
    #[track_caller]
    pub(in crate::app) fn begin(
        last_user: &LastUser,
        is_shared: bool,
        role: LockRole,
    ) -> Option<Self> {
        let execution = Execution::current()?;
        let site = core::panic::Location::caller();
        if role == LockRole::Step {
            execution.begin_operation(last_user, site);
        }

        Some(Self {
            task: execution.calling_task(),
            address: core::ptr::from_ref(last_user).addr(),
            is_shared,
            site,
        })
    }
}

impl Execution {
    /// Takes the step before an operation on the lock or the atomic of `last_user`.
    pub(in crate::app) fn begin_operation(&self, last_user: &LastUser, site: CallSite) {
        self.setup.attempt.on_use(last_user);
        self.note_step_site(site);
        self.memory_step();

        // The scenario's own operations do not show that the application has imported `steps`.
        if self.running_task().is_some() {
            self.mutexes.operations.update(|count| count + 1);
        }
    }

    /// Returns the number of operations that tasks have begun on locks and atomics.
    pub(in crate::app) const fn operations(&self) -> u64 {
        self.mutexes.operations.get()
    }

    /// Lets other tasks run before or after an operation on a lock or an atomic.
    pub(in crate::app) fn memory_step(&self) {
        if self.is_atomic() {
            return;
        }
        if self.current_spawned_task().is_some() {
            self.note_blind_spot(blind_spot::SPAWNED_STEP);
        }
        self.step(Pause::Open);
    }

    /// Returns `true` during a panic, an access to a store or the delivery of a message.
    fn is_atomic(&self) -> bool {
        panicking() || self.local.is_in_access.get() || self.deployment.try_borrow_mut().is_err()
    }

    /// Returns the calls for which `call` must wait. As on Linux, a waiting writer blocks readers.
    fn blockers_of(&self, call: LockCall) -> Vec<LockCall> {
        let mut blockers = self.mutexes.held.borrow().clone();
        if call.is_shared {
            blockers.extend(self.mutexes.awaited.borrow().iter());
            blockers.retain(|other| !other.is_shared);
        }
        blockers.retain(|other| other.address == call.address);
        blockers
    }

    pub(in crate::app) fn is_blocked(&self, call: LockCall) -> bool {
        !self.blockers_of(call).is_empty()
    }

    /// Returns when `call` has no blockers. Ends the task after a deadlock.
    pub(in crate::app) fn wait_for_lock(&self, call: LockCall) {
        self.mutexes.awaited.borrow_mut().push(call);
        if self.is_blocked(call) {
            self.record_lock("waits for", call);
        }

        let can_pause = || !self.is_atomic() && self.mutexes.helper.get().is_none();
        while let Some(&blocker) = self.blockers_of(call).first() {
            match (call.task, self.resumable_task(blocker)) {
                (Some(task), _) if !self.is_spawned(task) && can_pause() && self.can_end(call) => {
                    self.suspend(task, TaskStatus::Contending);
                }
                (_, Some(holder)) => self.help(holder),
                (_, None) if self.outcome() == Stop::Finished => self.stop_for(call, blocker),
                (_, None) => self.end_waiter(call),
            }
        }
        remove(&self.mutexes.awaited, call);
    }

    /// Lets some time pass, or helps a holder, because another thread has blocked `call` since
    /// `start`. Ends the task if two models wait for each other.
    pub(in crate::app) fn wait_for_thread(&self, call: LockCall, start: Instant) {
        // Helping changes the schedule, which matters unless the verdict is discarded anyway.
        let is_discarded = self.setup.attempt.is_disturbed();
        let is_overdue = start.elapsed() > THREAD_WAIT_MAX;

        match self.resumable_holder() {
            Some(holder) if is_discarded || is_overdue => self.help(holder),
            None if is_discarded && is_overdue && !panicking() => {
                self.stop(Stop::Redundant);
                self.end_waiter(call);
            }
            Some(_) | None => sleep(THREAD_POLL_INTERVAL),
        }
    }

    /// Returns `true` if the scheduler can run every task for which `call` waits, even indirectly.
    fn can_end(&self, call: LockCall) -> bool {
        let awaited = self.mutexes.awaited.borrow();
        let can_unlock = |blocker: LockCall| {
            let wait = awaited.iter().find(|wait| wait.task == blocker.task);
            self.resumable_task(blocker).is_some() && wait.is_none_or(|&wait| self.can_end(wait))
        };
        !self.has_stopped() && self.blockers_of(call).into_iter().all(can_unlock)
    }

    /// Returns the task of `call` if it is paused outside an `.await`, or if it can be dropped.
    fn resumable_task(&self, call: LockCall) -> Option<TaskId> {
        let task = call.task.filter(|&task| self.scheduler.can_resume(task))?;
        let (status, phase) = self.with_task(task, |task| (task.status, task.phase));
        let is_preempted = phase != TaskPhase::BetweenPolls && status != TaskStatus::Crashed;
        (status != TaskStatus::Done && (is_preempted || self.has_stopped())).then_some(task)
    }

    /// Stops the execution because `blocker` cannot unlock. Its task can then be dropped.
    fn stop_for(&self, call: LockCall, blocker: LockCall) {
        self.reopen_if_finished();
        if !self.scheduler.can_delay_polls() {
            return self.stop(Stop::ExceedsLoom(MIXED));
        }
        if blocker.task.is_some_and(|task| self.has_crashed(task)) {
            self.note_blind_spot(blind_spot::CRASHED_HOLDER);
            return self.stop(Stop::Redundant);
        }

        let awaited = self.mutexes.awaited.borrow();
        let cause = match awaited.iter().any(|wait| wait.task == blocker.task) {
            true => "already holds or awaits",
            false => "holds at an `.await` or forever",
        };
        let name = |call: LockCall| call.task.map_or("the test".into(), |id| self.task_name(id));
        let (waiter, site, holder) = (name(call), call.site, name(blocker));
        self.fail(format!(
            "deadlock: {waiter} waits at {site} for a lock that {holder} {cause}"
        ));
    }

    /// Unwinds the running code, whose wait can never end.
    fn end_waiter(&self, call: LockCall) -> ! {
        remove(&self.mutexes.awaited, call);

        // A second panic would abort the process, so a task with its own stack pauses forever.
        // Other code prints the failure, because an abort discards the captured output.
        if self.is_unwinding() {
            let has_stack = |&task: &_| !self.is_spawned(task) && self.scheduler.can_delay_polls();
            if let Some(task) = call.task.filter(has_stack) {
                self.suspend(task, TaskStatus::Done);
            }
            let _ = write!(stderr(), "{:?}\n{}", self.outcome(), self.trace.borrow());
        }

        let helper = &self.mutexes.helper;
        helper.set(helper.get().and(Some(Helper { owns_panic: false })));
        std::panic::resume_unwind(Box::new(()));
    }

    /// Makes the tasks ready whose waits are over or can never end.
    pub(super) fn wake_contenders(&self) {
        for &call in self.mutexes.awaited.borrow().iter() {
            if let Some(task) = call.task
                && self.with_task(task, |task| task.status == TaskStatus::Contending)
                && (!self.is_blocked(call) || !self.can_end(call))
            {
                self.with_task(task, |task| task.status = TaskStatus::Ready(Pause::Open));
            }
        }
    }

    /// Runs `holder` up to its next pause.
    fn help(&self, holder: TaskId) {
        let owns_panic = panicking();
        let outer = self.mutexes.helper.replace(Some(Helper { owns_panic }));
        self.with_task(holder, |task| task.status = TaskStatus::Ready(Pause::Open));
        self.scheduler.resume_nested(holder);
        self.mutexes.helper.set(outer);
    }

    /// Runs the preempted holders until they unlock, because another thread may need their locks.
    pub(super) fn help_all_holders(&self) {
        while let Some(holder) = self.resumable_holder() {
            match self.scheduler.current() {
                Some(_) => self.help(holder),
                None => self.clock.run(|| self.help(holder)),
            }
        }
    }

    fn resumable_holder(&self) -> Option<TaskId> {
        let held = self.mutexes.held.borrow();
        held.iter().find_map(|&call| self.resumable_task(call))
    }

    pub(in crate::app) fn on_lock(&self, call: LockCall, role: LockRole) {
        self.mutexes.held.borrow_mut().push(call);
        if role == LockRole::Auxiliary {
            return;
        }
        self.record_lock("acquires", call);

        // Without this step, `try_lock` would never find a short critical section busy.
        self.memory_step();
    }

    /// Ends a call, which has either dropped its guard or obtained none.
    pub(in crate::app) fn on_unlock(&self, call: LockCall, role: LockRole) {
        let hold = remove(&self.mutexes.held, call);
        if role == LockRole::Step {
            self.record_lock(hold.map_or("fails to acquire", |_| "releases"), call);
        }
        if panicking() {
            self.mutexes.unwound.borrow_mut().insert(call.address);
        }

        // A helper must regain control, even where the task would take no step.
        match self.mutexes.helper.get().and(call.task) {
            Some(task) if !self.is_unwinding() => self.switch(task),
            Some(_) | None if role == LockRole::Step => self.memory_step(),
            Some(_) | None => {}
        }
    }

    /// Returns `true` if a panic of this execution has dropped a guard of the lock of `call`.
    pub(in crate::app) fn has_panicked_under(&self, call: LockCall) -> bool {
        self.mutexes.unwound.borrow().contains(&call.address)
    }

    /// Returns `true` if the running task unwinds, as opposed to its helper.
    fn is_unwinding(&self) -> bool {
        panicking() && self.mutexes.helper.get() != Some(Helper { owns_panic: true })
    }

    /// Returns `true` after a failure or a disturbance, or if a panic only ends a task or belongs
    /// to its helper.
    pub(in crate::app) fn is_poison_spurious(&self) -> bool {
        self.outcome() != Stop::Finished
            || self.setup.attempt.is_disturbed()
            || panicking() && (self.has_stopped() || !self.is_unwinding())
    }

    fn record_lock(&self, verb: &str, call: LockCall) {
        self.record(verb, format!("{verb} a guard of `steps`"), Some(call.site));
    }
}

/// Removes one occurrence of `call`. A task can hold several equal read guards.
fn remove(calls: &RefCell<Vec<LockCall>>, call: LockCall) -> Option<LockCall> {
    let mut calls = calls.borrow_mut();
    calls.extract_if(.., |other| *other == call).next()
}
