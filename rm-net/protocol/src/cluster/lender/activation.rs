//! Activation of a new view: the lender restores its ledgers in batches and resumes lending.

use core::time::Duration;
use std::collections::BTreeMap;

use rm_core::credit::Opaque;
use rm_core::driver::Driver;
use rm_core::handover::lists::{BorrowerEntries, BorrowerEntry, union};
use rm_core::handover::pseudo_debtors::{PseudoDebtors, round_up_expiry};
use rm_core::handover::report::ReportedHistory;
use rm_core::id::{PeerId, TypeId};
use rm_core::lease::LeaseTerms;
use rm_core::ledger::{LedgerLoan, LoanHolder};
use rm_core::runtime::Domain;
use rm_core::time::Time;
use rm_core::view::View;

use super::copies::{Copies, Key, LedgerCopy};
use super::waiting::WaitCause;
use super::{LEDGERS_MAX, Lender};

/// The work that remains before a member can lend in a new view.
#[derive(Debug)]
pub(super) struct PendingActivation {
    /// The newest copy of each ledger that has yet to be restored.
    copies: Copies,
    /// The shards of the resource table that may contain resources without a ledger. Set once all
    /// `copies` are restored.
    shards: Option<Vec<(TypeId, usize)>>,
    /// The pseudo debtor for unreadable ledgers. If a resource's ledger cannot be decoded, its
    /// credit is recorded as lent to this debtor.
    unknown: PeerId,
    /// Whether all ledgers so far could be decoded.
    is_readable: bool,
    /// The pseudo debtors of the restored loans.
    peers: BTreeMap<LoanGroup, PeerId>,
    /// The longest lease duration of any loan in the ledgers that are being restored.
    lease: Duration,
    /// The time at which to restore the next batch of ledgers.
    pub(super) due: Time,
    /// Whether the member has no earlier view in which it could lend.
    pub(super) is_first: bool,
}

/// The restored loans that share a pseudo debtor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LoanGroup {
    holder: LoanHolder,
    until: Time,
    /// The index among the loans of one ledger that have the same holder and expiry time.
    nth: usize,
    /// Whether the holder is unknown, but is in a reported list of awaited processes.
    is_listed: bool,
}

impl PendingActivation {
    /// Returns a pseudo debtor for each loan in the ledger `copy`. A *pseudo debtor* is a
    /// placeholder that keeps a loan until the loan is claimed or reclaimed.
    fn peers_of(
        &mut self,
        not_before: Time,
        copy: &LedgerCopy,
        pseudo_debtors: &mut PseudoDebtors,
    ) -> Vec<PeerId> {
        let mut seen = BTreeMap::<(LoanHolder, Time), usize>::new();
        let loans = copy.ledger.loans.iter().zip(&copy.until);
        let peer = |(loan, &until): (&LedgerLoan<Opaque>, &Time)| {
            // Loans that have already expired are reclaimed once all ledgers are restored.
            let until = round_up_expiry(until.max(not_before), self.lease);
            let nth = seen.entry((loan.lessee, until)).or_insert(0);
            *nth += 1;
            let peer = self.peers.entry(LoanGroup {
                holder: loan.lessee,
                until,
                nth: *nth,
                is_listed: copy.is_listed && loan.lessee == LoanHolder::Unknown,
            });
            *peer.or_insert_with(|| pseudo_debtors.add(loan.lessee, until))
        };
        loans.map(peer).collect()
    }
}

impl Lender {
    /// Starts restoring the ledgers for the current view so that lending can resume. Does nothing
    /// until all members have reported and this node's membership is valid. Restores one batch now
    /// and leaves the rest to later ticks.
    pub(super) fn activate(&mut self, now: Time) {
        let Some(domain) = self.domain.upgrade().filter(|_| !self.is_over) else {
            return;
        };

        // Each report proves that its sender has stopped lending the resources that moved here. The
        // members outside the view have stopped too, because their memberships have ended.
        let may_activate = now < self.good_until && self.reporting.is_complete();
        if may_activate && !self.history.is_active() {
            self.begin_activation(now);
        }
        self.continue_activation(now, &domain, Driver::of(&domain).batch().min(LEDGERS_MAX));

        if self.is_active() {
            self.release_withheld(now, &domain);
            self.drop_expired_waits(now);
            self.claimed.clear();
            self.begin_list();
            self.check_recovered(now);
        }
    }

    /// Returns the processes that may have unreported loans, or `None` if they are unknown.
    fn lost_borrowers(&mut self, histories: &[ReportedHistory]) -> Option<BorrowerEntries> {
        if let Some(first) = self.first_borrowers.take() {
            let unsummarized = |party| (party, BorrowerEntry::default());
            return Some(first.into_iter().map(unsummarized).collect());
        }

        let gone = self.history.only_gone(histories)?;
        let view = self.history.view()?;
        let own = self.lists.of_gone(|id| view.has(id));
        union(gone, self.reporting.kept().chain(&own))
    }

