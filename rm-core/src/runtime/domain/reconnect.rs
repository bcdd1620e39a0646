//! Reconnection of resources after a new session with a creditor is established.
//!
//! Connecting a resource to a session means claiming the credit that it borrowed from a previous
//! root, and requesting the credit that its waiters need. That takes at least one message per
//! resource, and there may be very many. Resources are therefore connected in
//! [batches](super::batches), starting with those in use.
//!
//! **Ordering.** A resource that has not been connected to the new session has no creditor and
//! sends no messages. A request for such a resource connects it first. As a result, a request never
//! overtakes its resource's claim and never waits for all other resources to be connected. A grant
//! that the root would repeat also connects its resource.
//!
//! **Completion.** Once all claims have been answered, this node notifies the creditor
//! ([`Host::on_claims_said`](crate::runtime::Host::on_claims_said)). The creditor may then lend out
//! credit that it had assumed to be on loan, so the notification must not be sent early. It
//! therefore waits for all table scans that may still find resources to connect. One scan runs when
//! the session starts, and one for each new view. The notification also waits for the answers,
//! because a claim must be repeated if the creditor has a newer view. This node omits the
//! notification while a holder may rely on credit that the node has lost, so that the creditor
//! waits for the leases to expire. That happens after a relay's nonempty claim was refused, and
//! after a session's lease has expired before the deadline of a loan that was claimed over it.
//!
//! **Backpressure.** This node stops sending claims while the session's send queue is nearly full
//! or too many claims are unanswered. A root answers only the claims it has received, so the second
//! limit bounds how much the root must send once it starts answering.

use core::time::Duration;
use std::sync::Arc;

use super::batches::BatchProgress;
use super::{Domain, Driver};
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::item::OrphanRenewal;
use crate::lease::LeaseTerms;
use crate::runtime::routing::lease_deadline::LeaseDeadline;
use crate::runtime::routing::node_event::NodeEvent;
use crate::runtime::routing::routes::CreditorLink;
use crate::sync::Mutex;
use crate::time::Time;
use crate::view::{RootId, View};

/// The remaining time of an orphaned loan, divided by the pause between two requests to renew it.
const RENEWAL_DIVISOR: u32 = 12;

/// The number of claims that the first such request must not wait behind.
const BACKLOG_MIN: usize = 1_024;

/// The batch job that sends the claims and requests of the resources queued for one session.
struct ConnectAll {
    link: Arc<CreditorLink>,
    /// When the job started, or last asked for a renewal of the orphaned loans.
    asked_at: Mutex<Time>,
}

impl ConnectAll {
    /// Renews the orphaned loans after a part of their remaining time, so a fast handover needs no
    /// renewal.
    fn renew_if_due(&self, domain: &Domain) {
        let now = Driver::of(domain).host().now();
        let waited = now.since(*self.asked_at.lock());
        let remaining = self.remaining(domain, now);
        if remaining.is_some_and(|remaining| waited >= remaining / RENEWAL_DIVISOR) {
            self.renew(domain, now);
        }
    }

    /// Returns the time until the first orphaned loan expires.
    fn remaining(&self, domain: &Domain, now: Time) -> Option<Duration> {
        let routes = domain.context().routes();
        let leases = routes.claimed_over(now, &self.link);
        let earliest = leases.filter_map(LeaseDeadline::deadline).min();
        earliest.map(|deadline| deadline.since(now))
    }

    fn renew(&self, domain: &Domain, now: Time) {
        let Some(view) = domain.view() else {
            return;
        };
        let request = OrphanRenewal {
            epoch: view.epoch(),
            deadline: now.after(LeaseTerms::local_validity(view.lease().length())),
        };

        *self.asked_at.lock() = now;
        domain.context().host.renew_orphans(self.link.peer, request);
    }

    fn next_batch(&self, domain: &Domain) -> BatchProgress {
        let link = &self.link;
        let host = &domain.context().host;
        connect_batch(domain, link);

        let is_over = link.lease.why_over().is_some();
        let Some(claimed_epoch) = link.connects.finish(is_over) else {
            self.renew_if_due(domain);
            return BatchProgress::More;
        };

        // Without a cluster view, no creditor waits to be told that all claims are complete. The
        // notification also frees lost credit, on which a holder may still rely.
        if let Some(epoch) = claimed_epoch.filter(|&epoch| epoch > 0 && !is_over)
            && !domain.may_have_lent_unclaimed()
        {
            host.on_claims_said(link.peer, epoch);
            host.flush(link.peer);
        }
        BatchProgress::Done
    }
}

