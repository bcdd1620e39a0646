//! Reconnection of resources after a new session with a creditor is established.
//!
//! Once it is connected, a resource claims what it borrowed of a former root, and asks for what is waited for there: a message
//! or more of each of perhaps very many resources. So they are connected in [batches](super::batches), those first that
//! somebody uses.
//!
//! **Order.** Until it is connected, a resource knows no creditor and says nothing. Whoever asks for something there connects
//! it first: so no request overtakes the claim of its resource, nor waits for all others.
//!
//! **When all claims are answered**, the creditor is told ([`Host::on_claims_said`](crate::runtime::Host::on_claims_said)). It may then give
//! to others what it thought to be lent, so that word must not come early. The queue counts who still lists resources for it: the
//! session when it begins, and each view while it is adopted. An answer is waited for since it may be that a claim is to be made
//! again: of an older view than the creditor's.
//!
//! **Bounds.** None is connected while the session has no room for many more messages, or while too many claims wait for their
//! answers. The latter bounds what a root has to say when it begins to answer: no more than what it was asked.

use std::sync::Arc;

use super::Domain;
use super::batches::{BatchJob, BatchProgress};
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::runtime::routing::lease_deadline::LeaseDeadline;
use crate::runtime::routing::node_event::NodeEvent;
use crate::runtime::routing::routes::CreditorLink;
use crate::time::Time;
use crate::view::{RootId, View};

/// The job that works off the queue of one session.
struct ConnectAll(Arc<CreditorLink>);

impl BatchJob for ConnectAll {
    fn next_batch(&self, domain: &Domain) -> BatchProgress {
        let Self(link) = self;
        let host = &domain.context().host;
        for _ in 0..domain.context().batch {
            // Where it is over, there is nothing to be said, and the queue is soon empty.
            let is_over = || link.lease.why_over().is_some();
            let has_room = link.connects.has_room() && host.has_room(link.peer);
            if !has_room && !is_over() {
                break;
            }
            match link.connects.next() {
                Some(resource) => resource
                    .upgrade()
                    .iter()
                    .for_each(|resource| resource.connect_over(link)),
                None => break,
            }
        }
        let is_over = link.lease.why_over().is_some();
        let Some(claimed) = link.connects.finish(is_over) else {
            return BatchProgress::More;
        };
        // Without a view nobody waits for that.
        if let Some(epoch) = claimed.filter(|&epoch| epoch > 0 && !is_over) {
            host.on_claims_said(link.peer, epoch);
            host.flush(link.peer);
        }
        BatchProgress::Done
    }
}

impl Domain {
    /// There is a session with the creditor, and its lease has been acknowledged.
    #[doc(hidden)]
    pub fn on_creditor_up(&self, peer: PeerId, lease: Arc<LeaseDeadline>) {
        self.on_root_up(RootId::default(), peer, lease);
    }

    /// There is a session with that member, and its lease has been acknowledged: what it is the root of is claimed
    /// and asked for over it.
    #[doc(hidden)]
    pub fn on_root_up(&self, root: RootId, peer: PeerId, lease: Arc<LeaseDeadline>) {
        let link = {
            let mut routes = self.context().routes();
            routes.add(root, peer, lease, &self.context().ended)
        };
        // The timer watches the new lease. Its orphans will not expire any earlier.
        self.context().host.rearm();
        self.tell(NodeEvent::CreditorUp(&link));
        self.connect_all(&link);
    }

    /// Returns the session over which a resource is borrowed.
    #[doc(hidden)]
    #[must_use]
    pub fn creditor_of(&self, type_id: TypeId, key: &ResourceKey) -> Option<PeerId> {
        let routes = self.context().routes();
        routes.find(type_id, key).map(|link| link.peer)
    }

    /// Notifies the resources if a lease has ended by `now`.
    pub(super) fn expire_leases(&self, now: Time) {
        let has_expired = self.context().routes().take_expired(now);
        if has_expired {
            self.tell(NodeEvent::LeaseEnded);
        }
    }

    /// A view of the cluster: each resource is borrowed from its root in it. What was borrowed from another becomes an
    /// orphan, and is claimed. An older view, or the same, changes nothing. Returns whether it was newer, and then the
    /// sessions with those who are no members any more: nothing rests on them from here on.
    ///
    /// To be called by one task at a time.
    #[doc(hidden)]
    pub fn adopt(&self, view: &Arc<View>) -> Option<Vec<PeerId>> {
        let adoption = self.context().routes().adopt(view)?;
        self.tell(NodeEvent::Adopted(&adoption));
        let (left, links) = {
            let mut routes = self.context().routes();
            (routes.adopted(), routes.links())
        };
        links.iter().for_each(|link| self.connect_all(link));
        Some(left)
    }

    /// Returns whether a creditor is still to be told what is claimed of it, and that this is all.
    #[doc(hidden)]
    #[must_use]
    pub fn is_claiming(&self) -> bool {
        let routes = self.context().routes();
        let (lacks_root, links) = (routes.lacks_root(), routes.links());
        drop(routes);
        lacks_root || links.iter().any(|link| link.connects.is_busy())
    }

    /// Connects what is queued for that session. Whoever calls has listed all resources, and had said that it
    /// [begins](crate::runtime::routing::connect_queue::ConnectQueue::begin_listing).
    pub(super) fn connect_all(&self, link: &Arc<CreditorLink>) {
        // A view that is adopted from here on begins to list before any resource goes by it.
        let epoch = self.context().routes().epoch();
        link.connects.end_listing(epoch);
        if link.connects.begin() {
            self.run_job(Arc::new(ConnectAll(Arc::clone(link))));
        }
    }
}
