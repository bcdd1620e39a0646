//! Text output of `rmctl why`: the wait-for tree, the chain of one request, paths through other
//! resources, and suggested remedies.

use std::fmt::Write as _;

use rm_core::resource::ResourceType as _;
use rm_node::internal::BEFORE_RESTART;
use rm_rwlock::RwLockType;

use super::graph::{Graph, GraphHolder, GraphWait, Possession};
use super::paths::Path;
use crate::io::output::{
    BAD, PLAIN, describe_mode, duration, escape_text, is_invisible, plural, readable,
};

/// Maximum number of holders to show, and of requests to show under one tree node.
const SHOWN_MAX: usize = 24;

/// Returns the full report for one resource.
pub(crate) fn describe(graph: &Graph, from: Option<usize>, paths: &[Path]) -> String {
    let mut text = headline(graph);
    let mut tree = Tree {
        graph,
        is_shown: vec![false; graph.waits.len()],
        text: String::new(),
    };
    tree.grow();
    text.push_str(&tree.text);
    if graph.omitted > 0 {
        let _ = write!(text, "\nand {} more that the server omitted", graph.omitted);
    }
    for doubt in &graph.doubts {
        let _ = write!(text, "\nincomplete information: {}", escape_text(doubt));
    }
    if let Some(from) = from {
        let _ = write!(text, "\n\n{}", describe_chain(graph, from));
    }
    for path in paths {
        let _ = write!(text, "\n\n{}", describe_path(path));
    }
    let advice = advice(graph, paths);
    if !advice.is_empty() {
        let _ = write!(text, "\n\nsuggestions:");
        for line in advice {
            let _ = write!(text, "\n  {line}");
        }
    }
    text
}

/// Returns the full report for one resource without terminal styles.
#[cfg(feature = "top")]
pub(crate) fn in_plain_words(graph: &Graph, from: Option<usize>, paths: &[Path]) -> String {
    describe(graph, from, paths)
        .replace(BAD, "")
        .replace(PLAIN, "")
}

/// Returns a one-line summary of the resource.
fn headline(graph: &Graph) -> String {
    let name = readable(graph.key.as_bytes());
    let no_holder = no_holder(graph);
    let kind = match escape_text(&graph.type_name) {
        kind if kind.is_empty() => return format!("{name}: {no_holder}, no waiters"),
        kind => kind,
    };
    let held = graph
        .holders
        .iter()
        .filter(|holder| holder.has == Possession::Held);
    let held = held.count();
    match (graph.waits.len(), held, graph.caches) {
        (0, 0, 0) => format!("{name} ({kind}): no waiters, {no_holder}"),
        (0, 0, 1) => {
            format!("{name} ({kind}): no waiters, {no_holder}; one node has it cached")
        }
        (0, 0, caches) => {
            format!("{name} ({kind}): no waiters, {no_holder}; {caches} nodes have it cached")
        }
        (0, _, _) => format!("{name} ({kind}): no waiters; it is held"),
        (1, _, _) => format!("{name} ({kind}): 1 request waiting"),
        (waits, _, _) => format!("{name} ({kind}): {waits} requests waiting"),
    }
}

/// Returns "no holders", or "no known holders" if the graph is incomplete.
const fn no_holder(graph: &Graph) -> &'static str {
    if graph.is_complete() {
        "no holders"
    } else {
        "no known holders"
    }
}

/// Formats the name of a holder or waiter, including its label if it has one.
fn who(node: &str, via: &str, label: &str) -> String {
    let mut text = match (escape_text(label), escape_text(node)) {
        (label, node) if label.is_empty() && node.is_empty() => "an unnamed node".into(),
        (label, node) if label.is_empty() => node,
        (label, node) => format!("{label} on {node}"),
    };
    if !via.is_empty() {
        let _ = write!(text, " (via {})", escape_text(via));
    }
    text
}

fn of_holder(holder: &GraphHolder) -> String {
    // The label of unclaimed credit names the clients that may have it.
    if holder.node == BEFORE_RESTART && !holder.label.is_empty() {
        return format!("{} (of the previous server)", escape_text(&holder.label));
    }
    who(&holder.node, &holder.via, &holder.label)
}

