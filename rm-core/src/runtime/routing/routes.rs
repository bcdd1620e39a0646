//! The routes from a debtor's resources to their roots: the view, and the sessions with its members.
//!
//! Without a view there is one creditor of everything: whoever there is a session with. With one, each resource is
//! borrowed from its root, over the session with that member.
//!
//! # When a view is adopted
//!
//! What was borrowed of a resource whose root changed becomes an *orphan*: it may be used until the deadline that it had,
//! which nothing extends, and is claimed from its new root. So extensions of every session are held back while resources
//! are visited ([`LeaseDeadline::hold`]), and an orphan rests on a `LeaseDeadline` of its own, with the same time.
//!
//! A claim shares the fate of the session it goes over. So the orphans that go from one session to one new root have one
//! `LeaseDeadline`, and that ends with the session of the new root ([`LeaseDeadline::take_along`]).
//!
//! # Expiry
//!
//! The domain's timer watches the deadline of every link. An orphan has no session that could
//! report its expiry, and the task of a session may be waiting for the network at that moment.

use std::sync::{Arc, Weak};

use smallvec::SmallVec;

use super::connect_queue::ConnectQueue;
use super::lease_deadline::{EndedSessions, LeaseDeadline, SessionNumbers};
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::sync::{Mutex, Ordering};
use crate::time::Time;
use crate::view::{RootId, View};

/// What each counts beside its value.
const CLAIM_WEIGHT: u64 = 1 << 10;

/// A resource as its sessions with a creditor see it, whatever its type.
pub(in crate::runtime) trait Connect: Send + Sync {
    /// There is a session with a creditor: perhaps with that of this resource.
    fn connect_over(&self, link: &Arc<CreditorLink>);

    /// Counts the guards that hold what was borrowed or claimed over that session.
    fn holds_over(&self, peer: PeerId) -> u64;
}

/// A session with a creditor, as resources see it; or what an orphan rests on.
#[derive(Debug)]
pub(in crate::runtime) struct CreditorLink {
    pub(in crate::runtime) peer: PeerId,
    /// Which member it is; without a view, nobody in particular.
    pub(in crate::runtime) root: RootId,
    pub(in crate::runtime) lease: Arc<LeaseDeadline>,
    /// The number of that session in the domain.
    pub(in crate::runtime) session: u64,
    /// Resources that are to be connected over it.
    pub(in crate::runtime) connects: ConnectQueue<Weak<dyn Connect>>,
    /// Where somebody was last found to hold what was borrowed over it.
    pub(in crate::runtime) held: HeldResource,
}

/// A claim that is not answered.
#[derive(Debug)]
pub(in crate::runtime) struct OpenClaim {
    link: Arc<CreditorLink>,
    weight: u64,
}

impl OpenClaim {
    /// One over that session, with a value of so many bytes.
    pub(in crate::runtime) fn new(link: Arc<CreditorLink>, value_bytes: usize) -> Self {
        let weight = CLAIM_WEIGHT + value_bytes as u64;
        // Relaxed: a limit that is passed by a few does no harm.
        link.connects.claims.fetch_add(weight, Ordering::Relaxed);
        Self { link, weight }
    }
}

impl Drop for OpenClaim {
    fn drop(&mut self) {
        // Release: see `finish`.
        let claims = &self.link.connects.claims;
        claims.fetch_sub(self.weight, Ordering::Release);
    }
}

/// A resource of which somebody was found to hold what was borrowed over one session.
#[derive(Default)]
pub(in crate::runtime) struct HeldResource(Mutex<Option<Weak<dyn Connect>>>);

impl HeldResource {
    /// Returns whether somebody still does.
    pub(in crate::runtime) fn is_still_so(&self, peer: PeerId) -> bool {
        let resource = self.0.lock().as_ref().and_then(Weak::upgrade);
        resource.is_some_and(|resource| resource.holds_over(peer) > 0)
    }

    pub(in crate::runtime) fn set(&self, found: Option<Weak<dyn Connect>>) {
        *self.0.lock() = found;
    }
}

impl core::fmt::Debug for HeldResource {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("HeldResource").finish_non_exhaustive()
    }
}

