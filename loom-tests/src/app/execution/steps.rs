//! Steps, between which other tasks can run.
//!
//! Before each step, a task lets the [`Scheduler`](super::Scheduler) run other tasks. The step
//! itself is atomic, and its messages are delivered before the next step. Races inside the library
//! are covered by the library's own models.

use std::panic::resume_unwind;
use std::sync::atomic::Ordering;

use super::{Execution, Lifetime, Pause, TaskStatus};
use crate::app::ids::TaskId;

/// Maximum number of steps that a stopped execution takes before its tasks are unwound.
const STOPPING_STEPS_MAX: usize = 1_000;

impl Execution {
    /// Lets other tasks run before the current task's next step.
    pub(in crate::app) fn step(&self, pause: Pause) {
        let Some(task) = self.current_task() else {
            return;
        };

        let stopped_at = self
            .stopped
            .borrow()
            .as_ref()
            .map(|stopped| stopped.at_step);
        match stopped_at {
            None if self.can_suspend(task, pause) => self.suspend(task, TaskStatus::Ready(pause)),
            None => {
                self.scheduler.synchronize();
                self.count_step_of(task);
            }
            Some(steps) if self.steps.get() < steps + STOPPING_STEPS_MAX => self.count_step(),
            Some(_) => {
                // The task reaches no `.await`, so only unwinding ends it. The next task gets the
                // same number of steps.
                self.steps.set(self.steps.get() - STOPPING_STEPS_MAX);
                resume_unwind(Box::new(()));
            }
        }
    }

    /// Returns `true` if `task` can be suspended within its poll.
    fn can_suspend(&self, task: TaskId, pause: Pause) -> bool {
        // Tokio would poll the spawned tasks of all nodes during the pause.
        let would_run_neighbors = pause == Pause::Exclusive && self.clock.alive_tasks() > 0;
        !self.is_spawned(task) && !would_run_neighbors
    }

    /// Lets other tasks run after a step, if the current task's node has any. Those tasks may share
    /// memory with the current task, whose accesses the model cannot see.
    ///
    /// While a spawned task exists, this also replaces the pause before a guard is checked or
    /// dropped.
    pub(in crate::app) fn step_within_node(&self, pause: Pause) {
        let Some(task) = self.current_task() else {
            return;
        };

        if self.may_share_memory(task) && !self.has_stopped() && self.can_suspend(task, pause) {
            self.with_task(task, |task| task.status = TaskStatus::Ready(pause));
            self.switch(task);
        }
    }

    /// Returns `true` if another task may run on the node of `task`.
    pub(super) fn may_share_memory(&self, task: TaskId) -> bool {
        self.has_neighbor(task) || self.clock.alive_tasks() > 0
    }

    pub(super) fn has_neighbor(&self, task: TaskId) -> bool {
        let node = self.with_task(task, |task| task.node);
        self.count(|other| other.node == node && !other.is_library && !other.has_ended()) > 1
    }

    pub(super) fn suspend(&self, task: TaskId, status: TaskStatus) {
        self.count_step_of(task);
        self.with_task(task, |task| {
            task.status = status;
            task.traffic.is_rested = false;
        });

        self.switch(task);

        // A waker can help this task during the delivery of a message.
        if let Ok(deployment) = self.deployment.try_borrow() {
            deployment.tick();
        }
    }

    pub(super) fn count_step(&self) {
        self.steps.update(|steps| steps + 1);
        self.setup.counters.steps.fetch_add(1, Ordering::Relaxed);
    }

    /// Delivers all messages, and unblocks the tasks that were woken.
    pub(in crate::app) fn settle(&self) {
        self.deliver_messages();
        self.run_spawned_tasks();
        self.check_woken_holders();
        self.wake_contenders();

        let has_stopped = self.has_stopped();
        for task in self.tasks.borrow_mut().iter_mut() {
            let is_woken = task.wake_flag.is_set() || has_stopped;
            task.status = match task.status {
                _ if task.lifetime == Lifetime::Spawned || !is_woken => continue,
                TaskStatus::Blocked => TaskStatus::Ready(Pause::Open),
                TaskStatus::Slow(pause) if has_stopped || pause == Pause::Interruptible => {
                    TaskStatus::Ready(pause)
                }
                status => status,
            };
        }
    }
}
