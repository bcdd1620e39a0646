//! The events that end a new root's wait for a process that may have credit from a former root.
//!
//! The root stops waiting when the process has claimed all its loans or has closed. The end of a
//! session proves neither, because the process may still use credit from other sessions.

use super::Lender;
use crate::id::Incarnation;
use crate::time::Time;

impl Lender {
    /// Declares that this member's own process, `incarnation`, never takes locks. Other members
    /// then never wait for its claims. Call this before the first view.
    pub const fn never_borrow(&mut self, incarnation: Incarnation) {
        self.non_borrower = Some(incarnation);
    }

    /// Records that a debtor has claimed all its loans from this member, as of the view with
    /// `epoch`. Returns `true` if that view is at least as new as this member's. The debtor then
    /// has no unclaimed loans left from a previous process incarnation.
    pub fn on_claims_said(&mut self, now: Time, incarnation: Incarnation, epoch: u32) -> bool {
        let is_recent = self.view().is_some_and(|view| epoch >= view.epoch());
        if is_recent {
            if !self.is_active() {
                self.claimed.insert(incarnation);
            }
            self.stop_waiting_for(incarnation);
            self.activate(now);
        }
        is_recent
    }

    /// Records that the given processes will never use credit from any member again. Each must have
    /// sent a final close or have been proved dead.
    pub fn on_closed(&mut self, now: Time, incarnations: impl IntoIterator<Item = Incarnation>) {
        for incarnation in incarnations {
            if !self.closed.contains(incarnation) {
                self.closed.insert(now, incarnation);
                self.stop_waiting_for(incarnation);
            }
        }
        self.activate(now);
    }

    /// Records the members' processes that never take locks as closed. Such a process cannot send
    /// claims over a broken link, and it stays on the borrower lists for a lease after it crashes.
    pub(super) fn close_non_borrowers(&mut self, now: Time) {
        for incarnation in self.reporting.non_borrowers() {
            self.closed.insert(now, incarnation);
        }
    }

    /// Returns `true` if `incarnation` may still claim a loan in the view that is being activated.
    pub(super) fn may_claim(&self, incarnation: Incarnation) -> bool {
        !self.claimed.contains(&incarnation) && !self.closed.contains(incarnation)
    }

    fn stop_waiting_for(&mut self, incarnation: Incarnation) {
        for left in self.waits.values_mut() {
            left.remove(&incarnation);
        }
        self.pseudo_debtors.expire(incarnation);
    }
}
