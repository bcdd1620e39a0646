//! An operator who changes the lease of a stopped cluster, while nodes may start at any time.
//!
//! A member waits for one of its own leases before it grants unclaimed credit. While a node
//! considers itself a member, every lease of another duration must therefore expire in that time.

use std::time::Duration;

use rm_core::lease::{DRIFT_PER_MILLE, LeaseTerms};
use rm_core::view::View;
use rm_protocol::coordination::{Answer, Coordination, LeaseChange};

use super::{Fault, LEASE, M, World, ensure};

impl World {
    /// Stops the cluster, changes its lease up to three times, and starts it again.
    pub(crate) fn change_leases(&mut self) -> Result<(), String> {
        self.pass(2 * M)?;
        let origin = self.last_view.as_ref().and_then(View::origin);
        let terms = LeaseTerms::new(LEASE / 3).expect("a lease");
        let refused = LeaseChange::plan(self.coordinator.store().snapshot(), terms);
        ensure(refused.is_err(), "the lease of a running cluster changed")?;
        self.stop_all()?;
        for _ in 0..=self.random.below(3) {
            let lease = Duration::from_secs(3 + self.random.below(25));
            self.change_lease(lease)?;
        }
        self.heal()?;
        let is_same = self.last_view.as_ref().and_then(View::origin) == origin;
        ensure(is_same, "the cluster was reset")
    }

    /// Restores a backup from before a change of the lease, which the members must survive.
    pub(crate) fn restore_former_lease(&mut self) -> Result<(), String> {
        self.pass(2 * M)?;
        let backup = self.coordinator.store().clone();
        self.stop_all()?;
        while self.lease == LEASE {
            self.change_lease(LEASE / 3)?;
        }
        self.heal()?;
        self.expect_data_loss(0)?;
        *self.coordinator.store_mut() = backup;
        for index in 0..self.nodes.len() {
            self.kill(index);
        }
        self.heal()
    }

    /// Lets all nodes leave, and returns as soon as the view has no members.
    fn stop_all(&mut self) -> Result<(), String> {
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            let now = node.clock(self.now);
            node.machine.iter_mut().for_each(|it| it.leave(now));
            self.work(index);
        }
        while (self.last_view.iter()).any(|it| !it.members().is_empty()) {
            self.pass(Duration::from_millis(10))?;
        }
        (0..self.nodes.len()).for_each(|index| self.kill(index));
        Ok(())
    }

    /// Runs the operator's command on a fast clock. A node may start with the old lease meanwhile.
    fn change_lease(&mut self, lease: Duration) -> Result<(), String> {
        let terms = LeaseTerms::new(lease).expect("a lease");
        let Ok(change) = LeaseChange::plan(self.coordinator.store().snapshot(), terms) else {
            return self.stop_all();
        };
        let rate = u32::try_from(1_000 + DRIFT_PER_MILLE).expect("small");
        let wait = change.wait * 1_000 / rate;
        if self.random.percent(40) {
            let early = Duration::from_millis(self.random.below(2_500)).min(wait);
            let at = self.now.after(wait.saturating_sub(early));
            self.repair_at.push((at, Fault::Kill, 0));
        }
        self.pass(wait)?;
        let store = self.coordinator.store_mut();
        if let Some(Answer::Done { .. }) = change.transaction.map(|it| store.commit(&it)) {
            self.last_view = store.snapshot().view.clone().map(|it| it.value);
            self.lease = lease;
            self.coordinator.news(self.now);
        }
        self.pass(Duration::from_millis(100))?;
        self.stop_all()
    }

    pub(super) fn check_former_leases(&mut self) -> Result<(), String> {
        for node in &self.nodes {
            let is_good = |it: &&Coordination| it.good_until() > Some(node.clock(self.now));
            let machine = node.machine.as_ref().filter(is_good);
            if let Some(view) = machine.and_then(Coordination::view) {
                let lease = view.lease().length();
                let until = self.now.after(lease);
                self.lent_until.insert(lease, until);
                let is_covered = self.lent_until.values().all(|it| *it <= until);
                ensure(is_covered, "an old lease outlasts the wait of the members")?;
            }
        }
        Ok(())
    }
}
