//! Data loss that no running node can detect, with nodes that use `wait_if_empty`.

use std::time::Duration;

use rm_core::view::View;
use rm_protocol::coordination::Coordination;

use super::{Fault, LEASE, Loss, M, World, ensure};

impl World {
    /// Loses data, and replaces all nodes with ones that remember no later view than the store.
    /// Checks that they use new epochs, and grant nothing before the old leases have expired.
    pub(crate) fn start_without_witness(&mut self, loss: Loss) -> Result<(), String> {
        self.pass(2 * M)?;
        let backup = self.coordinator.store().clone();
        let directories: Vec<_> = self.nodes.iter().map(|it| it.directory).collect();
        for _ in 0..3 {
            let now = self.nodes[0].clock(self.now);
            self.command(Fault::NewEpoch, 0, now);
            self.pass(M)?;
        }
        let lost_epoch = self.last_view.as_ref().map(View::epoch);
        // The guarantee assumes at most one epoch per minute.
        self.minute = lost_epoch.ok_or("there is no view")?;
        let lent_until = self.believed_until().after(LEASE);
        self.expect_data_loss(self.nodes.len())?;
        match loss {
            Loss::Restored => *self.coordinator.store_mut() = backup,
            Loss::Emptied | Loss::FoundedByNewNode => self.coordinator.store_mut().lose_all(),
        }
        self.waits_if_empty = true;
        for (index, directory) in directories.into_iter().enumerate() {
            self.kill(index);
            let is_kept = loss == Loss::Restored && self.random.percent(50);
            self.nodes[index].directory = directory.filter(|_| is_kept);
            self.start(index);
        }
        let next_minute = self.now.after(Duration::from_secs(self.random.below(60)));
        while !self.are_valid(0..1) {
            self.pass(Duration::from_millis(100))?;
            if self.now >= next_minute && Some(self.minute) == lost_epoch {
                self.minute += 1;
            }
        }
        let view = self.nodes[0].machine.as_ref().and_then(Coordination::view);
        let view = view.ok_or("there is no view")?;
        ensure(Some(view.epoch()) > lost_epoch, "an epoch was used again")?;
        let wait = if loss == Loss::Restored {
            LEASE
        } else {
            ensure(
                view.epoch() <= self.minute,
                "the epoch is ahead of the clock",
            )?;
            Duration::ZERO
        };
        ensure(self.now.after(wait) >= lent_until, "old leases are valid")?;
        self.heal()
    }
}
