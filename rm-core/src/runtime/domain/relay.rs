//! The leases that a relay grants, and the handover of a relay's resources to its successor.
//!
//! A relay has one lease per creditor, but each of its debtors has a single lease.
//!
//! **Invariant.** A debtor's lease never outlasts a lease of the relay under which that debtor has
//! credit. Two rules maintain this:
//!
//! * Every lease of the relay limits every renewal, unless its credit is withheld and a later scan
//!   has shown that the debtor has none of that credit.
//! * Credit is withheld while its lease ends before the latest deadline granted to any debtor.
//!
//! The relay starts to withhold credit when a lease *lags*, which means that the lease has less
//! than half as much time left as the relay's longest lease.
//!
//! A *proxy* in the relay's own process is exempt from the invariant, because the proxy asks for
//! the validity of each loan before it promises that loan to a caller. A lease that expires
//! therefore ends only the proxy's loans under that lease.

use core::time::Duration;
use std::sync::Arc;

use super::{Domain, Driver};
use crate::id::{LoanId, PeerId, ResourceKey, TypeId};
use crate::item::Item;
use crate::runtime::routing::routes::LeaseReview;
use crate::runtime::settings::Role;
use crate::time::Time;

/// The resources of a relay, as plain data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the host encodes every field")]
pub struct SavedDomain {
    /// Messages that describe each resource's loans and requests, with the peer that they concern.
    /// The entries of one resource are adjacent.
    pub entries: Vec<(PeerId, Item)>,
    /// The highest loan ID that the relay has issued.
    pub last_loan: LoanId,
    /// The latest time until which any debtor's lease may be valid.
    pub promised: Time,
}

impl Domain {
    /// Records that a root has refused a claim. The credit is lost, but a paused debtor may use
    /// it until its lease ends.
    #[cold]
    pub(super) fn note_refused_claim(&self) {
        let mut routes = self.context().routes();
        routes.unclaimed_until = routes.unclaimed_until.max(routes.promised);
    }

    /// Returns `true` if a holder may still rely on credit that this node has lost.
    pub(super) fn may_have_lent_unclaimed(&self) -> bool {
        let until = self.context().routes().lost_credit_until();
        until.is_some_and(|until| self.context().host.now() < until)
    }

    /// Ends the lease from `creditor`, so that each resource reports its stranded debtors. The
    /// ended lease blocks renewals until it is removed from the routes.
    pub(super) fn strand_debtors(&self, creditor: PeerId) {
        let link = self.context().routes().find_peer(creditor).cloned();
        if let Some(link) = link {
            // If the lease has expired, this check records expiry as the reason for the loss.
            link.lease.is_good(self.context().host.now());
            link.lease.end();

            let mut ended = [LeaseReview { link, scan: None }];
            self.each(|table| table.review_loans(&mut ended));
        }
    }
}

