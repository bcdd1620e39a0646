//! Server status, formatted as text or as a JSON [`StatusLine`].

use std::collections::BTreeMap;

use rm_core::inspect::{NodeRole, NodeState, StatusView};
use schemars::JsonSchema;
use serde::Serialize;

use crate::io::output::{self, duration, escape_text, millis};

/// One line of `status` output.
#[derive(JsonSchema, Serialize)]
pub(crate) struct StatusLine {
    /// The address that was queried.
    endpoint: String,
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The server's software version.
    software: String,
    /// The cluster coordinator, which stores the member list, and the state of the connection to
    /// it.
    coordinator: String,
    /// The server's epoch, or 0 if it has none.
    epoch: u32,
    /// The lease duration, in milliseconds.
    lease_ms: u64,
    /// The server's uptime, in milliseconds.
    uptime_ms: u64,
    /// The remaining grace period after a restart, in milliseconds. Until it ends, the server lends
    /// no credit that may still be in use.
    grace_ms: u64,
    /// The number of sessions with clients and other members.
    sessions: u32,
    /// The number of resources for which the server has state.
    resources: u64,
    /// The server's role: `standalone`, `member` or `relay`.
    role: &'static str,
    /// The server's state: `active`, `gathering` (recovering), `suspended`, `leaving` or `outside`
    /// (not a member).
    standing: &'static str,
    /// The epoch of the server's current view.
    view_epoch: u32,
    /// The number of members in the server's current view.
    members: u32,
    /// Whether the server can reach its cluster coordinator. True if it has no coordinator.
    coordinator_connected: bool,
    /// Counters since the server started, keyed by name.
    counters: BTreeMap<String, u64>,
}

/// Returns `true` if `status` has a nonzero counter called `name`.
pub(crate) fn is_set(status: &StatusView, name: &str) -> bool {
    counter(status, name) > 0
}

/// Returns the value of the status counter `name`, or 0 if the server does not report it.
pub(crate) fn counter(status: &StatusView, name: &str) -> u64 {
    let found = status.counters.iter().find(|(counter, _)| counter == name);
    found.map_or(0, |(_, value)| *value)
}

/// Returns the machine-readable name of a role.
pub(crate) const fn role(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Standalone => "standalone",
        NodeRole::Member => "member",
        NodeRole::Relay => "relay",
    }
}

/// Suffix appended to the coordinator's name when the server has no session with it. The
/// coordinator may be unreachable, out of space, or rejecting the server.
pub(crate) const UNAVAILABLE_SUFFIX: &str = ", currently unavailable";

/// Returns the machine-readable name of a server state.
pub(crate) const fn node_state(node_state: NodeState) -> &'static str {
    match node_state {
        NodeState::Active => "active",
        NodeState::Gathering => "gathering",
        NodeState::Suspended => "suspended",
        NodeState::Leaving => "leaving",
        NodeState::Outside => "outside",
    }
}

/// Returns the name of a server state with a human-readable explanation.
pub(crate) const fn describe_state(node_state: NodeState) -> &'static str {
    match node_state {
        NodeState::Active => "active",
        NodeState::Gathering => "gathering: recovering, waiting for reports from other members",
        NodeState::Suspended => "suspended: cannot confirm its membership and grants no locks",
        NodeState::Leaving => {
            "leaving: grants no new locks and stops once its loans are returned or handed over"
        }
        NodeState::Outside => "outside: not a cluster member",
    }
}

