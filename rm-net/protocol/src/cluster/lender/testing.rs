//! The parts of a lender's state that only the failover simulation reads.

use core::time::Duration;

use rm_core::driver::Driver;
use rm_core::handover::history::{MissingLedger, RootStatus};
use rm_core::id::{Incarnation, ResourceKey, TypeId};
use rm_core::ledger::LoanHolder;
use rm_core::time::Time;

use super::{ClaimWait, Lender};

impl Lender {
    /// Returns `true` if a loan of a former root has been neither claimed nor reclaimed.
    pub fn has_inherited_loans(&self, now: Time) -> bool {
        let mut pseudo_debtors = self.pseudo_debtors.peers();
        pseudo_debtors.any(|peer| !self.history.is_idle(peer)) || self.stores_loans(now)
    }

    /// Returns how long loans without a known holder remain, in the history or in the ledgers of
    /// `keys`. Omits a ledger's loan while a process that may have it has yet to claim.
    pub fn unknown_loans_remaining(
        &self,
        now: Time,
        type_id: TypeId,
        keys: &[ResourceKey],
        has_claimed: impl Fn(&Incarnation) -> bool,
    ) -> Duration {
        let grace = self.history.grace(now);
        let Some(domain) = self.pseudo_debtors.next_end().and(self.domain.upgrade()) else {
            return grace;
        };

        let is_open = |wait: &&ClaimWait| !wait.borrowers.keys().all(&has_claimed);
        let awaited = || {
            self.waits
                .iter()
                .filter(is_open)
                .flat_map(|wait| &wait.debtors)
        };
        keys.iter()
            .flat_map(|key| Driver::of(&domain).debtors(type_id, key))
            .filter(|peer| awaited().all(|debtor| debtor != peer))
            .filter_map(|peer| self.pseudo_debtors.find(peer))
            .filter(|debtor| debtor.holder == LoanHolder::Unknown)
            .map(|debtor| debtor.until.since(now))
            .fold(grace, Duration::max)
    }

    /// Returns `true` if the resource would open with a loan to an unknown debtor, or if its ledger
    /// is the proof of a forced release.
    pub fn needs_ledger(&self, now: Time, type_id: TypeId, key: &ResourceKey) -> bool {
        let status = self.history.root_status(now, type_id, key);
        matches!(status, RootStatus::Active(MissingLedger::Unknown(..)))
            || !self.history.revoked_for(now, key).is_zero()
    }
}
