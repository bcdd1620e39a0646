//! Waits for channels, mutexes and other tasks, which the model sees only through its wakers.

use super::local::StretchStart;
use super::{Execution, Lifetime, ModelTask};
use crate::app::clock::WakeFlag;
use crate::app::coop;
use crate::app::ids::{NodeId, TaskId};
use crate::app::trace::Site;

impl Execution {
    /// Handles a call of the waker of `woken`, whose flag was not set.
    pub(in crate::app) fn on_wake(&self, woken: TaskId, flag: &WakeFlag) {
        // Ignore the server's messages, and a waker that has outlived its execution.
        let is_delivering = self.deployment.try_borrow_mut().is_err();
        if is_delivering || self.has_stopped() || !self.clock.owns(flag) || std::thread::panicking()
        {
            return;
        }

        let waker = self.running_task();
        if waker == Some(woken) || self.awaits_lock(woken) {
            return;
        }

        let action = format!("wakes {}", self.task_name(woken));
        match waker {
            Some(task) if self.is_library(task) => {}
            Some(task) => {
                self.trace_event(task, action);
                self.begin_stretch(task, StretchStart::Handover);
            }
            None if tokio::task::try_id().is_some() => self.trace_unknown_task(&action),
            // Tokio wakes a `JoinHandle` within the budget of the task's last poll.
            None if coop::remaining().is_some() => {
                if let Some(task) = self.stretch_task() {
                    self.end_stretch(task);
                }
                self.trace_unknown_task(&format!("ends, and {action}"));
                self.note_completion(woken);
            }
            // Timers fire between turns.
            None if self.running_node().is_none() => self.note_completion(woken),
            None => {}
        }
    }

    fn note_completion(&self, task: TaskId) {
        self.with_task(task, |task| task.next_start = StretchStart::Completion);
    }

    pub(super) fn awaits_lock(&self, task: TaskId) -> bool {
        self.waits.borrow().awaited_by(task).next().is_some()
    }

    fn trace_unknown_task(&self, action: &str) {
        let action = format!("a spawned task {action}");
        self.trace
            .borrow_mut()
            .push("*".into(), action, Site::Unknown);
    }

    /// Adds an action that is not a step to the trace.
    pub(super) fn trace_event(&self, task: TaskId, action: String) {
        if !self.has_stopped() {
            self.trace
                .borrow_mut()
                .push(self.task_name(task), action, Site::Unknown);
        }
    }

    /// Ends the trace with the origin and the last step of each task that meets `is_stuck`.
    pub(in crate::app) fn trace_stuck_tasks(&self, is_stuck: impl Fn(&ModelTask) -> bool) {
        if self.has_stopped() {
            return;
        }

        let mut trace = self.trace.borrow_mut();
        for task in self.tasks.borrow().iter().filter(|task| is_stuck(task)) {
            let origin = match task.lifetime {
                _ if task.node == NodeId::STORE || task.is_library => continue,
                // Tokio reports neither the line of a spawn nor the end of a task.
                Lifetime::Spawned if !self.has_application_task() => continue,
                Lifetime::Spawned => "comes from `tokio::spawn`, and is stuck or has ended".into(),
                Lifetime::Foreground | Lifetime::Background => {
                    let site = task.spawn_site;
                    format!(
                        "is stuck, and was spawned at {}:{}",
                        site.file(),
                        site.line()
                    )
                }
            };
            trace.add_stuck_task(&task.name, &origin);
        }
    }
}