    fn begin_activation(&mut self, now: Time) {
        let Some(view) = self.view().cloned() else {
            return;
        };
        let is_first = !self.history.has_recovered(now);
        self.closed.share(now, self.me, &view);

        // Decide what to assume about resources without a ledger. If the possible borrowers of a
        // failed root are known, only their resources are withheld.
        let histories = self.reporting.histories();
        let cause = match self.first_borrowers {
            Some(_) => WaitCause::Restart,
            None => WaitCause::Failure,
        };
        let borrowers = self.lost_borrowers(&histories);
        let wait = self.former_lease.max(self.not_before.since(now));
        let inherited = self.history.activate(
            now,
            histories,
            wait,
            self.renewals.floor,
            &mut self.pseudo_debtors,
        );
        if let Some(borrowers) = borrowers {
            let lost = Vec::from_iter(self.history.lost_debtor());
            self.begin_wait(now, cause, lost, borrowers);
        }
        let awaited = self.inherited_borrowers();
        self.begin_wait(now, WaitCause::Handover, inherited, awaited);

        let mut copies = self.copies.remove(&Some(self.me)).unwrap_or_default();
        copies.keep_newest();
        let lease = view.lease().length().max(self.former_lease);
        let until = now.after(LeaseTerms::wait(lease));
        self.pending = Some(PendingActivation {
            copies,
            shards: None,
            unknown: self.pseudo_debtors.add(LoanHolder::Unknown, until),
            is_readable: true,
            peers: BTreeMap::new(),
            lease,
            due: now,
            is_first,
        });
    }

    /// Opens roughly `limit` further resources for lending in the current view. Resources that have
    /// a ledger come first.
    pub(super) fn continue_activation(&mut self, now: Time, domain: &Domain, limit: usize) {
        let (Some(mut pending), Some(view)) = (self.pending.take(), self.view().cloned()) else {
            return;
        };

        let mut opened = 0;
        while opened < limit
            && let Some((key, copy)) = pending.copies.next()
        {
            opened += 1;
            self.restore_ledger(now, domain, &view, key, copy, &mut pending);
        }

        // The history applies only to resources without a ledger. Pass the history to the domain
        // only after all ledgers are restored. Otherwise the domain could open a lent resource as
        // free.
        if pending.copies.is_empty() {
            let shards = pending.shards.get_or_insert_with(|| {
                Driver::of(domain).set_term(&self.history);
                Driver::of(domain).shards()
            });
            while opened < limit
                && let Some((type_id, shard)) = shards.pop()
            {
                opened += Driver::of(domain).open_recovering(now, &self.history, type_id, shard);
            }
            if shards.is_empty() {
                return self.finish_activation(now, pending);
            }
        }

        pending.due = now;
        self.pending = Some(pending);
    }

    /// Opens the resource `key` from its newest `copy`, unless that copy may be outdated.
    fn restore_ledger(
        &mut self,
        now: Time,
        domain: &Domain,
        view: &View,
        key: Key,
        copy: LedgerCopy,
        pending: &mut PendingActivation,
    ) {
        let (type_id, name) = &key;

        // The copy lacks the loans of any root that has served the resource since. Such a root has
        // either reported a later view, or has failed after the copy was assigned to it.
        let is_newest = copy.version >= self.history.version_without_ledger(*type_id, name);
        let has_all_roots = copy.given.iter().all(|&id| view.has(id));
        if !(is_newest && has_all_roots) {
            return;
        }

        if Driver::of(domain).knows_type(*type_id) {
            let not_before = now.max(self.renewals.floor.until);
            let peers = pending.peers_of(not_before, &copy, &mut self.pseudo_debtors);
            pending.is_readable &=
                Driver::of(domain).open(*type_id, name, copy.ledger, &peers, pending.unknown);
        } else {
            self.unserved.push(key, copy);
        }
    }

    /// Ends the pseudo debtors that are not needed, after all resources have been opened.
    fn finish_activation(&mut self, now: Time, pending: PendingActivation) {
        // A process that has already closed or finished claiming uses no other loans.
        for &LoanGroup { holder, .. } in pending.peers.keys() {
            if let LoanHolder::Party(incarnation) = holder
                && !self.may_claim(incarnation)
            {
                self.pseudo_debtors.expire(incarnation);
            }
        }

        let listed = pending.peers.iter().filter(|(group, _)| group.is_listed);
        self.await_restored(now, listed.map(|(_, &peer)| peer));

        // The next root of a ledger that this member cannot serve waits for the same processes.
        if self.unserved.needs_list() {
            self.awaited_elsewhere = self.inherited_borrowers();
        }

        self.note_inherited_debtors(pending.peers.into_values());
        if pending.is_readable {
            self.pseudo_debtors.remove(pending.unknown);
        }
    }

    /// Stops the lender after its removal from the cluster, and shuts down its domain.
    pub(super) fn end(&mut self) {
        self.is_over = true;
        self.copies.clear();
        self.unserved = Copies::default();
        self.pending = None;
        if let Some(domain) = self.domain.upgrade() {
            domain.shut_down();
        }
    }
}
