//! Cycles of waits that a timeout ends.
//!
//! The model does not see a guard move to another task. A cycle is therefore only *suspected* until
//! the tasks that acquired its locks have also released them.

use rm_core::id::ResourceKey;
use rm_core::monitor::RequestEnd;
use rm_core::runtime::AcquireError;

use super::{Cancellation, Execution, Lifetime};
use crate::app::ids::TaskId;
use crate::app::waits::{Evidence, TaskLock};

/// A request that has timed out while its holders were waiting for something other than a lock. All
/// tasks were blocked, so if those holders now wake before time passes, they formed a cycle with it.
#[derive(Debug)]
pub(super) struct TimedOutRequest {
    /// The waits for locks, starting with the request itself.
    waits: Vec<TaskLock>,
    sleepers: Vec<Sleeper>,
}

/// A holder that was waiting for something other than a lock when a request timed out.
#[derive(Debug)]
struct Sleeper {
    task: TaskId,
    /// How often the task had called the model by then.
    calls: u64,
}

impl Execution {
    /// Handles the end of a request that may have been part of a cycle of waits.
    pub(super) fn check_wait_cycle(&self, task: TaskId, lock: &ResourceKey, end: RequestEnd<'_>) {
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
            None => self.find_sleeping_holders(task, lock, end),
        }
    }

    /// Records the holders that block a timed-out request, if only its task can have blocked them.
    fn find_sleeping_holders(&self, task: TaskId, lock: &ResourceKey, end: RequestEnd<'_>) {
        let (waits, sleepers) = self.waits.borrow().blockers_of(task, lock);

        // A spawned holder whose timer expires together with a timeout of tokio may not have run yet.
        let is_in_timer_batch = self.is_spawned(task) && matches!(end, RequestEnd::Dropped);

        // A mutex or a semaphore of tokio connects only tasks of one process.
        let node = self.with_task(task, |task| task.node);
        let as_sleeper = |task: TaskId| {
            self.with_task(task, |holder| {
                let is_unknown = is_in_timer_batch && holder.lifetime == Lifetime::Spawned;
                let is_asleep = holder.is_blocked() && !holder.wake_flag.is_set() && !is_unknown;
                (is_asleep && holder.node == node).then_some(Sleeper {
                    task,
                    calls: holder.calls,
                })
            })
        };
        let sleepers: Option<Vec<_>> = sleepers.into_iter().map(as_sleeper).collect();
        if let Some(sleepers) = sleepers.filter(|all| !all.is_empty() && self.was_stalled.get()) {
            self.timed_out
                .borrow_mut()
                .push(TimedOutRequest { waits, sleepers });
        }
    }

    /// Checks whether the end of a request has woken the holders for which it was waiting.
    pub(super) fn check_woken_holders(&self) {
        let is_woken = |sleeper: &Sleeper| {
            self.with_task(sleeper.task, |holder| {
                !holder.is_blocked() || holder.wake_flag.is_set() || holder.calls > sleeper.calls
            })
        };
        let mut requests = self.timed_out.borrow_mut();
        for request in requests.extract_if(.., |request| request.sleepers.iter().all(is_woken)) {
            let waker = self.task_name(request.waits[0].task);
            let describe = |sleeper: &Sleeper| {
                let holder = self.task_name(sleeper.task);
                format!("{holder} waits for something that {waker} holds, such as a mutex")
            };
            self.suspect_cycle(
                &request.waits,
                request.sleepers.iter().map(describe).collect(),
            );
        }
    }

    fn suspect_cycle(&self, waits: &[TaskLock], other_waits: Vec<String>) {
        let describe = |TaskLock { task, lock }: &TaskLock| {
            format!("{} waits for `{lock}`", self.task_name(*task))
        };
        let all: Vec<_> = waits.iter().map(describe).chain(other_waits).collect();
        let message = format!("a timeout ends a deadlock: {}", all.join(", and "));
        self.waits
            .borrow_mut()
            .suspect(waits, message, Evidence::Unrefuted);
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
