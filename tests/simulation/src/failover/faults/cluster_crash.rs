//! A crash of all members.

use rm_core::resource::ResourceType;

use super::{Fault, Faults, LEASE, SECOND, World, part};

impl Faults {
    /// Crashes all members at the same time. Each restarts within a second.
    pub(super) fn crash_all<T: ResourceType>(&mut self, world: &mut World<T>) -> Result<(), Fault> {
        world.out.count("all crashed");
        self.next = world.now.after(LEASE + part(&mut self.random, 2 * LEASE));
        (0..world.plan.members).try_for_each(|index| self.kill(world, index, SECOND))
    }
}
