//! A new root's wait for the processes that may have credit from a former root.
//!
//! The former root's *borrower list* names those processes. Each entry has a *summary*, which
//! covers the name of every resource that the process may have borrowed. The new root withholds the
//! unclaimed credit of those resources for at most one lease. The root stops waiting for a process
//! that has claimed all its loans or has closed. The end of a session proves neither, because the
//! process may still use credit from other sessions.
//!
//! If withheld resources move, their next root [continues](super::awaited) the wait.

use core::time::Duration;
use std::collections::BTreeSet;

use rm_core::driver::Driver;
use rm_core::handover::lists::{BorrowerEntries, BorrowerEntry};
use rm_core::handover::summary::NameSummary;
use rm_core::id::{Incarnation, PeerId};
use rm_core::runtime::Domain;
use rm_core::time::Time;

use super::Lender;

/// The shortest delay between the last claim of a process and the release of its other names,
/// while the root still waits for other processes.
const NARROWING_DELAY_MIN: Duration = Duration::from_millis(10);

/// The reason why a root does not know the holders of some loans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitCause {
    /// The lender's predecessor process made the loans.
    Restart,
    /// A departed member made the loans.
    Failure,
    /// A former root has reported the loans without their holders.
    Handover,
}

/// The wait for the possible holders of some loans.
#[derive(Debug)]
pub(super) struct ClaimWait {
    cause: WaitCause,
    /// The epoch in which the wait began.
    epoch: u32,
    /// The pseudo debtors that have the loans.
    pub(super) debtors: Vec<PeerId>,
    /// The processes that have neither finished claiming nor closed.
    pub(super) borrowers: BorrowerEntries,
    since: Time,
    /// The time at which to release the names of the processes that were removed from `borrowers`.
    narrow_at: Option<Time>,
}

impl ClaimWait {
    fn names(&self) -> NameSummary {
        NameSummary::union(self.borrowers.values().map(|entry| &entry.names))
    }

    fn remove(&mut self, now: Time, incarnation: Incarnation) {
        // Each narrowing visits all withheld resources. A delay that grows with the wait bounds the
        // number of visits, however many processes there are.
        if self.borrowers.remove(&incarnation).is_some() {
            let delay = NARROWING_DELAY_MIN.max(now.since(self.since) / 4);
            self.narrow_at.get_or_insert(now.after(delay));
        }
    }
}

