//! The state of one resource, formatted as text or as a JSON [`SummaryLine`] or [`ShowLine`].

use rm_core::id::TypeId;
use rm_core::inspect::{Entry, EntryKind, ResourceView, Summary};
use rm_node::internal::{BEFORE_RESTART, is_redundant};
use schemars::JsonSchema;
use serde::Serialize;

use super::usage::{Usage, describe_silence};
use super::why::graph::is_detailed;
use crate::io::output::{duration, escape_text, hex, millis, plural, readable};

/// The totals of one resource.
#[derive(JsonSchema, Serialize)]
pub(crate) struct SummaryLine {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The exact name, as hexadecimal bytes.
    name_hex: String,
    /// The resource type, such as `rw-lock`, or `group` for all locks of a group.
    r#type: String,
    /// The number of holders in the server's own process.
    holds: u32,
    /// The number of clients that have credit for the resource, whether held or cached.
    debtors: u32,
    /// The number of requests waiting at the server. Further requests may wait at agents.
    waiting: u32,
}

/// One line of `show` output.
#[derive(JsonSchema, Serialize)]
pub(crate) struct ShowLine {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The exact name, as hexadecimal bytes.
    name_hex: String,
    /// The resource type. Empty if the server has no resource with this name.
    r#type: String,
    /// Whether the server has any state for the resource.
    known: bool,
    /// The highest fencing token that the server has seen.
    fence: u64,
    /// The fencing token as a string, because JavaScript and `jq` lose precision above 2^53.
    fence_text: String,
    /// The holders, the other nodes with cached credit, and the waiting requests.
    entries: Vec<EntryLine>,
    /// The number of unlisted nodes that only cache the resource.
    omitted_caches: u32,
    /// The number of other omitted entries. At least 1 if a lock without known holders may be held.
    omitted: u32,
}

/// A holder, a node with cached credit, or a waiting request.
#[derive(JsonSchema, Serialize)]
pub(crate) struct EntryLine {
    /// The kind of entry: `holds`, `caches`, `waits` or `silent` (the node did not answer).
    kind: &'static str,
    /// The node name.
    node: String,
    /// The ID of the node's process, which tells apart nodes with the same name. Null if unknown.
    incarnation: Option<String>,
    /// The debtor through which the node is connected. Empty if the node has a session directly
    /// with the server.
    via: String,
    /// The mode, such as `read` or `write`. For cached credit, this is the amount. Empty if
    /// unknown.
    mode: String,
    /// The amount, such as `3 permits` or `bytes 0..10`. Empty if it is unknown or the type has
    /// fixed modes.
    amount: String,
    /// The request's label. Empty if the request has none.
    label: String,
    /// How long the node has held or waited for the resource, in milliseconds.
    age_ms: u64,
    /// The fencing token. For a holder, this is its own token. For a lock, it is the highest token
    /// that the server has seen.
    fence: Option<u64>,
    /// The fencing token as a string, because JavaScript and `jq` lose precision above 2^53.
    fence_text: Option<String>,
    /// The number of guards that share the hold. Null if unknown or if the entry is not a holder.
    guards: Option<u32>,
    /// The remaining lease time of a disconnected node, in milliseconds. Null if the node is
    /// connected.
    lease_left_ms: Option<u64>,
    /// Whether this is a request that waits as a standby.
    standby: bool,
}

/// Describes the holders, caching nodes and waiters of a resource with entries, one per line.
pub(crate) fn describe(view: &ResourceView) -> String {
    let name = readable(view.key.as_bytes());
    let type_name = escape_text(&view.type_name);
    let mut text = format!("{name} ({type_name}), fence {}", view.fence);
    let entries = view.entries.iter();
    for entry in entries.filter(|entry| !is_redundant(entry, &view.entries)) {
        let line = describe_entry(view.type_id, entry);
        text += &format!("\n  {line}");
    }
    if view.omitted_caches > 0 {
        let caches = plural(view.omitted_caches, "more node has", "more nodes have");
        text += &format!("\n  {caches} it cached");
    }
    if view.omitted > 0 {
        text += &format!("\n  and {} more", view.omitted);
    }
    text
}

/// Returns the entries that JSON lists, with their indexes. The loan of a holder is not listed,
/// because it would look like another node's cache.
pub(crate) fn listed_entries(view: &ResourceView) -> impl Iterator<Item = (usize, &Entry)> {
    let entries = view.entries.iter().enumerate();
    entries.filter(|(_, entry)| entry.kind != EntryKind::Caches || !is_detailed(view, entry))
}

fn describe_entry(type_id: TypeId, entry: &Entry) -> String {
    let node = match escape_text(&entry.node) {
        empty if empty.is_empty() => "an unnamed node".into(),
        node if node == BEFORE_RESTART => "a client of the previous server".into(),
        node => node,
    };
    let node = match escape_text(&entry.via) {
        via if via.is_empty() => node,
        via => format!("{node} (via {via})"),
    };
    let usage = Usage {
        type_id,
        mode: &entry.mode,
        amount: &entry.amount,
    };
    let age = duration(entry.age);
    let mut text = match entry.kind {
        EntryKind::Holds => format!("{node} {}, for {age}", usage.holds()),
        // The server does not know how long the credit has been cached or how much is in use.
        EntryKind::Caches => format!("{node} has it cached and may be using it"),
        EntryKind::Silent => {
            let silence = describe_silence(entry.lease_left.is_none());
            format!("{node} may hold it but {silence}")
        }
        EntryKind::Waits if entry.is_standby => format!("{node} is a standby, for {age}"),
        EntryKind::Waits => format!("{node} {}, for {age}", usage.waits()),
    };
    if entry.guards > 1 {
        text += &format!(", {} times", entry.guards);
    }
    if let Some(left) = entry.lease_left {
        let left = duration(left);
        text += &format!("; its lease expires within {left}");
    }
    if let Some(fence) = entry.fence {
        text += &format!(", fence {fence}");
    }
    if !entry.label.is_empty() {
        text += &format!(": {}", escape_text(&entry.label));
    }
    text
}

