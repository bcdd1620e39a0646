//! Domain-wide handling of session changes, and queries about the credit that depends on a session.

use core::time::Duration;
use std::sync::Arc;

use super::Driver;
use crate::error::LostReason;
use crate::id::{PeerId, ResourceKey};
use crate::runtime::routing::node_event::NodeEvent;
use crate::runtime::routing::routes::CreditorLink;
use crate::runtime::settings::Role;

impl Driver<'_> {
    /// Returns `true` if any request is waiting at this node. Visits every resource.
    #[must_use]
    pub fn has_waiters(self) -> bool {
        self.tables().values().any(|table| table.has_waiters())
    }

    /// Counts the waiting requests of `debtor`, and visits only the resources that it waits for. With
    /// `None`, counts those of all debtors and visits every resource.
    #[must_use]
    pub fn count_wants(self, debtor: Option<PeerId>) -> u64 {
        let tables = self.own_tables();
        tables.map(|table| table.count_wants(debtor)).sum()
    }

    /// Counts the guards whose credit was borrowed or claimed over the session with `peer`. Visits
    /// every resource.
    #[must_use]
    pub fn holds_over(self, peer: PeerId) -> u64 {
        self.own_tables().map(|table| table.holds_over(peer)).sum()
    }

    /// Returns `true` if any guard holds credit that was borrowed or claimed over the session with
    /// `peer`. Checks the resource found by the previous call first, and scans the others only if
    /// that one has been released.
    #[must_use]
    pub fn is_held_over(self, peer: PeerId) -> bool {
        let link = self.context().routes().find_peer(peer).cloned();
        let is_still_held = |link: &Arc<CreditorLink>| link.held.is_still_held(peer);
        if link.as_ref().is_some_and(is_still_held) {
            return true;
        }

        let mut tables = self.types().tables.values();
        let found = tables.find_map(|table| table.find_hold_over(peer));
        let is_held = found.is_some();

        if let Some(link) = link {
            link.held.set(found);
        }
        is_held
    }

    /// Returns `true` if this node has no credit, requests or claims at `creditor`.
    #[must_use]
    pub fn is_idle_at(self, creditor: PeerId) -> bool {
        !self.tables().values().any(|table| table.needs(creditor))
    }

    /// Queues the return of all credit that no request uses. Returns `false` if some of that credit
    /// cannot be returned yet, in which case the caller should try again later.
    pub fn return_idle(self) -> bool {
        let mut is_done = true;
        self.each(|table| is_done &= table.return_idle());
        is_done
    }

    /// Asks the debtors to return their idle loans. Each step of the iterator visits one shard,
    /// and skips the debtors whose send queues are full. No holder is notified.
    pub fn recall_idle(self) -> impl Iterator<Item = ()> + Send {
        let tables = self.0.own_tables();
        tables.flat_map(|table| (0..table.shards()).map(|shard| table.recall_idle(shard)))
    }

    /// Invalidates all borrowed credit permanently, at every creditor. This must precede a final
    /// close.
    pub fn end_leases(self) {
        self.context().routes().close();
        self.context().host.rearm();
    }

    /// Declares that holds acquired from now on may protect work that outlives this process.
    /// Creditors then reclaim the credit of this process only when its lease has expired.
    pub fn outlive_process(self) {
        if !self.is_inherited() && self.context().host.withdraw_exit_proofs() {
            // A creditor may not know of the withdrawal until it grants credit again.
            self.return_idle();
        }
    }

    /// Calls `visit` with the name of each resource that is lent to `debtor`, and with the number
    /// of other nodes' requests that wait for it. `visit` must not use the domain.
    pub fn each_lent_to(self, debtor: PeerId, mut visit: impl FnMut(&ResourceKey, usize)) {
        self.each(|table| table.each_lent_to(debtor, &mut visit));
    }

    /// Returns how long this node's credit remains valid by its own clock if no lease is renewed.
    /// Returns `None` at a root, whose credit never expires, and zero if there is no session with
    /// the creditor.
    #[must_use]
    pub fn valid_for(self) -> Option<Duration> {
        if let Role::Root { .. } = self.context().role() {
            return None;
        }

        // Use the earliest lease deadline, because this code does not know which creditor lent
        // which credit.
        let mut routes = self.context().routes();
        let deadlines = routes.leases().filter_map(|link| link.lease.deadline());
        let deadline = deadlines.min();
        drop(routes);

        let now = self.context().host.now();
        Some(deadline.map_or(Duration::ZERO, |deadline| deadline.since(now)))
    }

    /// Reports that the session with the creditor has ended. All credit borrowed over it is lost.
    ///
    /// Any loans that this node made from the lost credit are removed from its ledgers too. Its
    /// debtors do not know this yet, so the host is asked to end the sessions of those debtors
    /// ([`on_debtor_down`](Self::on_debtor_down)). Until then, the node must neither send the
    /// creditor a disconnect message nor open a new session with it. Either would let the creditor
    /// immediately lend out credit that one of these debtors still considers valid. The debtors'
    /// leases end no later than this node's ([`lease_for`](Self::lease_for)), so if this node's
    /// lease has expired, so have theirs.
    pub fn on_creditor_down(self, peer: PeerId, why: LostReason) {
        // A relay strands its debtors before it removes the link. Until then, the ended lease
        // blocks the renewal of their leases.
        let mut routes = self.context().routes();
        if routes.promised.is_some() {
            drop(routes);
            self.strand_debtors(peer);
            routes = self.context().routes();
        }

        let former = routes.remove(peer);
        drop(routes);

        if let Some(link) = former {
            // Check the lease first, so that if it has expired, expiry is recorded as the reason
            // for losing the credit. Either way, the lease is now invalid for every resource.
            link.lease.is_good(self.context().host.now());
            link.lease.end();
        }

        self.broadcast(NodeEvent::CreditorDown(peer, why));
    }

    /// Reports that the next session will be with a different creditor, or with a new process
    /// incarnation of the same one.
    ///
    /// Call this between [`on_creditor_down`](Self::on_creditor_down) and
    /// [`on_creditor_up`](Self::on_creditor_up). The call makes no difference if the creditor is a
    /// root, because a root's loan IDs keep increasing across restarts.
    pub fn on_creditor_replaced(self) {
        self.broadcast(NodeEvent::CreditorReplaced);
    }

    /// Reclaims the loans of a debtor whose session and lease have ended. Visits only the resources
    /// that the debtor used.
    ///
    /// Returns the number of resources that the debtor used.
    pub fn on_debtor_down(self, peer: PeerId) -> usize {
        self.context().unresponsive.remove(peer);
        self.context().announced_capitals.remove(peer);

        let mut count = 0;
        for table in self.own_tables() {
            for shard in 0..table.shards() {
                count += table.on_debtor_down(shard, peer);
            }
        }

        // Only now is it certain that the debtor gets no further loan.
        if let Some(list) = self.context().own_list.get() {
            list.lock().remove(peer);
        }
        count
    }

    /// Reports that an unresponsive debtor is responding again. Visits only the resources that the
    /// debtor is waiting for.
    pub fn on_debtor_heard(self, peer: PeerId) {
        if self.context().unresponsive.remove(peer) {
            self.broadcast(NodeEvent::DebtorHeard(peer));
        }
    }

    /// Reports that a debtor is unresponsive. Nothing more is lent to it until it responds again.
    /// Visits only the resources that the debtor is waiting for.
    pub fn on_debtor_unresponsive(self, peer: PeerId) {
        if self.context().unresponsive.add(peer) {
            self.broadcast(NodeEvent::DebtorSilent(peer));
            if let Some(list) = self.context().own_list.get() {
                list.lock().on_unresponsive(peer);
            }
        }
    }
}
