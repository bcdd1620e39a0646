//! The holders and waiters of the locks in [`steps`](crate::app::steps).
//!
//! A task can pause while it holds a guard, so a rival must wait without blocking the thread. A
//! task with its own stack is suspended. Code that cannot be suspended, such as a spawned task or a
//! destructor during a panic, *helps* instead: it runs the holder until the holder unlocks.

use core::cell::{Cell, RefCell};
use std::io::Write as _;
use std::thread::panicking;

use super::{Execution, Pause, Stop, TaskStatus};
use crate::app::ids::TaskId;
use crate::app::report::BlindSpot;
use crate::app::trace::CallSite;

const MIXED: &str = "loom's threads cannot wait for a lock of `rm_loom::app::steps`";

#[derive(Default)]
pub(super) struct Mutexes {
    held: RefCell<Vec<LockCall>>,
    awaited: RefCell<Vec<LockCall>>,
    /// The state of the code that helps the running task, if any.
    pub(super) helper: Cell<Option<Helper>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Helper {
    is_unwinding: bool,
}

/// A call that holds or awaits a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::app) struct LockCall {
    /// `None` in the scenario and in a final check.
    task: Option<TaskId>,
    /// The identity of the lock, which cannot move while it is borrowed.
    address: usize,
    kind: GuardKind,
    site: CallSite,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::app) enum GuardKind {
    Mutex,
    RwLockRead,
    RwLockWrite,
}

impl LockCall {
    /// Takes the step before a lock is locked. Returns `None` outside a model.
    #[track_caller]
    pub(in crate::app) fn begin(address: usize, kind: GuardKind) -> Option<Self> {
        let execution = Execution::current()?;
        execution.memory_step();

        // Unlike `current_task`, this also finds a task that unwinds.
        let spawned = execution.current_spawned_task();
        Some(Self {
            task: spawned.or_else(|| execution.scheduler.current()),
            address,
            kind,
            site: core::panic::Location::caller(),
        })
    }
}

impl Mutexes {
    /// Returns the calls for which `call` must wait. As on Linux, a waiting writer blocks readers.
    fn blockers_of(&self, call: LockCall) -> Vec<LockCall> {
        let mut blockers = self.held.borrow().clone();
        if call.kind == GuardKind::RwLockRead {
            blockers.extend(self.awaited.borrow().iter());
            blockers.retain(|other| other.kind == GuardKind::RwLockWrite);
        }
        blockers.retain(|other| other.address == call.address);
        blockers
    }

    fn wait_of(&self, task: Option<TaskId>) -> Option<LockCall> {
        let awaited = self.awaited.borrow();
        awaited.iter().find(|call| call.task == task).copied()
    }
}

impl Execution {
    /// Lets other tasks run before or after an operation on a lock or an atomic.
    pub(in crate::app) fn memory_step(&self) {
        if self.is_atomic() {
            return;
        }
        if self.current_spawned_task().is_some() {
            self.note_blind_spot(BlindSpot::SpawnedStep);
        }
        self.step(Pause::Open);
    }

    /// Returns `true` during a panic, an access to a store or the delivery of a message.
    fn is_atomic(&self) -> bool {
        panicking() || self.local.is_in_access.get() || self.deployment.try_borrow_mut().is_err()
    }

    /// Returns when `call` has no blockers. Unwinds after a deadlock.
    pub(in crate::app) fn wait_for_lock(&self, call: LockCall) {
        if self.mutexes.blockers_of(call).is_empty() {
            return;
        }
        self.record_lock("waits for", call, Some(call.site));
        self.mutexes.awaited.borrow_mut().push(call);

        let can_wait = |task| !self.is_spawned(task) && !self.is_atomic() && !self.has_stopped();
        while let Some(blocker) = self.find_runnable_blocker(&[call]).transpose() {
            match (blocker, call.task) {
                (Ok(_), Some(task)) if can_wait(task) => self.suspend(task, TaskStatus::Contending),
                (Ok(holder), _) => self.help(holder),
                (Err(stop), _) => self.end_hopeless_wait(call, stop),
            }
        }
        remove(&self.mutexes.awaited, call);
    }

    /// Stops the execution, so that the holder can be dropped. Unwinds if that has not been enough.
    fn end_hopeless_wait(&self, call: LockCall, stop: Stop) {
        self.reopen_if_finished();
        if !self.has_stopped() {
            return self.stop(stop);
        }

        // A second panic aborts, which discards the output that the test harness has captured.
        if self.is_unwinding() {
            let _ = write!(std::io::stderr(), "{stop:?}\n{}", self.trace.borrow());
        }
        remove(&self.mutexes.awaited, call);
        std::panic::resume_unwind(Box::new(()));
    }

