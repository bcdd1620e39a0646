//! The checks that members and debtors answer promptly while no fault delays them.

use core::time::Duration;

use rm_core::id::Incarnation;
use rm_core::resource::ResourceType;

use super::super::report::Check;
use super::{Fault, World};

/// Maximum time for all members to activate a view.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum time for another member to acknowledge that it has recorded a wider summary.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum time for a running debtor to claim its credit after a new root has become active.
pub(super) const CLAIMS_TIMEOUT: Duration = Duration::from_secs(5);

impl<T: ResourceType> World<T> {
    /// Checks that no running member waits long for a report, an acknowledgment or a claim.
    pub(super) fn check_promptness(&mut self) -> Result<(), Fault> {
        let are_members_prompt = self.excuses.members_troubled_until < self.now;
        let is_activation_due = self.view_since.after(ACTIVATION_TIMEOUT) < self.now
            && self.excuses.changes_troubled_until < self.now;
        let are_claims_due = is_activation_due
            && self.excuses.claims_troubled_until < self.now
            && self.excuses.claims_unfinished_until < self.view_since;
        if is_activation_due {
            self.out.counts.coverage.on_applied(Check::Promptness);
        }

        for process in &self.processes {
            let Some(lending) = process.lending() else {
                continue;
            };
            let (lender, local) = (&lending.lender, process.clock.read(self.now));
            let is_listed = self
                .last_view
                .as_ref()
                .is_none_or(|view| view.has(lender.id()));
            if !is_listed || self.now < process.paused_until {
                continue;
            }

            let is_late = |(debtor, _)| {
                self.could_claim(debtor, process.index) && !lending.has_claimed(*debtor)
            };
            let awaited = if is_activation_due && lender.view().is_some() && !lender.is_active() {
                "reports"
            } else if are_members_prompt && lender.keeps_borrowers_waiting(local, LIST_TIMEOUT) {
                "a member to record its borrowers"
            } else if are_claims_due && lender.awaited(local, CLAIMS_TIMEOUT).any(is_late) {
                "the claims of a running process"
            } else {
                continue;
            };
            let name = process.name.escape_ascii();
            return Err(Fault(format!("{name} still waits for {awaited}")));
        }
        Ok(())
    }

    /// Returns `true` if `debtor` runs, and has been able to reach `member` in the current view.
    fn could_claim(&self, debtor: &Incarnation, member: usize) -> bool {
        self.processes.iter().any(|process| {
            let live = process.live.as_ref();
            live.is_some_and(|live| live.borrower.party == *debtor)
                && !self.excuses.processes[process.index].was_cut_off(member, self.view_since)
        })
    }
}
