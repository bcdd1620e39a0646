//! The wait-for graph of a lock, as text and as a [`WhyLine`] in JSON.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType as _;
use rm_dlm::{CounterType, DlmType};
use rm_rwlock::RwLockType;
use rm_types::{ByteRangeType, IdRangeType, SemaphoreType, SequenceType};
use schemars::JsonSchema;
use serde::Serialize;

use crate::io::exit::Failure;
use crate::io::output::{hex, millis, readable};
use crate::remote::servers::Servers;

pub(crate) mod graph;
pub(crate) mod paths;
pub(crate) mod render;

use self::graph::{Graph, GraphHolder, GraphWait, Has};
use self::paths::Path;

/// The types that every server knows: what nobody tells of may be of each.
const TYPES: [TypeId; 7] = [
    RwLockType::ID,
    SemaphoreType::ID,
    ByteRangeType::ID,
    IdRangeType::ID,
    SequenceType::ID,
    DlmType::ID,
    CounterType::ID,
];

/// A line of `why`.
#[derive(JsonSchema, Serialize)]
pub(crate) struct WhyLine {
    /// The name, readable: bytes that are no text as `\xNN`.
    name: String,
    /// The name exactly: its bytes in hexadecimal.
    name_hex: String,
    /// The type, such as `rw-lock`; empty where nothing is called so.
    r#type: String,
    /// The highest fencing token the server has seen.
    fence: u64,
    /// The same as text: numbers above 2^53 lose their last digits in JavaScript and in `jq`.
    fence_text: String,
    /// Those that hold it, or are in the way.
    holders: Vec<HolderLine>,
    /// Oldest first.
    waits: Vec<WaitLine>,
    /// Nodes that have it cached and are in nobody's way.
    caches: usize,
    /// How many parties the server left out.
    omitted: u32,
    /// Why there may be holders of whom nobody tells; empty: all that concern it have answered.
    doubts: Vec<String>,
    /// From the request that was asked about over those that it waits behind: places in `waits`.
    chain: Vec<usize>,
    /// Holders that themselves wait for other names.
    paths: Vec<PathLine>,
    /// What people can do.
    advice: Vec<String>,
}

#[derive(JsonSchema, Serialize)]
struct HolderLine {
    /// `holds`, `caches` or `silent`.
    kind: &'static str,
    /// The node, by its name.
    node: String,
    /// The debtor through which it is known; empty: it has a session with the server itself.
    via: String,
    /// The mode, such as `read` or `write`; of cached credit, how much it is; empty where it is not known.
    mode: String,
    /// What the request called itself; empty if nothing.
    label: String,
    /// How long it has held.
    held_ms: u64,
    /// The fencing token of a holder; of a lock, the highest that the server has seen.
    fence: Option<u64>,
    /// The same as text: numbers above 2^53 lose their last digits in JavaScript and in `jq`.
    fence_text: Option<String>,
    /// How many guards share a holder's hold; null where that is not known.
    guards: Option<u32>,
    /// How long ago it was asked to give way; null: nobody wants it.
    asked_ms: Option<u64>,
    /// When its lease ends; null: it has a connection.
    lease_left_ms: Option<u64>,
    /// The requests that it was asked for: places in `waits`.
    wanted_by: Vec<usize>,
}

#[derive(JsonSchema, Serialize)]
struct WaitLine {
    /// The node, by its name.
    node: String,
    /// The debtor through which it is known; several are separated by ` > `; empty: it has a session with the server itself.
    via: String,
    /// The mode, such as `read` or `write`; of cached credit, how much it is; empty where it is not known.
    mode: String,
    /// What the request called itself; empty if nothing.
    label: String,
    /// How long it has waited.
    waited_ms: u64,
    /// Whether a holder asks to hold something else.
    converts: bool,
    /// The older requests that it waits behind: places in `waits`.
    behind: Vec<usize>,
    /// Those that it waits for: places in `holders`.
    holders: Vec<usize>,
}

