//! The verdicts of a model.

use core::fmt;

use super::blind_spot::BlindSpot;
use super::choice::FaultKind;

const NO_OPERATIONS: &str = "\noperations of `steps`: none; an import under `cfg(test)` has no \
    effect on the tests in `tests/`, so import `steps` under a cargo feature that the tests enable";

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
    /// The highest number of operations of [`steps`](super::steps) in one execution.
    pub(super) operations: u64,
    pub(super) faults: Vec<FaultKind>,
    pub(super) blind_spots: Vec<BlindSpot>,
    /// The names of the spawned tasks that have continued after a release.
    pub(super) spawned_releasers: Vec<String>,
    /// Whether the clock decided how many executions ran.
    pub(super) is_out_of_time: bool,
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

    /// Returns one line that qualifies the pass, unless the pass is exhaustive and has no warning.
    pub(super) fn caveat(&self) -> Option<String> {
        let report = self.to_string();
        let summary = report.lines().next()?;
        match (self.coverage, self.warnings().next()) {
            (Coverage::Sampled { .. }, _) => Some(summary.into()),
            (Coverage::Exhaustive { .. }, Some(warning)) => Some(format!("{summary}: {warning}")),
            (Coverage::Exhaustive { .. }, None) => None,
        }
    }

    fn warnings(&self) -> impl Iterator<Item = String> {
        let cycles = self.wait_cycle.iter();
        let cycles = cycles.map(|cycle| format!("{cycle}; call `forbid_wait_cycles` for a trace"));
        let blind_spots = self.blind_spots.iter().map(ToString::to_string);
        blind_spots.chain(cycles)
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

        match self.operations {
            0 => f.write_str(NO_OPERATIONS)?,
            count => write!(f, "\noperations of `steps`: up to {count} in one execution")?,
        }

        f.write_str(
            "\nnot explored: races on the locks and atomics of `std` itself, of parking_lot and of \
             dashmap; replace them with the types of `rm_loom::app::steps`\
             \nnot explored: races between synchronous calls of tokio's types, such as `try_send`, \
             `subscribe` and `notified`; put a step between them, such as an access to `Shared`\
             \nnot explored: tasks of `tokio::spawn` before their first step and after their last, \
             the clocks of `std`, rare random choices, the first use of a static that is not reset",
        )?;
        if !self.spawned_releasers.is_empty() {
            let names = self.spawned_releasers.join(", ");
            write!(
                f,
                "\nnot explored: races after a release in {names}, because a task of \
                 `tokio::spawn` continues without a pause; use `Node::spawn`"
            )?;
        }

        for warning in self.warnings() {
            write!(f, "\nwarning: {warning}")?;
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