impl From<&Summary> for SummaryLine {
    fn from(summary: &Summary) -> Self {
        Self {
            name: readable(summary.key.as_bytes()),
            name_hex: hex(summary.key.as_bytes()),
            r#type: summary.type_name.clone(),
            holds: summary.holds,
            debtors: summary.debtors,
            waiting: summary.waiting,
        }
    }
}

impl From<&ResourceView> for ShowLine {
    fn from(view: &ResourceView) -> Self {
        Self {
            name: readable(view.key.as_bytes()),
            name_hex: hex(view.key.as_bytes()),
            r#type: view.type_name.clone(),
            known: !view.entries.is_empty() || view.fence > 0,
            fence: view.fence,
            fence_text: view.fence.to_string(),
            entries: Vec::from_iter(listed_entries(view).map(|(_, entry)| entry.into())),
            omitted_caches: view.omitted_caches,
            omitted: view.omitted,
        }
    }
}

impl From<&Entry> for EntryLine {
    fn from(entry: &Entry) -> Self {
        Self {
            kind: match entry.kind {
                EntryKind::Caches => "caches",
                EntryKind::Holds => "holds",
                EntryKind::Silent => "silent",
                EntryKind::Waits => "waits",
            },
            node: entry.node.clone(),
            incarnation: super::incarnation(entry.boot()),
            via: entry.via.clone(),
            mode: entry.mode.clone(),
            amount: entry.amount.clone(),
            label: entry.label.clone(),
            age_ms: millis(entry.age),
            fence: entry.fence,
            fence_text: entry.fence.map(|fence| fence.to_string()),
            guards: (entry.guards > 0).then_some(entry.guards),
            lease_left_ms: entry.lease_left.map(millis),
            standby: entry.kind == EntryKind::Waits && entry.is_standby,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rm_core::id::{NodeId, ResourceKey};

    use super::*;
    use crate::io::output;
    use crate::report::why::graph::empty_view;

    fn view(entries: Vec<Entry>) -> ResourceView {
        ResourceView {
            type_name: "rw-lock".into(),
            entries,
            fence: 7,
            ..empty_view(&ResourceKey::new(b"volumes/42").unwrap())
        }
    }

    fn entry(kind: EntryKind, mode: &str, label: &str) -> Entry {
        Entry {
            label: label.into(),
            age: Duration::from_millis(1_500),
            fence: (kind == EntryKind::Holds).then_some(7),
            ..Entry::new(kind, "web-1".into(), NodeId(1), mode.into())
        }
    }

    #[test]
    fn show_lists_holders_and_waiters() {
        let text = describe(&view(vec![
            entry(EntryKind::Holds, "write", "resize"),
            entry(EntryKind::Waits, "read", ""),
        ]));
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "volumes/42 (rw-lock), fence 7");
        assert_eq!(
            lines[1],
            "  web-1 holds it to write, for 1.5 s, fence 7: resize"
        );
        assert_eq!(lines[2], "  web-1 waits to read, for 1.5 s");
    }

    #[test]
    fn show_lists_a_holder_once_and_marks_caches_as_possibly_in_use() {
        let other = Entry {
            node: "web-2".into(),
            ..entry(EntryKind::Caches, "read", "")
        };
        let text = describe(&view(vec![
            entry(EntryKind::Caches, "write", ""),
            other,
            entry(EntryKind::Holds, "write", ""),
        ]));
        let lines: Vec<_> = text.lines().skip(1).collect();
        assert_eq!(lines[0], "  web-2 has it cached and may be using it");
        assert_eq!(lines[1], "  web-1 holds it to write, for 1.5 s, fence 7");
        assert_eq!(lines.len(), 2);
    }

    #[test]
    fn show_counts_guards_that_share_a_hold() {
        let mut readers = entry(EntryKind::Holds, "read", "");
        readers.guards = 3;
        let text = describe(&view(vec![readers]));
        let line = "  web-1 holds it to read, for 1.5 s, 3 times, fence 7";
        assert_eq!(text.lines().nth(1), Some(line));
    }

    #[test]
    fn control_characters_in_a_label_are_escaped() {
        let text = describe(&view(vec![entry(
            EntryKind::Holds,
            "write",
            "a\u{1b}[2Jb\nc",
        )]));
        assert_eq!(text.lines().count(), 2);
        assert!(!text.contains('\u{1b}'));
    }

    #[test]
    fn json_has_readable_and_exact_names() {
        let summary = Summary {
            type_id: TypeId(1),
            type_name: "rw-lock".into(),
            key: ResourceKey::new(b"a\xff").unwrap(),
            holds: 0,
            debtors: 1,
            waiting: 2,
        };
        let expected = "{\"name\":\"a\\\\xff\",\"name_hex\":\"61ff\",\"type\":\"rw-lock\",\
                        \"holds\":0,\"debtors\":1,\"waiting\":2}";
        assert_eq!(output::json(&SummaryLine::from(&summary)), expected);
    }
}