impl Lender {
    /// Records that a debtor has claimed all its loans from this member, as of the view with
    /// `epoch`. Returns `true` if that view is at least as new as this member's. The debtor then
    /// uses no unclaimed loan from a former root of this member's resources.
    pub fn on_claims_said(&mut self, now: Time, incarnation: Incarnation, epoch: u32) -> bool {
        // A claim in an older view says nothing about the loans that have moved here since.
        let is_recent = self.view().is_some_and(|view| epoch >= view.epoch());
        if is_recent {
            if !self.is_active() {
                self.claimed.insert(incarnation);
            }
            self.stop_waiting_for(now, incarnation);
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
                self.stop_waiting_for(now, incarnation);
            }
        }
        self.activate(now);
    }

    /// Returns `true` if `incarnation` may still claim a loan in the view that is being activated.
    pub(super) fn may_claim(&self, incarnation: Incarnation) -> bool {
        !self.claimed.contains(&incarnation) && !self.closed.contains(incarnation)
    }

    fn stop_waiting_for(&mut self, now: Time, incarnation: Incarnation) {
        for wait in &mut self.waits {
            wait.remove(now, incarnation);
        }
        self.pseudo_debtors.expire(incarnation);
        self.renewals.since.remove(&incarnation);
    }

    /// Limits the loans of the pseudo debtors in `debtors` to the summaries of `borrowers`. Call
    /// this before any resource of the current view is opened.
    pub(super) fn begin_wait(
        &mut self,
        now: Time,
        cause: WaitCause,
        debtors: Vec<PeerId>,
        mut borrowers: BorrowerEntries,
    ) {
        borrowers.retain(|&incarnation, _| self.may_claim(incarnation));
        let wait = ClaimWait {
            cause,
            epoch: self.view().map_or(0, |view| view.epoch()),
            debtors,
            borrowers,
            since: now,
            narrow_at: None,
        };
        self.history
            .narrow(wait.epoch, &wait.debtors, &wait.names());
        self.waits.push(wait);
    }

    /// Adds the pseudo debtors of restored ledgers to the wait that the current view has inherited.
    pub(super) fn await_restored(&mut self, now: Time, debtors: impl Iterator<Item = PeerId>) {
        // Each activation begins this wait last.
        let Some(mut wait) = self.waits.pop_if(|wait| wait.cause == WaitCause::Handover) else {
            return;
        };

        // A ledger may have a loan that is outside the summaries by now.
        wait.debtors.extend(debtors);
        wait.narrow_at = Some(now);
        if !wait.debtors.is_empty() {
            self.waits.push(wait);
        }
    }

    /// Drops the waits whose loans have all expired.
    pub(super) fn drop_expired_waits(&mut self, now: Time) {
        let is_valid = |&peer: &PeerId| {
            let debtor = self.pseudo_debtors.find(peer);
            debtor.is_some_and(|debtor| now < debtor.until)
        };
        self.waits.retain(|wait| wait.debtors.iter().any(is_valid));
    }

    /// Releases the resources that no awaited process may have, for each wait that has ended or
    /// whose narrowing is due by `now`.
    pub(super) fn release_withheld(&mut self, now: Time, domain: &Domain) {
        // The domain must not learn of an activation before all ledgers are restored.
        if !self.is_active() {
            return;
        }

        for mut wait in core::mem::take(&mut self.waits) {
            let has_ended = wait.borrowers.is_empty();
            if has_ended || wait.narrow_at.take_if(|at| *at <= now).is_some() {
                self.narrow(&wait, domain);
            }
            if !has_ended {
                self.waits.push(wait);
            } else if wait.cause == WaitCause::Restart {
                self.end_inherited_loans(domain);
            }
        }
    }

    /// Reclaims the loans of `wait` that none of its remaining processes may have.
    fn narrow(&mut self, wait: &ClaimWait, domain: &Domain) {
        if wait.debtors.is_empty() {
            return;
        }

        // Update the domain's view history first, so that no resource is created with such a loan
        // after the others have been visited.
        let names = wait.names();
        self.history.narrow(wait.epoch, &wait.debtors, &names);
        Driver::of(domain).set_term(&self.history);

        if names.is_empty() {
            self.settled += 1;
            for &debtor in &wait.debtors {
                self.pseudo_debtors.remove(debtor);
            }
            Driver::of(domain).on_debtors_down(wait.debtors.clone());
        } else {
            for &debtor in &wait.debtors {
                Driver::of(domain).reclaim_outside(debtor, names.clone());
            }
        }
    }

    /// Returns the next time at which withheld resources can be released.
    pub(super) fn next_narrowing(&self) -> Option<Time> {
        if !self.is_active() {
            return None;
        }
        self.waits.iter().filter_map(|wait| wait.narrow_at).min()
    }

    /// Returns the processes for whose claims this lender has withheld resources for at least
    /// `duration`.
    pub fn awaited(
        &self,
        now: Time,
        duration: Duration,
    ) -> impl Iterator<Item = (&Incarnation, &BorrowerEntry)> {
        let is_withholding = self.is_active() && !self.grace(now).is_zero();
        let waits = self.waits.iter();
        let long = waits.filter(move |wait| is_withholding && now.since(wait.since) >= duration);

        // An inherited wait repeats the processes of the earlier waits.
        let mut seen = BTreeSet::new();
        let entries = long.flat_map(|wait| &wait.borrowers);
        entries.filter(move |(incarnation, _)| seen.insert(*incarnation))
    }
}
