//! The text of `rmctl why`: the holders, the queue and the advice.
//!
//! The report fits on a screen of 80 by 24 characters, because its lists are shortened until it
//! does. Only a holder that waits for another lock is indented.

use unicode_width::UnicodeWidthStr as _;

use super::advice::advice;
use super::explanation::Explanation;
use super::graph::{Graph, GraphHolder, Possession, Precision, QueueLength};
use super::paths::Path;
use super::render::{self, NAMED_MAX};
use crate::io::output::{BAD, PLAIN, describe_doubt, escape_text, plural, readable};

/// The width of the screen.
const COLUMNS: usize = 80;
/// Maximum height of a report, which leaves room for the command and the next prompt.
const ROWS_MAX: usize = 22;
/// The number of requests that are shown even at the cost of showing fewer holders.
const WAITS_PREFERRED: usize = 3;

/// The maximum lengths of a report's lists.
#[derive(Clone, Copy, Debug)]
struct Lengths {
    /// The length of the lists of holders, paths and doubts.
    holders: usize,
    waits: usize,
}

impl Lengths {
    const LONGEST: Self = Self {
        holders: 16,
        waits: 10,
    };

    /// Returns the next shorter lengths, unless each list has only one entry.
    const fn shorter(mut self) -> Option<Self> {
        match (self.holders, self.waits) {
            (1, 1) => return None,
            (1, _) => self.waits -= 1,
            (_, waits) if waits > WAITS_PREFERRED => self.waits -= 1,
            _ => self.holders -= 1,
        }
        Some(self)
    }
}

/// One resource of a report.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Section<'a> {
    pub(crate) explanation: &'a Explanation,
    /// The index of a request to trace to its blockers.
    pub(crate) traced: Option<usize>,
}

