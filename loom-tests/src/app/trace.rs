//! The trace of one execution, in terms of tasks, lock names and the application's source lines.

use core::fmt;
use core::panic::Location;
use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::rc::Rc;

use rm_core::id::ResourceKey;

/// Maximum number of lines to print. Earlier lines are omitted.
const LINES_MAX: usize = 60;

/// The numbers of lines that remain at the start and at the end of a run of repeated steps.
const RUN_START: usize = 8;
const RUN_END: usize = 16;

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
    /// The [patterns](pattern_of) of all lines so far.
    patterns: HashSet<u64>,
    /// The number of lines at the end whose patterns had occurred before.
    repeated: usize,
}

#[derive(Debug)]
struct TraceLine {
    actor: Rc<str>,
    action: String,
    site: Site,
    /// The lock whose outcome can still be appended to this line.
    open_for: Option<ResourceKey>,
    /// The number of repeated steps that are omitted after this line.
    folded: usize,
}

/// Returns a hash of a line without its values and numbers.
fn pattern_of(actor: &str, action: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    actor.hash(&mut hasher);
    let text = action.split_once(" = ").map_or(action, |(text, _)| text);
    text.split(|character: char| character.is_ascii_digit())
        .for_each(|words| hasher.write(words.as_bytes()));
    hasher.finish()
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
        // Fold the middle of a long loop, so that it does not displace the steps before it.
        let is_new =
            self.patterns.insert(pattern_of(&actor, &action)) || matches!(site, Site::Fault);
        self.repeated = if is_new { 0 } else { self.repeated + 1 };
        if self.repeated > RUN_START + RUN_END {
            let index = self.lines.len() - RUN_END;
            self.lines.remove(index);
            self.lines[index - 1].folded += 1;
            self.repeated -= 1;
        }

        if self.lines.len() == LINES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.omitted += 1 + oldest.folded;
            if matches!(oldest.site, Site::Fault) {
                self.omitted_faults.push(oldest.action);
            }
        }
        self.lines.push_back(TraceLine {
            actor,
            action,
            site,
            open_for: None,
            folded: 0,
        });
    }

    /// Marks the last line as an operation on `lock` whose outcome is not known yet.
    pub(super) fn expect_outcome(&mut self, lock: &ResourceKey) {
        if let Some(last) = self.lines.back_mut() {
            last.open_for = Some(lock.clone());
        }
    }

    /// Records an outcome. It is appended to the line of its operation if only faults follow it.
    pub(super) fn outcome(&mut self, actor: Rc<str>, lock: &ResourceKey, outcome: &str) {
        let mut latest_first = self.lines.iter_mut().rev();
        if let Some(last) = latest_first.find(|line| !matches!(line.site, Site::Fault))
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
            let faults = self.omitted_faults.iter().map(|fault| format!("; {fault}"));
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
            folded,
            ..
        } in &self.lines
        {
            write!(f, "  {actor:actors$}  ")?;
            match site {
                Site::Call(at) => writeln!(f, "{action:width$}  {}:{}", at.file(), at.line())?,
                Site::Panic(at) => writeln!(f, "{action:width$}  {at}")?,
                Site::Unknown | Site::Fault => writeln!(f, "{action}")?,
            }
            if *folded > 0 {
                writeln!(f, "  ({folded} similar steps omitted)")?;
            }
        }
        Ok(())
    }
}
