//! *Local steps*, which expose races on the memory of a node.
//!
//! A *stretch* is the application code between two calls of the model. The search can preempt a
//! stretch in two ways:
//!
//! - It forces an await of a tokio type to **yield**, by lowering the [cooperative budget](coop).
//!   An earlier execution has counted those awaits. A mutex yields only after it has been locked, but
//!   a rival can then join its queue. Before tokio 1.54, it yields before it is locked instead.
//! - It **suspends** the task after a *handover*, in which the task has released a lock or woken
//!   another task. If the suspended task turns out to hold a mutex of `std` that another task needs,
//!   an [`Alarm`] abandons the execution.
//!
//! Two polls can then end in the order in which they began, which swaps their `task_local!` values.
//! Such an execution is [distorted](LocalSteps::is_distorted).
//!
//! Tokio polls a [spawned](super::spawned) task again soon after a yield, so only one turn of
//! another spawned task fits in between. Such a task cannot be suspended.

use core::cell::{Cell, OnceCell, RefCell};

use tokio::task::coop::RestoreOnPending;

use super::{Execution, Lifetime, ModelTask, Pause, Stop, TaskPhase, TaskStatus};
use crate::app::alarm::Alarm;
use crate::app::blind_spot;
use crate::app::choice::{Choice, LocalPoint, Opening};
use crate::app::coop;
use crate::app::ids::TaskId;

/// Maximum number of awaits in one execution at which the search tries a yield.
const AWAITS_MAX: usize = 4_096;

#[derive(Default)]
pub(in crate::app) struct LocalSteps {
    stretch: RefCell<Option<Stretch>>,
    /// The handovers after which tasks are suspended, oldest first.
    suspended: RefCell<Vec<Handover>>,
    /// The alarm, from the first suspension on.
    alarm: OnceCell<Option<Alarm>>,
    /// The suspended task that the alarm is running.
    rescuer: Cell<Option<TaskId>>,
    /// The tasks whose polls have begun and not returned, oldest first.
    open_polls: RefCell<Vec<TaskId>>,
    /// The task that must let another task run at its next pause.
    pub(super) preempted: Cell<Option<TaskId>>,
    /// The number of awaits that have been counted.
    pub(in crate::app) awaits: Cell<usize>,
    /// Whether a local step may have had an effect that a thread's preemption lacks. Either polls
    /// have overlapped, or a task was woken during a forced yield, so that its `select!` may have
    /// dropped a branch.
    pub(in crate::app) is_distorted: Cell<bool>,
    /// Whether a closure of [`Shared`](crate::app::Shared) is running, which is atomic.
    pub(super) is_in_access: Cell<bool>,
}

struct Stretch {
    task: TaskId,
    start: StretchStart,
    /// The cooperative budget at the start.
    budget: u8,
    opening: Option<Opening>,
    /// The limit that forces a yield.
    limit: Option<RestoreOnPending>,
}

/// The event that precedes a stretch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::app) enum StretchStart {
    #[default]
    Step,
    Handover,
    /// A timer or a `JoinHandle` has woken the task, which has thus paused at its first await.
    Completion,
}

/// A handover, by its position among those of its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::app) struct Handover {
    task: TaskId,
    number: usize,
}

impl Execution {
    pub(super) fn begin_poll(&self, task: TaskId) {
        let start = self.with_task(task, |task| {
            if core::mem::take(&mut task.was_forced_to_yield) && task.wake_flag.is_set() {
                self.local.is_distorted.set(true);
            }

            task.wake_flag.clear();
            task.phase = TaskPhase::InPoll;
            core::mem::take(&mut task.next_start)
        });
        self.local.open_polls.borrow_mut().push(task);
        self.begin_stretch(task, start);
    }

    pub(super) fn end_poll(&self, task: TaskId) {
        self.end_stretch(task);
        self.with_task(task, |task| task.phase = TaskPhase::BetweenPolls);
        let mut open_polls = self.local.open_polls.borrow_mut();
        open_polls.retain(|&other| other != task);
    }

    /// Runs other tasks until it is the turn of `task`, which has set its status.
    pub(super) fn switch(&self, task: TaskId) {
        self.end_stretch(task);
        self.scheduler.switch(self, task);

        if self.local.alarm.get().is_some()
            && !self.has_stopped()
            && let Some((_, outer_polls)) = self.local.open_polls.borrow().split_last()
            && outer_polls.contains(&task)
        {
            self.local.is_distorted.set(true);
        }
        self.begin_stretch(task, StretchStart::Step);
    }

