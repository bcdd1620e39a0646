//! The end of an execution: the states in which no task is ready, and loops that never end.

use core::time::Duration;

use super::{Execution, Lifetime, ModelTask, STEPS_MAX, Stop};
use crate::app::blind_spot;
use crate::app::ids::TaskId;
use crate::app::trace::Site;
use crate::app::waits::{Evidence, TaskLock};

/// How much time may pass before blocked tasks count as deadlocked.
const STALL_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Maximum number of lock timers to fire one by one while all tasks are blocked. A blocked lock
/// transaction sends deadlock probes forever, so its timers never run out.
const STALL_TIMERS_MAX: usize = 1_000;

/// How long and how often to wait for spawned tasks after the foreground tasks have ended. A task
/// that needs more is taken to be an endless loop. A task that holds a lock gets twice as many waits.
const FINAL_WAIT: Duration = Duration::from_secs(24 * 3_600);
const FINAL_WAITS_MAX: usize = 8;

/// Maximum number of lock timers to fire one by one in each of those waits.
const FINAL_TIMERS_MAX: usize = 2;

/// Number of steps without a foreground task after which other tasks count as mere heartbeats.
const HEARTBEAT_STEPS: usize = 4_096;

/// What the remaining tasks do when an execution ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::app) enum Activity {
    Idle,
    Ongoing,
}

impl Execution {
    /// Returns `true` if a foreground task has not ended, or other tasks wait for each other.
    pub(in crate::app) fn must_continue(&self) -> bool {
        // A task that seems to wait for itself may have passed its guard on.
        let involves_two_tasks =
            |stuck: Vec<TaskLock>| stuck.iter().any(|wait| wait.task != stuck[0].task);
        self.has_foreground_task() || involves_two_tasks(self.stuck_requests())
    }

    /// Handles a state in which no task is ready: advances the clock, or stops the execution.
    pub(in crate::app) fn on_stall(&self) {
        if self.is_disrupted() {
            self.on_disrupted_stall();
        } else if !self.must_continue() {
            self.wait_for_spawned_tasks();
        } else if !self.wait_for_timer() {
            self.trace_stuck_tasks(ModelTask::is_blocked);
            self.fail(format!("deadlock: {}", self.describe_waits()));
        }
        self.settle();
    }

    /// Lets the spawned tasks finish their work, or ends the execution.
    fn wait_for_spawned_tasks(&self) {
        let holds_lock = |task| self.is_spawned(task) && self.waits.borrow().holds_any(task);
        let is_locked = self.task_ids().any(holds_lock);
        self.final_waits.update(|count| count + 1);

        if self.clock.alive_tasks() == 0 {
            self.finish(Activity::Idle);
        } else if self.final_waits.get() > FINAL_WAITS_MAX * (1 + usize::from(is_locked)) {
            self.finish(Activity::Ongoing);
        } else if !self.advance_clock(FINAL_WAIT, FINAL_TIMERS_MAX) {
            self.finish(Activity::Idle);
        }
    }

    /// Ends an execution whose foreground tasks have ended, and records what it cuts short.
    pub(in crate::app) fn finish(&self, activity: Activity) {
        if activity == Activity::Ongoing && self.has_application_task() {
            self.note_blind_spot(blind_spot::ENDLESS_SPAWNED_TASK);
            let action = "the tasks that are still running are dropped".into();
            self.trace
                .borrow_mut()
                .push("*".into(), action, Site::Unknown);
        }

        let is_blocked = |task: &mut ModelTask| task.is_blocked() && !task.is_library;
        let is_waiting = |task| self.with_task(task, is_blocked) && self.awaits_lock(task);
        if activity == Activity::Idle && self.task_ids().any(is_waiting) {
            self.note_blind_spot(blind_spot::UNFINISHED_REQUEST);
        }

        // Dropping the tasks shows whether a task that waits for itself still has its guard.
        let stuck = self.stuck_requests();
        if let Some(TaskLock { task, lock }) = stuck.first() {
            let name = self.task_name(*task);
            let message = format!("deadlock: {name} waits for `{lock}`, which it holds itself");
            let evidence = match activity {
                Activity::Idle => Evidence::Unrefuted,
                Activity::Ongoing => Evidence::Confirmed,
            };
            self.waits.borrow_mut().suspect(&stuck, message, evidence);
        }
        self.stop(Stop::Finished);
    }

    /// Advances the clock until a timer lets the execution make progress, if one does.
    fn wait_for_timer(&self) -> bool {
        let stuck = self.stuck_requests();
        if stuck.is_empty() || !self.has_only_heartbeats() {
            return self.advance_clock(STALL_MAX, STALL_TIMERS_MAX);
        }

        // Heartbeats cannot end a cycle of locks, so they do not run until a timeout does.
        self.foreground_ran_at.set(self.steps.get());
        let has_changed = || self.stuck_requests() != stuck;
        self.advance_clock_until(STALL_MAX, STALL_TIMERS_MAX, has_changed)
    }

    fn stuck_requests(&self) -> Vec<TaskLock> {
        let is_blocked = |task| self.with_task(task, |task| task.is_blocked());
        self.waits.borrow().stuck(is_blocked)
    }

    fn has_only_heartbeats(&self) -> bool {
        self.steps.get() > self.foreground_ran_at.get() + HEARTBEAT_STEPS
    }

    /// Counts a step of `task`, and fails the execution if it has taken too many.
    pub(super) fn count_step_of(&self, task: TaskId) {
        self.count_step();
        if self.with_task(task, |task| task.lifetime == Lifetime::Foreground) {
            self.foreground_ran_at.set(self.steps.get());
        }
        if self.steps.get() <= STEPS_MAX {
            return;
        }

        self.trace_stuck_tasks(|task| !task.has_ended());
        let (name, waits) = (self.task_name(task), self.describe_waits());
        self.fail(if self.has_only_heartbeats() && !waits.is_empty() {
            format!("deadlock: {waits}, while {name} is still running after {STEPS_MAX} steps")
        } else {
            format!(
                "{name} is still running after {STEPS_MAX} steps{}{waits}; check what ends its loop, \
                 or use `Node::spawn_background` if the task need not end",
                if waits.is_empty() { "" } else { ", while " },
            )
        });
    }

    /// Describes what the blocked tasks wait for.
    fn describe_waits(&self) -> String {
        let (tasks, waits) = (self.tasks.borrow(), self.waits.borrow());
        let describe = |(id, task): (TaskId, &ModelTask)| {
            let lock = waits.awaited_by(id).last();
            let is_idle = task.lifetime != Lifetime::Foreground
                && lock.is_none()
                && !waits.blocks_request(id);
            let cause = lock.map_or("a wakeup".into(), |lock| format!("`{lock}`"));
            (task.is_blocked() && !is_idle).then(|| format!("{} waits for {cause}", task.name))
        };
        let waits: Vec<_> = TaskId::in_order()
            .zip(tasks.iter())
            .filter_map(describe)
            .collect();
        waits.join(", and ")
    }
}
