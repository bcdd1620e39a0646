//! The invariants of the model. Some must hold in every state, and others only in final states.

use rm_core::credit::Credit as _;
use rm_rwlock::RwCredit;

use crate::world::{World, capital};

impl World {
    /// Checks that a writer's fencing token exceeds all earlier tokens, and that a reader's token
    /// exceeds those of all earlier writers.
    pub(crate) fn on_token(&mut self, fence: u64) -> Result<(), String> {
        let (writers, all) = &mut self.tokens;
        let is_writer = !fence.is_multiple_of(2);
        if fence <= *writers || (is_writer && fence <= *all) {
            return Err(format!("token {fence:#x} after {writers:#x} and {all:#x}"));
        }
        *all = (*all).max(fence);
        if is_writer {
            *writers = fence;
        }
        Ok(())
    }

    /// Checks the invariants that hold in every state.
    pub(crate) fn check(&self) -> Result<(), String> {
        let mut trusted = RwCredit::empty();
        for debtor in &self.debtors {
            debtor.owner.check();
            trusted = trusted
                .join(debtor.owner.borrowed())
                .filter(|all| capital().covers(all))
                .ok_or("the debtors have more valid credit than the capital")?;
        }
        for lender in &self.lenders {
            if let Some(owner) = &lender.owner {
                owner.check();
            }
        }
        Ok(())
    }

    /// Checks the invariants that hold when no further step is possible.
    pub(crate) fn check_end(&self) -> Result<(), String> {
        for (index, debtor) in self.debtors.iter().enumerate() {
            if debtor.current.is_some() || debtor.owner.has_claim() {
                return Err(format!("debtor {index} waits forever"));
            }
        }
        let last = self.root(self.last_epoch());
        let owner = self.lenders[last].owner.as_ref();
        let owner = owner.ok_or("the last root has no ledger")?;
        if owner.is_recovering() {
            return Err("the last root never became active".into());
        }
        for (index, debtor) in self.debtors.iter().enumerate() {
            let (_, peer) = self.peers(index, last);
            let lent = owner.loan(peer).copied().unwrap_or_else(RwCredit::empty);
            if lent != *debtor.owner.borrowed() {
                return Err(format!(
                    "the root has lent {lent:?} to debtor {index}, which has borrowed a different amount"
                ));
            }
        }
        let all = owner.loans().count();
        let here = self.debtors.iter();
        let known = here.filter(|debtor| !debtor.owner.borrowed().is_empty());
        if all != known.count() {
            return Err("the root has a loan that no debtor holds".into());
        }
        Ok(())
    }
}
