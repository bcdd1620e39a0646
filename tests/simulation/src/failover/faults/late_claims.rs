//! A crash, followed by further views while one client has yet to claim.

use rm_core::resource::ResourceType;

use super::{Faults, FollowUp, LEASE, SECOND, World, part};

impl Faults {
    /// Crashes a member and restarts it, while a client is paused or unreachable. In half of the
    /// cases, another member then drains and returns.
    pub(super) fn delay_claims<T: ResourceType>(&mut self, world: &mut World<T>) {
        let (now, members, random) = (world.now, world.plan.members, &mut self.random);
        let (crashed, drained) = (random.index(members), random.index(members));
        let client = members + random.index(world.plan.clients);
        world.out.count("late claims");

        // A client that stays away longer keeps using its credit until its lease expires.
        let until = now.after(LEASE / 5 + part(random, LEASE));
        if random.one_in(2) {
            world.processes[client].paused_until = until;
        } else {
            let reachable = random.index(2 * members);
            for member in (0..members).filter(|&member| member != reachable) {
                world.network.cut(member, client, until);
                world.network.cut(client, member, until);
            }
        }

        let restarts = now.after(part(random, 4 * SECOND));
        self.follow_ups.push((now, FollowUp::Crash(crashed)));
        self.follow_ups.push((restarts, FollowUp::Restart(crashed)));
        if random.one_in(2) {
            let drains = now.after(4 * SECOND + part(random, LEASE / 2));
            let returns = drains.after(2 * SECOND + part(random, 4 * SECOND));
            self.follow_ups.push((drains, FollowUp::Drain(drained)));
            self.follow_ups.push((returns, FollowUp::Restart(drained)));
        }
        self.next = now.after(2 * LEASE);
    }
}