fn of_wait(wait: &GraphWait) -> String {
    who(&wait.node, &wait.via, &wait.label)
}

/// Describes a holder in one line.
fn describe_holder(holder: &GraphHolder) -> String {
    let name = of_holder(holder);
    let mut text = match holder.has {
        Possession::Held => {
            let mode = describe_mode(&holder.mode);
            format!("{name} holds it {mode}, for {}", duration(holder.age))
        }
        Possession::Cached => format!("{name} has it cached and may be using it"),
        Possession::Unknown => format!("{name} may hold it but is not responding"),
    };
    if holder.guards > 1 {
        let _ = write!(text, ", {} times", holder.guards);
    }
    if let Some(fence) = holder.fence {
        let _ = write!(text, ", fence {fence}");
    }
    if let Some(asked) = holder.asked {
        let _ = write!(text, "; asked to release it {} ago", duration(asked));
    }
    if let Some(left) = holder.lease_left {
        let _ = write!(text, "; its lease expires within {}", duration(left));
    }
    text
}

/// Describes a waiting request in one line.
fn describe_wait(wait: &GraphWait) -> String {
    let name = of_wait(wait);
    let age = duration(wait.age);
    let mode = describe_mode(&wait.mode);
    match (wait.mode.is_empty(), wait.converts()) {
        (true, false) => format!("{name} has been waiting for {age}"),
        (false, false) => format!("{name} waits {mode}, for {age}"),
        (true, true) => format!("{name} waits to convert its hold, for {age}"),
        (false, true) => format!(
            "{name} waits to convert to {}, for {age}",
            escape_text(&wait.mode)
        ),
    }
}

/// Renderer for the wait-for tree. Each holder is a root, and each request appears under the holder
/// or older request that it waits for.
struct Tree<'a> {
    graph: &'a Graph,
    is_shown: Vec<bool>,
    text: String,
}

impl Tree<'_> {
    fn grow(&mut self) {
        let graph = self.graph;
        for (index, holder) in graph.holders.iter().enumerate().take(SHOWN_MAX) {
            let _ = write!(self.text, "\n{}", describe_holder(holder));
            let first = |wait: &usize| graph.waits[*wait].holders.first() == Some(&index);
            let own = holder.wanted_by.iter().copied().filter(first);
            let own: Vec<_> = own
                .filter(|&wait| graph.waits[wait].behind.is_empty())
                .collect();
            let others = holder.wanted_by.len() - own.len();
            self.branches(&own, "");
            if own.is_empty() && others > 0 {
                let _ = write!(
                    self.text,
                    "\n└─ blocks requests that also have other blockers"
                );
            }
        }
        if graph.holders.len() > SHOWN_MAX {
            let more = graph.holders.len() - SHOWN_MAX;
            let more = plural(more, "more holder", "more holders");
            let _ = write!(self.text, "\nand {more}");
        }
        // Add the requests that have no known blocker.
        for index in 0..graph.waits.len() {
            if !self.is_shown[index] && graph.waits[index].behind.is_empty() {
                self.is_shown[index] = true;
                let _ = write!(self.text, "\n{}", describe_wait(&graph.waits[index]));
                let below = self.behind(index);
                self.branches(&below, "");
            }
        }
    }

    /// Returns the requests that are queued directly behind the request at `index`.
    fn behind(&self, index: usize) -> Vec<usize> {
        let is_next = |wait: &usize| self.graph.waits[*wait].behind.first() == Some(&index);
        (index + 1..self.graph.waits.len())
            .filter(is_next)
            .collect()
    }

    fn branches(&mut self, waits: &[usize], indent: &str) {
        // Use an explicit stack, because a long queue could overflow the call stack.
        let mut left: Vec<(usize, String, bool)> = Vec::new();
        let push = |left: &mut Vec<_>, waits: &[usize], indent: &str| {
            let shown = waits.len().min(SHOWN_MAX);
            for (place, &wait) in waits[..shown].iter().enumerate().rev() {
                left.push((wait, indent.to_owned(), place + 1 == waits.len()));
            }
        };
        push(&mut left, waits, indent);
        while let Some((index, indent, is_last)) = left.pop() {
            if std::mem::replace(&mut self.is_shown[index], true) {
                continue;
            }
            let wait = &self.graph.waits[index];
            let mut line = describe_wait(wait);
            if !wait.behind.is_empty() {
                line.push_str(", queued behind it");
            }
            let others = wait.holders.len().saturating_sub(1);
            if others > 0 {
                let others = plural(others, "other holder", "other holders");
                let _ = write!(line, "; also blocked by {others}");
            }
            let branch = if is_last { "└─" } else { "├─" };
            let _ = write!(self.text, "\n{indent}{branch} {line}");
            let below = self.behind(index);
            let deeper = format!("{indent}{}", if is_last { "   " } else { "│  " });
            if below.len() > SHOWN_MAX {
                let more = below.len() - SHOWN_MAX;
                let _ = write!(self.text, "\n{deeper}({more} more queued behind it)");
            }
            push(&mut left, &below, &deeper);
        }
    }
}

