//! The connections that decide admission, and servers that are unreachable or misaddressed.
//!
//! * A view that keeps a contacted root adds only nodes that a member has reached.
//! * After the faults stop, every healthy node is a member. Another node stays out only if the view
//!   has a contacted root.

use std::collections::BTreeSet;
use std::time::Duration;

use rm_core::time::Time;
use rm_core::view::{Member, MemberState, View};
use rm_protocol::coordination::Coordination;

use super::{Fault, LEASE, M, Node, World, address, ensure};

/// The time after which every proposer knows of a contact, even if the coordinator is slow.
const PUBLISHED_AFTER: Duration = Duration::from_secs(20);

/// The network setup of one process. Every process reaches the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    Healthy,
    /// A firewall blocks incoming connections.
    Closed,
    /// A firewall blocks connections in both directions.
    Isolated,
    /// The node advertises the address with this index, which may be unused.
    Misaddressed(usize),
}

impl Setup {
    const fn accepts_connections(self) -> bool {
        matches!(self, Self::Healthy | Self::Misaddressed(_))
    }
}

/// The simulation's settings for admission, and its record of successful probes.
#[derive(Default)]
pub(super) struct Admission {
    /// The probability that a process starts with a faulty setup.
    faulty_percent: u32,
    /// Whether clients on other machines connect to the nodes' real addresses.
    has_clients: bool,
    reached: BTreeSet<u64>,
}

impl World {
    /// Cuts the power, and starts the nodes in any order. From now on, any start may be faulty.
    pub(crate) fn start_in_any_order(&mut self) -> Result<(), String> {
        self.admission.faulty_percent = self.random.pick(&[25, 50, 75]);
        self.admission.has_clients = self.random.percent(50);

        let mut stopped = Vec::from_iter(0..self.nodes.len());
        stopped.iter().for_each(|&index| self.kill(index));
        while !stopped.is_empty() {
            let index = stopped.swap_remove(self.random.index(stopped.len()));
            self.start(index);
            let pause = self.random.pick(&[Duration::ZERO, LEASE / 10, 2 * LEASE]);
            self.pass(pause)?;
        }
        self.heal_with_operator()
    }

    /// Injects `faults` between two power cuts.
    pub(crate) fn run_with_faulty_setups(&mut self, faults: &[Fault]) -> Result<(), String> {
        self.start_in_any_order()?;
        self.go_on(self.now.after(4 * LEASE), faults)?;
        self.heal_with_operator()?;
        self.start_in_any_order()
    }

    /// Chooses the setup of a starting process, and returns its advertised address.
    pub(super) fn choose_setup(&mut self, index: usize) -> String {
        let percent = self.admission.faulty_percent;
        if percent > 0 {
            let other = (index + 1 + self.random.index(self.nodes.len())) % (self.nodes.len() + 1);
            let faulty = [Setup::Closed, Setup::Isolated, Setup::Misaddressed(other)];
            self.nodes[index].setup = match self.random.percent(percent) {
                true => self.random.pick(&faulty),
                false => Setup::Healthy,
            };
        }

        match self.nodes[index].setup {
            Setup::Misaddressed(other) => address(other),
            Setup::Healthy | Setup::Closed | Setup::Isolated => address(index),
        }
    }

    /// Returns `true` if the setups let node `from` connect to node `to` at its advertised address.
    pub(super) fn can_dial(&self, from: usize, to: usize) -> bool {
        self.nodes[from].setup != Setup::Isolated && self.nodes[to].setup == Setup::Healthy
    }

    /// Runs the probes of node `index` and accepts its sessions. Returns `true` if the node has
    /// learned anything.
    pub(super) fn connect_to_others(&mut self, index: usize) -> bool {
        let node = &self.nodes[index];
        let Some(machine) = &node.machine else {
            return false;
        };
        let running = (0..self.nodes.len()).filter(|&other| {
            let node = &self.nodes[other];
            other != index && node.machine.is_some() && self.now >= node.paused_until
        });
        let mut linked = running.filter(|&other| self.can_talk(index, other));

        let dialed = linked.clone().filter(|&other| self.can_dial(index, other));
        let answers = dialed.filter_map(|other| self.reg(other));
        let candidates = machine.unreached(node.clock(self.now)).into_iter();
        let mut reached = Vec::from_iter(candidates.map(|candidate| candidate.reg));
        reached.retain(|&reg| answers.clone().any(|answer| answer == reg));

        let has_client = self.admission.has_clients && node.setup.accepts_connections();
        let is_first_contact = node.contact.map(|(reg, _)| reg) != machine.reg()
            && machine.good_until().is_some()
            && (has_client || linked.any(|other| self.can_dial(other, index)));
        let contacted = machine.reg().filter(|_| is_first_contact);

        let node = &mut self.nodes[index];
        let machine = node.machine.as_mut().expect("the node runs");
        if let Some(reg) = contacted {
            node.contact = Some((reg, self.now));
            machine.on_contacted(reg);
        }
        reached.iter().for_each(|&reg| machine.on_reached(reg));
        self.admission.reached.extend(&reached);
        is_first_contact || !reached.is_empty()
    }

    /// Checks the nodes that the view `next` adds to the last view.
    pub(super) fn check_admission(&self, next: &View) -> Result<(), String> {
        let was_member = |member: &Member| self.last_view.iter().any(|last| last.has(member.id()));
        let is_checked =
            |member| was_member(member) || self.admission.reached.contains(&member.reg);

        // With promises, a root can stay in the view although it no longer appears to be running.
        let has_promises = self.last_view.iter().any(View::has_promises);
        let is_guarded = self.contacted_roots(next).any(|(root, contacted_at)| {
            self.now >= contacted_at.after(PUBLISHED_AFTER)
                && (!has_promises || self.now < root.beat_at.after(M / 2))
        });
        ensure(
            !is_guarded || next.members().iter().all(is_checked),
            "an unreached node has joined a contacted root",
        )
    }

    /// Returns `true` if the rule keeps node `index` out of `view`.
    pub(super) fn is_kept_out(&self, index: usize, view: &View) -> bool {
        let mut members = view.members().iter();
        self.nodes[index].setup != Setup::Healthy
            && !members.any(|member| Some(member.reg) == self.reg(index))
            && self.contacted_roots(view).next().is_some()
    }

    /// Returns the roots of `view` that another machine has contacted, each with the time of that.
    fn contacted_roots(&self, view: &View) -> impl Iterator<Item = (&Node, Time)> {
        self.nodes.iter().filter_map(|node| {
            let (reg, at) = node.contact?;
            let member = view.members().iter().find(|member| member.reg == reg)?;
            (member.state == MemberState::Full).then_some((node, at))
        })
    }

    fn reg(&self, index: usize) -> Option<u64> {
        self.nodes[index]
            .machine
            .as_ref()
            .and_then(Coordination::reg)
    }
}
