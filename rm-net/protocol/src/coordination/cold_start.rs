//! Precautions of a node that starts a cluster in which no member is running.
//!
//! Such a node cannot tell whether the store has lost data, unless it remembers a newer view (see
//! `recovery.rs`). With [`wait_if_empty`](Coordination::wait_if_empty), it assumes the worst:
//!
//! * An empty store may have had a cluster with the same lease. The node founds a cluster only
//!   after `M + L`, when the old members and their leases have expired, and in a later minute, so
//!   that the first epoch is new. If the node needs a confirmation, the wait starts with it.
//! * A view whose members have all failed may come from a backup. The next view skips to
//!   [`EPOCH_MARGIN`] epochs above the current minute. No additional wait is needed, because an
//!   eviction takes `M`, and the new members wait `L` for unknown loans.
//!
//! Saved ledgers are valid only in the next epoch. No epochs are therefore skipped after a view
//! without roots, or by a node that remembers a view with one root as its latest.

use core::time::Duration;

use rm_core::lease::LeaseTerms;
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, View};

use super::{Coordination, EPOCH_MARGIN};

const MINUTE: Duration = Duration::from_secs(60);

/// How a node starts a cluster in which no member is running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ColdStart {
    /// The node assumes that the store is complete.
    #[default]
    Immediate,
    /// The node assumes that the store may have lost data.
    Cautious,
    /// The node is cautious, and has been able to found a cluster since this time and minute.
    Waiting { since: Time, minute: u32 },
}

impl ColdStart {
    /// Makes the next wait start from the beginning.
    pub(super) const fn interrupt(&mut self) {
        if let Self::Waiting { .. } = self {
            *self = Self::Cautious;
        }
    }
}

impl Coordination {
    /// Makes a new node assume that a store without a running member may have lost data.
    #[must_use]
    pub const fn wait_if_empty(mut self) -> Self {
        self.cold_start = ColdStart::Cautious;
        self
    }

    /// Returns the longest time that the node waits before it founds a cluster, if it is waiting.
    #[must_use]
    pub fn founding_wait(&self) -> Option<Duration> {
        let is_waiting = matches!(self.cold_start, ColdStart::Waiting { .. });
        (is_waiting && self.stored.is_none()).then(|| self.old_leases().max(MINUTE))
    }

    fn old_leases(&self) -> Duration {
        LeaseTerms::wait(self.record.lease.member_length() + self.record.lease.length())
    }

    /// Returns the earliest time at which this node may found a cluster, and starts the wait if
    /// necessary. `first_epoch` is the current minute.
    pub(super) fn founding_at(&mut self, now: Time, first_epoch: u32) -> Time {
        match self.cold_start {
            ColdStart::Immediate => now,
            ColdStart::Cautious => {
                let (since, minute) = (now, first_epoch);
                self.cold_start = ColdStart::Waiting { since, minute };
                self.founding_at(now, first_epoch)
            }
            ColdStart::Waiting { since, minute } if first_epoch > minute => {
                since.after(self.old_leases())
            }
            // Do not wait longer for a wall clock that was set back.
            ColdStart::Waiting { since, .. } => since.after(self.old_leases().max(MINUTE)),
        }
    }

    /// Returns `true` if this node must not join `members` yet, because none of them has shown that
    /// it is alive. As a member, the node would later evict them without skipping epochs.
    pub(super) fn may_all_be_restored(&self, members: &[Member]) -> bool {
        let is_alive = |it: &Member| (self.liveness.entry(it.reg)).is_some_and(|it| it.has_changed);
        let has_promises = self.stored_view().is_some_and(View::has_promises);
        self.cold_start != ColdStart::Immediate
            && !has_promises
            && !self.is_member()
            && !members.is_empty()
            && !members.iter().any(is_alive)
    }

    /// Returns the highest epoch that a lost cluster may have used, or 0 if a view of `members`
    /// need not account for a lost cluster.
    pub(super) fn lost_epoch(&self, members: &[Member], first_epoch: u32) -> u32 {
        match (self.cold_start, &self.stored) {
            (ColdStart::Immediate, _) | (ColdStart::Cautious, None) => 0,
            (ColdStart::Waiting { minute, .. }, None) => minute,
            (ColdStart::Cautious | ColdStart::Waiting { .. }, Some(stored)) => {
                let before = stored.value.members();
                let stays = |old: &Member| members.iter().any(|it| it.reg == old.reg);
                let roots = before.iter().filter(|it| it.state == MemberState::Full);
                let may_have_ledgers = match roots.count() {
                    0 => true,
                    1 => self.recovery.epoch_on_disk == Some(stored.value.epoch()),
                    _ => false,
                };
                if self.is_member() || before.iter().any(stays) || may_have_ledgers {
                    return 0;
                }
                first_epoch.saturating_add(EPOCH_MARGIN)
            }
        }
    }
}
