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

use super::poller::ChangePoller;
use crate::args::{Until, WatchArgs};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, hex, millis, readable};
use crate::report::why::graph::Possession;
use crate::report::why::render;
use crate::report::why::subject::Subject;
use crate::report::why::survey::{Survey, Surveyed, Verdict};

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
    /// The waiting requests, except the standbys.
    waits: &'a [WatchedNode],
}

/// A holder or a waiter. Values that change continuously, such as durations, are omitted so that
/// they do not count as changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema, Serialize)]
#[schemars(rename = "Party")]
struct WatchedNode {
    /// The node name.
    node: String,
    /// The mode, such as `read` or `write`. For cached credit, this is the amount. Empty if
    /// unknown.
    mode: String,
    /// The amount, such as `3 permits` or `bytes 0..10`. Empty if it is unknown or the type has
    /// fixed modes.
    amount: String,
    /// The request's label. Empty if the request has none.
    label: String,
    /// The holder's fencing token. Null for a waiter or if unknown.
    fence: Option<u64>,
    /// The fencing token as a string, because JavaScript and `jq` lose precision above 2^53.
    fence_text: Option<String>,
    /// Whether this is a holder whose node did not answer.
    silent: bool,
}

/// The last known state of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
struct WatchedResource {
    type_name: String,
    state: &'static str,
    holders: Vec<WatchedNode>,
    waits: Vec<WatchedNode>,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &WatchArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let began = Instant::now();
    let subject = Subject::named(&args.name, None);
    let mut poller = ChangePoller::new(endpoints, subject, None, output);
    let mut last: Vec<WatchedResource> = Vec::new();
    loop {
        let survey = poller.poll().await?;
        let seen = Vec::from_iter(survey.resources.iter().map(WatchedResource::of));
        if seen != last {
            survey.notice(output);
        }
        for (resource, now) in survey.resources.iter().zip(&seen) {
            if !last.contains(now) {
                let line = now.line(&args.name, began.elapsed());
                output.print(&line, || describe(resource, line.at_ms))?;
            }
        }
        last = seen;

        if args.until.is_some_and(|until| is_reached(until, &survey)) {
            poller.close().await;
            return Ok(Exit::OK);
        }
        if args.until == Some(Until::Free) {
            survey.require_decidable()?;
        }
        sleep(args.interval).await;
    }
}

fn is_reached(until: Until, survey: &Survey) -> bool {
    match until {
        Until::Free => matches!(survey.verdict(), Verdict::Free(_)),
        Until::Held => survey.is_held(),
        Until::Wanted => survey.resources.iter().any(|it| !it.graph.waits.is_empty()),
    }
}

/// Formats the elapsed time and the lock's state as one line.
fn describe(resource: &Surveyed, at_ms: u64) -> String {
    let seconds = Duration::from_millis(at_ms).as_secs_f64();
    format!("{seconds:8.1} s  {}", render::describe_contention(resource))
}

impl WatchedResource {
    fn of(resource: &Surveyed) -> Self {
        let graph = &resource.graph;
        let holders = graph.holders.iter().map(|holder| WatchedNode {
            node: holder.node.clone(),
            mode: if holder.has == Possession::Held {
                holder.mode.clone()
            } else {
                String::new()
            },
            amount: holder.amount.clone(),
            label: holder.label.clone(),
            fence: holder.fence,
            fence_text: holder.fence.map(|fence| fence.to_string()),
            silent: holder.has == Possession::Unknown,
        });
        let waits = graph.waits.iter().map(|wait| WatchedNode {
            node: wait.node.clone(),
            mode: wait.mode.clone(),
            amount: wait.amount.clone(),
            label: wait.label.clone(),
            ..WatchedNode::default()
        });
        let mut holders: Vec<_> = holders.collect();
        // Sort, because servers report holders in no stable order.
        holders.sort_by(|a, b| (&a.node, a.fence, &a.label).cmp(&(&b.node, b.fence, &b.label)));
        Self {
            type_name: graph.type_name.clone(),
            state: match resource.verdict {
                Verdict::Free(_) => "free",
                _ if !graph.waits.is_empty() => "wanted",
                _ if resource.is_held => "held",
                Verdict::Busy | Verdict::Unknown(_) => "unknown",
            },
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
            state: self.state,
            holders: &self.holders,
            waits: &self.waits,
        }
    }
}
