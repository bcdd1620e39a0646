//! The reasons why a lock may be held although no server reports it, or may not be granted.
//!
//! An answer is complete only if there is no doubt both before and after the query.

use std::collections::BTreeSet;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{MembersView, NodeRole, NodeState};
use rm_core::view::{Member, View};

use super::{Servers, Upstream, describe_unreached, epoch};
use crate::io::exit::Failure;
use crate::io::output::{duration, escape_text};
use crate::remote::contact;
use crate::remote::keys::{ResourceId, path_spelling};

/// The resources that a query is about.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope<'a> {
    /// Resources whose keys are unknown, so that any member may be their root.
    Any,
    Only(&'a [ResourceId]),
}

/// A warning that a server's responses may be misleading because of its current state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Caveat {
    /// The server grants nothing, regardless of who holds the lock.
    Closed(String),
    /// The server has just started or taken over, and does not yet know about all earlier loans.
    Restarted(String),
}

impl Servers {
    /// Returns a sentence for each reason why the answers about `scope` may be incomplete.
    ///
    /// Reasons that depend on a server's state are omitted if the server denies that state.
    pub(crate) async fn doubts(&mut self, scope: Scope<'_>) -> Result<Vec<String>, Failure> {
        let mut doubts = Vec::from_iter(match &self.upstream {
            Upstream::None => None,
            Upstream::Unasked(addresses) => Some(format!(
                "this server is a relay: ask {addresses} about holders on other nodes"
            )),
            Upstream::Unreached { addresses, failure } => Some(format!(
                "{addresses}, from which this relay borrows, {}",
                describe_unreached(failure)
            )),
        });

        let regs = Vec::from_iter(self.all.iter().map(|server| server.reg));
        let (places, silent) = roots(self.view.as_deref(), &regs, scope);
        doubts.extend(silent);

        let mut has_view_changed = false;
        for place in places {
            if let Some(members) = self.all[place].members().await? {
                has_view_changed |= epoch(members.view.as_deref()) != epoch(self.view.as_deref());
                doubts.extend(of_server(&members));
            }
        }
        if has_view_changed {
            doubts.push("a server has joined, left or restarted, so locks may have moved".into());
        }
        Ok(doubts)
    }

    /// Returns the doubts about a query that has ended, given those from `before` the query. A
    /// server that has failed since then is one of the doubts.
    pub(crate) async fn doubts_since(
        &mut self,
        before: Vec<String>,
        scope: Scope<'_>,
    ) -> Vec<String> {
        if !before.is_empty() {
            return before;
        }
        let after = self.doubts(scope).await;
        after.unwrap_or_else(|failure| vec![failure.error])
    }

    /// Returns the reasons why locks may be held although a list for `prefix` is empty.
    pub(crate) async fn doubts_if_empty(&mut self, prefix: &[u8]) -> Result<Vec<String>, Failure> {
        let second = self.second_service().await?.map(|failure| failure.error);
        Ok(second.into_iter().chain(path_spelling(prefix)).collect())
    }

    /// Returns any warning about the state of the server that manages `name`, or of a relay on the
    /// path to that server.
    pub(crate) async fn caveat_of(
        &mut self,
        type_id: TypeId,
        name: &ResourceKey,
    ) -> Option<Caveat> {
        if self.relay_caveat.is_some() {
            return self.relay_caveat.clone();
        }
        match self.root_of(type_id, name) {
            Ok(server) => Caveat::of(&server.members().await.ok()??),
            Err(failure) => Some(Caveat::Closed(failure.error)),
        }
    }
}

impl Caveat {
    pub(super) fn of(members: &MembersView) -> Option<Self> {
        if let Some(text) = suspension(members) {
            return Some(Self::Closed(text));
        }

        // A departing member needs no warning, because the other members take over its locks.
        if members.standing == NodeState::Leaving && members.role != NodeRole::Member {
            return Some(Self::Closed(format!(
                "server {} is shutting down and grants no new locks: its replacement will grant them",
                escape_text(&members.node)
            )));
        }

        let reasons = recovery(members);
        (!reasons.is_empty()).then(|| Self::Restarted(reasons.join("; ")))
    }
}

/// Returns the reasons why the server with the state `members` may not know all of its loans.
pub(crate) fn of_server(members: &MembersView) -> Vec<String> {
    let mut doubts = recovery(members);
    let state = match members.standing {
        NodeState::Gathering if doubts.is_empty() => Some("is restoring its locks"),
        // A server that stops removes its ledgers before it closes its connections.
        NodeState::Leaving => Some("is shutting down"),
        NodeState::Outside => Some("is not a member of its cluster"),
        NodeState::Active | NodeState::Gathering | NodeState::Suspended => None,
    };

    let name = escape_text(&members.node);
    let describe =
        |state| format!("server {name} {state}, so locks that it does not show may still be held");
    doubts.extend(state.map(describe));
    doubts.extend(suspension(members));
    doubts
}

