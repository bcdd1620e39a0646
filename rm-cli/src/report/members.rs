//! Cluster membership, formatted as text or as a JSON [`MembersLine`].

use rm_core::inspect::{CoordinatorView, MembersView, NodeRole, NodeState};
use rm_core::view::{Member, MemberState};
use schemars::JsonSchema;
use serde::Serialize;

use super::status::{UNAVAILABLE_SUFFIX, describe_state, node_state, role};
use crate::io::output::{self, duration, escape_text, hex, millis, readable};

/// The output of `members`.
#[derive(JsonSchema, Serialize)]
pub(crate) struct MembersLine {
    /// The name of the server that responded.
    node: String,
    /// The address that was queried.
    endpoint: String,
    /// The server's registration number, or 0 if it is not registered.
    reg: u64,
    /// The server's role: `standalone`, `member` or `relay` (a server that borrows from another
    /// server).
    role: &'static str,
    /// The server's state: `active`, `gathering` (recovering), `suspended`, `leaving` or `outside`
    /// (not a member).
    standing: &'static str,
    /// The epoch of the server's view, or 0 if it has no view.
    epoch: u32,
    /// The cluster's first epoch, or 0 if unknown.
    founded: u32,
    /// The lease duration, in milliseconds.
    lease_ms: u64,
    /// The members in the server's view.
    members: Vec<MemberLine>,
    /// The members that have not yet sent this server the reports that it needs to finish recovery.
    missing: Vec<String>,
    /// How much longer the server's membership is known to be valid, in milliseconds. Null if it
    /// never expires.
    good_for_ms: Option<u64>,
    /// The cluster coordinator, which stores the member list, and the state of the connection to
    /// it.
    coordinator: CoordinatorLine,
    /// The remaining grace period in milliseconds. Until it ends, earlier loans that have not been
    /// reported to this server may still be in use.
    grace_ms: u64,
}

#[derive(JsonSchema, Serialize)]
pub(crate) struct MemberLine {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The exact name, as hexadecimal bytes.
    name_hex: String,
    /// The member's registration number, or 0 if it is not registered.
    reg: u64,
    /// The member's network address.
    address: String,
    /// The membership state: `full` or `leaving`.
    state: &'static str,
    /// The member's share of the resources, relative to the weights of the other members.
    weight: u32,
}

#[derive(JsonSchema, Serialize)]
pub(crate) struct CoordinatorLine {
    /// The kind of coordinator, such as `etcd`.
    kind: String,
    /// Whether the coordinator is reachable.
    connected: bool,
    /// The most recent error. Empty if there has been none.
    last_error: String,
    /// The coordinator's software version. Empty if it reports none.
    version: String,
    /// The latency of the coordinator's most recent response, in microseconds.
    latency_us: u64,
    /// Known problems with the coordinator.
    warnings: Vec<String>,
}

pub(crate) fn describe(view: &MembersView) -> String {
    let node = escape_text(&view.node);
    let mut text = match (&view.view, view.role) {
        (_, NodeRole::Relay) => format!("{node} is a relay, not a cluster member"),
        (None, _) => format!("{node} has no view of its cluster yet"),
        (Some(cluster), NodeRole::Standalone | NodeRole::Member) => format!(
            "view {} as {node} sees it, lease {}\n{}",
            cluster.epoch(),
            duration(cluster.lease().length()),
            table(view, cluster.members()),
        ),
    };
    text += &format!("\n{node} is {}", describe_state(view.standing));
    if !view.missing.is_empty() {
        let missing = view.missing.iter().map(|name| escape_text(name));
        text += &format!("\nwaiting for reports from {}", output::join(missing, ", "));
    }
    if let Some(good_for) = view.good_for {
        text += &format!("\nmembership valid for another {}", duration(good_for));
    }
    if !view.grace.is_zero() && view.missing.is_empty() {
        let grace = duration(view.grace);
        text += &format!("\ngrace period: unreported credit may be in use for another {grace}");
    }
    text + "\n" + &describe_coordinator(&view.coordinator)
}

fn table(view: &MembersView, members: &[Member]) -> String {
    let rows = members.iter().map(|member| {
        vec![
            readable(&member.name),
            member.reg.to_string(),
            escape_text(&member.address),
            // In a table, "full" would read as a lack of space.
            state(view, member).replace("full", "joined"),
            member.weight.to_string(),
        ]
    });
    output::table_with_header(&["NAME", "REG", "ADDRESS", "STATE", "WEIGHT"], rows)
}

fn describe_coordinator(coordinator: &CoordinatorView) -> String {
    let mut text = format!("coordinator: {}", escape_text(&coordinator.kind));
    if !coordinator.version.is_empty() {
        text += &format!(" {}", escape_text(&coordinator.version));
    }
    if !coordinator.is_connected {
        text.push_str(UNAVAILABLE_SUFFIX);
    }
    if !coordinator.last_error.is_empty() {
        let error = escape_text(&coordinator.last_error);
        text += &format!(", last error: {error}");
    }
    for warning in &coordinator.warnings {
        text += &format!("\nwarning: {}", escape_text(warning));
    }
    text
}

