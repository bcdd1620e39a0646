//! Deliberately broken lease rules, which show that the checks can fail.

use std::time::Duration;

use rm_core::lease::{GUARD, LeaseTerms};
use rm_core::time::Time;

use super::World;

/// The lease rules of a run. Every variant except the first is broken and must cause a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rules {
    AsTheyAre,
    /// The session is treated as ended as soon as its connection breaks.
    BreakTakesBack,
    /// The debtor's clock stops while it is paused.
    ClockStopsInPause,
    /// The debtor measures the lease from when it receives the acknowledgment instead of when it
    /// sent the renewal.
    DeadlineFromAck,
    /// Neither the debtor nor the creditor allows for clock drift.
    NoDriftMargin,
    /// An acknowledgment that arrives after the deadline makes the lease valid again.
    NotSticky,
}

impl World {
    pub(crate) fn validity_by_broken_rules(&mut self, local: Time, sent: Time, length: Duration) {
        let is_over = self.broken_validity.is_some_and(|until| local >= until);
        let until = match self.rules {
            Rules::DeadlineFromAck => local.after(LeaseTerms::local_validity(length)),
            Rules::NoDriftMargin => sent.after(length.saturating_sub(GUARD)),
            _ => sent.after(LeaseTerms::local_validity(length)),
        };
        if !is_over || self.rules == Rules::NotSticky {
            self.broken_validity = self.broken_validity.max(Some(until));
        }
    }

    pub(crate) fn reclaim_by_broken_rules(&mut self) {
        if self.rules == Rules::NoDriftMargin {
            let wait = LeaseTerms::default().length() + GUARD;
            let local = self.creditor_local();
            let over = self
                .received
                .iter()
                .filter(|(_, at)| local >= at.after(wait));
            self.taken_back.extend(over.map(|(&n, _)| n));
        }
    }

    pub(crate) fn trusts(&self) -> bool {
        let local = self.debtor_local();
        match self.rules {
            Rules::DeadlineFromAck | Rules::NoDriftMargin | Rules::NotSticky => {
                self.broken_validity.is_some_and(|until| local < until)
            }
            Rules::AsTheyAre | Rules::BreakTakesBack | Rules::ClockStopsInPause => self
                .debtor
                .as_ref()
                .is_some_and(|session| session.is_valid(local)),
        }
    }
}
