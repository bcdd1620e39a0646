//! The check that precedes a cluster reset.
//!
//! To one node, another etcd cluster looks like an etcd that has lost its data. The other members
//! can tell the difference, because a real loss ends their memberships too. A node that needs a
//! reset therefore first asks the members of its last view, and asks again for as long as one of
//! them has a valid membership. Meanwhile, the node writes nothing, because a registration would
//! make it a member of any cluster in that store.
//!
//! Silence only permits the reset. All waits of `recovery.rs` still apply.

use std::sync::Arc;

use rm_core::time::Time;
use rm_core::view::View;

use super::{Coordination, MembershipPhase, Refusal, Remembered};

/// What a node knows about the other members of its last cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct FormerMembers {
    /// The addresses to ask, or `None` if the driver does not ask.
    addresses: Option<Vec<String>>,
    outcome: QueryOutcome,
    /// The highest epoch in any answer. A reset must exceed it.
    pub(super) epoch: u32,
}

/// The result of the latest round of queries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum QueryOutcome {
    #[default]
    NotAsked,
    Running,
    Stopped,
}

impl FormerMembers {
    /// Makes the next round ask the members of `view`.
    pub(super) fn on_view(&mut self, view: &View) {
        if let Some(addresses) = &mut self.addresses {
            let members = view.members().iter();
            *addresses = members.map(|member| member.address.clone()).collect();
        }
    }

    /// Discards the latest outcome, which applies only to the store that the node was reading.
    pub(super) const fn forget_outcome(&mut self) {
        self.outcome = QueryOutcome::NotAsked;
    }
}

impl Coordination {
    /// Makes a new node ask its [former members](Self::former_members) before it resets the
    /// cluster. `recorded` has the members' addresses from the data directory.
    #[must_use]
    pub fn asking_former_members(mut self, recorded: Vec<String>) -> Self {
        self.former.addresses = Some(recorded);
        self
    }

    /// Returns the addresses that the driver must ask for their views, repeatedly, until the list
    /// is empty. The answers go to [`on_former_members`](Self::on_former_members).
    pub fn former_members(&self) -> impl Iterator<Item = &String> {
        let addresses = self.former.addresses.iter().flatten();
        addresses.filter(|address| self.recovery.needs_reset && **address != self.record.address)
    }

    /// Handles one round of answers. Each view must come from a server whose membership is valid.
    pub fn on_former_members(&mut self, now: Time, answers: &[Arc<View>]) {
        self.check_deadlines(now);
        if !self.recovery.needs_reset {
            return;
        }

        let running = answers.iter().filter(|view| self.runs_elsewhere(view));
        let Some(newest) = running.max_by_key(|view| view.epoch()) else {
            self.former.outcome = QueryOutcome::Stopped;
            return;
        };
        self.former.outcome = QueryOutcome::Running;
        self.former.epoch = self.former.epoch.max(newest.epoch());
        self.former.on_view(newest);
        if let MembershipPhase::In(_) = self.phase {
            self.fall_out(now);
        }
    }

    /// Returns `true` if `view` shows that the remembered cluster runs on another store.
    fn runs_elsewhere(&self, view: &View) -> bool {
        let Some(Remembered::View(seen)) = self.recovery.remembered else {
            return false;
        };
        // Members that did not notice a restore run on this store, and the reset must stop them.
        let is_of_this_store = self.stored_view().is_some_and(|stored| {
            let is_stored = view.epoch() == stored.epoch() && view.members() == stored.members();
            seen.is_of_same_service(stored) && (is_stored || view.epoch() < stored.epoch())
        });
        seen.is_of_same_service(view) && !is_of_this_store
    }

    /// Returns `true` if the node must not write to the store, because its cluster may be running.
    pub(super) fn awaits_former_members(&self) -> bool {
        self.former.outcome != QueryOutcome::Stopped && self.former_members().next().is_some()
    }

    /// Returns the reason why the node does not reset the cluster, if a former member has answered.
    #[must_use]
    pub fn reset_refusal(&self) -> Option<Refusal> {
        (self.former.outcome == QueryOutcome::Running).then_some(Refusal::OtherCoordinator)
    }
}
