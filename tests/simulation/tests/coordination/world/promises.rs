//! Members that extend each other's membership with promises.
//!
//! The invariant is the same as without promises: the stored view contains every node that
//! considers itself a member. Messages between nodes are delayed and reordered.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use rm_core::handover::report::PromiseMessage;
use rm_core::id::NodeId;
use rm_core::time::Time;
use rm_core::view::RootId;
use rm_protocol::coordination::{CONFIRMATION_LIMIT, Coordination};

use super::{Fault, HEALED_AFTER, LEASE, M, World, ensure};

/// The network between the nodes.
#[derive(Default)]
pub(super) struct Links {
    /// The sender, the recipient and the content of each message, by arrival time.
    in_flight: BTreeMap<(Time, u64), (RootId, usize, PromiseMessage)>,
    counter: u64,
    cut_until: BTreeMap<(usize, usize), Time>,
}

impl Links {
    pub(super) fn next_at(&self) -> Time {
        self.in_flight.keys().next().map_or(Time::MAX, |key| key.0)
    }
}

fn node_id(index: usize) -> NodeId {
    NodeId::of_name(format!("n{index}").as_bytes())
}

impl World {
    /// Creates a running cluster in which all nodes want promises.
    pub(crate) fn with_promises(seed: u64) -> Result<Self, String> {
        let mut world = Self::configured(seed, true);
        world.confirm_stopped();
        world.pass(2 * M)?;
        world.check_all_members_healthy()?;
        Ok(world)
    }

    /// Injects `faults`, and checks that the cluster recovers with at most one confirmation.
    pub(crate) fn run_with_operator(&mut self, faults: &[Fault]) -> Result<(), String> {
        self.run(faults)?;
        self.heal_with_operator()
    }

    pub(super) fn heal_with_operator(&mut self) -> Result<(), String> {
        let healed = self.heal();
        if healed.is_err() && self.needs_confirmation() {
            self.check()?;
            self.confirm_stopped();
            return self.heal();
        }
        healed
    }

    /// Checks that no membership lapses during or after a long outage of the coordinator.
    pub(crate) fn survive_outage(&mut self) -> Result<(), String> {
        let views = self.views;
        self.coordinator.begin_outage();
        self.coordinator.disconnect(self.now, 0);
        self.repair_at
            .push((self.now.after(2 * LEASE), Fault::Outage, 0));
        for _ in 0..300 {
            self.pass(LEASE / 100)?;
            self.check_all_members_healthy()?;
        }
        ensure(self.views == views, "the view changed")
    }

    /// Checks that a member that reaches only the other members is evicted. In half of the runs,
    /// its last promises arrive late.
    pub(crate) fn evict_cut_member(&mut self) -> Result<(), String> {
        self.coordinator.cut(0);
        if self.random.percent(50) {
            self.pass(M / 2)?;
            for from in 1..self.nodes.len() {
                self.links.cut_until.insert((from, 0), self.now.after(M));
            }
        }
        self.pass(3 * M)?;
        self.kill(0);
        self.check_all_members_healthy()
    }

    /// Kills all nodes and restarts one. Without proof of death, it must wait for the operator.
    pub(crate) fn restart_after_total_failure(&mut self) -> Result<(), String> {
        (0..self.nodes.len()).for_each(|index| self.kill(index));
        self.start(0);
        if self.random.percent(50) {
            self.prove_death(0);
        } else {
            self.pass(LEASE)?;
            ensure(self.needs_confirmation(), "the node did not wait")?;
            self.confirm_stopped();
        }
        self.pass(3 * M)?;
        self.check_all_members_healthy()
    }