#[derive(JsonSchema, Serialize)]
struct PathLine {
    /// The last of them waits for the first, and node and label say of each that it is one task.
    deadlock: bool,
    /// The last of them may wait for the first: not all have a label that says so.
    perhaps: bool,
    /// Of a circle of transactions: the place in `links` of the youngest, which is denied by itself. Null: not all name one.
    youngest: Option<usize>,
    /// Each holder that itself waits, from the first to the last.
    links: Vec<LinkLine>,
}

#[derive(JsonSchema, Serialize)]
struct LinkLine {
    /// The node, by its name.
    node: String,
    /// What it holds, and the label of that hold.
    holds: String,
    /// What the request called itself; empty if nothing.
    label: String,
    /// What it waits for, with node and label of that request.
    waits_for: String,
    /// The node of that request.
    wait_node: String,
    /// The label of that request.
    wait_label: String,
    /// The mode, such as `read` or `write`; of cached credit, how much it is; empty where it is not known.
    mode: String,
    /// How long it has waited.
    waited_ms: u64,
}

/// Fetches what is called `name`, of every type, with its arrows.
pub(crate) async fn graphs(
    servers: &mut Servers,
    name: &ResourceKey,
) -> Result<Vec<Graph>, Failure> {
    let views = servers.views(name).await?;
    let mut graphs: Vec<Graph> = views.into_iter().map(Graph::new).collect();
    for graph in &mut graphs {
        graph.doubts = servers.doubts(&[graph.type_id], name).await?;
    }
    Ok(graphs)
}

/// The graph which says that nothing is called `name`, as far as that is known.
pub(crate) async fn untold(servers: &mut Servers, name: &ResourceKey) -> Result<Graph, Failure> {
    let doubts = servers.doubts(&TYPES, name).await?;
    Ok(Graph::untold(name, doubts))
}

impl WhyLine {
    pub(crate) fn new(graph: &Graph, from: Option<usize>, paths: &[Path]) -> Self {
        Self {
            name: readable(graph.key.as_bytes()),
            name_hex: hex(graph.key.as_bytes()),
            r#type: graph.type_name.clone(),
            fence: graph.fence,
            fence_text: graph.fence.to_string(),
            holders: graph.holders.iter().map(HolderLine::from).collect(),
            waits: graph.waits.iter().map(WaitLine::from).collect(),
            caches: graph.caches,
            omitted: graph.omitted,
            doubts: graph.doubts.clone(),
            chain: from.map_or_else(Vec::new, |from| graph.chain(from)),
            paths: paths.iter().map(PathLine::from).collect(),
            advice: render::advice(graph, paths),
        }
    }
}

impl From<&GraphHolder> for HolderLine {
    fn from(holder: &GraphHolder) -> Self {
        Self {
            kind: match holder.has {
                Has::Cached => "caches",
                Has::Held => "holds",
                Has::Unknown => "silent",
            },
            node: holder.node.clone(),
            via: holder.via.clone(),
            mode: holder.mode.clone(),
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
            via: wait.via.clone(),
            mode: wait.mode.clone(),
            label: wait.label.clone(),
            waited_ms: millis(wait.age),
            converts: wait.converts(),
            behind: wait.behind.clone(),
            holders: wait.holders.clone(),
        }
    }
}

impl From<&Path> for PathLine {
    fn from(path: &Path) -> Self {
        let links = path.links.iter().map(|link| LinkLine {
            node: link.node.clone(),
            holds: readable(link.held.as_bytes()),
            label: link.label.clone(),
            waits_for: readable(link.wait.key.as_bytes()),
            wait_node: link.wait.node.clone(),
            wait_label: link.wait.label.clone(),
            mode: link.wait.mode.clone(),
            waited_ms: millis(link.wait.age),
        });
        Self {
            deadlock: path.is_deadlock(),
            perhaps: path.is_circle() && !path.is_deadlock(),
            youngest: path.youngest(),
            links: links.collect(),
        }
    }
}
