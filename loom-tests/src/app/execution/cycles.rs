//! Cycles of waits that a timeout ends.
//!
//! The model does not see a guard move to another task. A cycle is therefore only *suspected* until
//! the tasks that acquired its locks have also released them.

use rm_core::id::ResourceKey;
use rm_core::monitor::RequestEnd;
use rm_core::runtime::AcquireError;

use super::{Cancellation, Execution, Lifetime, ModelTask, TaskStatus};
use crate::app::waits::TaskLock;

/// A request that has timed out while its holders were waiting for something other than a lock. If
/// the request's task now wakes those holders, for example through a mutex, they formed a cycle.
#[derive(Debug)]
pub(super) struct TimedOutRequest {
    /// The waits for locks, starting with the request itself.
    waits: Vec<TaskLock>,
    sleepers: Vec<u8>,
}

impl Execution {
    /// Handles the end of a request that may have been part of a cycle of waits.
    pub(super) fn check_wait_cycle(&self, task: u8, lock: &ResourceKey, end: RequestEnd<'_>) {
        let cycle = self.waits.borrow_mut().take_cycle(lock);
        let has_timed_out = match end {
            RequestEnd::Granted(_) => false,
            RequestEnd::Failed(error) => matches!(error, AcquireError::Timeout { .. }),
            // This is the effect of `tokio::time::timeout`.
            RequestEnd::Dropped => {
                self.with_task(task, |task| task.cancellation != Cancellation::Requested)
            }
        };
        if !has_timed_out || self.has_stopped() {
            return;
        }

        match cycle {
            Some(waits) => self.suspect_cycle(&waits, Vec::new()),
            None => self.find_sleeping_holders(task, lock),
        }
    }

    /// Records the holders that block a timed-out request, if only its task can have blocked them.
    fn find_sleeping_holders(&self, task: u8, lock: &ResourceKey) {
        let (waits, sleepers) = self.waits.borrow().blockers_of(task, lock);

        // A mutex or a semaphore of tokio connects only tasks of one process.
        let node = self.with_task(task, |task| task.node);
        let is_stuck = |holder: &mut ModelTask| {
            let is_asleep = holder.status == TaskStatus::Blocked && !holder.wake_flag.is_set();
            is_asleep && holder.node == node && holder.lifetime != Lifetime::Spawned
        };
        let are_stuck = sleepers
            .iter()
            .all(|&holder| self.with_task(holder, is_stuck));
        if self.was_stalled.get() && are_stuck && !sleepers.is_empty() {
            let request = TimedOutRequest { waits, sleepers };
            self.with_task(task, |task| task.timed_out = Some(request));
        }
    }

    /// Checks whether the poll in which a request of `task` timed out has woken the holders.
    pub(super) fn check_woken_holders(&self, task: u8) {
        let Some(request) = self.with_task(task, |task| task.timed_out.take()) else {
            return;
        };
        let is_woken = |holder: &mut ModelTask| {
            holder.status != TaskStatus::Blocked || holder.wake_flag.is_set()
        };
        let TimedOutRequest { waits, sleepers } = request;
        if sleepers
            .iter()
            .all(|&holder| self.with_task(holder, is_woken))
        {
            let describe = |&holder: &u8| {
                let (holder, waker) = (self.task_name(holder), self.task_name(task));
                format!("{holder} waits for something that {waker} holds, such as a mutex")
            };
            self.suspect_cycle(&waits, sleepers.iter().map(describe).collect());
        }
    }

    fn suspect_cycle(&self, waits: &[TaskLock], other_waits: Vec<String>) {
        let describe =
            |(task, lock): &TaskLock| format!("{} waits for `{lock}`", self.task_name(*task));
        let all: Vec<_> = waits.iter().map(describe).chain(other_waits).collect();
        let message = format!("a timeout ends a deadlock: {}", all.join(", and "));
        self.waits.borrow_mut().suspect(waits, message);
    }

    /// Reports a cycle as a failure or as a warning.
    pub(super) fn report_cycle(&self, message: Option<String>) {
        match message {
            Some(message) if self.setup.model.forbids_wait_cycles => self.fail(message),
            Some(message) => _ = self.wait_cycle.borrow_mut().get_or_insert(message),
            None => {}
        }
    }
}
