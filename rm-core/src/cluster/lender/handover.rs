//! Handover of ledgers to their new roots after a view change.

use std::collections::BTreeMap;

use super::{Frozen, LedgerCopy, Lender};
use crate::cluster::report::{Report, ReportedLedger};
use crate::cluster::reporting::parts;
use crate::credit::Opaque;
use crate::id::{Incarnation, PeerId, ResourceKey, TypeId};
use crate::ledger::{LedgerLoan, LoanHolder};
use crate::runtime::{Domain, RemovedLedger};
use crate::time::Time;
use crate::view::{RootId, View};

impl Lender {
    /// Finds the resources that now belong to another root, removes their ledgers from the domain,
    /// and keeps the ledgers as copies.
    pub(super) fn move_to_copies(
        &mut self,
        domain: &Domain,
        is_mine: &dyn Fn(TypeId, &ResourceKey) -> bool,
        version: u32,
        frozen: &dyn Fn(PeerId) -> Option<Frozen>,
    ) {
        // Freeze each debtor's deadline. Later renewals must not extend the loans that have moved.
        let mut ends = BTreeMap::<LoanHolder, Time>::new();
        let pseudo_debtors = &self.pseudo_debtors;
        let mut holder = |peer: PeerId| {
            let (holder, until) = match (pseudo_debtors.find(peer), frozen(peer)) {
                (Some(pseudo_debtor), _) => (pseudo_debtor.holder, pseudo_debtor.until),
                (None, Some(session)) => (LoanHolder::Party(session.party), session.until),
                // The session has ended, so its loans have expired and are being reclaimed.
                (None, None) => (LoanHolder::Party(Incarnation::default()), Time::ZERO),
            };
            let end = ends.entry(holder).or_insert(until);
            *end = until.max(*end);
            holder
        };
        let ledgers = domain.give_up(is_mine, &mut holder);

        let last = ends.values().max().copied().unwrap_or(Time::ZERO);
        for RemovedLedger {
            type_id,
            key,
            ledger,
            is_collapsed,
        } in ledgers
        {
            // If a ledger had too many loans, they were merged into one loan whose holder is
            // unknown.
            let until = |loan: &LedgerLoan<Opaque>| match is_collapsed {
                true => last,
                // A loan holder that is missing from `ends` was a pseudo debtor that has expired,
                // and its loans are being reclaimed.
                false => ends.get(&loan.lessee).copied().unwrap_or(Time::ZERO),
            };

            let until = ledger.loans.iter().map(until).collect();
            let copy = LedgerCopy {
                version,
                given: Vec::new(),
                is_own: true,
                ledger,
                until,
            };
            let copies = self.copies.entry((type_id, key)).or_default();
            // Keep at most one copy of each ledger that originated at this member. The new copy
            // supersedes all other copies for the resource.
            copies.clear();
            copies.push(copy);
        }

        // The ledgers of unknown types move too, or the next root would open a held lock as free.
        for (key, copy) in core::mem::take(&mut self.unserved) {
            if is_mine(key.0, &key.1) {
                self.unserved.insert(key, copy);
            } else {
                let copy = LedgerCopy {
                    version,
                    given: Vec::new(),
                    is_own: true,
                    ..copy
                };
                self.copies.insert(key, vec![copy]);
            }
        }
    }

    /// Updates each ledger copy with the member to which `view` assigns its resource.
    pub(super) fn assign_copies(&mut self, view: &View) {
        for copies in self.copies.values_mut() {
            // A ledger copy can never be used again if it was assigned to a member that has since
            // left.
            copies.retain(|copy| copy.given.iter().all(|&id| view.has(id)));
        }
        self.copies.retain(|_, copies| !copies.is_empty());

        for ((type_id, key), copies) in &mut self.copies {
            let Some(root) = view.root_id(*type_id, key) else {
                continue;
            };
            for copy in copies.iter_mut().filter(|copy| !copy.given.contains(&root)) {
                copy.given.push(root);
            }
        }
    }

    /// Starts sending a report to each other member. A report includes the ledger copies of the
    /// resources for which the receiver is now the root.
    pub(super) fn report(&mut self, now: Time, domain: &Domain, view: &View) {
        let first = Report {
            epoch: view.epoch(),
            reg: self.me.reg,
            past: self
                .history
                .reported(now, &domain.doubted_types().collect()),
            keeps_borrowers: true,
            non_borrower: self.non_borrower,
            ..Report::default()
        };

        // Each member gets only the ledgers of the resources that it serves from now on.
        let mut ledgers = BTreeMap::<RootId, Vec<ReportedLedger>>::new();
        for ((type_id, key), copies) in &self.copies {
            let root = view.root_id(*type_id, key).filter(|&root| root != self.me);
            let (Some(root), Some(copy)) = (root, copies.first()) else {
                continue;
            };
            let reported = copy.reported(now, *type_id, key.clone());
            ledgers.entry(root).or_default().push(reported);
        }

        // Each member gets every list of a departed member, because it may inherit any of those
        // loans.
        let kept = self.lists.of_gone(|id| view.has(id));
        let others = view.members().iter().map(|member| member.id());
        let reports = others.filter(|&id| id != self.me).map(|id| {
            let ledgers = ledgers.remove(&id).unwrap_or_default();
            (id, parts(&first, &kept, ledgers))
        });
        let reports = reports.collect();
        self.reporting.begin(view.epoch(), view.lease(), reports);
    }
}
