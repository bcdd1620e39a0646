//! Readiness checks for load balancers and rolling upgrades: whether the server can grant locks,
//! and if not, why.

use rm_core::inspect::{HealthView, MembersView, NodeRole, NodeState};
use rm_node::internal::is_short;
use serde::Serialize;

use crate::io::output::duration;

/// The response of `/readyz`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Readiness {
    pub(super) ready: bool,
    /// Human-readable reasons why the server is not ready.
    pub(super) reasons: Vec<String>,
}

/// Computes the server's readiness. `health` is the health report, if one is available, and
/// `is_stopping` is `true` once a shutdown has been requested.
///
/// `is_granting` is `true` for a cluster member that grants at least part of its share. Such a
/// member is ready during a failover or an outage of the coordinator. These affect all members at
/// the same time, so a load balancer would otherwise have no server left.
pub(super) fn of(
    members: &MembersView,
    health: Option<&HealthView>,
    is_stopping: bool,
    is_granting: bool,
) -> Readiness {
    let mut reasons = Vec::new();
    if is_stopping {
        reasons.push("it is shutting down and accepts no new work".into());
    }
    match members.standing {
        NodeState::Active => {}
        NodeState::Gathering if is_granting => {}
        NodeState::Gathering if members.missing.is_empty() => {
            reasons.push("it is restoring locks from the other members' reports".into());
        }
        NodeState::Gathering => reasons.push(format!(
            "it is waiting for reports from other members: {} missing",
            members.missing.len()
        )),
        NodeState::Suspended if members.role == NodeRole::Relay => {
            reasons.push("it has no session with the server that it borrows from".into());
        }
        NodeState::Suspended => reasons.push(
            "it cannot confirm that it is still a member: check its connection to the \
                 cluster coordinator"
                .into(),
        ),
        // The shutdown has already been reported above.
        NodeState::Leaving if is_stopping => {}
        NodeState::Leaving => reasons.push("it is draining and handing over its locks".into()),
        NodeState::Outside => reasons.push("it has not joined its cluster yet".into()),
    }
    let coordinator = &members.coordinator;
    if members.role == NodeRole::Member && !is_granting {
        if !coordinator.last_error.is_empty() {
            reasons.push(coordinator.last_error.clone());
        } else if !coordinator.is_connected {
            reasons.push(format!(
                "its coordinator ({}) cannot be reached",
                coordinator.kind
            ));
        }
    }
    if let Some(dir) = health.and_then(|health| health.data_dir.as_ref())
        && !dir.error.is_empty()
    {
        reasons.push(format!(
            "its data directory {} cannot be written, so new clients or transactions may be refused: {}",
            dir.path, dir.error
        ));
    }
    if let Some(health) = health.filter(|health| is_short(health)) {
        reasons.push(format!(
            "it has {} files open with a limit of {}, so new clients are refused: raise the limit",
            health.files, health.files_max
        ));
    }
    if !members.grace.is_zero() && members.missing.is_empty() && !is_granting {
        reasons.push(format!(
            "locks that were granted earlier may be in use for another {}, so some locks \
             cannot be granted yet",
            duration(members.grace)
        ));
    }
    Readiness {
        ready: reasons.is_empty(),
        reasons,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rm_core::inspect::{CoordinatorView, DataDirView};

    use super::*;

    fn active() -> MembersView {
        MembersView {
            role: NodeRole::Member,
            coordinator: CoordinatorView {
                is_connected: true,
                ..CoordinatorView::default()
            },
            ..MembersView::default()
        }
    }

    #[test]
    fn active_server_is_ready() {
        assert!(of(&active(), None, false, false).ready);
    }

    #[test]
    fn member_that_grants_is_ready_during_a_failover_and_without_its_coordinator() {
        let members = MembersView {
            standing: NodeState::Gathering,
            grace: Duration::from_secs(7),
            coordinator: CoordinatorView::default(),
            ..active()
        };
        assert!(of(&members, None, false, true).ready);
    }

    #[test]
    fn every_reason_for_not_being_ready_is_reported() {
        let not = |members: MembersView, word: &str| {
            let readiness = of(&members, None, false, false);
            assert!(!readiness.ready);
            assert!(
                readiness.reasons[0].contains(word),
                "{:?}",
                readiness.reasons
            );
        };
        let node_state = |node_state| MembersView {
            standing: node_state,
            ..active()
        };
        not(node_state(NodeState::Gathering), "reports");
        not(node_state(NodeState::Suspended), "still a member");
        not(node_state(NodeState::Leaving), "draining");
        not(node_state(NodeState::Outside), "not joined");
        not(
            MembersView {
                coordinator: CoordinatorView::default(),
                ..active()
            },
            "cannot be reached",
        );
        not(
            MembersView {
                grace: Duration::from_secs(7),
                ..active()
            },
            "7.0 s",
        );
        not(
            MembersView {
                role: NodeRole::Relay,
                standing: NodeState::Suspended,
                ..active()
            },
            "no session",
        );
        assert!(of(&active(), None, true, false).reasons[0].contains("shutting down"));
        let full = HealthView {
            files: 50,
            files_max: 64,
            ..HealthView::default()
        };
        assert!(of(&active(), Some(&full), false, false).reasons[0].contains("50 files open"));
        let full = HealthView {
            data_dir: Some(DataDirView {
                error: "the disk is full".into(),
                ..DataDirView::default()
            }),
            ..HealthView::default()
        };
        assert!(of(&active(), Some(&full), false, false).reasons[0].ends_with("the disk is full"));
    }
}