    /// Returns the task whose turn a local step has just ended, if any.
    pub(in crate::app) fn take_preempted(&self) -> Option<TaskId> {
        let task = self.local.preempted.take()?;
        self.with_task(task, |task| {
            if task.pause() == Some(Pause::Open) && task.phase != TaskPhase::InPoll {
                task.was_forced_to_yield = true;
                task.wake_flag.clear();
            }
        });
        Some(task)
    }

    /// Starts a stretch of the running task, and lets the search preempt it.
    pub(super) fn begin_stretch(&self, task: TaskId, start: StretchStart) {
        self.end_stretch(task);
        let is_polled = self.with_task(task, |task| {
            task.phase == TaskPhase::InPoll || task.lifetime == Lifetime::Spawned
        });
        let is_atomic = self.local.is_in_access.get() || !self.scheduler.can_delay_polls();
        if !is_polled || is_atomic || self.is_library(task) || self.has_stopped() {
            return;
        }
        if start == StretchStart::Handover {
            self.with_task(task, |task| task.handovers += 1);
        }

        let point = self.chooser.borrow_mut().local_point();
        let (opening, limit) = match point {
            LocalPoint::Closed => return,
            LocalPoint::Open(opening) => (Some(opening), None),
            LocalPoint::Yield(awaits) => (None, self.force_yield(task, awaits)),
            LocalPoint::Suspend => return self.suspend_after_handover(task),
        };

        let budget = coop::remaining();
        if budget.is_none() && coop::is_readable() && self.has_neighbor(task) {
            self.note_blind_spot(blind_spot::UNCONSTRAINED);
        }
        self.local.stretch.replace(Some(Stretch {
            task,
            start,
            budget: budget.unwrap_or(0),
            opening,
            limit,
        }));
    }

    /// Starts a stretch after an operation of the model, in which the search may have deviated.
    pub(in crate::app) fn return_to_task(&self) {
        if let Some(task) = self.running_task() {
            self.begin_stretch(task, StretchStart::Step);
        }
    }

    /// Runs an access to a store, in which no stretch starts.
    pub(in crate::app) fn atomically<R>(&self, access: impl FnOnce() -> R) -> R {
        let was_in_access = self.local.is_in_access.replace(true);
        let output = access();
        self.local.is_in_access.set(was_in_access);
        output
    }

    /// Ends the stretch of `task`, and tells the search where the stretch can be preempted.
    pub(super) fn end_stretch(&self, task: TaskId) {
        let stretch = self.local.stretch.take();
        let Some(stretch) = stretch.filter(|stretch| stretch.task == task) else {
            return;
        };

        let awaits = coop::remaining().map_or(0, |left| stretch.budget.saturating_sub(left));
        if stretch.limit.is_some() {
            self.trace_yield(task, awaits);
        }
        if !self.is_spawned(task) {
            self.local.awaits.update(|sum| sum + usize::from(awaits));
        }

        if let Some(opening) = stretch.opening
            && (awaits > 0 || stretch.start == StretchStart::Handover)
            && !self.has_stopped()
        {
            let choices = self.local_choices(&stretch, awaits);
            self.chooser.borrow_mut().offer(opening, choices);
        }
    }

    /// Returns the preemptions of a stretch that can make a difference.
    fn local_choices(&self, stretch: &Stretch, awaits: u8) -> Vec<Choice> {
        let task = stretch.task;
        if self.local.awaits.get() > AWAITS_MAX {
            self.note_blind_spot(blind_spot::LOCAL_BUDGET);
            return Vec::new();
        }

        let has_rival = if self.is_spawned(task) {
            self.note_spawned_awaits(task, awaits);
            !self.spawned_rivals(task).is_empty()
        } else {
            let can_run = |other: &ModelTask| other.is_ready() || other.is_blocked();
            self.count(can_run) > 1 || self.clock.alive_tasks() > 0
        };
        if !has_rival {
            return Vec::new();
        }

        // Nodes share no memory, unless the scenario connects them with tokio's types.
        let may_suspend = stretch.start == StretchStart::Handover
            && !self.is_spawned(task)
            && (awaits > 0 || self.has_neighbor(task));
        let first = u8::from(stretch.start == StretchStart::Completion);
        let suspension = may_suspend.then_some(Choice::Suspend).into_iter();
        suspension
            .chain((first..awaits).map(Choice::Yield))
            .collect()
    }

    /// Ends the stretch of a spawned task that is about to pause.
    pub(super) fn end_spawned_stretch(&self, task: TaskId) {
        // The model has not seen this poll start. One await may be the one that woke the task.
        if self.stretch_task() != Some(task) && self.chooser.borrow().is_open() {
            let left = coop::remaining().unwrap_or(coop::FULL);
            self.note_spawned_awaits(task, (coop::FULL - 1).saturating_sub(left));
        }
        self.end_stretch(task);
    }