/// Returns a sentence that traces one request to the holders that block it.
pub(crate) fn describe_chain(graph: &Graph, from: usize) -> String {
    let chain = graph.chain(from);
    let first = &graph.waits[chain[0]];
    let mut text = format!(
        "{} ({}, for {})",
        of_wait(first),
        escape_text(&first.mode),
        duration(first.age)
    );
    let mut verb = " waits";
    for &older in &chain[1..] {
        let wait = &graph.waits[older];
        let _ = write!(
            text,
            "{verb} behind {} ({}, for {}, asked first)",
            of_wait(wait),
            escape_text(&wait.mode),
            duration(wait.age)
        );
        verb = ", which waits";
    }
    let last = &graph.waits[chain[chain.len() - 1]];
    let holders: Vec<String> = last
        .holders
        .iter()
        .take(SHOWN_MAX)
        .map(|&index| {
            let holder = &graph.holders[index];
            let name = of_holder(holder);
            match holder.has {
                Possession::Held => format!(
                    "{name} ({}, held for {})",
                    escape_text(&holder.mode),
                    duration(holder.age)
                ),
                Possession::Cached => format!("{name}, which has it cached"),
                Possession::Unknown => format!("{name}, which is not responding"),
            }
        })
        .collect();
    if holders.is_empty() {
        let _ = write!(
            text,
            "{verb} for credit that is in transit or not yet reported to the server"
        );
    } else {
        let _ = write!(text, "{verb} for {}", holders.join(", and "));
    }
    text
}

/// Describes a wait-for path across resources.
fn describe_path(path: &Path) -> String {
    let mut text = String::new();
    if path.is_cycle() {
        let what = if path.is_deadlock() {
            "deadlock"
        } else {
            "possible deadlock"
        };
        let _ = write!(text, "{BAD}{what}:{PLAIN} ");
    }
    for (index, link) in path.links.iter().enumerate() {
        let and = if index == 0 { "" } else { "; " };
        let _ = write!(
            text,
            "{and}{} holds {} and waits for {} ({}, for {})",
            who(&link.node, "", &link.label),
            readable(link.held.as_bytes()),
            readable(link.wait.key.as_bytes()),
            escape_text(&link.wait.mode),
            duration(link.wait.age)
        );
        if !link.is_one_task() {
            let waits = who(&link.wait.node, "", &link.wait.label);
            let _ = write!(text, ", as {waits}, which may be a different task");
        }
    }
    if path.is_cycle() {
        text.push_str(". Each waits for the next, and the last for the first");
        if let Some(youngest) = path.youngest() {
            let wait = &path.links[youngest].wait;
            let _ = write!(
                text,
                ". The youngest is {}",
                who(&wait.node, "", &wait.label)
            );
        }
    }
    text
}

/// Describes a wait-for path without terminal styles.
#[cfg(feature = "http")]
pub(crate) fn path_in_plain_words(path: &Path) -> String {
    describe_path(path).replace(BAD, "").replace(PLAIN, "")
}

