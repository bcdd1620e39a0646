//! The details that the summary lists below a step: its long commands and its skipped checks.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{env, fmt};

/// The summary lists the commands that take at least this long.
const LONG_COMMAND: Duration = Duration::from_secs(30);

/// The details of one step.
#[derive(Debug, Default)]
pub(crate) struct Report {
    long_commands: Vec<String>,
    /// The number of skipped checks for each reason.
    unchecked: BTreeMap<String, usize>,
}

impl Report {
    /// Records the duration of a command.
    pub(crate) fn ran(&mut self, command: &str, duration: Duration) {
        if duration >= LONG_COMMAND {
            let seconds = duration.as_secs();
            self.long_commands
                .push(format!("{seconds:>6} s  {command:.88}"));
        }
    }

    /// Lists `what` in the summary as not checked.
    pub(crate) fn not_checked(&mut self, what: impl Into<String>) {
        *self.unchecked.entry(what.into()).or_default() += 1;
    }

    /// Records that `what` cannot be checked because a program is not installed.
    ///
    /// # Errors
    ///
    /// Fails in CI, which installs every program.
    pub(crate) fn missing_tool(&mut self, what: impl Into<String>) -> Result<(), String> {
        if env::var_os("CI").is_some() {
            return Err(format!("cannot check {}", what.into()));
        }
        self.not_checked(what);
        Ok(())
    }

    /// Returns `true` if no check was skipped.
    pub(crate) fn is_complete(&self) -> bool {
        self.unchecked.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for command in &self.long_commands {
            writeln!(f, "{command}")?;
        }
        for (what, count) in &self.unchecked {
            writeln!(f, "{count:>6} NOT CHECKED: {what}")?;
        }
        Ok(())
    }
}