/// Describes what the server waits for after a restart or a takeover.
fn recovery(members: &MembersView) -> Vec<String> {
    let mut reasons = Vec::from_iter(missing_reports(members));
    if reasons.is_empty() && !members.grace.is_zero() {
        reasons.push(format!(
            "server {} has just started or taken over from another server: for another {}, locks \
             that it does not show may still be held",
            escape_text(&members.node),
            duration(members.grace)
        ));
        reasons.extend(contact::awaited_clients(members));
    }
    reasons
}

/// Returns a message if the server is waiting for other members' reports.
fn missing_reports(members: &MembersView) -> Option<String> {
    (!members.missing.is_empty()).then(|| {
        escape_text(&format!(
            "server {} does not know the holders of the locks that moved to it until it has \
             reports from {}: if this persists, run 'rmctl doctor'",
            members.node,
            members.missing.join(", ")
        ))
    })
}

/// Returns a message with the reason if the server is suspended.
fn suspension(members: &MembersView) -> Option<String> {
    if members.standing != NodeState::Suspended {
        return None;
    }

    let kind = escape_text(&members.coordinator.kind);
    let why = match (members.coordinator.last_error.as_str(), members.role) {
        ("", NodeRole::Relay) => "it has no session with the server that it borrows from".into(),
        ("", _) => format!("{kind} has not confirmed its membership"),
        (error, _) => escape_text(error),
    };
    let name = escape_text(&members.node);
    Some(format!(
        "server {name} is suspended and grants no locks: {why}"
    ))
}

/// Queries the first server that responds, and returns a message with the reason if it is
/// suspended. Fails if no server responds.
pub(crate) async fn find_suspension(addresses: &[String]) -> Result<Option<String>, Failure> {
    let (_, operator) = contact::open_first(addresses).await?;
    let members = contact::members_once(operator).await;
    Ok(members.ok().as_ref().and_then(suspension))
}

/// Finds the roots of the resources in `scope`. `regs` identifies the connected servers by
/// registration number. Returns the indexes in `regs` of the connected roots, and a message for each
/// root that is not connected.
fn roots(view: Option<&View>, regs: &[u64], scope: Scope<'_>) -> (Vec<usize>, Vec<String>) {
    let Some(view) = view.filter(|view| view.members().len() > 1) else {
        return (vec![0], Vec::new());
    };
    let root_of = |id: &ResourceId| view.root(id.type_id, &id.key);
    let roots: Vec<Option<&Member>> = match scope {
        Scope::Any => view.members().iter().map(Some).collect(),
        Scope::Only(resources) => resources.iter().map(root_of).collect(),
    };

    let (mut places, mut silent) = (BTreeSet::new(), BTreeSet::new());
    for root in roots {
        let Some(root) = root else {
            silent.insert("no member currently serves this lock".into());
            continue;
        };
        match regs.iter().position(|reg| *reg == root.reg) {
            Some(place) => places.insert(place),
            None => silent.insert(format!(
                "server {} is not responding, so its locks may still be held",
                escape_text(&String::from_utf8_lossy(&root.name))
            )),
        };
    }
    (Vec::from_iter(places), Vec::from_iter(silent))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rm_core::view::MemberState;

    use super::*;

    fn pair() -> View {
        let member = |name: &str, reg| Member {
            name: name.as_bytes().into(),
            reg,
            address: "127.0.0.1:1".into(),
            weight: 1,
            state: MemberState::Full,
        };
        let members = vec![member("a", 1), member("b", 2)];
        View::new(1, Duration::from_secs(3), members).expect("a view")
    }

    #[test]
    fn only_keys_with_an_unresponsive_root_are_in_doubt() {
        let (view, mut doubts) = (pair(), 0);
        for number in 0..32_u32 {
            let key = ResourceKey::new(&number.to_le_bytes()).expect("a name");
            let is_a = view.root(TypeId(1), &key).is_some_and(|root| root.reg == 1);
            let resources = [ResourceId::new(TypeId(1), &key)];
            let (places, silent) = roots(Some(&view), &[1], Scope::Only(&resources));
            assert_eq!((places.is_empty(), silent.is_empty()), (!is_a, is_a));
            doubts += silent.len();
        }
        assert!((1..32).contains(&doubts), "{doubts}");
    }

    #[test]
    fn only_an_active_server_is_beyond_doubt() {
        use NodeState::{Active, Gathering, Leaving, Outside, Suspended};
        for standing in [Active, Gathering, Leaving, Outside, Suspended] {
            let members = MembersView {
                standing,
                ..MembersView::default()
            };
            assert_eq!(of_server(&members).is_empty(), standing == Active);
        }
    }
}