/// Briefly describes the holders. Returns `None` if there are none.
pub(crate) fn held_by(graph: &Graph) -> Option<String> {
    match &graph.holders[..] {
        [] => None,
        [one] => Some(describe_holder(one)),
        [one, others @ ..] => Some(format!(
            "{}, and {}",
            describe_holder(one),
            plural(others.len(), "other", "others")
        )),
    }
}

/// Describes what blocks a request that can share the lock with the `compatible` modes.
pub(crate) fn conflict(mut graph: Graph, compatible: &[String]) -> Option<String> {
    if graph.holders.iter().any(|it| !it.holds_one_of(compatible)) {
        graph.holders.retain(|it| !it.holds_one_of(compatible));
        return held_by(&graph);
    }
    let rival = graph
        .waits
        .iter()
        .find(|it| !compatible.contains(&it.mode))?;
    Some(format!("{}; {}", held_by(&graph)?, describe_wait(rival)))
}

/// Describes the holders and the waiters in one line.
pub(crate) fn describe_contention(graph: &Graph) -> String {
    let mut text = held_by(graph).unwrap_or_else(|| no_holder(graph).into());
    let _ = match &graph.waits[..] {
        [] => write!(text, "; no waiters"),
        [one] => write!(text, "; {}", describe_wait(one)),
        [one, others @ ..] => {
            write!(
                text,
                "; {}, with {} more queued behind it",
                describe_wait(one),
                others.len()
            )
        }
    };
    if let Some(doubt) = graph.doubts.first() {
        let _ = write!(text, "; incomplete information: {}", escape_text(doubt));
    } else if graph.omitted > 0 {
        let _ = write!(text, "; {} more omitted", graph.omitted);
    }
    text
}

/// Returns suggestions for unblocking the waiting requests.
pub(crate) fn advice(graph: &Graph, paths: &[Path]) -> Vec<String> {
    let mut lines = Vec::new();
    if graph.waits.is_empty() {
        return lines;
    }
    let name = shell_word(graph.key.as_bytes());
    if let Some((path, youngest)) = paths.iter().find_map(|path| Some((path, path.youngest()?))) {
        let wait = &path.links[youngest].wait;
        lines.push(format!(
            "wait: {} is the youngest transaction in the cycle and will be denied \
             automatically, usually within 30 s",
            who(&wait.node, "", &wait.label)
        ));
    } else if paths.iter().any(Path::is_cycle) {
        lines.push(
            "use a lock transaction for each of these requests, so that the youngest is \
             denied automatically"
                .into(),
        );
        lines.push(
            "stop one of the waiters in the cycle, and acquire locks in the same order \
         everywhere ('rmctl lock a b', 'lock_all')"
                .into(),
        );
    }
    if let Some(path) = paths.iter().find(|path| !path.is_cycle())
        && let Some(last) = path.links.last()
    {
        let next = shell_word(last.wait.key.as_bytes());
        lines.push(format!("inspect the next lock: rmctl why {next}"));
    }
    let blocking = |holder: &&GraphHolder| !holder.wanted_by.is_empty();
    for holder in graph.holders.iter().filter(blocking).take(3) {
        let who = of_holder(holder);
        lines.push(match (holder.has, holder.lease_left) {
            (Possession::Held, None) => format!("let {who} finish, or stop it"),
            (Possession::Held | Possession::Cached | Possession::Unknown, Some(left)) => format!(
                "wait: {who} is unreachable and loses the lock when its lease expires, within {}",
                duration(left)
            ),
            (Possession::Cached, None) => {
                format!("check again shortly: {who} was asked to return the lock")
            }
            (Possession::Unknown, None) => format!(
                "check whether {who} is busy, stopped or cut off: it is connected but not \
                 responding; if it is dead, it loses the lock when its lease expires"
            ),
        });
    }
    if graph.holders.iter().any(|holder| blocking(&holder)) {
        let kind = if graph.type_id == RwLockType::ID {
            String::new()
        } else {
            format!(" --type {}", shell_word(graph.type_name.as_bytes()))
        };
        lines.push(format!(
            "revoke the lock: rmctl release --force{kind} --reason TEXT {name} (its holders \
             lose it and are notified)"
        ));
    }
    if graph.has_unexplained_wait() {
        lines.push(
            "check again shortly; 'rmctl status' shows whether a server has just started and \
             is not granting locks yet, or runs an older version that does not report \
             blockers"
                .into(),
        );
    }
    lines
}