impl Driver<'_> {
    /// Returns the longest lease that this relay may grant to `debtor` now, on the local clock and
    /// up to `limit`. Returns `None` at a root, whose credit never expires.
    ///
    /// After this call, the host must check whether the debtor is
    /// [stranded](crate::runtime::Host::on_debtor_stranded).
    #[must_use]
    pub fn lease_for(self, debtor: PeerId, limit: Duration) -> Option<Duration> {
        if let Role::Root { .. } = self.context().role() {
            return None;
        }

        // The debtor's lease must not outlast any lease under which the debtor may have credit.
        let mut routes = self.context().routes();
        let upstream_deadline = {
            let leases = routes.leases();
            let limiting = leases.clone().filter(|link| link.onward.may_reach(debtor));
            let earliest = limiting.map(|link| link.valid_until()).min();
            earliest.or_else(|| leases.map(|link| link.valid_until()).max())
        };
        let now = self.context().host.now();
        let deadline = upstream_deadline
            .unwrap_or(Time::ZERO)
            .min(now.after(limit));

        // Record the deadline, so that credit whose lease ends earlier stays withheld.
        routes.promised = routes.promised.max(Some(deadline));
        Some(deadline.since(now))
    }

    /// Returns the ID of the loan under which this node has credit of a resource.
    #[must_use]
    pub fn borrowed_loan(self, type_id: TypeId, key: &ResourceKey) -> Option<LoanId> {
        self.find(type_id, key)?.borrowed_loan()
    }

    /// Returns the time until which a proxy may rely on its loan `loan` from this relay. Returns
    /// `None` if the relay has lost the loan's credit.
    #[must_use]
    pub fn lent_until(self, type_id: TypeId, key: &ResourceKey, loan: LoanId) -> Option<Time> {
        let lent_until = || self.find(type_id, key)?.lent_until(loan);
        let deadline = lent_until()?;

        // A refused claim waits for every promise, so record this one before the final check.
        let mut routes = self.context().routes();
        routes.promised = routes.promised.max(Some(deadline));
        drop(routes);

        Some(lent_until()?.min(deadline))
    }

    /// Decides which credit this relay withholds, and finds the debtors that have any of it. Call
    /// this from one task, several times per lease and after each renewal.
    ///
    /// Returns `true` if any credit is or was withheld. Only then does it visit the resources.
    pub fn review_leases(self) -> bool {
        let mut affected = self.update_withholding();
        if affected.is_empty() {
            return false;
        }

        // The review locks resources, so it runs after the routes have been unlocked. One pass
        // serves all leases, because each view change adds several.
        self.each(|table| table.review_loans(&mut affected));

        for LeaseReview { link, scan } in affected {
            if let Some(scan) = scan {
                link.onward.learn_debtors(scan);
            }
        }
        true
    }

    /// Decides for each lease whether its credit is withheld. Returns the leases whose credit is
    /// or was withheld.
    fn update_withholding(self) -> Vec<LeaseReview> {
        let mut routes = self.context().routes();
        let now = self.context().host.now();
        let promised = routes.promised;
        let deadlines = routes.leases().map(|link| link.valid_until());
        let longest = deadlines.max().unwrap_or(Time::ZERO);

        let mut affected = Vec::new();
        for link in routes.leases() {
            let lags = link.valid_until().since(now) < longest.since(now) / 2;
            let is_at_risk = lags || link.onward.is_stopped();
            if is_at_risk {
                link.onward.set_withheld(true);
            } else if link.onward.is_withheld() {
                // Any debtor may soon borrow this credit, so its lease must limit every renewal
                // again. The credit stays withheld while a debtor's lease could outlast it.
                link.onward.forget_debtors();
                link.onward
                    .set_withheld(Some(link.valid_until()) < promised);
            } else {
                continue;
            }

            let scan = is_at_risk.then(|| link.onward.begin_scan());
            let link = Arc::clone(link);
            affected.push(LeaseReview { link, scan });
        }
        affected
    }

    /// Returns `true` if this relay currently lends none of the credit from `creditor`.
    #[must_use]
    pub fn withholds(self, creditor: PeerId) -> bool {
        let routes = self.context().routes();
        (routes.find_peer(creditor)).is_some_and(|link| link.onward.is_withheld())
    }

    /// Withholds the credit from `creditor`, starting with the next review. Returns `true` once a
    /// review has shown that no debtor has any of that credit.
    pub fn stop_lending(self, creditor: PeerId) -> bool {
        let routes = self.context().routes();
        routes.find_peer(creditor).is_none_or(|link| {
            link.onward.set_stopped(true);
            !link.onward.may_be_lent()
        })
    }

    /// Undoes [`stop_lending`](Self::stop_lending), starting with the next review.
    pub fn resume_lending(self, creditor: PeerId) {
        if let Some(link) = self.context().routes().find_peer(creditor) {
            link.onward.set_stopped(false);
        }
    }

    /// Shuts this relay down and returns its resources. Returns `None` if a claim is pending, or
    /// if a debtor may still use credit that this relay has lost.
    ///
    /// The sessions must have stopped receiving, and must be saved after this call.
    #[must_use]
    pub fn save(self) -> Option<SavedDomain> {
        if self.may_have_lent_unclaimed() {
            return None;
        }

        let mut entries = Vec::new();
        let mut last_loan = LoanId::default();
        for table in self.tables().values() {
            last_loan = last_loan.max(table.save(&mut entries)?);
        }

        Some(SavedDomain {
            entries,
            last_loan,
            promised: self.context().routes().promised.unwrap_or(Time::ZERO),
        })
    }

    /// Returns `true` if [`save`](Self::save) must wait for this relay's claims, or for the holders
    /// of credit whose claim was refused.
    #[must_use]
    pub fn is_recovering(self) -> bool {
        self.is_claiming() || self.may_have_lent_unclaimed()
    }

    /// Returns a resource type that occurs in `saved` and is not registered.
    #[must_use]
    pub fn missing_type(self, saved: &SavedDomain) -> Option<TypeId> {
        let mut types = saved.entries.iter().map(|(_, item)| item.type_id);
        types.find(|&type_id| !self.knows_type(type_id))
    }

    /// Loads the resources of this relay's predecessor. Returns `false` if they are invalid, in
    /// which case the domain must not be used.
    ///
    /// The saved view and the sessions with creditors must be in place, and every debtor must have
    /// been reported as unresponsive.
    #[must_use]
    pub fn load(self, saved: &SavedDomain) -> bool {
        // The debtors still rely on the leases that the predecessor granted.
        let mut routes = self.context().routes();
        routes.promised = Some(saved.promised);
        for link in routes.leases() {
            link.onward
                .set_withheld(link.valid_until() < saved.promised);
        }
        drop(routes);

        // This process does not know which values its predecessor has returned.
        self.doubt_values();

        // A debtor that remembers a higher loan ID would return new grants as stale.
        self.each(|table| table.lend_above(saved.last_loan));

        let mut resources = (saved.entries)
            .chunk_by(|(_, one), (_, next)| (one.type_id, &one.key) == (next.type_id, &next.key));
        resources.all(|entries| {
            let (_, first) = &entries[0];
            let table = self.table(first.type_id);
            table.is_some_and(|table| table.load(&first.key, entries))
        })
    }
}
