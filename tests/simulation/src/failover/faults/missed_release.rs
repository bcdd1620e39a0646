//! A forced release that the holder misses, followed by an orderly change of root.

use rm_core::resource::ResourceType;

use super::super::callers::Caller;
use super::{Fault, Faults, FollowUp, Force, LEASE, SECOND, World, drain, part};

impl Faults {
    /// Cuts a client off for less than a lease, and schedules the release of its lock. Returns
    /// `false` if the chosen client holds no lock.
    pub(super) fn miss_release<T: ResourceType>(&mut self, world: &mut World<T>) -> bool {
        let client = world.plan.members + self.random.index(world.plan.clients);
        let mut callers = world.processes[client]
            .live
            .iter()
            .flat_map(|live| &live.callers);
        let Some(resource) = callers
            .find_map(Caller::hold)
            .map(|hold| hold.record.resource)
        else {
            return false;
        };

        let until = world
            .now
            .after(LEASE / 4 + part(&mut self.random, LEASE / 2));
        for member in 0..world.plan.members {
            world.network.cut(member, client, until);
            world.network.cut(client, member, until);
        }
        world.network.break_all(world.now, client);

        let force = self
            .random
            .pick(&[Force::Polite, Force::Polite, Force::Now]);
        let released = world.now.after(part(&mut self.random, SECOND));
        self.follow_ups
            .push((released, FollowUp::Release(resource, force)));
        if self.random.percent(80) {
            let stopped = released.after(part(&mut self.random, 2 * SECOND));
            self.follow_ups
                .push((stopped, FollowUp::HandOver(resource)));
        }

        *world.out.counts.faults.entry("missed release").or_default() += 1;
        self.next = until.after(part(&mut self.random, LEASE));
        true
    }

    /// Drains the root of `resource`, or restarts it cleanly if it is a standalone server.
    pub(super) fn hand_over<T: ResourceType>(
        &mut self,
        world: &mut World<T>,
        resource: usize,
    ) -> Result<(), Fault> {
        let Some(root) = world.root_of(resource) else {
            return Ok(());
        };
        if world.plan.members == 1 {
            return self.change_members(world);
        }

        drain(world, root);
        self.follow_ups
            .push((world.now.after(LEASE), FollowUp::Restart(root)));
        Ok(())
    }
}