/// Summarizes the server's role, health and load in a few sentences.
fn summarize(status: &StatusView) -> String {
    let count = |number: u64, noun: &str| match number {
        0 => format!("no {noun}s"),
        1 => format!("1 {noun}"),
        _ => format!("{number} {noun}s"),
    };
    let role = match status.role {
        NodeRole::Standalone => "a standalone server".into(),
        NodeRole::Member => format!("in a cluster of {}", count(status.members.into(), "member")),
        NodeRole::Relay => "a relay".into(),
    };
    let state = match status.standing {
        NodeState::Active if status.grace.is_zero() => "is granting locks".into(),
        NodeState::Active => format!(
            "waits up to {} for earlier holders before it grants their locks",
            duration(status.grace)
        ),
        NodeState::Gathering => "is recovering the locks that moved to it".into(),
        NodeState::Suspended => "is suspended, so it grants no locks".into(),
        NodeState::Leaving => "is shutting down".into(),
        NodeState::Outside => "is outside its cluster, so it grants no locks".into(),
    };
    let waiting = counter(status, "waiting");
    let mut text = format!(
        "{} is {role} and {state}.\nIt has {}, {} and {}.",
        escape_text(&status.name),
        count(status.sessions.into(), "session"),
        count(status.resources, "lock"),
        count(waiting, "waiting request"),
    );
    if status.role != NodeRole::Relay {
        text.push_str("\nRequests that wait at an agent are not counted.");
    }
    if !status.is_coordinator_connected {
        text.push_str(match status.role {
            NodeRole::Relay => "\nIt has no session with its server: run 'rmctl doctor'.",
            NodeRole::Standalone | NodeRole::Member => {
                "\nIts coordinator is unavailable: run 'rmctl doctor'."
            }
        });
    } else if waiting > 0 {
        text.push_str("\nRun 'rmctl top' to see who holds the contended locks.");
    }
    text
}

/// Formats the summary, the settings and the raw counters.
pub(crate) fn describe(status: &StatusView) -> String {
    let mut coordinator = escape_text(&status.coordinator);
    if !status.is_coordinator_connected {
        coordinator.push_str(UNAVAILABLE_SUFFIX);
    }
    let mut rows = vec![
        ("server", escape_text(&status.name)),
        ("version", escape_text(&status.software)),
        ("role", role(status.role).into()),
        ("state", describe_state(status.standing).into()),
        ("members", status.members.to_string()),
        ("coordinator", coordinator),
        ("epoch", status.epoch.to_string()),
        ("lease", duration(status.lease)),
        ("up for", duration(status.uptime)),
        ("sessions", status.sessions.to_string()),
        ("locks", status.resources.to_string()),
    ];
    // The grace period starts only when all members have reported.
    if !status.grace.is_zero() && status.standing != NodeState::Gathering {
        let why = "earlier loans may still be in use; unreported credit is not lent until then";
        rows.push(("grace", format!("{}, {why}", duration(status.grace))));
    }
    let counters = status.counters.iter();
    let counters = counters.map(|(name, count)| vec![escape_text(name), count.to_string()]);
    let rows = rows
        .into_iter()
        .map(|(name, value)| vec![name.into(), value]);
    let table = output::table(&rows.chain(counters).collect::<Vec<_>>());
    format!("{}\n\n{table}", summarize(status))
}

impl StatusLine {
    pub(crate) fn new(endpoint: &str, status: &StatusView) -> Self {
        Self {
            endpoint: endpoint.into(),
            name: status.name.clone(),
            software: status.software.clone(),
            coordinator: status.coordinator.clone(),
            epoch: status.epoch,
            lease_ms: millis(status.lease),
            uptime_ms: millis(status.uptime),
            grace_ms: millis(status.grace),
            sessions: status.sessions,
            resources: status.resources,
            role: role(status.role),
            standing: node_state(status.standing),
            view_epoch: status.view_epoch,
            members: status.members,
            coordinator_connected: status.is_coordinator_connected,
            counters: status.counters.iter().cloned().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_precedes_the_counters() {
        let status = StatusView {
            name: "n1".into(),
            role: NodeRole::Standalone,
            standing: NodeState::Active,
            is_coordinator_connected: true,
            sessions: 3,
            resources: 1,
            counters: vec![("waiting".into(), 0)],
            ..StatusView::default()
        };
        let text = describe(&status);
        let (summary, table) = text.split_once("\n\n").expect("two parts");
        assert_eq!(
            summary,
            "n1 is a standalone server and is granting locks.\n\
             It has 3 sessions, 1 lock and no waiting requests.\n\
             Requests that wait at an agent are not counted."
        );
        assert!(
            table
                .lines()
                .last()
                .is_some_and(|it| it.starts_with("waiting"))
        );
    }
}
