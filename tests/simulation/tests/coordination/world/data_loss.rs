//! A coordinator that loses its data while nodes keep running, restart, or are cut off from it.
//!
//! A new member starts granting unclaimed credit one lease period after it joins, or immediately if
//! it founded the cluster or takes over from a member that is already granting. Suppose that a node
//! was in the cluster before the data loss and now considers itself a member of a new cluster. The
//! following conditions must then hold:
//!
//! * The node's epoch is above all epochs of the lost cluster.
//! * The node's view is not marked as newly founded, and has no member from before the data loss.
//! * No member of the lost cluster still considers itself a member.
//! * Any lease that those old members could have renewed expires within one current lease period.
//! * A client of the lost cluster follows the new cluster as soon as one member answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rm_core::time::Time;
use rm_core::view::{RootId, Silence, SurveyVerdict, View};
use rm_protocol::coordination::{Coordination, Transaction};

use super::{Fault, HEALED_AFTER, LEASE, M, World, address};

/// The way in which the coordinator loses data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    Emptied,
    /// The coordinator is emptied, and a node without a data directory reaches it first.
    FoundedByNewNode,
    Restored,
}

/// What the invariant checks know about the cluster that existed before the data loss.
pub(super) struct LostCluster {
    last_view: View,
    /// The true time at which the last node stops considering itself a member of the cluster that
    /// existed before the data loss.
    believed_until: Time,
    /// The nodes that remember the cluster from before the data loss.
    witnesses: Vec<usize>,
    /// The members of the cluster that a new node founded after the data loss.
    founders: BTreeSet<RootId>,
}

/// Returns `true` if a client with the view `known` follows `view` at one of several endpoints.
fn is_followed(known: &View, view: &View) -> bool {
    let answers = [Arc::new(view.clone())];
    let silence = Silence {
        duration: Duration::ZERO,
        endpoints: 3,
    };
    let verdict = known.judge_survey(&answers[0], &answers, &[], silence);
    known.client_accepts(view) || matches!(verdict, SurveyVerdict::Follow(_))
}

impl World {
    /// Gives the coordinator more revisions than its successor reaches in a run, and restarts the
    /// nodes in turn, so that their registration numbers are that high.
    pub(crate) fn age_coordinator(&mut self) -> Result<(), String> {
        let unrelated = Transaction {
            compares: Vec::new(),
            changes: Vec::new(),
        };
        for _ in 0..100_000 {
            let _ = self.coordinator.store_mut().commit(&unrelated);
        }

        for index in 0..self.nodes.len() {
            self.coordinator.forget(index);
            self.start(index);
            self.prove_death(index);
            self.heal_with_operator()?;
        }
        Ok(())
    }

    pub(crate) fn lose_data(&mut self, loss: Loss) -> Result<(), String> {
        self.go_on(self.now.after(2 * M), &[])?;
        let backup = self.coordinator.store().clone();
        for _ in 0..=self.random.below(3) {
            let now = self.nodes[0].clock(self.now);
            self.command(Fault::NewEpoch, 0, now);
            self.go_on(self.now.after(M), &[])?;
        }
        self.check_all_members_healthy()?;
        let first_witness = usize::from(loss == Loss::FoundedByNewNode);
        self.expect_data_loss(first_witness)?;
        match loss {
            Loss::Restored => *self.coordinator.store_mut() = backup,
            Loss::Emptied | Loss::FoundedByNewNode => self.coordinator.store_mut().lose_all(),
        }
        self.restart_some(loss);
        if loss == Loss::FoundedByNewNode && self.random.percent(50) {
            self.overtake_lost_epoch()?;
        }
        // Keep injecting restarts and disconnects while the new cluster waits for leases from
        // before the data loss to expire.
        self.next_fault = self.now.after(M / 2);
        self.go_on(self.now.after(LEASE), &[Fault::Kill, Fault::Disconnect])?;
        self.go_on(self.now.after(HEALED_AFTER), &[])?;
        self.heal()
    }

    /// Switches to the checks for data loss. The nodes from `first_witness` on remember the
    /// cluster.
    pub(super) fn expect_data_loss(&mut self, first_witness: usize) -> Result<(), String> {
        self.lost = Some(LostCluster {
            last_view: self.last_view.clone().ok_or("there is no view")?,
            believed_until: self.believed_until(),
            witnesses: (first_witness..self.nodes.len()).collect(),
            founders: BTreeSet::new(),
        });
        Ok(())
    }

