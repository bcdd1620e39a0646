//! `rmctl watch`: prints a line whenever the holders or waiters of a lock change.
//!
//! The command polls, so it misses changes that are undone between two polls. The first line shows
//! the initial state.
//!
//! The JSON output is one [`WatchLine`] per change. Its format is stable, and times are in
//! milliseconds.

use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::sleep;

use super::doctor::services;
use super::poller::ChangePoller;
use crate::args::{Until, WatchArgs};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, hex, millis, readable};
use crate::report::why::graph::{Graph, Possession};
use crate::report::why::render;

/// One line of `watch` output.
#[derive(JsonSchema, Serialize)]
pub(crate) struct WatchLine<'a> {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The exact name, as hexadecimal bytes.
    name_hex: String,
    /// The resource type, such as `rw-lock`. Empty if no resource has this name.
    r#type: &'a str,
    /// The time since the command started, in milliseconds.
    at_ms: u64,
    /// The lock's state: `free`, `held`, `wanted` (a request is waiting) or `unknown` (a server
    /// that may know of holders did not respond).
    state: &'static str,
    /// The holders, and the nodes whose credit blocks a request.
    holders: &'a [WatchedNode],
    /// The waiting requests.
    waits: &'a [WatchedNode],
}

/// A holder or a waiter. Values that change continuously, such as durations, are omitted so that
/// they do not count as changes.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema, Serialize)]
#[schemars(rename = "Party")]
struct WatchedNode {
    /// The node name.
    node: String,
    /// The mode, such as `read` or `write`. For cached credit, this is the amount. Empty if
    /// unknown.
    mode: String,
    /// The request's label. Empty if the request has none.
    label: String,
    /// The holder's fencing token. Null for a waiter or if unknown.
    fence: Option<u64>,
    /// The fencing token as a string, because JavaScript and `jq` lose precision above 2^53.
    fence_text: Option<String>,
    /// Whether this is a holder whose node is unresponsive.
    silent: bool,
}

/// The last known state of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
struct WatchedResource {
    type_name: String,
    is_complete: bool,
    holders: Vec<WatchedNode>,
    waits: Vec<WatchedNode>,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &WatchArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let began = Instant::now();
    let mut poller = ChangePoller::new(endpoints, &args.name, output);
    let mut last: Vec<WatchedResource> = Vec::new();
    loop {
        let graphs = poller.poll().await?;
        let seen: Vec<WatchedResource> = graphs.iter().map(WatchedResource::of).collect();
        for (graph, now) in graphs.iter().zip(&seen) {
            if !last.contains(now) {
                let line = now.line(&args.name, began.elapsed());
                output.print(&line, || describe(graph, line.at_ms))?;
            }
        }
        last = seen;
        if args.until.is_some_and(|until| is_reached(until, &graphs)) {
            poller.close().await;
            if matches!(args.until, Some(Until::Free)) {
                services::require_one(endpoints, output).await?;
            }
            return Ok(Exit::OK);
        }
        if matches!(args.until, Some(Until::Free)) {
            poller.require_access(&graphs)?;
        }
        sleep(args.interval).await;
    }
}

fn is_reached(until: Until, graphs: &[Graph]) -> bool {
    match until {
        Until::Free => graphs.iter().all(Graph::is_free),
        Until::Held => graphs.iter().any(Graph::is_held),
        Until::Wanted => graphs.iter().any(|graph| !graph.waits.is_empty()),
    }
}

/// Formats the elapsed time and the lock's state as one line.
fn describe(graph: &Graph, at_ms: u64) -> String {
    let seconds = Duration::from_millis(at_ms).as_secs_f64();
    format!("{seconds:8.1} s  {}", render::describe_contention(graph))
}

impl WatchedResource {
    fn of(graph: &Graph) -> Self {
        let holders = graph.holders.iter().map(|holder| WatchedNode {
            node: holder.node.clone(),
            mode: if holder.has == Possession::Held {
                holder.mode.clone()
            } else {
                String::new()
            },
            label: holder.label.clone(),
            fence: holder.fence,
            fence_text: holder.fence.map(|fence| fence.to_string()),
            silent: holder.has == Possession::Unknown,
        });
        let waits = graph.waits.iter().map(|wait| WatchedNode {
            node: wait.node.clone(),
            mode: wait.mode.clone(),
            label: wait.label.clone(),
            fence: None,
            fence_text: None,
            silent: false,
        });
        let mut holders: Vec<_> = holders.collect();
        // Sort, because servers report holders in no stable order.
        holders.sort_by(|a, b| (&a.node, a.fence, &a.label).cmp(&(&b.node, b.fence, &b.label)));
        Self {
            type_name: graph.type_name.clone(),
            is_complete: graph.is_complete(),
            holders,
            waits: waits.collect(),
        }
    }

    fn line<'a>(&'a self, name: &rm_core::id::ResourceKey, at: Duration) -> WatchLine<'a> {
        WatchLine {
            name: readable(name.as_bytes()),
            name_hex: hex(name.as_bytes()),
            r#type: &self.type_name,
            at_ms: millis(at),
            state: match (self.holders.is_empty(), self.waits.is_empty()) {
                (true, true) if self.is_complete => "free",
                (true, true) => "unknown",
                (false, true) => "held",
                (_, false) => "wanted",
            },
            holders: &self.holders,
            waits: &self.waits,
        }
    }
}