/// The sessions of a debtor, and what leads where.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Routes {
    view: Option<Arc<View>>,
    links: SmallVec<[Arc<CreditorLink>; 1]>,
    /// Links whose root left the view, while their resources are told.
    leaving: Vec<Arc<CreditorLink>>,
    /// The links that orphans rest on, by the session they had and their new root.
    orphans: Vec<(u64, RootId, Arc<CreditorLink>)>,
    /// The links whose end has not been reported to the resources.
    watched: Vec<Weak<CreditorLink>>,
    numbers: SessionNumbers,
    /// Resources are being told of the view.
    is_adopting: bool,
}

/// The facts about an adopted view that a resource must know.
#[derive(Debug)]
pub(in crate::runtime) struct Adoption {
    pub(in crate::runtime) view: Arc<View>,
    /// The former view was the one before: a root that is the same was never another in between.
    pub(in crate::runtime) is_next: bool,
}

impl Routes {
    pub(in crate::runtime) fn view(&self) -> Option<&Arc<View>> {
        self.view.as_ref()
    }

    /// Since when this node is sure of the present roots of new resources.
    pub(in crate::runtime) fn epoch(&self) -> u32 {
        self.view.as_ref().map_or(0, |view| view.epoch())
    }

    /// The session over which a resource is borrowed, if there is one.
    pub(in crate::runtime) fn find(
        &self,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Option<&Arc<CreditorLink>> {
        match &self.view {
            None => self.links.first(),
            Some(view) => {
                let root = view.root_id(type_id, key)?;
                self.links.iter().find(|link| link.root == root)
            }
        }
    }

    /// The session with that peer, also while its root leaves.
    pub(in crate::runtime) fn find_peer(&self, peer: PeerId) -> Option<&Arc<CreditorLink>> {
        let all = self.links.iter().chain(&self.leaving);
        all.into_iter().find(|link| link.peer == peer)
    }

    /// All sessions, but for those whose root leaves.
    pub(in crate::runtime) fn links(&self) -> SmallVec<[Arc<CreditorLink>; 1]> {
        self.links.clone()
    }

    /// Returns whether something is still to be claimed of a root that there is no session with yet.
    pub(in crate::runtime) fn lacks_root(&self) -> bool {
        let mut orphans = self.orphans.iter();
        orphans.any(|(_, to, orphan)| {
            // Nothing rests any more on what only this list knows.
            Arc::strong_count(orphan) > 1
                && orphan.lease.why_over().is_none()
                && !self.links.iter().any(|link| link.root == *to)
        })
    }

    /// The peers of all sessions.
    pub(in crate::runtime) fn peers(&self) -> SmallVec<[PeerId; 4]> {
        let all = self.links.iter().chain(&self.leaving);
        all.map(|link| link.peer).collect()
    }

    /// All lease deadlines that anything borrowed may rest on.
    pub(in crate::runtime) fn lease_deadlines(
        &mut self,
    ) -> impl Iterator<Item = &Arc<LeaseDeadline>> {
        self.remove_unused_orphans();
        let orphans = self.orphans.iter().map(|(_, _, link)| link);
        // Until it is told of the view, a resource rests on what it had.
        let all = self.links.iter().chain(&self.leaving);
        all.chain(orphans).map(|link| &link.lease)
    }

    /// Returns the earliest time at which a lease ends, unless the lease is extended first.
    pub(in crate::runtime) fn next_expiry(&mut self) -> Option<Time> {
        self.remove_unused_orphans();
        let links = self.watched.iter().filter_map(Weak::upgrade);
        let deadlines = links.map(|link| link.lease.deadline().unwrap_or(Time::ZERO));
        deadlines.min().filter(|&deadline| deadline < Time::MAX)
    }

    /// Stops watching the leases that have ended by `now`. Returns `true` if there were any, in
    /// which case the caller must notify the resources.
    pub(in crate::runtime) fn take_expired(&mut self, now: Time) -> bool {
        self.remove_unused_orphans();
        let mut has_expired = false;
        self.watched.retain(|link| {
            let is_good = link.upgrade().map(|link| link.lease.is_good(now));
            has_expired |= is_good == Some(false);
            is_good == Some(true)
        });
        has_expired
    }

    /// Removes the orphan links that no resource refers to.
    fn remove_unused_orphans(&mut self) {
        self.orphans
            .retain(|(_, _, link)| Arc::strong_count(link) > 1);
    }

    /// There is a session with that member, or without a view, with the creditor. The caller is to list what is connected over it.
    pub(in crate::runtime) fn add(
        &mut self,
        root: RootId,
        peer: PeerId,
        lease: Arc<LeaseDeadline>,
        ended: &Arc<EndedSessions>,
    ) -> Arc<CreditorLink> {
        let link = self.link(root, peer, lease, ended);
        link.connects.begin_listing();
        if self.is_adopting {
            // What has not heard of the view yet is listed when it has.
            link.connects.begin_listing();
        }
        for (_, to, orphan) in &self.orphans {
            if *to == root {
                link.lease.take_along(&orphan.lease);
            }
        }
        // Word of one that has left may come late: nothing leads there any more.
        if self.view.as_ref().is_none_or(|view| view.has(root)) {
            self.links.push(Arc::clone(&link));
        }
        link
    }

    fn link(
        &mut self,
        root: RootId,
        peer: PeerId,
        lease: Arc<LeaseDeadline>,
        ended: &Arc<EndedSessions>,
    ) -> Arc<CreditorLink> {
        let session = self.numbers.next(&lease);
        lease.tell(Arc::clone(ended), session);
        let link = Arc::new(CreditorLink {
            peer,
            root,
            lease,
            session,
            connects: ConnectQueue::default(),
            held: HeldResource::default(),
        });
        self.watched.retain(|link| link.strong_count() > 0);
        self.watched.push(Arc::downgrade(&link));
        link
    }

    /// Removes the link of a session that has ended. The caller must notify the resources.
    pub(in crate::runtime) fn remove(&mut self, peer: PeerId) -> Option<Arc<CreditorLink>> {
        let place = self.links.iter().position(|link| link.peer == peer)?;
        let link = self.links.remove(place);
        self.watched
            .retain(|watched| watched.as_ptr() != Arc::as_ptr(&link));
        Some(link)
    }

    /// Takes a view, if it is newer. From here until [`adopted`](Self::adopted) nothing is extended.
    pub(in crate::runtime) fn adopt(&mut self, view: &Arc<View>) -> Option<Adoption> {
        let former = self.epoch();
        if view.epoch() <= former {
            return None;
        }
        for link in &self.links {
            link.lease.hold();
        }
        for link in &self.links {
            link.connects.begin_listing();
        }
        self.is_adopting = true;
        let is_next = former != 0 && view.epoch() == former + 1;
        self.view = Some(Arc::clone(view));
        // Those of an earlier view whose root stays are still under way.
        self.remove_unused_orphans();
        let links = core::mem::take(&mut self.links);
        let (links, leaving): (Vec<_>, Vec<_>) =
            links.into_iter().partition(|link| view.has(link.root));
        self.links = links.into();
        self.leaving = leaving;
        let view = Arc::clone(view);
        Some(Adoption { view, is_next })
    }

    /// Returns what an orphan rests on that had `former` and goes to `root`.
    pub(in crate::runtime) fn orphan(
        &mut self,
        former: &CreditorLink,
        root: RootId,
        ended: &Arc<EndedSessions>,
    ) -> Arc<CreditorLink> {
        let key = (former.session, root);
        let known = self
            .orphans
            .iter()
            .find(|(session, to, _)| (*session, *to) == key);
        if let Some((_, _, link)) = known {
            return link.clone();
        }
        let lease = Arc::new(former.lease.frozen());
        let orphan = self.link(former.root, former.peer, lease, ended);
        if let Some(link) = self.links.iter().find(|link| link.root == root) {
            link.lease.take_along(&orphan.lease);
        }
        self.orphans.push((former.session, root, orphan.clone()));
        orphan
    }

    /// All resources have been told of the view. Returns the sessions with those who left it.
    pub(in crate::runtime) fn adopted(&mut self) -> Vec<PeerId> {
        for link in &self.links {
            link.lease.resume();
        }
        self.is_adopting = false;
        self.leaving.drain(..).map(|link| link.peer).collect()
    }
}