/// Returns the text of each of `sections`. If they do not fit on the screen together, each but the
/// first is reduced to its holder, unless it traces a request.
pub(crate) fn describe(sections: &[Section<'_>]) -> Vec<String> {
    let all_lengths = || std::iter::successors(Some(Lengths::LONGEST), |lengths| lengths.shorter());
    let mut texts = Vec::new();
    'search: for detailed in [sections.len(), 1] {
        for lengths in all_lengths() {
            let lay_out = |(index, section): (usize, &Section<'_>)| match index < detailed
                || section.traced.is_some()
            {
                true => lay_out(section.explanation, section.traced, lengths),
                false => summarize(section.explanation),
            };
            texts = Vec::from_iter(sections.iter().enumerate().map(lay_out));
            if rows(&texts.concat()) <= ROWS_MAX {
                break 'search;
            }
        }
    }
    texts.iter().map(|lines| lines.join("\n")).collect()
}

/// Returns the report for `explanations` without terminal styles.
#[cfg(feature = "top")]
pub(crate) fn describe_unstyled(explanations: &[Explanation]) -> String {
    let sections = explanations.iter().map(|explanation| Section {
        explanation,
        traced: None,
    });
    let text = describe(&Vec::from_iter(sections)).join("\n");
    text.replace(BAD, "").replace(PLAIN, "")
}

/// Returns the number of screen rows that `lines` take.
fn rows(lines: &[String]) -> usize {
    let rows = |line: &String| line.width().div_ceil(COLUMNS).max(1);
    lines.iter().map(rows).sum()
}

fn lay_out(explanation: &Explanation, traced: Option<usize>, lengths: Lengths) -> Vec<String> {
    let Explanation { graph, paths, .. } = explanation;
    let mut lines = vec![headline(explanation)];

    let holders = graph.holders_by_relevance();
    let shown = holders.iter().take(lengths.holders).copied();
    lines.extend(shown.flat_map(|holder| holder_lines(graph, holder)));
    if let more @ 1.. = holders.len().saturating_sub(lengths.holders) {
        let more = plural(more, "more holder", "more holders");
        lines.push(format!("and {more}, which 'rmctl show' lists"));
    }
    if holders.is_empty() && !graph.waits.is_empty() {
        let other_limit = render::describe_other_limit(explanation);
        lines.push(other_limit.unwrap_or_else(|| explanation.verdict.no_holders().into()));
    }

    // Several paths can differ only in their final holders, which are not shown.
    let mut chains = Vec::from_iter(paths.iter().map(path_lines));
    chains.dedup();
    lines.extend(chains.into_iter().take(lengths.holders).flatten());

    // The length of a long queue includes the omitted entries.
    if graph.omitted > 0 && graph.queue.precision != Precision::About {
        let omitted = graph.omitted;
        lines.push(format!("and {omitted} more that the server omitted"));
    }
    let doubts = graph.doubts.iter().take(lengths.holders);
    lines.extend(doubts.map(|doubt| describe_doubt(doubt)));

    lines.extend(standby_lines(graph, lengths.waits));
    lines.extend(queue_lines(graph, lengths.waits));
    if let (Some(traced), None) = (traced, &explanation.other_limit) {
        lines.extend([String::new(), render::describe_chain(graph, traced)]);
    }

    let advice = advice(explanation, NAMED_MAX.min(lengths.holders));
    if !advice.is_empty() {
        lines.extend([String::new(), "suggestions:".into()]);
        lines.extend(advice.iter().map(|line| format!("- {line}")));
    }
    lines
}

/// Returns the headline and the first holder of a resource.
fn summarize(explanation: &Explanation) -> Vec<String> {
    let holders = explanation.graph.holders_by_relevance();
    let summarize = |holder| render::summarize_holder(explanation.graph.type_id, holder);
    let holder = holders.first().copied().map(summarize);
    let holder = holder.or_else(|| render::describe_other_limit(explanation));
    [headline(explanation)].into_iter().chain(holder).collect()
}

/// Returns a one-line summary of the resource.
fn headline(explanation: &Explanation) -> String {
    let Explanation { graph, verdict, .. } = explanation;
    let (name, no_holders) = (readable(graph.key.as_bytes()), verdict.no_holders());
    if graph.type_name.is_empty() {
        return format!("{name}: {no_holders}, no waiters");
    }

    let is_held = graph.holders.iter().any(|it| it.has == Possession::Held);
    let no_waiters = match graph.queue.precision {
        Precision::Exact => "no waiters",
        Precision::About | Precision::AtLeast => "no known waiters",
    };
    let state = match (graph.waits.len(), graph.caches) {
        (1.., _) => format!("{} waiting", plural(graph.queue, "request", "requests")),
        _ if is_held => format!("{no_waiters}; it is held"),
        _ if graph.is_held() => format!("{no_waiters}; it may be held"),
        (_, 0) => format!("{no_waiters}, {no_holders}"),
        (_, 1) => format!("{no_waiters}, {no_holders}; one node has it cached"),
        (_, caches) => format!("{no_waiters}, {no_holders}; {caches} nodes have it cached"),
    };
    let permits = render::describe_permits(graph).map(|permits| format!("; {permits}"));
    let kind = escape_text(&graph.type_name);
    format!("{name} ({kind}): {state}{}", permits.unwrap_or_default())
}

/// Describes a holder in one line, or in two if that line would wrap.
fn holder_lines(graph: &Graph, holder: &GraphHolder) -> Vec<String> {
    let whole = render::describe_holder(graph.type_id, holder);
    let details = render::holder_details(holder);
    match whole.width() <= COLUMNS || details.is_empty() {
        true => vec![whole],
        false => vec![
            render::summarize_holder(graph.type_id, holder),
            format!("({details})"),
        ],
    }
}

/// Describes each holder on a path below the one that waits for it.
fn path_lines(path: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for (depth, link) in path.links.iter().enumerate() {
        let prefix = match (depth, render::name_cycle(path)) {
            (0, Some(cycle)) => format!("{BAD}{cycle}:{PLAIN} "),
            (_, Some(_)) => format!("{}└─ ", " ".repeat(depth - 1)),
            (_, None) => format!("{}└─ ", " ".repeat(depth)),
        };
        lines.push(prefix + &render::describe_link(link));
    }
    lines
}

/// Lists at most `shown` standbys, and counts the others.
fn standby_lines(graph: &Graph, shown: usize) -> Vec<String> {
    if graph.standbys.is_empty() {
        return Vec::new();
    }

    let mut lines = vec![String::new(), "standbys, oldest first:".into()];
    for (place, standby) in (1..).zip(graph.standbys.iter().take(shown)) {
        lines.push(format!("{place}. {}", render::describe_standby(standby)));
    }
    if let more @ 1.. = graph.standbys.len().saturating_sub(shown) {
        let bound = if graph.omitted > 0 { "at least " } else { "" };
        lines.push(format!("and {bound}{more} more"));
    }
    lines
}

/// Lists at most `shown` requests, and counts the others.
fn queue_lines(graph: &Graph, shown: usize) -> Vec<String> {
    if graph.waits.is_empty() {
        return Vec::new();
    }

    let mut lines = vec![String::new(), "queue, oldest first:".into()];
    for (place, wait) in (1..).zip(graph.waits.iter().take(shown)) {
        let wait = render::describe_wait(graph.type_id, wait);
        lines.push(format!("{place}. {wait}"));
    }

    if let count @ 1.. = graph.queue.count.saturating_sub(shown as u64) {
        let more = QueueLength {
            count,
            ..graph.queue
        };
        lines.push(format!("and {more} more"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use rm_core::inspect::ENTRIES_MAX;

    use super::super::explanation::tests::busy;
    use super::super::graph::tests::{crowd, night, view};
    use super::super::survey::Verdict;
    use super::*;

    fn text_of(explanation: &Explanation, traced: Option<usize>) -> String {
        describe(&[Section {
            explanation,
            traced,
        }])
        .concat()
    }

    #[test]
    fn contended_ancestors_leave_the_holder_on_the_screen() {
        let explanation = busy(crowd(3, 3));
        let section = Section {
            explanation: &explanation,
            traced: None,
        };
        let text = describe(&[section; 4]).join("\n");

        let lines = Vec::from_iter(text.lines().map(String::from));
        assert!(rows(&lines) <= ROWS_MAX, "{text}");
        assert_eq!(text.matches("3 requests waiting").count(), 4, "{text}");
    }

    #[test]
    fn report_has_the_holder_then_a_flat_queue_then_the_advice() {
        let expected = "\
volumes/42 (rw-lock): 2 requests waiting
nightly on n2 holds it to read, for 4 min 0 s
(fence 7; asked to release it 12.0 s ago)

queue, oldest first:
1. resize job 7 on web-1 waits to write, for 12.0 s
2. report on web-2 waits to read, for 3.0 s

suggestions:
- let nightly on n2 finish, or stop it
- revoke the lock: rmctl release --force --reason TEXT volumes/42";
        assert_eq!(text_of(&busy(night()), None), expected);
    }

    #[test]
    fn any_crowd_fits_on_one_screen() {
        for (holders, waits, omitted) in [(1, 30, 0), (60, 3, 0), (6, ENTRIES_MAX - 6, 2_750)] {
            let mut view = crowd(holders, waits);
            view.omitted = omitted;
            let text = text_of(&busy(view), Some(waits - 1));

            let lines = Vec::from_iter(text.lines().map(String::from));
            assert!(rows(&lines) <= ROWS_MAX, "{text}");
            let length = format!("{} requests waiting", waits + omitted as usize);
            for part in [&length, "holds it to read, for 4 min", "rmctl release"] {
                assert!(text.contains(part), "{part} is missing:\n{text}");
            }
        }
    }

    #[test]
    fn doubt_is_shown_and_rules_out_no_holder() {
        let mut explanation = busy(view("x", Vec::new()));
        explanation.graph.doubts.push("b does not answer".into());
        explanation.verdict = Verdict::Unknown(explanation.graph.doubts.clone());
        assert_eq!(
            text_of(&explanation, None),
            "x (rw-lock): no waiters, no known holders\nincomplete information: b does not answer"
        );
    }
}
