//! Checks whether a server can grant all of its locks.

use rm_core::inspect::{MembersView, NodeState};

use crate::io::output::duration;
use crate::rmctl::doctor::finding::{Check, Finding};

pub(super) fn all(address: &str, members: &MembersView) -> Vec<Finding> {
    let check = Check::new("standing", address);
    let mut findings = Vec::new();
    findings.push(match members.standing {
        NodeState::Active => check.ok("active"),
        NodeState::Gathering => check.fail(
            format!(
                "the locks that moved to this server are not granted until it has reports from {}",
                members.missing.join(", ")
            ),
            "it resumes when those members have reported or been evicted; check again in a \
             few seconds, and check the links to those members",
        ),
        NodeState::Leaving => check.warn(
            "the server is handing over its locks and shutting down",
            "no action is needed if this is intended",
        ),
        NodeState::Suspended => check.fail(
            "the server cannot confirm its membership and grants no locks",
            "check its connection to the coordinator or to its creditor",
        ),
        NodeState::Outside => check.fail(
            "the server is not a member of the cluster",
            "check its log: another node may have the same name, or the coordinator may be \
             rejecting it",
        ),
    });
    // The grace period starts only when all reports have arrived.
    if !members.grace.is_zero() && members.missing.is_empty() {
        findings.push(Check::new("grace", address).fail(
            format!(
                "for another {}, unreported credit may still be in use and is not lent",
                duration(members.grace)
            ),
            "wait; a grace period follows the restart or failure of a server",
        ));
    }
    findings
}
