//! The trace of one execution, in terms of tasks, lock names and the application's source lines.

use core::fmt;
use core::panic::Location;

/// Maximum number of lines to print. Earlier lines are omitted.
const LINES_MAX: usize = 60;

/// Maximum width to which an action is padded.
const ACTION_WIDTH_MAX: usize = 56;

/// A location in the application's source code.
pub(super) type CallSite = &'static Location<'static>;

#[derive(Debug, Default)]
pub(super) struct StepTrace(Vec<TraceLine>);

#[derive(Debug)]
struct TraceLine {
    actor: String,
    action: String,
    site: Option<CallSite>,
    /// The lock whose outcome can still be appended to this line.
    open_for: Option<String>,
}

impl StepTrace {
    pub(super) fn push(&mut self, actor: &str, action: String, site: Option<CallSite>) {
        self.0.push(TraceLine {
            actor: actor.into(),
            action,
            site,
            open_for: None,
        });
    }

    /// Marks the last line as an operation on `lock` whose outcome is not known yet.
    pub(super) fn expect_outcome(&mut self, lock: String) {
        if let Some(last) = self.0.last_mut() {
            last.open_for = Some(lock);
        }
    }

    /// Records an outcome. It is appended to the line of its operation if nothing has happened since.
    pub(super) fn outcome(&mut self, actor: &str, lock: &str, outcome: fmt::Arguments<'_>) {
        if let Some(last) = self.0.last_mut()
            && last.actor == actor
            && last.open_for.take().is_some_and(|open| open == lock)
        {
            last.action = format!("{}: {outcome}", last.action);
        } else {
            self.push(actor, format!("resumes on {lock}: {outcome}"), None);
        }
    }
}

impl fmt::Display for StepTrace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let omitted = self.0.len().saturating_sub(LINES_MAX);
        if omitted > 0 {
            writeln!(f, "  ({omitted} earlier steps omitted)")?;
        }
        let lines = &self.0[omitted..];
        let actors = lines.iter().map(|line| line.actor.len()).max().unwrap_or(0);
        let located = lines.iter().filter(|line| line.site.is_some());
        let width = located
            .map(|line| line.action.len().min(ACTION_WIDTH_MAX))
            .max()
            .unwrap_or(0);
        for line in lines {
            write!(f, "  {:actors$}  ", line.actor)?;
            match line.site {
                Some(site) => {
                    writeln!(f, "{:width$}  {}:{}", line.action, site.file(), site.line())?
                }
                None => writeln!(f, "{}", line.action)?,
            }
        }
        Ok(())
    }
}
