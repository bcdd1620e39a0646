//! The end of an execution: the states in which no task is ready, and loops that never end.

use core::time::Duration;

use super::{Execution, Lifetime, ModelTask, STEPS_MAX, Stop};
use crate::app::waits::TaskLock;

/// How much time may pass before blocked tasks count as deadlocked.
const STALL_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Maximum number of lock timers to fire one by one while all tasks are blocked. A blocked lock
/// transaction sends deadlock probes forever, so its timers never run out.
const STALL_TIMERS_MAX: usize = 1_000;

/// How long and how often to wait for spawned tasks after the foreground tasks have ended. A task
/// that needs more is taken to be an endless loop.
const FINAL_WAIT: Duration = Duration::from_secs(60);
const FINAL_WAITS_MAX: usize = 8;

/// Number of steps without a foreground task after which other tasks count as mere heartbeats.
const HEARTBEAT_STEPS: usize = 4_096;

impl Execution {
    /// Returns `true` if a foreground task has not ended, or other tasks wait for each other.
    pub(in crate::app) fn must_continue(&self) -> bool {
        // A task that seems to wait for itself may have passed its guard on.
        let involves_two_tasks = |stuck: Vec<TaskLock>| stuck.iter().any(|it| it.0 != stuck[0].0);
        self.has_foreground_task() || involves_two_tasks(self.stuck_requests())
    }

    /// Handles a state in which no task is ready: advances the clock, or stops the execution.
    pub(in crate::app) fn on_stall(&self) {
        if !self.must_continue() {
            if !self.wait_for_spawned_tasks() {
                self.stop(Stop::Finished);
            }
        } else if !self.wait_for_timer() {
            self.fail(format!("deadlock: {}", self.describe_waits()));
        }
        self.settle();
    }

    /// Lets a spawned task finish its work. Returns `false` if none has any left.
    fn wait_for_spawned_tasks(&self) -> bool {
        self.final_waits.update(|count| count + 1);
        self.clock.alive_tasks() > 0
            && self.final_waits.get() <= FINAL_WAITS_MAX
            && self.advance_clock(FINAL_WAIT, STALL_TIMERS_MAX)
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
    pub(super) fn count_step_of(&self, task: u8) {
        self.count_step();
        if self.with_task(task, |task| task.lifetime == Lifetime::Foreground) {
            self.foreground_ran_at.set(self.steps.get());
        }
        if self.steps.get() <= STEPS_MAX {
            return;
        }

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
        let describe = |(index, task): (u8, &ModelTask)| {
            let lock = waits.awaited_by(index).last();
            let is_idle = task.lifetime != Lifetime::Foreground && lock.is_none();
            let cause = lock.map_or("a wakeup".into(), |lock| format!("`{lock}`"));
            (task.is_blocked() && !is_idle).then(|| format!("{} waits for {cause}", task.name))
        };
        let waits: Vec<_> = (0..).zip(tasks.iter()).filter_map(describe).collect();
        waits.join(", and ")
    }
}