    /// Withholds the preemptions of the current stretch, which lies within a compound operation.
    pub(super) fn close_stretch(&self, task: TaskId) {
        if let Some(stretch) = self.local.stretch.borrow_mut().as_mut()
            && stretch.task == task
        {
            stretch.opening = None;
        }
    }

    /// Forgets the stretch of a spawned task whose poll has returned without a call of the model.
    pub(super) fn discard_stretch(&self) {
        self.local.stretch.take();
    }

    pub(super) fn stretch_task(&self) -> Option<TaskId> {
        Some(self.local.stretch.borrow().as_ref()?.task)
    }

    /// Returns `true` if the current stretch ends in a yield that must not let other tasks run.
    pub(super) fn is_control_yield(&self) -> bool {
        let stretch = self.local.stretch.borrow();
        let is_limited = matches!(*stretch, Some(Stretch { limit: Some(_), .. }));
        is_limited && self.local.preempted.get().is_none()
    }

    fn note_spawned_awaits(&self, task: TaskId, awaits: u8) {
        if awaits > 0 && !self.is_library(task) && self.has_neighbor(task) {
            self.note_blind_spot(blind_spot::SPAWNED_AWAIT);
        }
    }

    fn spawned_rivals(&self, task: TaskId) -> Vec<TaskId> {
        let is_rival = |&id: &TaskId| id != task && self.is_spawned(id) && self.is_ready(id);
        self.task_ids().filter(is_rival).collect()
    }

    fn force_yield(&self, task: TaskId, awaits: u8) -> Option<RestoreOnPending> {
        let limit = coop::limit(awaits)?;
        let is_preemption = !self.chooser.borrow().is_control();

        if !self.is_spawned(task) {
            self.local.preempted.set(is_preemption.then_some(task));
            return Some(limit);
        }

        self.trace_yield(task, awaits);
        let rivals = self.spawned_rivals(task);
        if is_preemption && !rivals.is_empty() {
            let rival = self.chooser.borrow_mut().schedule(&rivals, Choice::Switch);
            self.grant_turn(rival);
        }

        // The poll may return unnoticed, and the budget must not be restored after that.
        limit.made_progress();
        None
    }

    fn trace_yield(&self, task: TaskId, awaits: u8) {
        self.trace_event(
            task,
            match awaits {
                0 => "is preempted at its next tokio operation".into(),
                _ => format!("is preempted at a tokio operation, after {awaits} more"),
            },
        );
    }

    fn suspend_after_handover(&self, task: TaskId) {
        // A schedule that is shortened or replayed may not fit.
        if self.is_spawned(task) {
            return;
        }

        let number = self.with_task(task, |task| task.handovers);
        let handover = Handover { task, number };
        let is_locked = self.setup.locked_handovers.borrow().contains(&handover);
        if is_locked || self.local.alarm.get_or_init(Alarm::start).is_none() {
            return self.abandon(&[handover]);
        }

        self.trace_event(task, "is preempted".into());
        self.local.preempted.set(Some(task));
        self.with_task(task, |task| task.status = TaskStatus::Ready(Pause::Open));

        self.local.suspended.borrow_mut().push(handover);
        self.switch(task);
        let mut suspended = self.local.suspended.borrow_mut();
        suspended.retain(|other| other.task != task);
    }

    /// Ends the suspended tasks, one of which holds a mutex for which the running code waits.
    #[allow(dead_code, reason = "some platforms have no alarm")]
    pub(in crate::app) fn on_thread_blocked(&self) {
        // The resumed task needs a second mutex, which the interrupted code must unlock first.
        if let Some(rescuer) = self.local.rescuer.get() {
            return self.scheduler.switch(self, rescuer);
        }

        let suspended = self.local.suspended.take();
        self.abandon(&suspended);
        for handover in suspended.iter().rev() {
            self.local.rescuer.set(Some(handover.task));
            self.scheduler.resume_nested(handover.task);
        }
        self.local.rescuer.set(None);
    }

    /// Abandons the execution if a panic may concern a `RefCell` of a suspended task.
    pub(super) fn excuse_borrow_panic(&self, text: &str) {
        if text.contains("already borrowed") || text.contains("already mutably borrowed") {
            self.abandon(&self.local.suspended.borrow());
        }
    }

    /// Stops the execution if `handovers` is not empty. No later execution suspends a task there.
    fn abandon(&self, handovers: &[Handover]) {
        for &handover in handovers {
            self.setup.locked_handovers.borrow_mut().insert(handover);
            self.note_blind_spot(blind_spot::LOCKED_HANDOVER);
            self.stop(Stop::Redundant);
        }
    }
}
