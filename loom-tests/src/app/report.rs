//! The verdicts of a model.

use core::fmt;

use super::choice::FaultKind;

/// The description of a search that found no failure.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The kind of search.
    pub coverage: Coverage,
    /// The number of executions.
    pub executions: u64,
    /// A cycle of waits that a timeout or the end of an execution ended. See
    /// [`Model::forbid_wait_cycles`](super::Model::forbid_wait_cycles).
    pub wait_cycle: Option<String>,
    pub(super) faults: Vec<FaultKind>,
    pub(super) blind_spots: Vec<BlindSpot>,
    /// The names of the spawned tasks that have continued after a release.
    pub(super) spawned_releasers: Vec<String>,
    /// Whether the clock decided how many executions ran.
    pub(super) is_out_of_time: bool,
}

/// Something that the model's tasks did, and that the search could not examine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BlindSpot {
    NoSharedData,
    AbandonedUpdate,
    SynchronousAccess,
    BlockingClosure,
    RetryLoop,
    EndlessSpawnedTask,
    UnfinishedRequest,
    UnknownNode,
    LongDisruption,
    ShortDelay,
    BeyondLoom,
    LocalBudget,
    LocalRandomness,
    NoticedStep,
    LockedHandover,
    SpawnedAwait,
    SpawnedRelease,
    SpawnedStep,
    CrashedHolder,
    Unconstrained,
    UnreadableBudget,
}

impl BlindSpot {
    #[expect(clippy::too_many_lines, reason = "a table")]
    const fn warning(self) -> &'static str {
        match self {
            Self::NoSharedData => {
                "no task used `Shared` data, so the model cannot see a race on your store"
            }
            Self::AbandonedUpdate => {
                "a future of `update_async` was dropped in flight, and its request could not arrive \
                 late; use `send_update`"
            }
            Self::SynchronousAccess => {
                "a task of `tokio::spawn` accessed `Shared` data without an `.await`, where it \
                 cannot be preempted; use `read_async` and `send_update`"
            }
            Self::BlockingClosure => "the closures of `spawn_blocking` ran without being preempted",
            Self::EndlessSpawnedTask => {
                "a task of `tokio::spawn` was still working when an execution ended, so its later \
                 steps did not run"
            }
            Self::UnfinishedRequest => {
                "a task that need not end was still waiting for a lock when an execution ended; \
                 unless it is a standby, it may be deadlocked"
            }
            Self::RetryLoop => {
                "a task retried a lock without giving up, and a time limit on a clock of `std` \
                 would not have expired; use `tokio::time::Instant` for such a limit"
            }
            Self::UnknownNode => {
                "the node of a task of `tokio::spawn` is unknown, so the task may have survived a \
                 crash; spawn it from a task of its node"
            }
            Self::LongDisruption => {
                "a loop kept running during a slow task or an outage, and the search reached its \
                 bound; it tried all orders only for the first 3 repetitions, and ran at most 64"
            }
            Self::BeyondLoom => "loom examined its types only in three tasks, and for 2,000 steps",
            Self::LocalBudget => {
                "the budget for local steps ran out, so some preemptions after a release or at \
                 tokio's types were not tried; set a `time_limit`, or use fewer tasks"
            }
            Self::LocalRandomness => {
                "the code made a random choice after a local step; add `biased;` to each `select!`"
            }
            Self::NoticedStep => {
                "an execution failed, but perhaps only because the code noticed the forced yield or \
                 pause of a local step; avoid `now_or_never` and `task_local!`, and make the \
                 branches of `select!` and `timeout` cancel safe"
            }
            Self::LockedHandover => {
                "a task could not be preempted after a release or a wakeup; unlock any mutex of \
                 `std` or `RefCell` first, and run the model on Linux with glibc"
            }
            Self::SpawnedAwait => {
                "a task of `tokio::spawn` awaited tokio's types, where only some orders can be \
                 tried; also run its function with `Node::spawn`"
            }
            Self::SpawnedRelease => {
                "a task of `tokio::spawn` continued after a release, where another task of its \
                 node could have overtaken it; also run its function with `Node::spawn`"
            }
            Self::SpawnedStep => {
                "a task of `tokio::spawn` used a mutex or an atomic, where it cannot be preempted; \
                 also run its function with `Node::spawn`"
            }
            Self::CrashedHolder => {
                "a crashed task held a mutex that other code needed, so that execution was \
                 abandoned; keep data that outlives a node in `Shared`"
            }
            Self::UnreadableBudget => {
                "this version of tokio hides its cooperative budget, so awaits of tokio's types \
                 were not steps; update `rm-loom`, or use tokio 1.54"
            }
            Self::Unconstrained => {
                "tasks had no cooperative budget, so their awaits of tokio's types were not steps; \
                 use a plain `#[test]`, and avoid `unconstrained`"
            }
            Self::ShortDelay => {
                "under loom, a task that is not at an `.await` can be slow for only one timer; use \
                 `read_async` and `send_update`"
            }
        }
    }
}

