//! The trace of one execution, in terms of tasks, lock names and the application's source lines.

use core::fmt;
use core::panic::Location;
use std::collections::VecDeque;
use std::rc::Rc;

use rm_core::id::ResourceKey;

/// Maximum number of lines to print. Earlier lines are omitted.
const LINES_MAX: usize = 60;

/// Maximum width to which an action is padded.
const ACTION_WIDTH_MAX: usize = 56;

/// A location in the application's source code.
pub(super) type CallSite = &'static Location<'static>;

#[derive(Debug, Default)]
pub(super) struct StepTrace {
    lines: VecDeque<TraceLine>,
    omitted: usize,
    /// The omitted faults, which still explain the failure.
    omitted_faults: Vec<String>,
}

#[derive(Debug)]
struct TraceLine {
    actor: Rc<str>,
    action: String,
    site: Site,
    /// The lock whose outcome can still be appended to this line.
    open_for: Option<ResourceKey>,
}

/// The origin of a line.
#[derive(Debug)]
pub(super) enum Site {
    Unknown,
    Call(CallSite),
    Panic(String),
    Fault,
}

impl From<Option<CallSite>> for Site {
    fn from(site: Option<CallSite>) -> Self {
        site.map_or(Self::Unknown, Self::Call)
    }
}

impl StepTrace {
    pub(super) fn push(&mut self, actor: Rc<str>, action: String, site: Site) {
        if self.lines.len() == LINES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.omitted += 1;
            if matches!(oldest.site, Site::Fault) {
                self.omitted_faults.push(oldest.action);
            }
        }
        self.lines.push_back(TraceLine {
            actor,
            action,
            site,
            open_for: None,
        });
    }

    /// Returns the location of the panic that ended the execution.
    pub(super) fn panic_site(&self) -> Option<String> {
        match &self.lines.back()?.site {
            Site::Panic(site) => Some(site.clone()),
            Site::Unknown | Site::Call(_) | Site::Fault => None,
        }
    }

    /// Marks the last line as an operation on `lock` whose outcome is not known yet.
    pub(super) fn expect_outcome(&mut self, lock: &ResourceKey) {
        if let Some(last) = self.lines.back_mut() {
            last.open_for = Some(lock.clone());
        }
    }

    /// Records an outcome. It is appended to the line of its operation if nothing has happened since.
    pub(super) fn outcome(&mut self, actor: Rc<str>, lock: &ResourceKey, outcome: &str) {
        if let Some(last) = self.lines.back_mut()
            && last.actor == actor
            && last.open_for.take().as_ref() == Some(lock)
        {
            last.action.extend([": ", outcome]);
        } else {
            self.push(
                actor,
                format!("resumes on `{lock}`: {outcome}"),
                Site::Unknown,
            );
        }
    }
}

impl fmt::Display for StepTrace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.omitted > 0 {
            let faults = self.omitted_faults.iter().map(|it| format!("; {it}"));
            let (count, faults) = (self.omitted, faults.collect::<String>());
            writeln!(f, "  ({count} earlier steps omitted{faults})")?;
        }
        let actors = self.lines.iter().map(|line| line.actor.len()).max();
        let located = (self.lines.iter()).filter(|line| matches!(line.site, Site::Call(_)));
        let width = located
            .map(|line| line.action.len().min(ACTION_WIDTH_MAX))
            .max();
        let (actors, width) = (actors.unwrap_or(0), width.unwrap_or(0));
        for TraceLine {
            actor,
            action,
            site,
            ..
        } in &self.lines
        {
            write!(f, "  {actor:actors$}  ")?;
            match site {
                Site::Call(at) => writeln!(f, "{action:width$}  {}:{}", at.file(), at.line())?,
                Site::Panic(at) => writeln!(f, "{action:width$}  {at}")?,
                Site::Unknown | Site::Fault => writeln!(f, "{action}")?,
            }
        }
        Ok(())
    }
}
