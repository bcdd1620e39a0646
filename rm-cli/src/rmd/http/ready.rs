//! Readiness: whether the server lends now, and if not, why; for load balancers and whoever upgrades one server after the other.

use rm_core::inspect::{HealthView, MembersView, NodeRole, Standing};
use rm_node::internal::is_short;
use serde::Serialize;

use crate::io::output::span;

/// The answer at `/readyz`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Readiness {
    pub(super) ready: bool,
    /// Why not; sentences for people.
    pub(super) reasons: Vec<String>,
}

/// `is_stopping`: the process was told to end. `health`, where it is known: what the server says of its machine.
pub(super) fn of(
    members: &MembersView,
    health: Option<&HealthView>,
    is_stopping: bool,
) -> Readiness {
    let mut reasons = Vec::new();
    if is_stopping {
        reasons.push("it was told to stop, and takes no new work".into());
    }
    match members.standing {
        Standing::Active => {}
        Standing::Gathering => reasons.push(format!(
            "it waits for the reports of other members: {} are missing",
            members.missing.len()
        )),
        Standing::Suspended if members.role == NodeRole::Relay => {
            reasons.push("it has no session with the server that it borrows from".into());
        }
        Standing::Suspended => {
            reasons.push(
                "it does not know whether it is still a member: look at the way to its coordinator"
                    .into(),
            );
        }
        // It has been said.
        Standing::Leaving if is_stopping => {}
        Standing::Leaving => reasons.push("it is draining, and hands over what it has".into()),
        Standing::Outside => reasons.push("it is no member of its cluster yet".into()),
    }
    let coordinator = &members.coordinator;
    if members.role == NodeRole::Member {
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
            "it has {} files open and may have {}, so new clients are refused: raise the limit",
            health.files, health.files_max
        ));
    }
    if !members.grace.is_zero() {
        reasons.push(format!(
            "for another {} what was lent before may still be in use, so not everything can be lent",
            span(members.grace)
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
    fn whoever_lends_is_ready() {
        assert!(of(&active(), None, false).ready);
    }

    #[test]
    fn each_reason_not_to_lend_is_told() {
        let not = |members: MembersView, word: &str| {
            let readiness = of(&members, None, false);
            assert!(!readiness.ready);
            assert!(
                readiness.reasons[0].contains(word),
                "{:?}",
                readiness.reasons
            );
        };
        let standing = |standing| MembersView {
            standing,
            ..active()
        };
        not(standing(Standing::Gathering), "reports");
        not(standing(Standing::Suspended), "still a member");
        not(standing(Standing::Leaving), "draining");
        not(standing(Standing::Outside), "no member");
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
                standing: Standing::Suspended,
                ..active()
            },
            "no session",
        );
        assert!(of(&active(), None, true).reasons[0].contains("told to stop"));
        let full = HealthView {
            files: 50,
            files_max: 64,
            ..HealthView::default()
        };
        assert!(of(&active(), Some(&full), false).reasons[0].contains("50 files open"));
        let full = HealthView {
            data_dir: Some(DataDirView {
                error: "the disk is full".into(),
                ..DataDirView::default()
            }),
            ..HealthView::default()
        };
        assert!(of(&active(), Some(&full), false).reasons[0].ends_with("the disk is full"));
    }
}
