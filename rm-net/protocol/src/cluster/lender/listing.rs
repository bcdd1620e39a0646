//! The lender's upkeep of its own borrower list.

use core::time::Duration;

use rm_core::driver::Driver;
use rm_core::handover::list_log::Reader;
use rm_core::runtime::Domain;
use rm_core::time::Time;
use rm_core::view::RootId;

use super::Lender;

/// Maximum number of sessions that are reviewed in one timer tick.
const REVIEWS_MAX: usize = 8;

/// The number of loans at which a review stops and leaves the summary unchanged.
const REVIEWED_LOANS_MAX: usize = 256;

impl Lender {
    /// Starts announcing the borrower list to other members, if the list includes every node that
    /// may have credit from this member.
    pub(super) fn begin_list(&self) {
        let mut pseudo_debtors = self.pseudo_debtors.peers();
        let is_all = self.is_active() && pseudo_debtors.all(|peer| self.history.is_idle(peer));

        // The borrower list is sent over sessions between members. Until such a session exists,
        // grants must not be made to wait for another member to acknowledge the list.
        let mut keepers = self.reporting.keepers();
        if is_all && keepers.any(|id| self.reporting.has_all(id)) && !self.may_omit_loans() {
            let reader = |id| (id, Reader::default());
            self.own_list
                .lock()
                .begin(self.reporting.keepers().map(reader));
        }
    }

    /// Returns `true` if a new list could omit loans of a stored ledger, because a list has only the
    /// loans of sessions. Without a list, successors withhold everything.
    ///
    /// A ledger on its way to another root does not count. Successors use a list only if all other
    /// members were active in its view, and that root then had the ledger.
    fn may_omit_loans(&self) -> bool {
        // Visit the ledgers only if necessary, because this check follows every acknowledgment.
        let is_announced = self.own_list.lock().log().is_some();
        let stores_loans = |domain: Domain| self.stores_loans(Driver::of(&domain).host().now());
        !is_announced && self.domain.upgrade().is_none_or(stores_loans)
    }

    /// Asserts that an announced list covers every loan for which this member is responsible.
    #[cfg(feature = "testing")]
    pub fn check(&self, now: Time) {
        let is_announced = self.own_list.lock().log().is_some();
        assert!(
            !(is_announced && self.stores_loans(now)),
            "{} announces a borrower list without the loans that it stores",
            self.me
        );
    }

    /// Records that member `from` has received all changes to this member's borrower list with
    /// sequence numbers below `next`. Sends the grants that waited for those changes.
    pub fn on_borrowers_ack(&mut self, from: RootId, epoch: u32, next: u64) {
        if self.view().is_some_and(|view| view.epoch() == epoch)
            && let Some(domain) = self.domain.upgrade()
        {
            let driver = Driver::of(&domain);
            let debtors = self.own_list.lock().on_ack(driver.host(), from, next);
            driver.flush(debtors);
        }
    }

    /// Makes the unacknowledged changes for member `to` due immediately.
    pub(super) fn resend_list(&self, to: RootId) {
        if let Some(log) = self.own_list.lock().log() {
            log.resend(to);
        }
    }

    /// Narrows the summaries whose review is due.
    pub(super) fn review_list(&self, now: Time, domain: &Domain) {
        for _ in 0..REVIEWS_MAX {
            let Some(debtor) = self.own_list.lock().begin_review(now) else {
                return;
            };

            // Visit the ledgers without the list's lock, which a grant takes under a ledger's lock.
            if let Some(used) = Driver::of(domain).names_used_by(debtor, REVIEWED_LOANS_MAX) {
                self.own_list.lock().finish_review(now, debtor, &used);
            }
        }
    }

    /// Returns the next time at which the list must be reviewed or sent.
    pub(super) fn next_list_time(&self) -> Option<Time> {
        let mut list = self.own_list.lock();
        let is_ready = |to| self.reporting.has_all(to);
        let send_time = list.log().and_then(|log| log.next_send_time(is_ready));
        send_time.into_iter().chain(list.next_review()).min()
    }

    /// Returns `true` if a grant has waited longer than `timeout` for another member to record it
    /// in the borrower list. The end of the debtor's session does not end the wait.
    #[must_use]
    pub fn keeps_borrowers_waiting(&self, now: Time, timeout: Duration) -> bool {
        let since = self.own_list.lock().unrecorded_since();
        since.is_some_and(|since| now.since(since) > timeout)
    }

    /// Returns `true` if a new view with the same members is needed to release grants that no other
    /// member records. A new view releases them because it starts without a replicated list.
    ///
    /// A grant counts as blocked after half a lease, which is long enough for a dead member to be
    /// removed from the view. A shorter timeout could insert an extra view just before that removal.
    /// The members that take over would then lack the dead member's borrower list, because they use
    /// only the list from the last view that contained it.
    #[must_use]
    pub fn needs_epoch(&self, now: Time) -> bool {
        let lease = self.view().map(|view| view.lease().length());
        lease.is_some_and(|lease| self.keeps_borrowers_waiting(now, lease / 2))
    }
}
