//! Checks what a server's access rules permit for unauthenticated peers, if such peers can reach
//! the server.

use rm_core::inspect::{HealthView, MembersView, NodeRole};

use super::super::finding::{Check, Finding};
use super::super::probe::is_local;

const CHECK: &str = "rules";

/// Returns the finding for a server's access rules.
pub(super) fn all(address: &str, health: &HealthView, members: &MembersView) -> Finding {
    let check = Check::new(CHECK, address);
    let is_reachable = !is_local(address);

    let may = |action: &str| health.anonymous.split(' ').any(|name| name == action);
    match health.rules {
        0 if is_reachable && !health.is_secured => check.warn(
            "no access rules: anyone who can connect may do everything, including run \
             operator commands and join as a member",
            "start the server with --rules to restrict access, and with --tls-* to \
             authenticate peers",
        ),
        0 if is_reachable => {
            check.ok("no access rules: any peer with a certificate may do everything")
        }
        0 => check.ok("no access rules, but the address is local to this machine"),
        count if members.role == NodeRole::Member && may("member") => check.warn(
            format!("{count} configured, which let any peer claim to be a cluster member"),
            "allow `member` only to the identities in the members' certificates",
        ),
        count if is_reachable && ["write", "operate"].into_iter().any(may) => check.warn(
            format!(
                "{count} configured, which allow a peer without a certificate to: {}",
                health.anonymous
            ),
            "allow these actions only to specific identities; a rule for `*` or `anonymous` \
             applies to everyone",
        ),
        count if health.anonymous.is_empty() => check.ok(format!(
            "{count} configured; nothing is allowed without a certificate or a user ID"
        )),
        count => check.ok(format!(
            "{count} configured; anyone may: {}",
            health.anonymous
        )),
    }
}