/// Returns a member's state. A server that reports that it is leaving is shown as `leaving` even if
/// the view still lists it as `full`. The view records the change only later, or never if the
/// server is the only member.
fn state(view: &MembersView, member: &Member) -> &'static str {
    let is_itself = member.reg == view.reg;
    match member.state {
        MemberState::Full if is_itself && view.standing == NodeState::Leaving => "leaving",
        MemberState::Full => "full",
        MemberState::Leaving => "leaving",
    }
}

impl MembersLine {
    pub(crate) fn new(endpoint: &str, view: &MembersView) -> Self {
        let cluster = view.view.as_deref();
        let members = cluster.map_or(&[][..], |cluster| cluster.members());
        Self {
            node: view.node.clone(),
            endpoint: endpoint.into(),
            reg: view.reg,
            role: role(view.role),
            standing: node_state(view.standing),
            epoch: cluster.map_or(0, |cluster| cluster.epoch()),
            founded: cluster.map_or(0, |cluster| cluster.founded()),
            lease_ms: cluster.map_or(0, |cluster| millis(cluster.lease().length())),
            members: Vec::from_iter(members.iter().map(|one| MemberLine::new(view, one))),
            missing: view.missing.clone(),
            good_for_ms: view.good_for.map(millis),
            coordinator: CoordinatorLine::from(&view.coordinator),
            grace_ms: millis(view.grace),
        }
    }
}

impl MemberLine {
    fn new(view: &MembersView, member: &Member) -> Self {
        Self {
            name: readable(&member.name),
            name_hex: hex(&member.name),
            reg: member.reg,
            address: member.address.clone(),
            state: state(view, member),
            weight: member.weight,
        }
    }
}

impl From<&CoordinatorView> for CoordinatorLine {
    fn from(view: &CoordinatorView) -> Self {
        Self {
            kind: view.kind.clone(),
            connected: view.is_connected,
            last_error: view.last_error.clone(),
            version: view.version.clone(),
            latency_us: u64::try_from(view.latency.as_micros()).unwrap_or(u64::MAX),
            warnings: view.warnings.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use rm_core::view::View;

    use super::*;

    fn seen() -> MembersView {
        let member = |name: &str, reg, state| Member {
            name: name.into(),
            reg,
            address: format!("10.0.0.{reg}:7600"),
            state,
            weight: 1,
        };
        let members = vec![
            member("a", 7, MemberState::Full),
            member("b", 8, MemberState::Leaving),
        ];
        let view = View::new(12, Duration::from_secs(15), members).unwrap();
        MembersView {
            node: "a".into(),
            reg: 7,
            role: NodeRole::Member,
            standing: NodeState::Gathering,
            view: Some(Arc::new(view)),
            missing: vec!["b".into()],
            good_for: Some(Duration::from_secs(3)),
            coordinator: CoordinatorView {
                kind: "etcd".into(),
                last_error: "no answer\u{1b}[2J".into(),
                ..CoordinatorView::default()
            },
            grace: Duration::ZERO,
            creditor: String::new(),
        }
    }

    #[test]
    fn text_shows_members_and_missing_reports() {
        let text = describe(&seen());
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "view 12 as a sees it, lease 15.0 s");
        assert_eq!(lines[1], "NAME  REG  ADDRESS        STATE    WEIGHT");
        assert_eq!(lines[3], "b     8    10.0.0.8:7600  leaving  1");
        assert_eq!(
            lines[4],
            "a is gathering: recovering, waiting for reports from other members"
        );
        assert_eq!(lines[5], "waiting for reports from b");
        assert_eq!(lines[6], "membership valid for another 3.0 s");
        assert!(lines[7].starts_with("coordinator: etcd, currently unavailable"));
        assert!(!text.contains('\u{1b}'));
    }

    #[test]
    fn leaving_server_is_reported_before_the_view_changes() {
        let mut view = seen();
        view.standing = NodeState::Leaving;
        let line = serde_json::to_value(MembersLine::new("h:1", &view)).unwrap();
        assert_eq!(line["members"][0]["state"], "leaving");
        view.standing = NodeState::Active;
        let line = serde_json::to_value(MembersLine::new("h:1", &view)).unwrap();
        assert_eq!(line["members"][0]["state"], "full");
    }

    #[test]
    fn json_shows_members_and_missing_reports() {
        let line = serde_json::to_value(MembersLine::new("h:1", &seen())).unwrap();
        assert_eq!(line["epoch"], 12);
        assert_eq!(line["members"][1]["state"], "leaving");
        assert_eq!(line["members"][1]["name_hex"], "62");
        assert_eq!(line["missing"][0], "b");
        assert_eq!(line["good_for_ms"], 3_000);
        assert_eq!(line["coordinator"]["connected"], false);
    }
}
