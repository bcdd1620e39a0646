//! Session changes that affect a whole domain, and queries about what depends on a session.

use core::time::Duration;
use std::sync::Arc;

use super::Domain;
use crate::error::LostReason;
use crate::id::PeerId;
use crate::runtime::routing::node_event::NodeEvent;
use crate::runtime::routing::routes::CreditorLink;
use crate::runtime::settings::Role;

impl Domain {
    /// Counts the wants of a debtor that wait here. It looks at the resources that it waits for.
    #[doc(hidden)]
    #[must_use]
    pub fn wants_of(&self, debtor: PeerId) -> u64 {
        self.count_wants(Some(debtor))
    }

    /// Counts the wants of all debtors that wait here. It looks at every resource.
    #[doc(hidden)]
    #[must_use]
    pub fn wants(&self) -> u64 {
        self.count_wants(None)
    }

    fn count_wants(&self, of: Option<PeerId>) -> u64 {
        let mut wants = 0;
        self.each(|table| wants += table.count_wants(of));
        wants
    }

    /// Counts the guards that hold what was borrowed or claimed over that session. It looks at every resource.
    #[doc(hidden)]
    #[must_use]
    pub fn holds_over(&self, peer: PeerId) -> u64 {
        let mut holds = 0;
        self.each(|table| holds += table.holds_over(peer));
        holds
    }

    /// Returns whether anybody holds what was borrowed or claimed over that session. It looks first where it found somebody the
    /// last time, and at other resources only if that is released.
    #[doc(hidden)]
    #[must_use]
    pub fn is_held_over(&self, peer: PeerId) -> bool {
        let link = self.context().routes().find_peer(peer).cloned();
        let is_still_so = |link: &Arc<CreditorLink>| link.held.is_still_so(peer);
        if link.as_ref().is_some_and(is_still_so) {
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

    /// The time for which what this node has may still be used, by its clock and if no lease is extended: `None` at a root, for
    /// ever; zero without a session with the creditor.
    ///
    /// A node that borrows itself must promise its debtors no longer lease than this, less the drift of clocks: what
    /// they have came out of what it has.
    #[doc(hidden)]
    #[must_use]
    pub fn trusted_for(&self) -> Option<Duration> {
        if let Role::Root { .. } = self.context().role() {
            return None;
        }
        let mut routes = self.context().routes();
        // The first that ends: nobody here knows what came from whom.
        let deadline = routes
            .lease_deadlines()
            .filter_map(|lease| lease.deadline())
            .min();
        drop(routes);
        let now = self.context().host.now();
        Some(deadline.map_or(Duration::ZERO, |deadline| deadline.since(now)))
    }

    /// The session with the creditor is over: what was borrowed over it is lost.
    ///
    /// What was lent to debtors came out of that and is gone from the books. They do not know it yet: their sessions
    /// must end as well, and until each is over ([`on_debtor_down`](Self::on_debtor_down)), nobody may say goodbye to
    /// the creditor or open the next session with it. For either lets the creditor lend again at once what a debtor
    /// here still trusts. Their leases are within this node's own ([`trusted_for`](Self::trusted_for)), so where it
    /// was the lease that ran out, theirs have too.
    #[doc(hidden)]
    pub fn on_creditor_down(&self, peer: PeerId, why: LostReason) {
        let former = self.context().routes().remove(peer);
        if let Some(link) = former {
            // If its lease has run out, that was first. Either way no resource trusts it from here on.
            link.lease.is_good(self.context().host.now());
            link.lease.end();
        }
        self.tell(NodeEvent::CreditorDown(peer, why));
    }

    /// The next session will be with another creditor than the last one, or with another run of it. To be told between
    /// [`on_creditor_down`](Self::on_creditor_down) and [`on_creditor_up`](Self::on_creditor_up); only where the creditor
    /// is a root it makes no difference, because the names of its loans rise from run to run.
    #[doc(hidden)]
    pub fn on_creditor_replaced(&self) {
        self.tell(NodeEvent::CreditorReplaced);
    }

    /// The session with a debtor is over, and its lease with it: its loans are taken back. It looks at the resources that
    /// the debtor had anything of.
    #[doc(hidden)]
    pub fn on_debtor_down(&self, peer: PeerId) {
        self.take_back(peer);
    }

    /// Takes back the loans of a debtor whose session and lease are over. Returns how many resources the debtor had anything of.
    #[doc(hidden)]
    pub fn take_back(&self, peer: PeerId) -> usize {
        self.context().silent.remove(peer);
        self.context().told_capitals.remove(peer);
        let mut count = 0;
        self.each(|table| {
            let shards = 0..table.shards();
            count += shards
                .map(|shard| table.on_debtor_down(shard, peer))
                .sum::<usize>();
        });
        count
    }

    /// A debtor that was silent is heard again. It looks at the resources that the debtor waits for.
    #[doc(hidden)]
    pub fn on_debtor_heard(&self, peer: PeerId) {
        if self.context().silent.remove(peer) {
            self.tell(NodeEvent::DebtorHeard(peer));
        }
    }

    /// A debtor may not hear us: nothing more is lent to it until it is heard again. It looks at the resources that the
    /// debtor waits for.
    #[doc(hidden)]
    pub fn on_debtor_silent(&self, peer: PeerId) {
        if self.context().silent.add(peer) {
            self.tell(NodeEvent::DebtorSilent(peer));
        }
    }
}