/// Quotes a name for use as the last argument of a shell command, preserving its exact bytes. A
/// name that starts with `-` is preceded by `--`. Unprintable bytes use the `$'...'` syntax of
/// `bash`, `zsh` and POSIX 2024.
pub(crate) fn shell_word(name: &[u8]) -> String {
    let dashes = if name.starts_with(b"-") { "-- " } else { "" };
    let is_plain = |c: char| c.is_alphanumeric() || "/._-:@%+=,".contains(c);
    match std::str::from_utf8(name) {
        Ok(text) if !text.is_empty() && text.chars().all(is_plain) => format!("{dashes}{text}"),
        Ok(text) if !text.chars().any(is_invisible) => {
            format!("{dashes}'{}'", text.replace('\'', r"'\''"))
        }
        _ => {
            let mut word = format!("{dashes}$'");
            for &byte in name {
                // Always write three octal digits, so that a following digit is not read as part of
                // the escape.
                let _ = match byte {
                    b'\'' | b'\\' => write!(word, "\\{}", char::from(byte)),
                    b' '..=b'~' => write!(word, "{}", char::from(byte)),
                    _ => write!(word, "\\{byte:03o}"),
                };
            }
            word.push('\'');
            word
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::graph::tests::{night, view};
    use super::*;

    #[test]
    fn tree_shows_holder_then_waiter_then_queued_request() {
        let graph = Graph::new(night());
        let text = describe(&graph, Some(1), &[]);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "volumes/42 (rw-lock): 2 requests waiting");
        assert_eq!(
            lines[1],
            "nightly on n2 holds it to read, for 4 min 0 s, fence 7; asked to release it 12.0 s ago"
        );
        assert_eq!(
            lines[2],
            "└─ resize job 7 on web-1 waits to write, for 12.0 s"
        );
        assert_eq!(
            lines[3],
            "   └─ report on web-2 waits to read, for 3.0 s, queued behind it"
        );
    }

    #[test]
    fn incomplete_graph_is_flagged_and_not_reported_as_unheld() {
        let mut graph = Graph::new(view("x", Vec::new()));
        assert!(describe(&graph, None, &[]).contains("no holders"));
        graph.doubts.push("b does not answer".into());
        let text = describe(&graph, None, &[]);
        assert!(!text.contains("no holders"), "{text}");
        assert!(
            text.contains("incomplete information: b does not answer"),
            "{text}"
        );
        assert!(describe_contention(&graph).starts_with("no known holders"));
    }

    #[test]
    fn the_chain_is_a_sentence_from_the_waiter_to_the_holder() {
        let graph = Graph::new(night());
        assert_eq!(
            describe_chain(&graph, 1),
            "report on web-2 (read, for 3.0 s) waits behind resize job 7 on web-1 (write, for 12.0 s, asked first), \
             which waits for nightly on n2 (read, held for 4 min 0 s)"
        );
    }

    #[test]
    fn advice_starts_with_the_holder_and_ends_with_forced_release() {
        let advice = advice(&Graph::new(night()), &[]);
        assert_eq!(advice[0], "let nightly on n2 finish, or stop it");
        assert!(advice[1].contains("rmctl release --force --reason TEXT volumes/42"));
    }

    #[test]
    fn name_is_shell_quoted_when_needed() {
        assert_eq!(shell_word(b"volumes/42"), "volumes/42");
        assert_eq!(shell_word(b"it's 7"), r"'it'\''s 7'");
        assert_eq!(shell_word(b"-rf"), "-- -rf");
        assert_eq!(shell_word(b"- x"), "-- '- x'");
        assert_eq!(shell_word(br"a\xff"), r"'a\xff'");
        assert_eq!(shell_word(b"a\xff1'\\\n"), r"$'a\3771\'\\\012'");
        assert_eq!(shell_word("\u{202e}x".as_bytes()), r"$'\342\200\256x'");
    }
}
