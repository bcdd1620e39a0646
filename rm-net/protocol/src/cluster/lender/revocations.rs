//! The forced releases that a debtor may have missed.
//!
//! The operator is told when such a debtor's lease ends. Another root must not extend that time, so
//! a revoked loan is handed over without its holder, and cannot be claimed. A closed loan is in no
//! ledger, so each root keeps the resource's ledger as the proof. Orphaned loans are renewed
//! together, so those renewals pause. A crash of the resource's root loses these precautions.

use std::collections::BTreeMap;

use rm_core::credit::Opaque;
use rm_core::driver::Driver;
use rm_core::id::{LoanId, PeerId, ResourceKey, TypeId};
use rm_core::lease::LeaseTerms;
use rm_core::ledger::{Ledger, LoanHolder};
use rm_core::runtime::Lent;
use rm_core::time::Time;

use super::Lender;
use super::copies::Key;

/// For each revoked loan, the time by which its debtor's lease has ended.
#[derive(Debug, Default)]
pub(super) struct Revocations(BTreeMap<(Key, Option<LoanId>), Time>);

impl Revocations {
    /// Returns the time until which any revoked loan may seem valid to its debtor.
    pub(super) fn end(&self) -> Time {
        self.0.values().copied().max().unwrap_or(Time::ZERO)
    }

    pub(super) fn prune(&mut self, now: Time) {
        self.0.retain(|_, until| now < *until);
    }

    /// Makes the revoked loans of `ledger` impossible to claim.
    ///
    /// An unknown loan has no ID, or shares that of a loan which was merged into it. It needs no
    /// change here, because the owner already changes its holder when it revokes that loan.
    pub(super) fn apply(&self, key: &Key, ledger: &mut Ledger<Opaque>) {
        let loans = ledger.loans.iter_mut();
        for loan in loans.filter(|loan| loan.lessee != LoanHolder::Unknown) {
            if !self.0.is_empty() && self.0.contains_key(&(key.clone(), loan.id)) {
                loan.lessee = LoanHolder::Revoked;
            }
        }
    }
}

impl Lender {
    /// Records that the loans `lent` of a resource are about to be released by force.
    pub fn on_revoking(&mut self, now: Time, type_id: TypeId, key: &ResourceKey, lent: &Lent) {
        let lease = self.view().map(|view| self.claimed_lease(view.lease()));
        let lease_end = now.after(LeaseTerms::wait(lease.unwrap_or_default()));
        for &(debtor, loan) in &lent.loans {
            let until = self.inherited_until(debtor).unwrap_or(lease_end);
            (self.revocations.0).insert(((type_id, key.clone()), loan), until);
        }

        let remaining = self.revocations.end().since(now);
        self.history.note_revoked(now, key, remaining);
        if let Some(domain) = self.domain.upgrade() {
            Driver::of(&domain).change_term(|term| term.note_revoked(now, key, remaining));
        }
    }

    /// Records that the debtor of `loan` has received its revocation.
    pub fn on_revoked(&mut self, type_id: TypeId, key: &ResourceKey, loan: Option<LoanId>) {
        self.revocations.0.remove(&((type_id, key.clone()), loan));
    }

    /// Returns the expiry of the inherited loans that `pseudo_debtor` represents.
    #[must_use]
    pub fn inherited_until(&self, pseudo_debtor: PeerId) -> Option<Time> {
        Some(self.pseudo_debtors.find(pseudo_debtor)?.until)
    }
}
