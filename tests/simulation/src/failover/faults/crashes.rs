//! The choice of the members that crash.

use rm_core::resource::ResourceType;

use super::super::callers::Caller;
use super::{Fault, Faults, LEASE, SECOND, World, part};

impl Faults {
    /// Returns a member to crash. It is usually the root of a lock that another process holds.
    pub(super) fn choose_victim<T: ResourceType>(&mut self, world: &World<T>) -> usize {
        let mut roots = Vec::new();
        for process in &world.processes {
            let callers = process.live.iter().flat_map(|live| &live.callers);
            roots.extend(
                callers
                    .filter_map(Caller::hold)
                    .filter_map(|hold| world.root_process(hold.record.resource))
                    .filter(|&root| root != process.index),
            );
        }

        match roots.is_empty() || self.random.one_in(5) {
            true => self.random.index(world.plan.members),
            false => self.random.pick(&roots),
        }
    }

    /// Crashes all members at the same time. Each restarts within a second.
    pub(super) fn crash_all<T: ResourceType>(&mut self, world: &mut World<T>) -> Result<(), Fault> {
        world.out.count("all crashed");
        self.next = world.now.after(LEASE + part(&mut self.random, 2 * LEASE));
        (0..world.plan.members).try_for_each(|index| self.kill(world, index, SECOND))
    }
}
