//! The renewal of orphaned loans, which keeps locks valid during a slow change of root.
//!
//! A debtor whose claims stay unanswered asks the new root to renew its orphaned loans. The root needs
//! no ledger for that. It only promises to reclaim no unconfirmed loan that the debtor might have for
//! one lease. The end of the latest promise is the *floor*.
//!
//! # Rules
//!
//! 1. The root agrees only in the debtor's epoch, with a valid membership, and after the first part
//!    of every member's report. All former roots have then stopped, so a loan that is still valid
//!    when the answer arrives has not been reclaimed.
//! 2. The root first postpones the expiry of the inherited loans that the debtor might have, which
//!    include all revoked loans. Loans that it inherits later expire no earlier than the floor. Its
//!    reports pass these times on like any others.
//! 3. If the view changes before the root has inherited the loans, the root reports the floor
//!    itself. Until the floor, the report is completed only for a member that honors the floor.
//! 4. A former root does not know such a floor, and omits the loans that it considers expired from
//!    its history. Each of its resources whose ledger was lost then counts as lent.
//! 5. No root agrees while a debtor may have missed a forced release. See `revocations.rs`.
//! 6. A debtor that does not finish claiming is refused after [`LEASES_MAX`] leases, in any view.
//!
//! If the root fails, its successors discard the ledgers that were assigned to it, and wait a lease.

use core::time::Duration;
use std::collections::BTreeMap;

use rm_core::driver::Driver;
use rm_core::handover::history::Floor;
use rm_core::handover::report::ReportedRenewals;
use rm_core::id::Incarnation;
use rm_core::lease::LeaseTerms;
use rm_core::ledger::LoanHolder;
use rm_core::time::Time;

use super::Lender;

/// The number of leases for which one debtor's orphaned loans are renewed.
const LEASES_MAX: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Renewals {
    pub(super) floor: Floor,
    /// The time since which the floor has been in the future without a gap.
    floor_since: Time,
    /// The floor that this member must report, under rule 3.
    pub(super) reported_floor: Time,
    /// The end of the pause of rule 5, as other members or a predecessor have stated it.
    paused_until: Time,
    /// The time of the first renewal for each debtor that has not finished claiming.
    pub(super) since: BTreeMap<Incarnation, Time>,
}

impl Renewals {
    /// Returns the end of a stored loan that would expire at `until` without renewals. A debtor
    /// extends only valid loans, so a loan that expired during a gap stays expired.
    pub(super) fn extended(&self, until: Time) -> Time {
        if until < self.floor_since {
            return until;
        }
        until.max(self.floor.until)
    }
}

impl Lender {
    /// Handles a request to renew the loans that `debtor` claims in view `epoch`. Returns `true` if
    /// the driver must send the request back, as the answer.
    #[must_use]
    pub fn renew_orphans(&mut self, now: Time, debtor: Incarnation, epoch: u32) -> bool {
        let (Some(domain), Some(view)) = (self.domain.upgrade(), self.view()) else {
            return false;
        };
        let lease = view.lease().length();

        let is_root = view.epoch() == epoch && now < self.good_until && !self.is_over;
        if !is_root || !self.reporting.has_first_parts() || now < self.paused_until() {
            return false;
        }
        let since = *self.renewals.since.entry(debtor).or_insert(now);
        if now.since(since) > lease * LEASES_MAX {
            return false;
        }

        if self.renewals.floor.until <= now {
            self.renewals.floor_since = now;
        }
        let until = now.after(LeaseTerms::wait(lease));
        self.renewals.floor.until = self.renewals.floor.until.max(until);

        let own = LoanHolder::Party(debtor);
        for holder in [own, LoanHolder::Unknown, LoanHolder::Revoked] {
            self.pseudo_debtors.postpone(now, holder, until);
        }
        self.history.postpone(now, until);
        Driver::of(&domain).change_term(|term| term.postpone(now, until));
        if let Some(inherited) = &mut self.inherited {
            inherited.until = inherited.until.max(until);
        }
        true
    }

    /// Carries the renewals over to the next view. Call this before the history adopts that view.
    pub(super) fn carry_renewals(&mut self, now: Time) {
        let renewals = &mut self.renewals;
        if !self.history.is_active() {
            renewals.reported_floor = renewals.floor.until;
        }
        renewals.floor.adopted_at = now;
        renewals.floor.predates_view = now < renewals.reported_floor;

        if renewals.floor.until <= now {
            renewals.since.clear();
        }
    }

    pub(super) fn reported_renewals(&self, now: Time) -> ReportedRenewals {
        ReportedRenewals {
            floor: LeaseTerms::remaining(self.renewals.reported_floor.since(now)),
            pause: self.remaining_pause(now),
        }
    }

    /// Applies the first part of another member's report.
    pub(super) fn on_reported_renewals(&mut self, now: Time, reported: ReportedRenewals) {
        let ReportedRenewals { floor, pause } = reported;

        if !floor.is_zero() {
            let own = &mut self.renewals.floor;
            own.until = own.until.max(now.after(LeaseTerms::wait(floor)));
            own.predates_view = true;

            // The report does not say when the other member's renewals began.
            self.renewals.floor_since = Time::ZERO;
        }
        self.continue_pause(now, pause);
    }

    /// Returns how long the pause of rule 5 lasts, in real time.
    pub(super) fn remaining_pause(&self, now: Time) -> Duration {
        LeaseTerms::remaining(self.paused_until().since(now))
    }

    /// Continues the pause of another lender.
    pub(super) fn continue_pause(&mut self, now: Time, remaining: Duration) {
        if !remaining.is_zero() {
            let end = now.after(LeaseTerms::wait(remaining));
            self.renewals.paused_until = self.renewals.paused_until.max(end);
        }
    }

    fn paused_until(&self) -> Time {
        self.renewals.paused_until.max(self.revocations.end())
    }
}
