//! The state of one task of a model.

use core::pin::Pin;
use std::collections::BTreeMap;
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;

use rm_core::id::ResourceKey;
use rm_core::time::Time;

use super::compounds::CompoundState;
use super::local::StretchStart;
use super::round_trip::Traffic;
use super::turns::Turn;
use crate::app::clock::WakeFlag;
use crate::app::ids::NodeId;
use crate::app::trace::CallSite;

pub(in crate::app) type TaskFuture = Pin<Box<dyn Future<Output = Result<(), Box<dyn Error>>>>>;

pub(in crate::app) struct ModelTask {
    pub(in crate::app) name: Rc<str>,
    pub(in crate::app) node: NodeId,
    pub(in crate::app) status: TaskStatus,
    /// The value that the task returned, if it has.
    pub(in crate::app) result: Option<Result<(), String>>,
    pub(in crate::app) lifetime: Lifetime,
    /// Whether the library has spawned the task. Warnings omit such a task.
    pub(super) is_library: bool,
    pub(super) cancellation: Cancellation,
    /// The future, until the task starts. A spawned task's future belongs to tokio.
    pub(super) future: Option<TaskFuture>,
    pub(super) wake_flag: Arc<WakeFlag>,
    pub(super) traffic: Traffic,
    pub(super) turn: Turn,
    pub(super) compound: CompoundState,
    /// The call of `Node::spawn`, for a task that comes from there.
    pub(super) spawn_site: CallSite,
    /// The event that precedes the next poll.
    pub(super) next_start: StretchStart,
    /// Whether a forced yield has ended the last poll.
    pub(super) was_forced_to_yield: bool,
    /// How often the task has released a lock or woken a task.
    pub(super) handovers: usize,
    /// How often a spawned task has called the model.
    pub(super) calls: u64,
    /// Whether `node` is only a guess, which can be the case for a spawned task.
    pub(super) is_node_guessed: bool,
    pub(in crate::app) phase: TaskPhase,
    /// The latest request, unless it was granted.
    pub(super) ungranted: Option<Attempt>,
    /// The call site of the next operation on each lock. The key `None` applies to all locks.
    pub(super) sites: BTreeMap<Option<ResourceKey>, CallSite>,
}

/// A request that may be part of a retry loop.
pub(super) struct Attempt {
    pub(super) lock: ResourceKey,
    pub(super) start: Time,
    /// Number of earlier requests for the lock that failed, and after which time passed.
    pub(super) retries: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::app) enum Lifetime {
    Foreground,
    Background,
    /// The task comes from `tokio::spawn`. It may end, but it need not.
    Spawned,
}

/// The part of a task's code that is running or paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::app) enum TaskPhase {
    /// The future has not started, or is at an `.await`.
    BetweenPolls,
    InPoll,
    /// The future or its output is being dropped.
    Ending,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cancellation {
    Never,
    Possible,
    /// The future is dropped the next time that it is pending.
    Requested,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::app) enum TaskStatus {
    Ready(Pause),
    /// The task could take a step, but a [delay](super::delays) prevents that.
    Slow(Pause),
    /// The future is pending. A spawned task also has this status after it has ended.
    Blocked,
    /// The task waits for a [mutex](super::mutexes) within its poll or a destructor.
    Contending,
    /// The task's node has crashed. The future is dropped only after the final checks.
    Crashed,
    Done,
}

/// The tasks that may run while a task is paused before a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::app) enum Pause {
    /// All tasks.
    Open,
    /// All tasks. The paused task awaits a store, and a timer or another task may wake it.
    Interruptible,
    /// All tasks, unless another task is also paused [within a poll](Self::is_within_poll).
    WithinPoll,
    /// Like `WithinPoll`, but only the tasks of other nodes. Applications check and drop guards while
    /// they hold a mutex from `std`, and a task of the same node that locked that mutex would block
    /// all tasks.
    Exclusive,
}

impl Pause {
    /// Returns `true` if shipped code can pause like this while its `task_local!` values are in
    /// place. The polls of other tasks must then be nested, or the tasks would swap those values.
    pub(in crate::app) const fn is_within_poll(self) -> bool {
        matches!(self, Self::WithinPoll | Self::Exclusive)
    }
}

impl ModelTask {
    pub(super) fn is_blocked(&self) -> bool {
        self.status == TaskStatus::Blocked
    }

    pub(in crate::app) const fn is_ready(&self) -> bool {
        matches!(self.status, TaskStatus::Ready(_))
    }

    /// Returns the pause of a task that is about to take a step, even if the task is slow.
    pub(in crate::app) const fn pause(&self) -> Option<Pause> {
        match self.status {
            TaskStatus::Ready(pause) | TaskStatus::Slow(pause) => Some(pause),
            TaskStatus::Blocked
            | TaskStatus::Contending
            | TaskStatus::Crashed
            | TaskStatus::Done => None,
        }
    }

    pub(in crate::app) const fn has_ended(&self) -> bool {
        matches!(self.status, TaskStatus::Crashed | TaskStatus::Done)
    }

    /// Returns `true` if a timer may wake the task.
    pub(super) fn can_be_woken(&self) -> bool {
        let awaits_store = self.pause() == Some(Pause::Interruptible);
        let is_waiting = self.is_blocked() || awaits_store && !self.wake_flag.is_set();
        is_waiting && self.lifetime != Lifetime::Spawned
    }
}
