//! Handover of all ledgers from a stopping lender to the process that replaces it.
//!
//! A standalone server, or the last member of a cluster, has no other member to hand its ledgers
//! to, so it [saves](Lender::save) them. The process that replaces it adds two synthetic views to
//! its own history: one in which it was the only root, and one without a root. It treats the saved
//! ledgers as its own copies from the first of these views. The ordinary handover then applies.
//!
//! # Invariants
//!
//! * A lender grants nothing after it has saved its ledgers.
//! * Saved ledgers are used only if no view with a root lies between the predecessor's last view
//!   and the successor's first view. No other root can then have granted credit or changed a value.

use core::time::Duration;
use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::handover::history::{MissingValues, roots};
use rm_core::handover::report::ReportedLedger;
use rm_core::id::{PeerId, ResourceKey};
use rm_core::lease::LeaseTerms;
use rm_core::ledger::{LedgerLoan, LoanHolder};
use rm_core::runtime::Domain;
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, View};

use super::copies::LedgerCopy;
use super::{Frozen, Lender};

/// Maximum number of saved loans per resource type. If a type has more, none of its lent resources
/// is saved, because the restart must stay short enough for holders to claim their locks.
const SAVED_LOANS_MAX: u64 = 16_384;

/// The state that a cluster's only root saves when it stops.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "a driver stores each field")]
pub struct SavedLedgers {
    /// The last epoch in which the ledgers are known to be up to date.
    ///
    /// An epoch of `None` means that the saved ledgers apply to the first view of a new cluster.
    pub epoch: Option<u32>,
    /// The longest lease duration that may apply to any of the saved loans.
    pub lease: Duration,
    /// How long no orphaned loan may be renewed, because a debtor may have missed a forced release.
    pub renewal_pause: Duration,
    /// The state of the resources that have no ledger.
    pub missing: MissingValues,
    /// The ledgers that contain a loan or a value, or that prove a forced release.
    pub books: Vec<ReportedLedger>,
}

/// The loans that a standalone server took over from its predecessor.
#[derive(Debug)]
pub(super) struct InheritedLoans {
    /// The time at which the last of the loans expires.
    pub(super) until: Time,
    /// The pseudo debtors to which the predecessor's loans are assigned. Set once all ledgers are
    /// restored.
    debtors: Option<Vec<PeerId>>,
}

impl Lender {
    /// Shuts down the lender and returns its ledgers, provided that it was the only root.
    ///
    /// Returns `None` and changes nothing if this lender was not the only root. `frozen` has the
    /// same meaning as in [`adopt`](Self::adopt). If this lender never adopted a view, it returns
    /// the ledgers that it inherited from its predecessor.
    pub fn save(
        &mut self,
        now: Time,
        frozen: &dyn Fn(PeerId) -> Option<Frozen>,
    ) -> Option<SavedLedgers> {
        let domain = self.domain.upgrade().filter(|_| !self.is_over)?;
        let Some(view) = self.view().cloned() else {
            let unused = self.saved.take()?;
            self.end();
            return Some(unused);
        };

        let mut missing = self.history.as_only_root(now)?;
        let rootless = Arc::new(View::new(view.epoch(), view.lease().length(), Vec::new()).ok()?);
        self.continue_activation(now, &domain, usize::MAX);

        // Requests and claims that arrive from now on are ignored. Debtors resend them to the
        // process that replaces this one.
        let mut term = self.history.clone();
        term.adopt(Arc::clone(&rootless));
        Driver::of(&domain).set_term(&term);
        domain.shut_down();

        let omitted = Driver::of(&domain).loans_above(SAVED_LOANS_MAX);
        let is_revoked = |key: &ResourceKey| !term.revoked_for(now, key).is_zero();
        let stays = |type_id, key: &ResourceKey| {
            (omitted.get(&type_id)).is_some_and(|names| names.contains(key)) && !is_revoked(key)
        };
        self.move_to_copies(&domain, &rootless, &stays, view.epoch(), frozen);
        if !omitted.is_empty() {
            missing = MissingValues::MayBeLent;
        } else if let MissingValues::Doubted(types) = &mut missing {
            types.extend(Driver::of(&domain).doubted_types());
        }

        let copies = core::mem::take(&mut self.copies).into_values().flatten();
        let ledgers = copies.filter_map(|(key, mut copy)| {
            // The list of awaited processes is not saved.
            copy.is_listed = false;
            let is_needed = copy.ledger.value.is_some() || !copy.ledger.loans.is_empty();
            let is_saved = copy.is_own && (is_needed || is_revoked(&key.1));
            is_saved.then(|| copy.reported(now, &term, key))
        });
        let ledgers = ledgers.collect();

        self.end();
        Some(SavedLedgers {
            epoch: Some(view.epoch()),
            lease: self.claimed_lease(view.lease()),
            renewal_pause: self.remaining_pause(now),
            missing,
            books: ledgers,
        })
    }

