//! Checks that a deployment still has the redundancy that it was configured with.
//!
//! A view lists only the members that are alive. The configuration is therefore taken from the
//! addresses that the doctor, the relays and the members were given.

use std::collections::BTreeSet;

use rm_core::inspect::{MembersView, NodeRole, NodeState};
use rm_node::internal::WarningKind;

use super::checks::ALL;
use super::finding::{Check, Finding};
use super::probe::{DoctorProbe, ProbeError};

const ADVICE: &str = "no further machine may stop until this server is back; if it is permanently \
    gone, remove its address from the settings";

/// Returns a failure for each lost server. `creditors` has the relays' creditors that are not among
/// `probes`.
pub(super) fn check(probes: &[DoctorProbe], creditors: &[DoctorProbe]) -> Vec<Finding> {
    let all = || probes.iter().chain(creditors);
    let mut losses = BTreeSet::from_iter(lost_servers(probes.iter()));

    for server in all().filter_map(answer) {
        let configured: Vec<_> = server.creditor.split(',').collect();
        // A relay also reaches the members that it was not given.
        let is_member = |probe| answer(probe).is_some_and(|seen| seen.role == NodeRole::Member);
        let upstream =
            all().filter(|&probe| configured.contains(&&*probe.address) || is_member(probe));
        losses.extend(lost_servers(upstream));

        let warnings = server.coordinator.warnings.iter();
        let lost_etcd =
            warnings.filter(|warning| WarningKind::of(warning) == WarningKind::EtcdServerLost);
        losses.extend(lost_etcd.cloned());
    }

    let finding = |text| Check::new("redundancy", ALL).fail(text, ADVICE);
    losses.into_iter().map(finding).collect()
}

/// Describes the lost servers among `alternatives`, unless none of the alternatives works. That is
/// an outage, or the servers are not meant to be reached from this machine.
fn lost_servers<'a>(alternatives: impl Iterator<Item = &'a DoctorProbe>) -> Vec<String> {
    let (lost, others): (Vec<&DoctorProbe>, Vec<_>) =
        alternatives.partition(|probe| is_lost(probe));
    let mut others = others.into_iter().filter_map(answer);
    if others.all(|server| server.role == NodeRole::Standalone) {
        return Vec::new();
    }

    let describe = |probe: &DoctorProbe| format!("locks are served without {}", probe.address);
    lost.into_iter().map(describe).collect()
}

fn is_lost(probe: &DoctorProbe) -> bool {
    match &probe.seen {
        Ok(seen) => matches!(
            seen.members.standing,
            NodeState::Outside | NodeState::Suspended
        ),
        Err(ProbeError::Absent(_)) => true,
        Err(ProbeError::NotAllowed(_) | ProbeError::Refusing(_)) => false,
    }
}

fn answer(probe: &DoctorProbe) -> Option<&MembersView> {
    Some(&probe.seen.as_ref().ok()?.members)
}
