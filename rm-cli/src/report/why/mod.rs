//! The wait-for graph of a lock, formatted as text or as a JSON [`WhyLine`].

use rm_core::id::{ResourceKey, TypeId};
use schemars::JsonSchema;
use serde::Serialize;

use super::incarnation;
use crate::io::output::{Output, escape_text, hex, join, millis, readable};

mod advice;
pub(crate) mod explanation;
pub(crate) mod graph;
pub(crate) mod group;
pub(crate) mod layout;
pub(crate) mod paths;
pub(crate) mod render;
pub(crate) mod subject;
pub(crate) mod survey;

use self::explanation::Explanation;
use self::graph::{Graph, GraphHolder, GraphWait, Possession, Precision};
use self::group::GroupLine;
use self::paths::{Evidence, Path};
use self::survey::Survey;

/// One line of `why` output.
#[derive(JsonSchema, Serialize)]
pub(crate) struct WhyLine {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The exact name, as hexadecimal bytes.
    name_hex: String,
    /// The resource type, such as `rw-lock`. Empty if no resource has this name.
    r#type: String,
    /// The state: `free`, `busy` (held, possibly held or waited for) or `unknown`.
    state: &'static str,
    /// The highest fencing token that the server has seen.
    fence: u64,
    /// The fencing token as a string, because JavaScript and `jq` lose precision above 2^53.
    fence_text: String,
    /// The holders, and the nodes whose credit blocks a request.
    holders: Vec<HolderLine>,
    /// The waiting requests except the standbys, oldest first.
    waits: Vec<WaitLine>,
    /// The standbys, oldest first.
    standbys: Vec<WaitLine>,
    /// The number of waiting requests, including those that `waits` omits.
    waiting: u64,
    /// How `waiting` relates to the true number.
    waiting_precision: Precision,
    /// The number of nodes that have the resource cached and block no request.
    caches: usize,
    /// The number of entries that the server omitted.
    omitted: u32,
    /// Reasons why there may be unreported holders. Empty if all relevant servers responded.
    doubts: Vec<String>,
    /// The selected request, followed by the requests that it is queued behind, as indices into
    /// `waits`.
    chain: Vec<usize>,
    /// Wait-for paths through holders that are themselves waiting for other resources.
    paths: Vec<PathLine>,
    /// Human-readable suggestions for resolving the wait.
    advice: Vec<String>,
    /// The group that has this name. Null if there is none, and after the first line.
    pub(crate) group: Option<GroupLine>,
}

#[derive(JsonSchema, Serialize)]
struct HolderLine {
    /// The kind of holder: `holds`, `caches` or `silent` (the node did not answer).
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
    /// How long the node has held the resource, in milliseconds.
    held_ms: u64,
    /// The fencing token. For a holder, this is its own token. For a lock, it is the highest token
    /// that the server has seen.
    fence: Option<u64>,
    /// The fencing token as a string, because JavaScript and `jq` lose precision above 2^53.
    fence_text: Option<String>,
    /// The number of guards that share the hold. Null if unknown.
    guards: Option<u32>,
    /// The time since the holder was asked to release the resource, in milliseconds. Null if it was
    /// not asked.
    asked_ms: Option<u64>,
    /// The remaining lease time of a disconnected holder, in milliseconds. Null if the holder is
    /// connected.
    lease_left_ms: Option<u64>,
    /// The requests for which the holder was asked to release the resource, as indices into
    /// `waits`.
    wanted_by: Vec<usize>,
}

#[derive(JsonSchema, Serialize)]
struct WaitLine {
    /// The node name.
    node: String,
    /// The ID of the node's process, which tells apart nodes with the same name. Null if unknown.
    incarnation: Option<String>,
    /// The debtor through which the node is connected. Multiple debtors are separated by ` > `.
    /// Empty if the node has a session directly with the server.
    via: String,
    /// The mode, such as `read` or `write`. For cached credit, this is the amount. Empty if
    /// unknown.
    mode: String,
    /// The amount, such as `3 permits` or `bytes 0..10`. Empty if it is unknown or the type has
    /// fixed modes.
    amount: String,
    /// The request's label. Empty if the request has none.
    label: String,
    /// How long the request has been waiting, in milliseconds.
    waited_ms: u64,
    /// Whether this is a conversion request from an existing holder. It can be `false` for a
    /// conversion from NL or of interchangeable units.
    converts: bool,
    /// The older requests that this request is queued behind, as indices into `waits`.
    behind: Vec<usize>,
    /// The holders that this request waits for, as indices into `holders`.
    holders: Vec<usize>,
}

#[derive(JsonSchema, Serialize)]
struct PathLine {
    /// Whether the path is a cycle in which every link is `confirmed`, and no other holder can end
    /// a wait.
    deadlock: bool,
    /// Whether the path is a cycle that may be harmless.
    perhaps: bool,
    /// For a deadlock of lock transactions, the index in `links` of the youngest transaction, whose
    /// request is denied automatically. Otherwise null.
    youngest: Option<usize>,
    /// The holders on the path, in order. Each may itself be waiting.
    links: Vec<LinkLine>,
}

