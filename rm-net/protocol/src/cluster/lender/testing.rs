//! The parts of a lender's state that only the failover simulation reads.

use core::time::Duration;

use rm_core::driver::Driver;
use rm_core::handover::history::{MissingLedger, RootStatus};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::ledger::LoanHolder;
use rm_core::time::Time;

use super::Lender;

impl Lender {
    /// Returns `true` if the current view has started a wait for which no borrower list applies.
    pub fn lacks_borrower_list(&self, now: Time) -> bool {
        self.history.lacks_list(now) || self.renewals.floor.predates_view
    }

    /// Returns how long loans without a known holder remain, in the history or in the ledgers of
    /// `keys`.
    pub fn unknown_loans_remaining(
        &self,
        now: Time,
        type_id: TypeId,
        keys: &[ResourceKey],
    ) -> Duration {
        let grace = self.history.grace(now);
        let (Some(domain), Some(_)) = (self.domain.upgrade(), self.pseudo_debtors.next_end())
        else {
            return grace;
        };

        keys.iter()
            .flat_map(|key| Driver::of(&domain).debtors(type_id, key))
            .filter_map(|peer| self.pseudo_debtors.find(peer))
            .filter(|debtor| debtor.holder == LoanHolder::Unknown)
            .fold(grace, |longest, debtor| {
                longest.max(debtor.until.since(now))
            })
    }

    /// Returns `true` if the resource would open with a loan to an unknown debtor, or if its ledger
    /// is the proof of a forced release.
    pub fn needs_ledger(&self, now: Time, type_id: TypeId, key: &ResourceKey) -> bool {
        let status = self.history.root_status(now, type_id, key);
        matches!(status, RootStatus::Active(MissingLedger::Unknown(..)))
            || !self.history.revoked_for(now, key).is_zero()
    }
}
