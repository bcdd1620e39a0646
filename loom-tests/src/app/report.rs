//! The verdicts of a model.

use core::fmt;

/// The description of a search that found no failure.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The kind of search.
    pub coverage: Coverage,
    /// The number of executions.
    pub executions: u64,
    /// A cycle of waits that a timeout ended. See
    /// [`Model::forbid_wait_cycles`](super::Model::forbid_wait_cycles).
    pub wait_cycle: Option<String>,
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
    /// Returns `true` if the search covered every execution within its bounds.
    #[must_use]
    pub const fn is_exhaustive(&self) -> bool {
        matches!(self.coverage, Coverage::Exhaustive { .. })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the model passed in {} executions", self.executions)?;
        match self.coverage {
            Coverage::Exhaustive {
                preemptions,
                faults,
            } => write!(
                f,
                " (exhaustive; preemptions: {preemptions}, faults: {faults})"
            )?,
            Coverage::Sampled { reason } => write!(f, " (sampled, because {reason})")?,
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