#[derive(JsonSchema, Serialize)]
struct LinkLine {
    /// The name of the holder's node.
    node: String,
    /// The ID of the node's process, which tells apart nodes with the same name. Null if unknown.
    incarnation: Option<String>,
    /// The name of the resource that is held.
    holds: String,
    /// The request's label. Empty if the request has none.
    label: String,
    /// Whether the waiting request belongs to the holder's lock transaction, or runs inside its
    /// `rmctl lock`. Otherwise, only their nodes or labels match.
    confirmed: bool,
    /// The name of the resource that the request is waiting for.
    waits_for: String,
    /// The node that made the waiting request.
    wait_node: String,
    /// The label of the waiting request.
    wait_label: String,
    /// The mode, such as `read` or `write`. For cached credit, this is the amount. Empty if
    /// unknown.
    mode: String,
    /// How long the request has been waiting, in milliseconds.
    waited_ms: u64,
}

/// Prints a notice if `survey` shows that `name` is held under a type other than `asked`, or under
/// several types.
pub(crate) fn notice_other_types(
    name: &ResourceKey,
    survey: &Survey,
    asked: Option<TypeId>,
    output: Output,
) {
    let graphs = survey.resources.iter().map(|resource| &resource.graph);
    let is_held = |graph: &&Graph| graph.key == *name && graph.is_held();
    let held: Vec<_> = graphs.filter(is_held).collect();
    let Some(first) = held.first() else { return };
    let expected = asked.unwrap_or(first.type_id);
    if held.iter().any(|graph| graph.type_id != expected) {
        let types = held.iter().map(|graph| escape_text(&graph.type_name));
        let (name, types) = (readable(name.as_bytes()), join(types, " and as "));
        output.notice(&format!(
            "'{name}' is held as {types}; locks of different types do not exclude each other"
        ));
    }
}

impl WhyLine {
    pub(crate) fn new(explanation: &Explanation, from: Option<usize>) -> Self {
        let Explanation { graph, paths, .. } = explanation;
        Self {
            name: readable(graph.key.as_bytes()),
            name_hex: hex(graph.key.as_bytes()),
            r#type: graph.type_name.clone(),
            state: explanation.verdict.name(),
            fence: graph.fence,
            fence_text: graph.fence.to_string(),
            holders: graph.holders.iter().map(HolderLine::from).collect(),
            waits: graph.waits.iter().map(WaitLine::from).collect(),
            standbys: graph.standbys.iter().map(WaitLine::from).collect(),
            waiting: graph.queue.count,
            waiting_precision: graph.queue.precision,
            caches: graph.caches,
            omitted: graph.omitted,
            doubts: graph.doubts.clone(),
            chain: from.map_or_else(Vec::new, |from| graph.chain(from)),
            paths: paths.iter().map(PathLine::from).collect(),
            advice: advice::advice(explanation, render::NAMED_MAX),
            group: None,
        }
    }
}

impl From<&GraphHolder> for HolderLine {
    fn from(holder: &GraphHolder) -> Self {
        Self {
            kind: match holder.has {
                Possession::Cached => "caches",
                Possession::Held => "holds",
                Possession::Unknown => "silent",
            },
            node: holder.node.clone(),
            incarnation: incarnation(holder.boot),
            via: holder.via.clone(),
            mode: holder.mode.clone(),
            amount: holder.amount.clone(),
            label: holder.label.clone(),
            held_ms: millis(holder.age),
            fence: holder.fence,
            fence_text: holder.fence.map(|fence| fence.to_string()),
            guards: (holder.guards > 0).then_some(holder.guards),
            asked_ms: holder.asked.map(millis),
            lease_left_ms: holder.lease_left.map(millis),
            wanted_by: holder.wanted_by.clone(),
        }
    }
}

impl From<&GraphWait> for WaitLine {
    fn from(wait: &GraphWait) -> Self {
        Self {
            node: wait.node.clone(),
            incarnation: incarnation(wait.boot),
            via: wait.via.clone(),
            mode: wait.mode.clone(),
            amount: wait.amount.clone(),
            label: wait.label.clone(),
            waited_ms: millis(wait.age),
            converts: wait.converts,
            behind: wait.behind.clone(),
            holders: wait.holders.clone(),
        }
    }
}

impl From<&Path> for PathLine {
    fn from(path: &Path) -> Self {
        let links = path.links.iter().map(|link| LinkLine {
            node: link.node.clone(),
            incarnation: incarnation(link.boot),
            holds: readable(link.held.as_bytes()),
            label: link.label.clone(),
            confirmed: link.evidence == Evidence::Confirmed,
            waits_for: readable(link.wait.key.as_bytes()),
            wait_node: link.wait.node.clone(),
            wait_label: link.wait.label.clone(),
            mode: link.wait.mode.clone(),
            waited_ms: millis(link.wait.age),
        });
        Self {
            deadlock: path.is_deadlock(),
            perhaps: path.is_cycle && !path.is_deadlock(),
            youngest: path.youngest(),
            links: links.collect(),
        }
    }
}