    /// Gives a new lender the ledgers of its predecessor. Call this before the first view.
    ///
    /// The driver must guarantee that no other lender has used the ledgers in `saved`, and that the
    /// lender that saved them no longer renews leases.
    pub fn succeed(&mut self, saved: SavedLedgers) {
        self.saved = Some(saved);
    }

    /// Records a view that this lender saw before it became a member.
    pub fn observe(&mut self, view: &View) {
        let saved = self.saved.as_mut().and_then(|saved| saved.epoch.as_mut());
        if let Some(epoch) = saved
            && epoch.checked_add(1) == Some(view.epoch())
            && roots(view).next().is_none()
        {
            *epoch = view.epoch();
        }
    }

    /// Takes over the predecessor's ledgers if they are still up to date in `first`, this lender's
    /// first view.
    pub(super) fn inherit_saved(&mut self, now: Time, first: &View) {
        let Some(saved) = self.saved.take() else {
            return;
        };

        self.continue_pause(now, saved.renewal_pause);

        // If another root has served in between, these ledgers lack its loans and values.
        let is_current = match saved.epoch {
            Some(epoch) => epoch.checked_add(1) == Some(first.epoch()),
            None => first.is_founding(),
        };
        let Some((alone, rootless)) = self.views_before(first).filter(|_| is_current) else {
            tracing::warn!(
                target: "rm_core::cluster::lender::succession",
                "discarding the saved counters and lock values: the cluster has run without this server since they were saved"
            );
            return;
        };

        let version = alone.epoch();
        self.history.inherit(Arc::new(alone), &saved.missing);
        self.history.adopt(Arc::new(rootless));
        let until = now.after(LeaseTerms::wait(saved.lease));
        for saved in saved.books {
            // An unknown loan gets no new lease, because its possible holders are not saved.
            let end = |(loan, &left): (&LedgerLoan<_>, &Duration)| match loan.lessee {
                LoanHolder::Unknown if left.is_zero() => now,
                LoanHolder::Unknown => now.after(LeaseTerms::wait(left)),
                LoanHolder::Party(_) | LoanHolder::Revoked => until,
            };
            let ends = (saved.book.loans.iter().zip(&saved.remaining))
                .map(end)
                .collect();
            (self.history).note_revoked(now, &saved.key, saved.revoked_for);
            let copy = LedgerCopy::own(version, saved.book, ends);
            let rootless = self.copies.entry(None).or_default();
            rootless.push((saved.type_id, saved.key), copy);
        }

        self.inherited = (!self.former_lease.is_zero()).then(|| InheritedLoans {
            until: now.after(LeaseTerms::wait(self.former_lease.max(saved.lease))),
            debtors: None,
        });
    }

    /// Creates two synthetic views that represent the predecessor process in this lender's history.
    /// This lender is the only root in the first view, and the second view has no root.
    fn views_before(&self, first: &View) -> Option<(View, View)> {
        let me = Member {
            state: MemberState::Full,
            ..first.member(self.me)?.clone()
        };
        let epoch = first.epoch().checked_sub(2).filter(|&epoch| epoch > 0)?;
        let lease = first.lease().length();
        let alone = View::new(epoch, lease, vec![me]).ok()?;
        Some((alone, View::new(epoch + 1, lease, Vec::new()).ok()?))
    }

    /// Records the pseudo debtors to which the predecessor's loans are assigned. Called when
    /// this lender starts to lend in its first view.
    pub(super) fn note_inherited_debtors(&mut self, debtors: impl Iterator<Item = PeerId>) {
        if let Some(loans) = &mut self.inherited {
            loans.debtors.get_or_insert_with(|| debtors.collect());
        }
    }

    /// Reclaims the predecessor's loans that remain unclaimed after all its borrowers have sent
    /// their claims.
    pub(super) fn end_inherited_loans(&mut self, domain: &Domain) {
        let Some(debtors) = self.inherited.take().and_then(|loans| loans.debtors) else {
            return;
        };
        for &debtor in &debtors {
            self.pseudo_debtors.remove(debtor);
        }
        Driver::of(domain).on_debtors_down(debtors);
    }
}
