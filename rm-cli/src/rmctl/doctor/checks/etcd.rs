//! Reports the checks of etcd that a member could not make.
//!
//! These findings are derived from etcd's version. They are not among a member's warnings, because
//! those raise alerts, and a correctly configured cluster can have these findings permanently.

use rm_core::inspect::CoordinatorView;

use crate::rmctl::doctor::finding::{Check, Finding};

const CHECK: &str = "coordinator";

pub(super) fn all(address: &str, coordinator: &CoordinatorView) -> Vec<Finding> {
    let check = Check::new(CHECK, address);
    // Without a latency, no endpoint has answered the member's check.
    if coordinator.kind != "etcd" || coordinator.latency.is_zero() {
        return Vec::new();
    }

    // An endpoint that denies the status request has an empty version.
    let versions = || coordinator.version.split(", ");
    let mut findings = Vec::new();
    if versions().any(str::is_empty) {
        findings.push(check.warn(
            "etcd denies the status request, so its version, size and alarms are not checked",
            "upgrade etcd to 3.5.32 or a later 3.5 release, which answers users without the root \
             role, or monitor etcd separately",
        ));
    }
    if versions().any(hides_quota) {
        let text = "etcd does not report its quota, so the size check assumes the default of 2 GiB";
        findings.push(check.ok(text));
    }
    findings
}

/// Returns `true` if `version` precedes 3.6, the first release that reports its quota.
fn hides_quota(version: &str) -> bool {
    let minor = version
        .strip_prefix("3.")
        .and_then(|rest| rest.split('.').next());
    matches!(minor.map(str::parse::<u32>), Some(Ok(..6)))
}
