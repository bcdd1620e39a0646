//! The check that a hold is lost only for a cause.

use rm_core::error::LostReason;
use rm_core::resource::ResourceType;
use rm_core::time::Time;

use super::super::callers::{Caller, Hold};
use super::super::report::Check;
use super::{Fault, LEASE, World};

impl<T: ResourceType> World<T> {
    /// Checks each hold that has become invalid since the previous event.
    pub(super) fn check_lost_holds(&mut self) -> Result<(), Fault> {
        let mut lost = Vec::new();
        for process in &self.processes {
            let local = process.clock.read(self.now);
            let callers = process.live.iter().flat_map(|live| &live.callers);
            for Hold { held, record } in callers.filter_map(Caller::hold) {
                if held.valid_until() <= Some(local) && !record.is_lost.replace(true) {
                    let why = held.why_lost().unwrap_or(LostReason::LeaseExpired);
                    lost.push((process.index, record.resource, record.since, why));
                }
            }
        }

        for (index, resource, since, why) in lost {
            self.observe_faults();
            if !self.excuses_loss(index, resource, since, why) {
                let outage = self.excuses.resources[resource].outages[index];
                return Err(Fault(format!(
                    "{index} loses its hold of {resource} with {why:?}, after only {outage:?}"
                )));
            }
            self.out.counts.coverage.on_excused(Check::LostHolds);
        }
        Ok(())
    }

    /// Returns `true` if the faults explain why the process `index` has lost the credit of
    /// `resource` that it has held or requested `since` then.
    pub(super) fn excuses_loss(
        &self,
        index: usize,
        resource: usize,
        since: Time,
        why: LostReason,
    ) -> bool {
        // A debtor can start a hold from its cache for one more lease.
        let precedes = |fault: Option<Time>| fault.is_some_and(|at| since <= at.after(LEASE));
        let released_at = self.excuses.resources[resource].released_at;
        let is_released = matches!(why, LostReason::Revoked | LostReason::NotConfirmed);

        self.excuses_expiry(index, resource)
            || (is_released && precedes(released_at))
            || precedes(self.excuses.processes[index].overrun_at)
    }

    /// Records that the member `index` crashes, and whether a hold must survive that crash.
    pub(in crate::failover) fn on_member_crash(&mut self, index: usize) {
        self.out.counts.coverage.on_crash();

        let is_at_stake = |process: usize, hold: &Hold<'_, T>| {
            let resource = hold.record.resource;
            self.root_process(resource) == Some(index)
                && !hold.record.is_lost.get()
                && !self.excuses_expiry(process, resource)
        };
        let mut survivors = self.processes.iter().filter(|other| other.index != index);
        let has_hold = survivors.any(|process| {
            let callers = process.live.iter().flat_map(|live| &live.callers);
            let mut holds = callers.filter_map(Caller::hold);
            holds.any(|hold| is_at_stake(process.index, &hold))
        });
        if has_hold {
            self.out.counts.coverage.on_applied(Check::HoldsInCrashes);
        }
    }
}
