//! The faults after which a root may wait for a lease, although every borrower has claimed.
//!
//! A root can end its wait early only if it has a list of the possible holders. These faults lose
//! the list:
//!
//! * Two members fail together.
//! * A member fails before the previous change of members has finished, or while it cannot reach
//!   the other members.
//! * The members change again before a failover or a slow handover has finished.
//! * All members stop.
//! * The first member of a new cluster is cut off from the coordinator while it founds the cluster.
//! * The machine of a standalone server fails.

use core::time::Duration;

use rm_core::resource::ResourceType;
use rm_core::time::Time;
use rm_core::view::{MemberState, View};

use super::super::world::World;
use super::LEASE;

/// The time for which a root waits for the loans of unknown holders, with the slowest clock.
const WAIT: Duration = Duration::from_millis(LEASE.as_millis() as u64 * 105 / 100);

/// Maximum time for a member to send its borrower list to the others.
const REPLICATION: Duration = Duration::from_millis(500);

/// The progress of the cluster in its current view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// The view has no root.
    Stopped,
    /// A member has yet to activate a view that lacks a failed member.
    FailingOver,
    /// A member has yet to activate the view, or waits for claims.
    #[default]
    Changing,
    /// The members have been sending their lists since this time.
    Replicating(Time),
    /// Each member has the lists of the others.
    Replicated,
}

/// The state of the borrower lists, as it follows from the faults.
#[derive(Debug, Default)]
pub(in crate::failover) struct Lists {
    stage: Stage,
    /// The time until which a root may wait for the holders of a lost list.
    lost_until: Time,
    /// Whether that wait has yet to begin at a member that is not active.
    is_loss_pending: bool,
    /// The time until which a renewal of orphaned loans binds the roots.
    renewed_until: Time,
}

impl Lists {
    /// Records a fault that has lost a list.
    pub(in crate::failover) fn on_lost(&mut self, now: Time) {
        self.lost_until = now.after(WAIT);
        self.is_loss_pending = true;
    }

    /// Records a renewal of orphaned loans, which prolongs every wait.
    pub(in crate::failover) fn on_renewal(&mut self, now: Time) {
        self.renewed_until = now.after(WAIT);
        if now < self.lost_until {
            self.lost_until = self.renewed_until;
        }
    }

    /// Records a new view. Of the `former` members, `failed` have left without a handover.
    pub(in crate::failover) fn on_view(
        &mut self,
        now: Time,
        view: &View,
        former: usize,
        failed: usize,
    ) {
        let has_root = view
            .members()
            .iter()
            .any(|member| member.state == MemberState::Full);
        let is_lost = match self.stage {
            Stage::Stopped | Stage::FailingOver => true,
            Stage::Changing | Stage::Replicating(_) => failed > 0,
            Stage::Replicated => failed > 1 || failed == former,
        };

        // A report states the rest of a wait, which counts from the report's arrival.
        let is_inherited = now < self.lost_until || now < self.renewed_until;
        if is_lost || is_inherited {
            self.on_lost(now);
        }
        self.stage = match failed {
            _ if !has_root => Stage::Stopped,
            0 => Stage::Changing,
            _ => Stage::FailingOver,
        };
    }

    /// Returns `true` if a root may wait until `end` for holders that it does not know.
    pub(in crate::failover) fn excuse_wait(&self, end: Time) -> bool {
        self.is_loss_pending || end <= self.lost_until
    }
}

impl<T: ResourceType> World<T> {
    /// Returns `true` if the second view has just been stored, and a fault has kept the founder from
    /// activating the first. No member then knows that the first view has lent nothing.
    pub(in crate::failover) fn has_founder_missed_first_view(&self) -> bool {
        let has_missed = |index| self.has_failed(index) && !self.is_active_in_view(index);
        self.out.counts.views == 2 && self.listed_members().any(has_missed)
    }

    pub(super) fn observe_lists(&mut self, is_change_delayed: bool) {
        let members = || {
            let sole = self.plan.is_standalone().then_some(0);
            self.listed_members().chain(sole)
        };
        let is_active = members().all(|index| self.is_active_in_view(index));
        let is_waiting = members().any(|index| self.is_waiting(index));
        let can_replicate = !is_waiting && !is_change_delayed && !self.has_slow_members();

        let (now, lists) = (self.now, &mut self.excuses.lists);
        if lists.is_loss_pending {
            lists.lost_until = now.after(WAIT);
            lists.is_loss_pending = !is_active;
        }
        lists.stage = match lists.stage {
            Stage::FailingOver if !is_active => Stage::FailingOver,
            stage @ (Stage::Stopped | Stage::Replicated) => stage,
            _ if !can_replicate => Stage::Changing,
            Stage::Replicating(since) if now.since(since) >= REPLICATION => Stage::Replicated,
            stage @ Stage::Replicating(_) => stage,
            Stage::FailingOver | Stage::Changing => Stage::Replicating(now),
        };
    }
}