    /// Checks that a node ignores a confirmation of unknown age, unless it saw the confirmation
    /// appear.
    pub(crate) fn confirm_with_unknown_age(&mut self) -> Result<(), String> {
        (0..self.nodes.len()).for_each(|index| self.kill(index));
        if self.random.percent(50) {
            self.expect_data_loss(0)?;
            self.coordinator.store_mut().lose_all();
        }
        for is_waiting in [false, true] {
            self.coordinator.store_mut().confirm_stopped();
            self.coordinator.store_mut().forget_confirmation_age();
            self.coordinator.news(self.now);
            if !is_waiting {
                self.start(0);
            }
            self.pass(LEASE)?;
            ensure(
                self.are_valid(0..1) == is_waiting,
                "wrong use of the confirmation",
            )?;
        }
        Ok(())
    }

    /// Pauses a waiting node beyond the limit of a confirmation, just before or after the node
    /// receives it.
    pub(crate) fn outlast_confirmation(&mut self) -> Result<(), String> {
        (0..self.nodes.len()).for_each(|index| self.kill(index));
        self.start(0);
        self.pass(LEASE)?;
        self.confirm_stopped();
        if self.random.percent(50) {
            self.pass(M / 4)?;
        }
        self.nodes[0].paused_until = self.now.after(CONFIRMATION_LIMIT);
        self.pass(CONFIRMATION_LIMIT + LEASE)?;
        ensure(self.needs_confirmation(), "the node used the confirmation")
    }

    /// Cuts off all members from the coordinator at about the time at which node 0 joins.
    pub(crate) fn join_during_partition(&mut self) -> Result<(), String> {
        self.remove_first_node()?;
        self.start(0);
        let views = self.views;

        // The node may join only after its probation.
        let probation_steps = if self.random.percent(75) { 6_000 } else { 0 };
        for _ in 0..probation_steps + self.random.below(100) {
            if self.views == views {
                self.pass(Duration::from_micros(500))?;
            }
        }
        (1..self.nodes.len()).for_each(|index| self.coordinator.cut(index));
        self.pass(LEASE)
    }

    /// Empties the coordinator while no member can reach it, and starts node 0. Returns `true` if
    /// two clusters then run at the same time. Otherwise, checks that the members reset the cluster
    /// on their own when they reach the coordinator.
    pub(crate) fn splits_after_data_loss(&mut self, wants_promises: bool) -> Result<bool, String> {
        self.remove_first_node()?;
        let members = 1..self.nodes.len();
        if members.len() < 2 {
            return Ok(false);
        }
        members
            .clone()
            .for_each(|index| self.coordinator.cut(index));
        self.expect_data_loss(1)?;
        self.coordinator.store_mut().lose_all();
        self.nodes[0].wants_promises = wants_promises;
        if self.random.percent(50) {
            self.nodes[0].directory = None;
        }

        // A node that reaches its former cluster founds no other, even without promises.
        if self.random.percent(50) {
            let links = members
                .clone()
                .flat_map(|member| [(0, member), (member, 0)]);
            let until = self.now.after(LEASE);
            self.links.cut_until.extend(links.map(|link| (link, until)));
        }
        self.start(0);
        self.pass(LEASE)?;
        ensure(self.are_valid(members.clone()), "a membership lapsed")?;
        if self.are_valid(0..1) {
            return Ok(true);
        }

        // A cluster that was reset would start as soon as its wait for the old leases ends.
        let has_view = self.coordinator.store().snapshot().view.is_some();
        ensure(
            !(wants_promises && has_view),
            "the node has reset the cluster",
        )?;

        members.for_each(|index| self.coordinator.repair(self.now, index));
        self.pass(HEALED_AFTER)?;
        self.check_all_members_healthy().map(|()| false)
    }

    fn remove_first_node(&mut self) -> Result<(), String> {
        self.kill(0);
        self.pass(2 * M)?;
        self.check_all_members_healthy()
    }

    pub(super) fn are_valid(&self, nodes: Range<usize>) -> bool {
        self.nodes[nodes].iter().all(|node| {
            node.machine.as_ref().and_then(Coordination::good_until) > Some(node.clock(self.now))
        })
    }