impl FaultKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Slow => "slow tasks",
            Self::Outage => "outages",
            Self::LeaseLoss => "lease loss",
            Self::FailedRequest => "failed requests",
            Self::Cancellation => "cancellation",
            Self::Crash => "crashes",
        }
    }
}

/// The executions that a search covered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Coverage {
    /// Every order of steps within both bounds.
    Exhaustive {
        /// Maximum number of preemptions in one execution.
        preemptions: u8,
        /// Maximum number of faults in one execution.
        faults: u8,
    },
    /// Some of the executions. A bug may remain in the others.
    Sampled {
        /// Why the search could not cover all executions.
        reason: &'static str,
    },
}

impl Report {
    /// Returns `true` if the search covered every execution within its bounds, and the report has
    /// no warning about code that the model could not examine.
    #[must_use]
    pub const fn is_exhaustive(&self) -> bool {
        matches!(self.coverage, Coverage::Exhaustive { .. }) && self.blind_spots.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let executions = self.executions;
        match self.is_out_of_time {
            true => write!(
                f,
                "the time limit ended the search after {executions} executions"
            )?,
            false => write!(f, "the model passed in {executions} executions")?,
        }
        let quality = match self.is_exhaustive() && self.wait_cycle.is_none() {
            true => "exhaustive",
            false => "with warnings",
        };
        match self.coverage {
            Coverage::Exhaustive {
                preemptions,
                faults,
            } => write!(
                f,
                " ({quality}; preemptions: {preemptions}, faults: {faults})"
            )?,
            Coverage::Sampled { reason } => write!(f, " (sampled, because {reason})")?,
        }

        f.write_str("\nexplored: the order of the tasks' steps")?;
        self.faults
            .iter()
            .try_for_each(|fault| write!(f, ", {}", fault.name()))?;
        f.write_str(
            "\nnot explored: races on the mutexes and atomics of `std`; import them from \
             `rm_loom::app::steps`\
             \nnot explored: races between synchronous calls of tokio's types, such as `try_send`, \
             `subscribe` and `notified`; put a step between them, such as an access to `Shared`\
             \nnot explored: tasks of `tokio::spawn` before their first step and after their last, \
             the clocks of `std`, rare random choices",
        )?;
        if !self.spawned_releasers.is_empty() {
            let names = self.spawned_releasers.join(", ");
            write!(
                f,
                "\nnot explored: races after a release in {names}, because a task of \
                 `tokio::spawn` continues without a pause; use `Node::spawn`"
            )?;
        }

        for blind_spot in &self.blind_spots {
            write!(f, "\nwarning: {}", blind_spot.warning())?;
        }
        if let Some(cycle) = &self.wait_cycle {
            write!(
                f,
                "\nwarning: {cycle}; call `forbid_wait_cycles` for a trace"
            )?;
        }
        Ok(())
    }
}

/// A failed model. `{}` and `{:?}` produce the same output, so a test can return this error.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// A description of the failure.
    pub message: String,
    /// The steps of the failing execution, one per line.
    pub trace: String,
    /// The argument for [`Model::replay`](super::Model::replay), if the failure is repeatable.
    pub replay: Option<String>,
}

impl Failure {
    pub(super) fn new(message: String, trace: String) -> Self {
        Self {
            message,
            trace,
            replay: None,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.message, self.trace)?;
        match &self.replay {
            Some(schedule) => writeln!(f, "to replay, add `.replay(\"{schedule}\")` to the model"),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
