//! The trace of one execution, in terms of tasks, lock names and the application's source lines.

use core::fmt;
use core::panic::Location;
use std::collections::HashSet;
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
    lines: Vec<TraceLine>,
    /// The description of the stuck tasks.
    stuck: String,
}

#[derive(Debug)]
struct TraceLine {
    actor: Rc<str>,
    action: String,
    site: Site,
    /// The lock whose outcome can still be appended to this line.
    open_for: Option<ResourceKey>,
}

struct ShownLine<'a> {
    line: &'a TraceLine,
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
        self.lines.push(TraceLine {
            actor,
            action,
            site,
            open_for: None,
        });
    }

    /// Folds the middle of each long loop, so that it does not displace the steps before it.
    fn fold(&self) -> Vec<ShownLine<'_>> {
        let mut shown: Vec<ShownLine<'_>> = Vec::new();
        let mut patterns = HashSet::new();
        let mut repeated = 0;
        for line in &self.lines {
            let is_new = patterns.insert(pattern_of(&line.actor, &line.action))
                || matches!(line.site, Site::Fault);
            repeated = if is_new { 0 } else { repeated + 1 };
            if repeated > RUN_START + RUN_END {
                let index = shown.len() - RUN_END;
                shown.remove(index);
                shown[index - 1].folded += 1;
            }
            shown.push(ShownLine { line, folded: 0 });
        }
        shown
    }

    /// Describes a stuck task by its `origin`, and by its last step that has a source line.
    pub(super) fn add_stuck_task(&mut self, name: &str, origin: &str) {
        let last_step = self.lines.iter().rev().find_map(|line| match line.site {
            Site::Call(at) if *line.actor == *name => Some(format!(
                "    last step: {}  {}:{}\n",
                line.action,
                at.file(),
                at.line()
            )),
            _ => None,
        });
        self.stuck += &format!("  {name} {origin}\n{}", last_step.unwrap_or_default());
    }

    /// Marks the last line as an operation on `lock` whose outcome is not known yet.
    pub(super) fn expect_outcome(&mut self, lock: &ResourceKey) {
        if let Some(last) = self.lines.last_mut() {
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
        let all = self.fold();
        let (omitted, shown) = all.split_at(all.len().saturating_sub(LINES_MAX));
        if !omitted.is_empty() {
            let count: usize = omitted.iter().map(|early| 1 + early.folded).sum();
            write!(f, "  ({count} earlier steps omitted")?;

            // The omitted faults still explain the failure.
            for ShownLine { line, .. } in omitted {
                if matches!(line.site, Site::Fault) {
                    write!(f, "; {}", line.action)?;
                }
            }
            writeln!(f, ")")?;
        }

        let lines = shown.iter().map(|shown| shown.line);
        let actors = lines.clone().map(|line| line.actor.len()).max();
        let located = lines.filter(|line| matches!(line.site, Site::Call(_)));
        let width = located
            .map(|line| line.action.len().min(ACTION_WIDTH_MAX))
            .max();
        let (actors, width) = (actors.unwrap_or(0), width.unwrap_or(0));

        for ShownLine { line, folded } in shown {
            let TraceLine {
                actor,
                action,
                site,
                ..
            } = line;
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
        f.write_str(&self.stuck)
    }
}
