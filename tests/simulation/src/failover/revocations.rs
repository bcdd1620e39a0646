//! The checker's record of the forced releases of one resource, and of the claims that follow them.
//!
//! Loan IDs only grow, so a forced release revokes every loan up to the root's latest ID. A loan's
//! *generation* is the number of releases with `--now` that preceded it. Holds exclude each other
//! only within the latest generation. Between generations, only the tokens protect data.
//!
//! A root that crashes or is evicted forgets its revocations, and a merged ledger omits them. The
//! successor may then confirm a closed loan, which *revives* it. Until the older loans have ended,
//! that loan competes with the loans that replaced it, and the resource is *contested*.

use std::collections::{BTreeMap, BTreeSet};

use rm_core::credit::{Classes, Credit};
use rm_core::id::LoanId;
use rm_core::time::Time;

use super::driver::{Confirmation, Fault};

/// The forced releases of one resource.
pub(super) struct Revocations<C> {
    /// The highest ID that any forced release has revoked.
    revoked_through: Option<LoanId>,
    closures: Vec<Closure>,
    /// The latest claim of each loan that a root has received.
    claims: BTreeMap<LoanId, ClaimedCredit<C>>,
    /// The claimed IDs of the loans that a root has confirmed since the first closure.
    confirmed: BTreeSet<LoanId>,
    contest: Option<Contest>,
    /// Whether a root has merged the loans in its ledger since the first closure.
    has_merged_ledger: bool,
}

/// A release with `--now`.
struct Closure {
    /// The highest ID that the release has closed.
    through: LoanId,
    /// Whether the cluster must still know of the release.
    is_remembered: bool,
}

struct ClaimedCredit<C> {
    amount: C,
    classes: Classes,
}

/// The competition between a revived loan and the loans that replaced it.
struct Contest {
    /// The claimed IDs of the revived loans.
    revived: Vec<LoanId>,
    /// The ID below which loans take part.
    below: LoanId,
    /// The real time until which such a loan may be valid.
    until: Time,
}

impl<C: Credit> Revocations<C> {
    pub(super) const fn new() -> Self {
        Self {
            revoked_through: None,
            closures: Vec::new(),
            claims: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            contest: None,
            has_merged_ledger: false,
        }
    }

    /// Records a forced release of all loans up to the ID `through`.
    pub(super) fn revoke(&mut self, through: LoanId) {
        self.revoked_through = self.revoked_through.max(Some(through));
    }

    /// Records that the latest forced release did not wait for the holders.
    pub(super) fn close(&mut self, through: LoanId, is_remembered: bool) {
        self.closures.push(Closure {
            through,
            is_remembered,
        });
    }

    /// Records that a root has lost its ledgers.
    pub(super) fn forget(&mut self) {
        for closure in &mut self.closures {
            closure.is_remembered = false;
        }
    }

    /// Records that a root has merged its loans. Claims then share only the merged amount.
    pub(super) const fn on_merged_ledger(&mut self) {
        self.has_merged_ledger |= self.has_closures();
    }

    pub(super) const fn has_closures(&self) -> bool {
        !self.closures.is_empty()
    }

    pub(super) fn is_revoked(&self, loan: LoanId) -> bool {
        Some(loan) <= self.revoked_through
    }

    pub(super) fn is_closed(&self, loan: LoanId) -> bool {
        self.generation(loan) < self.closures.len()
    }

    pub(super) fn generation(&self, loan: LoanId) -> usize {
        let closures = self.closures.iter();
        closures.filter(|closure| closure.through < loan).count()
    }

    pub(super) fn is_contested(&self, now: Time) -> bool {
        (self.contest.as_ref()).is_some_and(|contest| now < contest.until)
    }

    /// Prolongs a contest if `loan`, which is valid until `deadline`, takes part in it.
    pub(super) fn prolong_contest(&mut self, loan: LoanId, deadline: Time) {
        if let Some(contest) = self.contest.as_mut().filter(|contest| loan < contest.below) {
            contest.until = contest.until.max(deadline);
        }
    }

    pub(super) fn on_claim(&mut self, loan: LoanId, amount: C, classes: Classes) {
        self.claims.insert(loan, ClaimedCredit { amount, classes });
    }

    /// Records and checks a confirmation. A grant that a former root has already sent is valid
    /// until `lease_end` at most.
    pub(super) fn on_confirmed(
        &mut self,
        now: Time,
        Confirmation { old, new }: Confirmation,
        lease_end: Time,
    ) -> Result<(), Fault> {
        let is_empty = (self.claims.get(&old)).is_none_or(|claim| claim.amount.is_empty());
        if is_empty || !self.has_closures() {
            return Ok(());
        }
        self.confirmed.insert(old);

        let forbids = |closure: &Closure| closure.is_remembered && old <= closure.through;
        if self.closures.iter().any(forbids) {
            return Err(Fault(format!("a root confirms the closed loan {old:?}")));
        }

        // After a further crash, a root can confirm either side of the contest.
        let is_revived = self.is_closed(old);
        self.contest.take_if(|contest| contest.until <= now);
        if is_revived || (self.contest.as_ref()).is_some_and(|contest| old < contest.below) {
            let contest = self.contest.get_or_insert(Contest {
                revived: Vec::new(),
                below: new,
                until: lease_end,
            });
            contest.revived.extend(is_revived.then_some(old));
            contest.below = contest.below.max(new);
            contest.until = contest.until.max(lease_end);
        }
        Ok(())
    }

    /// Returns `true` if a revived loan has taken credit that the claim of `loan` needs.
    ///
    /// Units are interchangeable, so the other confirmed loans count too.
    pub(super) fn conflicts_with_revived(&self, now: Time, loan: LoanId, capital: &C) -> bool {
        let contest = self.contest.as_ref().filter(|contest| now < contest.until);
        let (Some(contest), Some(refused)) = (contest, self.claims.get(&loan)) else {
            return false;
        };

        let mut revived = contest.revived.iter().map(|id| &self.claims[id]);
        let is_rival_claim = |other: &ClaimedCredit<C>| {
            let overlaps = !other.amount.meet(&refused.amount).is_empty();
            other.classes.conflicts(refused.classes) || (overlaps && self.has_merged_ledger)
        };
        if revived.any(is_rival_claim) {
            return true;
        }

        let is_rival = |id: &&LoanId| contest.revived.contains(id) || !self.is_closed(**id);
        let mut rivals = self.confirmed.iter().filter(is_rival);
        let add = |total: C, id| total.join(&self.claims[id].amount);
        let total = rivals.try_fold(refused.amount.clone(), add);
        total.is_none_or(|total| !capital.covers(&total))
    }
}
