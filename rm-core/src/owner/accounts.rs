//! The totals of an owner's ledger.

use super::sum;
use crate::credit::Credit;

/// Where an owner's credit is. The holds have the remainder: `borrowed - cached - lent`.
///
/// Each method moves credit from one place to another, so that no unit is counted twice.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Accounts<C> {
    /// The credit lent by the creditor. At the root, this is the resource's total credit.
    pub(super) borrowed: C,
    /// The credit that is neither held nor lent.
    pub(super) cached: C,
    /// The sum of all loans to debtors.
    pub(super) lent: C,
}

impl<C: Credit> Accounts<C> {
    pub(super) fn empty() -> Self {
        Self {
            borrowed: C::empty(),
            cached: C::empty(),
            lent: C::empty(),
        }
    }

    /// Creates the accounts of an owner that has all of `borrowed` in its cache.
    pub(super) fn unused(borrowed: C) -> Self {
        Self {
            cached: borrowed.clone(),
            borrowed,
            lent: C::empty(),
        }
    }

    /// Moves cached credit into a hold.
    #[inline]
    pub(super) fn take(&mut self, credit: &C) {
        self.cached = self.cached.less(credit);
    }

    /// Moves held credit into the cache.
    #[inline]
    pub(super) fn put_back(&mut self, credit: &C) {
        self.cached = sum(&self.cached, credit);
    }

    /// Moves cached credit into a debtor's loan.
    #[inline]
    pub(super) fn lend(&mut self, credit: &C) {
        self.cached = self.cached.less(credit);
        self.lent = sum(&self.lent, credit);
    }

    /// Moves lent credit into the cache.
    #[inline]
    pub(super) fn reclaim(&mut self, credit: &C) {
        self.lent = self.lent.less(credit);
        self.cached = sum(&self.cached, credit);
    }

    /// Removes cached credit from this owner, because the credit is returned or consumed.
    #[inline]
    pub(super) fn give_up(&mut self, credit: &C) {
        self.borrowed = self.borrowed.less(credit);
        self.cached = self.cached.less(credit);
    }
}