    /// Lets the node that founded a new cluster reach the old cluster's epoch before any other node
    /// connects. The two clusters can then be told apart only by the `Origin` of their views.
    fn overtake_lost_epoch(&mut self) -> Result<(), String> {
        let cuts = std::mem::take(&mut self.repair_at);
        let lost = self.lost.as_ref().map(|lost| lost.last_view.epoch());
        while self.last_view.as_ref().map(View::epoch) <= lost
            || self.coordinator.store().snapshot().view.is_none()
        {
            let now = self.nodes[0].clock(self.now);
            self.command(Fault::NewEpoch, 0, now);
            self.go_on(self.now.after(M / 4), &[])?;
        }
        self.repair_at = cuts;
        Ok(())
    }

    /// Gives each node that needs a reset the views of its former members with valid memberships.
    pub(super) fn ask_former_members(&mut self) {
        for index in 0..self.nodes.len() {
            let machine = self.nodes[index].machine.iter();
            let asked: Vec<_> = machine.flat_map(Coordination::former_members).collect();
            if asked.is_empty() || self.now < self.nodes[index].paused_until {
                continue;
            }

            let answers = self.nodes.iter().enumerate().filter_map(|(other, node)| {
                let machine = node.machine.as_ref()?;
                let is_valid = machine.good_until() > Some(node.clock(self.now));
                let is_linked = self.can_talk(index, other) && self.can_dial(index, other);
                if !is_valid || !asked.contains(&&address(other)) || !is_linked {
                    return None;
                }
                machine.view().cloned().map(Arc::new)
            });
            let answers: Vec<_> = answers.collect();

            let local = self.nodes[index].clock(self.now);
            if let Some(machine) = &mut self.nodes[index].machine {
                machine.on_former_members(local, &answers);
            }
        }
    }

    pub(super) fn believed_until(&self) -> Time {
        let ends = self.nodes.iter().filter_map(|node| {
            let until = node.machine.as_ref()?.good_until()?;
            Some(node.true_time(until))
        });
        ends.max().unwrap_or(Time::ZERO)
    }

    /// Restarts some nodes, or restarts all nodes with a shorter lease. Also disconnects some nodes
    /// for a while.
    fn restart_some(&mut self, loss: Loss) {
        // A restored cluster keeps the lease duration that is stored in the backup.
        let changes_lease = loss != Loss::Restored && self.random.percent(40);
        if changes_lease {
            self.lease = LEASE / 3;
        }
        for index in 0..self.nodes.len() {
            let is_new = loss == Loss::FoundedByNewNode && index == 0;
            if is_new {
                self.nodes[index].directory = None;
            }
            if is_new || changes_lease || self.random.percent(60) {
                self.coordinator.forget(index);
                self.start(index);
            } else {
                self.coordinator.disconnect(self.now, index);
            }
            if !is_new && (loss == Loss::FoundedByNewNode || self.random.percent(30)) {
                let delay = Duration::from_millis(self.random.below(8_000));
                self.coordinator.cut(index);
                self.repair_at
                    .push((self.now.after(delay), Fault::Cut, index));
            }
        }
    }

    pub(super) fn check_after_loss(&mut self) -> Result<(), String> {
        let stored = self.coordinator.store().snapshot().view.as_ref();
        self.last_view = stored.map(|stored| stored.value.clone());
        let Some(lost) = &mut self.lost else {
            return Ok(());
        };
        let founded = self.last_view.iter().filter(|view| view.founded() != 0);
        let founders = founded.flat_map(View::members).map(|member| member.id());
        lost.founders.extend(founders);
        for &index in &lost.witnesses {
            let node = &self.nodes[index];
            let is_good = |it: &&Coordination| it.good_until() > Some(node.clock(self.now));
            let view = (node.machine.as_ref().filter(is_good)).and_then(Coordination::view);
            let Some(view) = view.filter(|&view| *view != lost.last_view) else {
                continue;
            };
            let is_fresh = |id: RootId| !lost.founders.contains(&id);
            let wrong = if view.epoch() <= lost.last_view.epoch() {
                "its epoch was used before"
            } else if view.founded() != 0 || !view.members().iter().all(|it| is_fresh(it.id())) {
                "its members grant locks without waiting"
            } else if self.now.after(self.lease) < lost.believed_until.after(LEASE) {
                "the old leases outlast the wait of its members"
            } else if !is_followed(&lost.last_view, view) {
                "the clients of the lost cluster do not follow it"
            } else {
                continue;
            };
            return Err(format!(
                "at {} node {index} is in {view}: {wrong}",
                self.now
            ));
        }
        Ok(())
    }
}