    fn needs_confirmation(&self) -> bool {
        self.nodes.iter().any(|node| {
            let machine = node.machine.as_ref().filter(|it| !it.has_left());
            machine.is_some_and(|it| it.needs_confirmation(node.clock(self.now)))
        })
    }

    fn confirm_stopped(&mut self) {
        self.coordinator.store_mut().confirm_stopped();
        self.coordinator.news(self.now);
    }

    pub(super) fn prove_death(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let local = node.clock(self.now);
        if let (Some(machine), Some(reg)) = (&mut node.machine, node.predecessor) {
            machine.on_proof_of_death(local, reg);
        }
    }

    /// Lets node 0 learn of a member's death after all members, which are cut off from the
    /// coordinator, have been unresponsive for a long time.
    pub(crate) fn prove_death_late(&mut self) -> Result<(), String> {
        self.remove_first_node()?;
        (1..self.nodes.len()).for_each(|index| self.coordinator.cut(index));
        self.start(0);
        self.pass(2 * M)?;
        self.kill(1);
        self.nodes[0].predecessor = self.nodes[1].predecessor;
        self.prove_death(0);
        self.pass(3 * M)?;
        ensure(self.are_valid(0..1), "the node did not join")
    }

    pub(super) fn restart_with_random_setting(&mut self, index: usize) {
        self.kill(index);
        self.nodes[index].wants_promises = self.random.percent(85);
        self.start(index);
        if self.random.percent(70) {
            self.prove_death(index);
        }
    }

    pub(super) fn cut_group(&mut self, until: Time) {
        for index in 0..self.nodes.len() {
            if self.random.percent(70) {
                self.coordinator.cut(index);
                self.repair_at.push((until, Fault::Cut, index));
            }
        }
    }

    pub(super) fn cut_link(&mut self, from: usize, until: Time) {
        let to = self.random.below(self.nodes.len() as u64);
        let to = usize::try_from(to).expect("small");
        self.links.cut_until.insert((from, to), until);
    }

    /// Returns `true` if the links between two nodes work in both directions.
    pub(super) fn can_talk(&self, one: usize, other: usize) -> bool {
        let is_cut = |link| self.links.cut_until.get(&link) > Some(&self.now);
        !is_cut((one, other)) && !is_cut((other, one))
    }

    pub(super) fn request_promises(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let local = node.clock(self.now);
        let requests = node.machine.as_mut().map(|it| it.request_promises(local));
        for (to, request) in requests.into_iter().flatten() {
            self.send(index, to, request);
        }
    }

    fn send(&mut self, from: usize, to: RootId, message: PromiseMessage) {
        let reg = self.nodes[from]
            .machine
            .as_ref()
            .and_then(Coordination::reg);
        let sender = RootId {
            node: node_id(from),
            reg: reg.expect("only members send"),
        };
        let to = (0..self.nodes.len()).find(|&index| node_id(index) == to.node);
        let to = to.expect("a known node");
        // A message travels over the session that its recipient has opened.
        if !self.can_dial(to, from) {
            return;
        }
        let links = &mut self.links;
        let start = links
            .cut_until
            .get(&(from, to))
            .map_or(self.now, |it| self.now.max(*it));
        let at = start.after(Duration::from_millis(self.random.below(50)));
        links.counter += 1;
        links
            .in_flight
            .insert((at, links.counter), (sender, to, message));
    }

    pub(super) fn deliver_promise_message(&mut self) {
        let Some(((_, number), (from, to, message))) = self.links.in_flight.pop_first() else {
            return;
        };
        let node = &mut self.nodes[to];
        let local = node.clock(self.now);
        if self.now < node.paused_until {
            let later = (node.paused_until, number);
            self.links.in_flight.insert(later, (from, to, message));
        } else if let Some(machine) = &mut node.machine {
            if let Some(promise) = machine.on_promise_message(local, from, message) {
                self.send(to, from, promise);
            }
            self.work(to);
        }
    }
}