    /// Returns a task that must run before the last of a chain of waits can end, or `None` if that
    /// wait is over. Fails if the wait can never end.
    fn find_runnable_blocker(&self, chain: &[LockCall]) -> Result<Option<TaskId>, Stop> {
        let mut runnable = None;
        for blocker in self.mutexes.blockers_of(chain[chain.len() - 1]) {
            if chain.iter().any(|wait| wait.task == blocker.task) {
                return Err(self.deadlock(chain, blocker, "already holds or awaits"));
            }

            let indirect = match self.mutexes.wait_of(blocker.task) {
                Some(wait) => self.find_runnable_blocker(&[chain, &[wait]].concat())?,
                None => None,
            };
            runnable = match blocker.task {
                _ if indirect.is_some() => indirect,
                _ if !self.scheduler.can_delay_polls() => return Err(Stop::ExceedsLoom(MIXED)),
                Some(task) if self.can_help(task) => Some(task),
                Some(task) if self.has_crashed(task) => {
                    self.note_blind_spot(BlindSpot::CrashedHolder);
                    return Err(Stop::Redundant);
                }
                _ => return Err(self.deadlock(chain, blocker, "holds at an `.await` or forever")),
            };
        }
        Ok(runnable)
    }

    fn deadlock(&self, chain: &[LockCall], blocker: LockCall, cause: &str) -> Stop {
        let name = |call: &LockCall| call.task.map_or("the test".into(), |id| self.task_name(id));
        let describe = |call| format!("{} waits at {}", name(call), call.site);
        let waits: Vec<_> = chain.iter().map(describe).collect();
        let waits = waits.join(", because ");
        let holder = name(&blocker);
        let message = format!("deadlock: {waits} for a lock that {holder} {cause}");
        Stop::Failed(message)
    }

    /// Makes the tasks ready whose waits are over or can never end.
    pub(super) fn wake_contenders(&self) {
        for &call in self.mutexes.awaited.borrow().iter() {
            if let Some(task) = call.task
                && self.with_task(task, |task| task.status == TaskStatus::Contending)
                && (self.has_stopped()
                    || !matches!(self.find_runnable_blocker(&[call]), Ok(Some(_))))
            {
                self.with_task(task, |task| task.status = TaskStatus::Ready(Pause::Open));
            }
        }
    }

    fn can_help(&self, holder: TaskId) -> bool {
        let is_preempted = self.with_task(holder, |task| task.is_in_poll && !task.has_ended());
        (is_preempted || self.has_stopped()) && self.scheduler.can_resume(holder)
    }

    /// Runs `holder` up to its next pause.
    fn help(&self, holder: TaskId) {
        let is_unwinding = panicking();
        let outer = self.mutexes.helper.replace(Some(Helper { is_unwinding }));
        self.with_task(holder, |task| task.status = TaskStatus::Ready(Pause::Open));
        self.scheduler.resume_nested(holder);
        self.mutexes.helper.set(outer);
    }

    /// Runs the preempted holders until they unlock, because another thread may need their locks.
    pub(super) fn help_all_holders(&self) {
        let runnable = |call: &LockCall| match self.mutexes.wait_of(call.task) {
            Some(wait) if !self.mutexes.blockers_of(wait).is_empty() => None,
            Some(_) | None => call.task.filter(|&task| self.can_help(task)),
        };
        let next = || self.mutexes.held.borrow().iter().find_map(runnable);
        while let Some(holder) = next() {
            match self.scheduler.current() {
                Some(_) => self.help(holder),
                None => self.clock.run(|| self.help(holder)),
            }
        }
    }

    pub(in crate::app) fn on_lock(&self, call: LockCall) {
        self.mutexes.held.borrow_mut().push(call);
        self.record_lock("acquires", call, Some(call.site));

        // Without this step, `try_lock` would never find a short critical section busy.
        self.memory_step();
    }

    /// Ends a call, which has either dropped its guard or obtained none.
    pub(in crate::app) fn on_unlock(&self, call: LockCall) {
        match remove(&self.mutexes.held, call) {
            Some(_) => self.record_lock("releases", call, None),
            None => self.record_lock("fails to acquire", call, Some(call.site)),
        }

        // A helper must regain control, even where the task would take no step.
        match self.mutexes.helper.get().and(call.task) {
            Some(task) if !self.is_unwinding() => self.switch(task),
            Some(_) | None => self.memory_step(),
        }
    }

    /// Returns `true` if the running task unwinds, as opposed to its helper.
    fn is_unwinding(&self) -> bool {
        panicking() && self.mutexes.helper.get() != Some(Helper { is_unwinding: true })
    }

    /// Returns `true` after a failure, or if a panic only ends a task or belongs to its helper.
    pub(in crate::app) fn is_poison_spurious(&self) -> bool {
        self.outcome() != Stop::Finished
            || panicking() && (self.has_stopped() || !self.is_unwinding())
    }

    fn record_lock(&self, verb: &str, call: LockCall, site: Option<CallSite>) {
        self.record(verb, format!("{verb} a `{:?}Guard`", call.kind), site);
    }
}

/// Removes one occurrence of `call`. A task can hold several equal read guards.
fn remove(calls: &RefCell<Vec<LockCall>>, call: LockCall) -> Option<LockCall> {
    let mut calls = calls.borrow_mut();
    calls.extract_if(.., |other| *other == call).next()
}
