//! A model in which transaction 0 runs under a distributed lock that may pass to another client
//! (the successor) at any moment.
//!
//! The lock's next holder only reads, so it does not raise any fencing high-water mark. An object
//! must never change after that holder has read it.

use rm_txn::{Attempt, Input};

use super::{Push, Scenario, Told, World, id_of};

/// The state of a distributed lock that passes from its first holder to a second client.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Handover {
    /// The attempt that the client was last asked to confirm.
    pub(super) asked: Option<Attempt>,
    /// The attempts that the client has confirmed. Each confirmation may arrive at any later time.
    confirmed: Vec<Attempt>,
    has_successor: bool,
    /// The server from which the lock's second holder read first, and the number of changes that
    /// had been applied there.
    seen: Option<(usize, usize)>,
}

impl World {
    pub(super) fn handover_steps(
        &self,
        scenario: &Scenario,
        name: &dyn Fn(&dyn Fn() -> String) -> String,
        push: &mut Push<'_>,
    ) {
        let (coordinator, _) = scenario.transactions[0];
        let mut step = |text: &str, change: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            change(&mut next);
            push(name(&|| text.to_owned()), next);
        };
        step("the successor takes the lock", &|next| {
            next.handover.has_successor = true
        });
        if let Some(attempt) = self.handover.asked {
            step("the client checks its lock", &|next| {
                next.handover.asked = None;
                if next.handover.has_successor {
                    next.input(coordinator, Input::Withdraw(id_of(0)));
                } else if !next.handover.confirmed.contains(&attempt) {
                    next.handover.confirmed.push(attempt);
                }
            });
        }
        for attempt in &self.handover.confirmed {
            step("a confirmation arrives", &|next| {
                next.input(coordinator, Input::Confirm(id_of(0), *attempt));
            });
        }
        if let Some(attempt) = self.nodes[coordinator]
            .1
            .server
            .awaits_confirmation(id_of(0))
            && self.left.withdrawals > 0
            && self.told[0] == Told::Nothing
        {
            step("the coordinator stops waiting for the client", &|next| {
                next.left.withdrawals -= 1;
                next.input(coordinator, Input::Unconfirmed(id_of(0), attempt));
            });
        }
        if self.handover.has_successor && self.handover.seen.is_none() {
            for server in (0..self.nodes.len()).filter(|server| self.read(*server).is_some()) {
                step(&format!("the successor reads at {server}"), &|next| {
                    next.handover.seen = Some((server, next.nodes[server].1.disk.log.len()));
                });
            }
        }
    }

    /// Returns an error message if a write by the lock's first holder took effect after a read by
    /// its second holder.
    pub(super) fn late_write(&self) -> Option<String> {
        let (server, seen) = self.handover.seen?;
        let later = self.nodes[server].1.disk.log.get(seen..)?;
        later
            .contains(&id_of(0))
            .then(|| format!("T0 changed {server} after the successor had read there"))
    }
}
