//! Single faults that must cost the cluster little: a restart, a crash loop, an election at the
//! coordinator, and slow writes. Each scenario bounds the time or the number of views.

use std::time::Duration;

use rm_protocol::coordination::Coordination;
use rm_simulation::coordinator::Network;

use super::{CALM, Fault, LEASE, M, World, ensure};

const STEP: Duration = Duration::from_millis(10);
/// The pause before the service manager restarts a process.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

impl World {
    /// Checks that the members evict a restarted member's predecessor without any fixed pause.
    pub(crate) fn restart_quickly(&mut self) -> Result<(), String> {
        let index = self.settle_and_choose()?;
        self.waits_if_empty = self.random.percent(50);

        self.crash_and_restart(index, RESTART_PAUSE)?;
        self.pass(Duration::from_millis(240))?;
        ensure(!self.is_listed(index), "the predecessor is still a member")?;

        self.pass(M)?;
        self.check_all_members_healthy()
    }

    /// Checks that a member whose runs are short causes only the view that evicts it.
    pub(crate) fn crash_in_a_loop(&mut self) -> Result<(), String> {
        let index = self.settle_and_choose()?;
        let views = self.views;

        for _ in 0..30 {
            let pause = self.between(100, 6_000);
            self.crash_and_restart(index, pause)?;
            let run = self.between(10, 1_800);
            self.pass(run)?;
        }
        ensure(self.views == views + 1, "the member was admitted again")?;

        self.pass(M)?;
        self.check_all_members_healthy()
    }

    /// Checks that a member that crashes whenever it joins is admitted less and less often, and
    /// that one lease of membership clears its history.
    pub(crate) fn crash_after_each_admission(&mut self) -> Result<(), String> {
        let index = self.settle_and_choose()?;

        for seconds in [2, 4, 8, 16, 32, 32] {
            let probation = Duration::from_secs(seconds);
            let pause = self.between(100, 6_000);
            self.crash_and_restart(index, pause)?;
            self.pass(probation * 9 / 10)?;
            ensure(!self.are_valid(index..index + 1), "it joined too early")?;

            let node = &self.nodes[index];
            let machine = node.machine.as_ref().ok_or("the node is not running")?;
            let reported = machine.own_probation(node.clock(self.now));
            let length = reported.map(|probation| probation.length);
            ensure(length == Some(probation), "it reports another probation")?;
            self.await_admission(index, M + probation / 8)?;
        }

        self.pass(LEASE + M)?;
        self.crash_and_restart(index, RESTART_PAUSE)?;
        self.await_admission(index, M)
    }

    /// Checks that a member that has left is admitted without probation, even after a crash.
    pub(crate) fn restart_gracefully(&mut self) -> Result<(), String> {
        let index = self.settle_and_choose()?;
        self.crash_and_restart(index, RESTART_PAUSE)?;
        self.await_admission(index, M)?;

        let now = self.nodes[index].clock(self.now);
        if let Some(machine) = &mut self.nodes[index].machine {
            machine.leave(now);
        }
        self.work(index);
        self.pass(M)?;

        self.crash_and_restart(index, RESTART_PAUSE)?;
        self.await_admission(index, M / 4)
    }

    /// Checks that the only running node is admitted after each of its crashes.
    pub(crate) fn crash_alone(&mut self) -> Result<(), String> {
        self.settle_and_choose()?;
        (1..self.nodes.len()).for_each(|index| self.kill(index));
        self.pass(2 * M)?;

        for _ in 0..5 {
            self.crash_and_restart(0, RESTART_PAUSE)?;
            self.await_admission(0, Duration::from_millis(1_300))?;
        }
        Ok(())
    }

    /// Kills a member together with the coordinator's leader. Checks that only this member is
    /// evicted, and that the election adds little to the failover.
    pub(crate) fn lose_coordinator_leader(&mut self) -> Result<(), String> {
        let dead = self.settle_and_choose()?;
        let views = self.views;
        self.kill(dead);

        self.coordinator.begin_outage();
        let election = self.between(1_000, 2_000);
        self.repair_at
            .push((self.now.after(election), Fault::Outage, 0));

        // Some nodes were connected to the dead machine, and need time to notice.
        for index in 0..self.nodes.len() {
            if index != dead && self.random.percent(50) {
                let noticed = self.between(1_500, 2_500).max(election + STEP);
                self.coordinator.cut(index);
                self.repair_at
                    .push((self.now.after(noticed), Fault::Cut, index));
            }
        }

        self.pass(Duration::from_millis(5_500))?;
        self.check_all_members_healthy()?;
        ensure(self.views == views + 1, "a healthy member was evicted")
    }

    /// Checks that the memberships stay valid while every write takes 3 s.
    pub(crate) fn write_slowly(&mut self) -> Result<(), String> {
        self.settle_and_choose()?;
        let views = self.views;
        self.coordinator.set_network(Network {
            patience: M,
            ..CALM
        });
        self.coordinator.set_write_delay(Duration::from_secs(3));

        // A membership may lapse briefly before the first slow write completes.
        self.pass(M + M / 8)?;
        for _ in 0..300 {
            self.pass(LEASE / 100)?;
            self.check_all_members_healthy()?;
        }
        ensure(self.views == views, "the view changed")
    }

    /// Lets the cluster form, and returns a random node at a random moment.
    fn settle_and_choose(&mut self) -> Result<usize, String> {
        let phase = self.between(0, 1_000);
        self.pass(2 * M + phase)?;
        self.check_all_members_healthy()?;
        let index = self.random.below(self.nodes.len() as u64);
        Ok(usize::try_from(index).expect("small"))
    }

    fn between(&mut self, min_ms: u64, max_ms: u64) -> Duration {
        Duration::from_millis(min_ms + self.random.below(max_ms - min_ms))
    }

    /// Kills a node and restarts it after `pause`. Like a real server, the node proves the death of
    /// its predecessor once it has found the predecessor in the view.
    fn crash_and_restart(&mut self, index: usize, pause: Duration) -> Result<(), String> {
        self.kill(index);
        self.pass(pause)?;
        self.start(index);

        let has_view =
            |node: &super::Node| node.machine.as_ref().and_then(Coordination::view).is_some();
        while !has_view(&self.nodes[index]) {
            self.pass(STEP / 10)?;
        }
        self.prove_death(index);
        self.work(index);
        Ok(())
    }

    fn await_admission(&mut self, index: usize, limit: Duration) -> Result<(), String> {
        let deadline = self.now.after(limit);
        while !self.are_valid(index..index + 1) {
            ensure(self.now < deadline, "the node was not admitted in time")?;
            self.pass(STEP)?;
        }
        Ok(())
    }

    /// Returns `true` if the view has a member with the name of node `index`.
    fn is_listed(&self, index: usize) -> bool {
        let name = format!("n{index}");
        let mut members = self.last_view.iter().flat_map(|view| view.members());
        members.any(|member| member.name == name.as_bytes())
    }
}
