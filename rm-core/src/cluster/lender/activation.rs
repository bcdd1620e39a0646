//! Activation of a new view: the lender restores its ledgers in batches and resumes lending.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use super::{Copy, Key, LEDGERS_MAX, Lender};
use crate::cluster::lists::{BorrowerEntries, BorrowerEntry, union};
use crate::cluster::pseudo_debtors::{PseudoDebtors, together};
use crate::cluster::report::ReportedPast;
use crate::credit::Opaque;
use crate::id::{PeerId, TypeId};
use crate::ledger::{LedgerLoan, LoanHolder};
use crate::runtime::Domain;
use crate::session::lease::LeaseTerms;
use crate::time::Time;
use crate::view::RootId;

/// The work that remains before a member can lend in a new view.
#[derive(Debug)]
pub(super) struct PendingActivation {
    /// The resources whose ledgers have yet to be restored.
    keys: VecDeque<Key>,
    /// The shards of the resource table that may contain resources without a ledger. Set once the
    /// ledgers of all `keys` are restored.
    shards: Option<Vec<(TypeId, usize)>>,
    /// The placeholder debtor for unreadable ledgers. If a resource's ledger cannot be decoded, its
    /// credit is recorded as lent to this debtor.
    unknown: PeerId,
    /// Whether all ledgers so far could be decoded.
    is_readable: bool,
    /// The placeholders for debtors without a session, keyed by loan holder, expiry time and index.
    /// The index distinguishes loans in one ledger that have the same holder and expiry time.
    peers: BTreeMap<(LoanHolder, Time, usize), PeerId>,
    /// The longest lease duration of any loan in the ledgers that are being restored.
    lease: Duration,
    /// The time at which to restore the next batch of ledgers.
    pub(super) due: Time,
}

impl PendingActivation {
    /// Returns a placeholder debtor for each loan in the ledger `copy`, because the real debtors
    /// have no session yet.
    fn peers_of(
        &mut self,
        now: Time,
        copy: &Copy,
        pseudo_debtors: &mut PseudoDebtors,
    ) -> Vec<PeerId> {
        let mut seen = BTreeMap::<(LoanHolder, Time), usize>::new();
        let loans = copy.ledger.loans.iter().zip(&copy.until);
        let peer = |(loan, &until): (&LedgerLoan<Opaque>, &Time)| {
            // Loans that have already expired are reclaimed once all ledgers are restored.
            let until = together(until.max(now), self.lease);
            let nth = seen.entry((loan.lessee, until)).or_insert(0);
            *nth += 1;
            let peer = self.peers.entry((loan.lessee, until, *nth));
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
        let may = now < self.good_until && self.reporting.is_complete();
        if may && !self.history.is_active() {
            self.begin_activation(now);
        }
        self.go_on(now, &domain, domain.batch().min(LEDGERS_MAX));
        if self.is_active() {
            self.settle(now, &domain);
            let history = &self.history;
            self.waits.retain(|&epoch, _| history.has_lost(now, epoch));
            self.claimed.clear();
            self.begin_list();
        }
    }

    /// Returns the processes that may have unreported loans, or `None` if they are unknown.
    fn lost_borrowers(
        &mut self,
        pasts: &[(RootId, Time, Vec<ReportedPast>)],
    ) -> Option<BorrowerEntries> {
        if let Some(first) = self.first_borrowers.take() {
            let unsummarized = |party| (party, BorrowerEntry::default());
            return Some(first.into_iter().map(unsummarized).collect());
        }
        let gone = self.history.only_gone(pasts)?;
        let view = self.history.view()?;
        let own = self.lists.of_gone(|id| view.has(id));
        union(gone, self.reporting.kept().chain(&own))
    }

    fn begin_activation(&mut self, now: Time) {
        let Some(view) = self.view().cloned() else {
            return;
        };
        self.closed.share(now, self.me, &view);
        self.close_non_borrowers(now);
        let pasts = self.reporting.pasts();
        let borrowers = self.lost_borrowers(&pasts);
        let wait = self.former_lease.max(self.not_before.since(now));
        self.history
            .activate(now, pasts, wait, &mut self.pseudo_debtors);
        if let Some(borrowers) = borrowers {
            self.begin_wait(now, view.epoch(), borrowers);
        }
        let mine = (self.copies.keys())
            .filter(|(type_id, key)| view.root_id(*type_id, key) == Some(self.me))
            .cloned();
        let lease = view.lease().length().max(self.former_lease);
        let until = now.after(LeaseTerms::wait(lease));
        self.pending = Some(PendingActivation {
            keys: mine.collect(),
            shards: None,
            unknown: self.pseudo_debtors.add(LoanHolder::Unknown, until),
            is_readable: true,
            peers: BTreeMap::new(),
            lease,
            due: now,
        });
    }

    /// Continues preparing resources for lending in the current view. Prepares roughly `most`
    /// resources, starting with those that have a ledger.
    pub(super) fn go_on(&mut self, now: Time, domain: &Domain, most: usize) {
        let (Some(mut pending), Some(view)) = (self.pending.take(), self.view().cloned()) else {
            return;
        };
        let mut done = 0;
        while done < most
            && let Some(key) = pending.keys.pop_front()
        {
            done += 1;
            let copies = self.copies.remove(&key).unwrap_or_default();
            let newest = copies.into_iter().max_by_key(|copy| copy.version);
            let known = self.history.version_without_ledger(key.0, &key.1);
            let usable = newest
                .filter(|copy| copy.version >= known && copy.given.iter().all(|&id| view.has(id)));
            if let Some(copy) = usable {
                if !domain.knows_type(key.0) {
                    self.unserved.insert(key, copy);
                    continue;
                }
                let peers = pending.peers_of(now, &copy, &mut self.pseudo_debtors);
                let (type_id, name) = &key;
                pending.is_readable &=
                    domain.open(*type_id, name, copy.ledger, &peers, pending.unknown);
            }
        }
        if pending.keys.is_empty() {
            let shards = pending.shards.get_or_insert_with(|| {
                // All ledger copies have been restored, so a resource created from here on cannot
                // have a copy.
                domain.set_term(&self.history);
                domain.shards()
            });
            while done < most
                && let Some((type_id, shard)) = shards.pop()
            {
                done += domain.open_recovering(now, &self.history, type_id, shard);
            }
            if shards.is_empty() {
                for &(holder, ..) in pending.peers.keys() {
                    if let LoanHolder::Party(incarnation) = holder
                        && !self.may_claim(incarnation)
                    {
                        self.pseudo_debtors.expire(incarnation);
                    }
                }
                self.note_inherited_debtors(pending.peers.into_values());
                if pending.is_readable {
                    self.pseudo_debtors.remove(pending.unknown);
                }
                return;
            }
        }
        pending.due = now;
        self.pending = Some(pending);
    }

    /// Stops the lender after its removal from the cluster, and shuts down its domain.
    pub(super) fn end(&mut self) {
        self.is_over = true;
        self.copies.clear();
        self.unserved.clear();
        self.pending = None;
        if let Some(domain) = self.domain.upgrade() {
            domain.shut_down();
        }
    }
}
