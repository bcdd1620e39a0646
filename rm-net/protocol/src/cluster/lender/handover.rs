//! Handover of ledgers to their new roots after a view change.

use core::mem::take;
use std::collections::BTreeMap;

use rm_core::driver::Driver;
use rm_core::handover::Release;
use rm_core::handover::pseudo_debtors::PseudoDebtor;
use rm_core::handover::report::{Report, ReportedLedger};
use rm_core::id::{PeerId, ResourceKey, TypeId};
use rm_core::ledger::LoanHolder;
use rm_core::runtime::Domain;
use rm_core::time::Time;
use rm_core::view::{RootId, View};

use super::awaited::list_holders;
use super::copies::{Copies, Key, LedgerCopy};
use super::{Frozen, Lender};
use crate::cluster::reporting::{PARTS_IN_FLIGHT, ReportPart, parts};

impl Lender {
    /// Finds the resources that belong to another root in `view`, removes their ledgers from the
    /// domain, and keeps the ledgers as copies.
    pub(super) fn move_to_copies(
        &mut self,
        domain: &Domain,
        view: &View,
        is_mine: &dyn Fn(TypeId, &ResourceKey) -> bool,
        version: u32,
        frozen: &dyn Fn(PeerId) -> Option<Frozen>,
    ) {
        // Freeze each debtor's deadline. Later renewals must not extend the loans that have moved.
        let freeze = |peer: PeerId| {
            let with_session = |Frozen { party, until }| PseudoDebtor {
                holder: LoanHolder::Party(party),
                until,
            };
            // If the debtor is unknown, its loans have expired and are being reclaimed.
            let ended = PseudoDebtor {
                holder: LoanHolder::Revoked,
                until: Time::ZERO,
            };
            self.pseudo_debtors
                .find(peer)
                .or_else(|| frozen(peer).map(with_session))
                .unwrap_or(ended)
        };
        let is_awaited = |peer| self.waits.iter().any(|wait| wait.debtors.contains(&peer));
        Driver::of(domain).give_up(is_mine, &freeze, &mut |key, mut removed| {
            let is_listed = list_holders(&mut self.awaited_elsewhere, &key.1, &removed, is_awaited);
            self.revocations.apply(&key, &mut removed.ledger);
            let copy = LedgerCopy {
                is_listed,
                ..LedgerCopy::own(version, removed.ledger, removed.until)
            };
            assign(&mut self.copies, view, key, copy);
        });

        // The ledgers of unknown types move too, or the next root would open a held lock as free.
        for (key, copy) in take(&mut self.unserved) {
            if is_mine(key.0, &key.1) {
                self.unserved.push(key, copy);
            } else {
                let floor = self.renewals.floor.until;
                let until = copy.until.iter().map(|&until| until.max(floor)).collect();
                let copy = LedgerCopy {
                    is_listed: copy.is_listed,
                    ..LedgerCopy::own(version, copy.ledger, until)
                };
                assign(&mut self.copies, view, key, copy);
            }
        }
    }

    /// Assigns the copies from earlier views to their roots in `view`.
    pub(super) fn reassign_copies(&mut self, view: &View) {
        for (key, copy) in take(&mut self.copies).into_values().flatten() {
            // The sender of a received copy still has it. A copy can never be used again if it was
            // assigned to a member that has since left.
            if copy.is_own && copy.given.iter().all(|&id| view.has(id)) {
                assign(&mut self.copies, view, key, copy);
            }
        }
    }

    /// Starts sending a report to each other member. A report includes the ledger copies of the
    /// resources for which the receiver is now the root.
    pub(super) fn report(&mut self, now: Time, domain: &Domain, view: &View) {
        let doubted_types = Driver::of(domain).doubted_types().collect();
        let first = Report {
            epoch: view.epoch(),
            reg: self.me.reg,
            past: self.history.reported(now, &doubted_types),
            renewals: Some(self.reported_renewals(now)),
            release: Release::CURRENT,
            ..Report::default()
        };

        // Each member gets every list of a departed member, because it may inherit any of those
        // loans.
        let mut kept = self.lists.of_gone(|id| view.has(id));
        kept.extend(self.reported_awaited(now));
        let others = view.members().iter().map(|member| member.id());
        let report = |id| (id, parts(&first, &kept, self.reported_ledgers(now, id, 0)));
        let reports = others.filter(|&id| id != self.me).map(report).collect();
        self.reporting.begin(view.epoch(), view.lease(), reports);
        self.reporting.floor = self.renewals.reported_floor;
    }

    /// Returns the number of loans that have moved, and that their new roots may not have yet.
    #[must_use]
    pub fn moving_loans(&self) -> u64 {
        let assigned = self.copies.iter().filter(|(root, _)| root.is_some());
        assigned
            .map(|(_, copies)| copies.loans().count() as u64)
            .sum()
    }

    /// Returns the part of the report to send to member `to` now, if any.
    pub(super) fn next_part(&mut self, now: Time, to: RootId) -> Option<Report> {
        // A detour writes each part to the coordinator, which must stay responsive.
        let window = match self.has_detour_to(to) {
            true => 1,
            false => PARTS_IN_FLIGHT,
        };
        let ReportPart {
            mut report,
            ledgers,
        } = self.reporting.next_to_send(now, to, window)?;

        // The copies are dropped only after the member has received every part.
        let reported = self.reported_ledgers(now, to, ledgers.start);
        report.books = reported.take(ledgers.len()).collect();
        Some(report)
    }

    /// Returns the copies for the member `to` from `index` on, as a report contains them.
    fn reported_ledgers(
        &self,
        now: Time,
        to: RootId,
        index: usize,
    ) -> impl Iterator<Item = ReportedLedger> {
        let copies = self.copies.get(&Some(to)).into_iter();
        let copies = copies.flat_map(move |copies| copies.starting_at(index));
        copies.map(move |(key, copy)| copy.reported(now, &self.history, key))
    }
}

/// Stores `copy` for the member to which `view` assigns the resource `key`.
fn assign(
    copies: &mut BTreeMap<Option<RootId>, Copies>,
    view: &View,
    key: Key,
    mut copy: LedgerCopy,
) {
    let root = view.root_id(key.0, &key.1);
    if let Some(root) = root
        && !copy.given.contains(&root)
    {
        copy.given.push(root);
    }
    copies.entry(root).or_default().push(key, copy);
}