/// Connects up to one batch of the resources that are queued for `link`. Stops early under
/// backpressure.
fn connect_batch(domain: &Domain, link: &Arc<CreditorLink>) {
    let host = &domain.context().host;
    for _ in 0..domain.context().batch {
        // If the session has ended, no messages are sent, so the queue empties quickly.
        let is_over = || link.lease.why_over().is_some();
        let has_room = link.connects.has_room() && host.has_room(link.peer);
        if !has_room && !is_over() {
            break;
        }

        let Some(queued) = link.connects.next() else {
            break;
        };
        if let Some(resource) = queued.upgrade() {
            resource.connect_over(link);
        }
    }
}

impl Domain {
    /// Notifies the resources if a lease has ended by `now`.
    pub(super) fn expire_leases(&self, now: Time) {
        let has_expired = self.context().routes().take_expired(now);
        if has_expired {
            self.broadcast(NodeEvent::LeaseEnded);
        }
    }

    /// Connects the resources queued for a session. The caller must have called
    /// [`begin_listing`](crate::runtime::routing::connect_queue::ConnectQueue::begin_listing) and
    /// then queued all resources.
    pub(super) fn connect_all(&self, link: &Arc<CreditorLink>) {
        // It is safe to report this epoch. If a newer view arrives after this point, another table
        // scan starts before any resource uses that view.
        let epoch = self.context().routes().epoch();
        link.connects.end_listing(epoch);

        if link.connects.begin() {
            let now = Driver::of(self).host().recent();
            let job = ConnectAll {
                link: Arc::clone(link),
                asked_at: Mutex::new(now),
            };
            if link.connects.queued() >= BACKLOG_MIN && job.remaining(self, now).is_some() {
                job.renew(self, now);
            }
            self.run_job(Box::new(move |domain| job.next_batch(domain)));
        }
    }
}

impl Driver<'_> {
    /// Reports that a session with the creditor is established and its lease has been acknowledged.
    pub fn on_creditor_up(self, peer: PeerId, lease: Arc<LeaseDeadline>) {
        self.on_root_up(RootId::default(), peer, lease);
    }

    /// Reports that a session with a cluster member is established and its lease has been
    /// acknowledged. Resources that have this member as their root send their claims and requests
    /// over this session.
    pub fn on_root_up(self, root: RootId, peer: PeerId, lease: Arc<LeaseDeadline>) {
        let link = {
            let mut routes = self.context().routes();
            routes.add(root, peer, lease, &self.context().ended)
        };

        // Rearm the timer for the new lease. The same timer suffices if this session's loans later
        // move to another root, because they cannot expire before the lease does.
        self.context().host.rearm();

        self.broadcast(NodeEvent::CreditorUp(&link));
        self.connect_all(&link);
    }

    /// Returns the peer from which a resource is borrowed, if there is a session with it.
    #[must_use]
    pub fn creditor_of(self, type_id: TypeId, key: &ResourceKey) -> Option<PeerId> {
        let routes = self.context().routes();
        routes.find(type_id, key).map(|link| link.peer)
    }

    /// Handles the answer to a request from [`Host::renew_orphans`](crate::runtime::Host).
    pub fn on_orphans_renewed(self, peer: PeerId, answer: OrphanRenewal) {
        let now = self.host().now();
        self.context().routes().renew_orphans(now, peer, answer);
    }

    /// Adopts a cluster view, so that each resource is borrowed from its root in that view. If an
    /// existing loan came from a different root, this node asks the new root to take it over.
    ///
    /// Returns `None` and changes nothing unless the view is newer than the current one. Otherwise
    /// returns the sessions with peers that are no longer members. No credit depends on those
    /// sessions any more.
    ///
    /// Only one task may call this at a time.
    pub fn adopt(self, view: &Arc<View>) -> Option<Vec<PeerId>> {
        // Lease extensions are deferred until `adopted`. Otherwise a loan whose root has changed
        // could be extended by its previous root.
        let adoption = self.context().routes().adopt(view)?;
        self.broadcast(NodeEvent::Adopted(&adoption));

        let mut routes = self.context().routes();
        let departed = routes.adopted();
        let links = routes.links();
        drop(routes);

        links.iter().for_each(|link| self.connect_all(link));
        Some(departed)
    }

    /// Returns `true` if this node has not finished sending its claims to some creditor, including
    /// the final notification that all claims are complete.
    #[must_use]
    pub fn is_claiming(self) -> bool {
        let routes = self.context().routes();
        let lacks_root = routes.lacks_root();
        let links = routes.links();
        drop(routes);

        lacks_root || links.iter().any(|link| link.connects.is_busy())
    }
}
