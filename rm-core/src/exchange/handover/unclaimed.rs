//! The loans that are in no ledger, because their root has failed.

use core::time::Duration;
use std::collections::BTreeMap;

use super::pseudo_debtors::postponed;
use super::summary::NameSummary;
use crate::id::{PeerId, ResourceKey};
use crate::lease::LeaseTerms;
use crate::time::Time;

/// The loans without a ledger that one view inherited, by the pseudo debtor that represents them.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnclaimedLoans(BTreeMap<PeerId, LostLoans>);

#[derive(Clone, Debug)]
struct LostLoans {
    /// The time at which the loans expire.
    until: Time,
    /// The resources that may be lent.
    names: NameSummary,
    /// Whether the lender has a list of all processes that may have the loans.
    is_listed: bool,
}

impl LostLoans {
    fn are_valid(&self, now: Time) -> bool {
        now < self.until && !self.names.is_empty()
    }
}

impl UnclaimedLoans {
    pub(crate) fn insert(&mut self, pseudo_debtor: PeerId, until: Time, names: NameSummary) {
        let loans = LostLoans {
            until,
            names,
            is_listed: false,
        };
        self.0.insert(pseudo_debtor, loans);
    }

    /// Makes the loans last at least until `floor`, unless they have expired.
    pub(crate) fn postpone(&mut self, now: Time, floor: Time) {
        for unclaimed in self.0.values_mut() {
            unclaimed.until = postponed(now, unclaimed.until, floor);
        }
    }

    /// Records that a list has the possible holders of `pseudo_debtor`'s loans, and that they have
    /// no loans outside `names`.
    pub(crate) fn narrow(&mut self, pseudo_debtor: PeerId, names: &NameSummary) {
        if let Some(unclaimed) = self.0.get_mut(&pseudo_debtor) {
            unclaimed.names = unclaimed.names.intersection(names);
            unclaimed.is_listed = true;
        }
    }

    /// Returns `true` if there are valid loans, and all of their possible holders are listed.
    pub(crate) fn are_listed(&self, now: Time) -> bool {
        self.has_listed(now) && self.valid(now).all(|unclaimed| unclaimed.is_listed)
    }

    /// Returns `true` if the possible holders of some valid loans are listed.
    pub(crate) fn has_listed(&self, now: Time) -> bool {
        self.valid(now).any(|unclaimed| unclaimed.is_listed)
    }

    /// Returns `true` if the resource `key` may be lent to `pseudo_debtor`.
    pub(crate) fn covers(&self, pseudo_debtor: PeerId, key: &ResourceKey) -> bool {
        let unclaimed = self.0.get(&pseudo_debtor);
        unclaimed.is_none_or(|unclaimed| unclaimed.names.covers(key))
    }

    /// Returns how long any of the loans may remain valid, in real time, rounded up.
    pub(crate) fn remaining(&self, now: Time) -> Duration {
        let until = self.valid(now).map(|unclaimed| unclaimed.until).max();
        LeaseTerms::remaining(until.unwrap_or(now).since(now))
    }

    /// Returns `true` if any resource may still be lent, whatever its name.
    pub(crate) fn covers_everything(&self, now: Time) -> bool {
        let mut valid = self.valid(now);
        valid.any(|unclaimed| unclaimed.names.is_everything())
    }

    /// Returns a bounded summary of the resources that may still be lent.
    pub(crate) fn names(&self, now: Time) -> NameSummary {
        NameSummary::union(self.valid(now).map(|unclaimed| &unclaimed.names)).bounded()
    }

    fn valid(&self, now: Time) -> impl Iterator<Item = &LostLoans> {
        let all = self.0.values();
        all.filter(move |unclaimed| unclaimed.are_valid(now))
    }
}
