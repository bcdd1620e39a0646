//! A debtor's routes to the roots of its resources. They consist of the cluster view and the
//! sessions with its members.
//!
//! Without a view, all resources have the same creditor, which is the peer of the only session.
//! With a view, each resource is borrowed from its root over the session with that member.
//!
//! # Adopting a view
//!
//! When a resource's root changes, its loan becomes an *orphan* and is claimed from the new root.
//! An orphan stays valid until its existing deadline, which only its new root may extend. Hence
//! lease extensions on all sessions are deferred while the resources are notified of the new view
//! ([`LeaseDeadline::defer_extensions`]), and the orphan gets a separate `LeaseDeadline` with the
//! same time.
//!
//! A claim ends with the session that it was sent over. All loans that move from one session to the
//! same new root therefore share one `LeaseDeadline`, which ends when the new root's session does
//! ([`LeaseDeadline::add_claimed`]). If that session's lease expires, the orphans keep their own
//! deadline, and the next session waits for it ([`LeaseDeadline::claims_valid_until`]).
//!
//! # Expiry
//!
//! The domain's timer watches every lease deadline, for two reasons. A loan whose root has changed
//! has no session that could report its expiry. And a session's task may be blocked on the network
//! when the lease expires.

use std::sync::{Arc, Weak};

use smallvec::SmallVec;

use super::connect_queue::{ConnectQueue, Urgency};
use super::lease_deadline::{EndedSessions, LeaseDeadline, SessionNumbers};
use super::onward::{DebtorScan, OnwardLending};
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::item::OrphanRenewal;
use crate::sync::{Mutex, Ordering};
use crate::time::Time;
use crate::view::{RootId, View};

/// The type-erased interface through which a creditor session accesses a resource.
pub(in crate::runtime) trait Connect: Send + Sync {
    /// Connects the resource over `link`, if that session leads to the resource's creditor.
    fn connect_over(&self, link: &Arc<CreditorLink>);

    /// Counts the guards whose credit was borrowed or claimed over the session with `peer`.
    fn holds_over(&self, peer: PeerId) -> u64;
}

/// A session with a creditor, as seen by resources. A loan whose root has changed gets a separate
/// `CreditorLink` that carries its lease.
pub(in crate::runtime) struct CreditorLink {
    pub(crate) peer: PeerId,
    /// The cluster member at the other end. Without a view, this is a placeholder.
    pub(crate) root: RootId,
    pub(crate) lease: Arc<LeaseDeadline>,
    /// The session's number within the domain.
    pub(crate) session: u64,
    /// The resources waiting to be connected over this session.
    pub(crate) connects: ConnectQueue<Weak<dyn Connect>>,
    /// The resource that was most recently found to hold credit from this session.
    pub(crate) held: HeldResource,
    /// At a relay, the debtors that depend on this lease.
    pub(crate) onward: OnwardLending,
}

impl CreditorLink {
    /// Returns the deadline of the lease, or [`Time::ZERO`] if the lease has ended.
    pub(crate) fn valid_until(&self) -> Time {
        self.lease.deadline().unwrap_or(Time::ZERO)
    }
}

/// A lease whose state a relay applies to its resources.
pub(in crate::runtime) struct LeaseReview {
    pub(crate) link: Arc<CreditorLink>,
    /// The search for the lease's debtors, if the lease is at risk.
    pub(crate) scan: Option<DebtorScan>,
}

/// An unanswered claim.
pub(in crate::runtime) struct OpenClaim {
    link: Arc<CreditorLink>,
    weight: u64,
}

impl OpenClaim {
    /// Registers a claim on `link` that carries a value of `value_bytes` bytes.
    pub(crate) fn new(link: Arc<CreditorLink>, urgency: Urgency, value_bytes: usize) -> Self {
        let weight = urgency.claim_weight() + value_bytes as u64;
        // Relaxed: slightly exceeding the limit is harmless.
        link.connects.claims.fetch_add(weight, Ordering::Relaxed);
        Self { link, weight }
    }
}

impl Drop for OpenClaim {
    fn drop(&mut self) {
        // Release pairs with the acquire load in `ConnectQueue::finish`.
        let claims = &self.link.connects.claims;
        claims.fetch_sub(self.weight, Ordering::Release);
    }
}

/// A cached reference to a resource that had a hold on credit from one session.
#[derive(Default)]
pub(in crate::runtime) struct HeldResource(Mutex<Option<Weak<dyn Connect>>>);

impl HeldResource {
    /// Returns `true` if the cached resource still has a hold on credit from the session with
    /// `peer`.
    pub(crate) fn is_still_held(&self, peer: PeerId) -> bool {
        let resource = self.0.lock().as_ref().and_then(Weak::upgrade);
        resource.is_some_and(|resource| resource.holds_over(peer) > 0)
    }

    pub(crate) fn set(&self, found: Option<Weak<dyn Connect>>) {
        *self.0.lock() = found;
    }
}

/// A debtor's sessions, and the view that maps resources to them.
#[derive(Default)]
pub(in crate::runtime) struct Routes {
    view: Option<Arc<View>>,
    links: SmallVec<[Arc<CreditorLink>; 1]>,
    /// Sessions with roots that have left the view. They are kept until all resources have been
    /// notified of the new view.
    leaving: Vec<Arc<CreditorLink>>,
    /// The `CreditorLink`s of loans whose root has changed.
    orphans: Vec<OrphanGroup>,
    /// The `CreditorLink`s that are watched for lease expiry. Each stays here until the resources
    /// are told that its lease has ended.
    watched: Vec<Weak<CreditorLink>>,
    session_numbers: SessionNumbers,
    /// Whether resources are currently being notified of a new view.
    is_adopting: bool,
    /// At a relay, the latest time until which any debtor's lease may be valid.
    pub(crate) promised: Option<Time>,
    /// The time until which a holder may rely on credit that this node has lost and will not claim.
    pub(crate) unclaimed_until: Option<Time>,
    /// Whether the node has given up all borrowed credit permanently.
    is_closed: bool,
}

/// The loans that one view moves from one session to the same new root. They share a lease.
struct OrphanGroup {
    /// The epoch of that view. The loans that a later view moves may have a later deadline, on
    /// which their holders rely.
    epoch: u32,
    /// The number of the session over which the loans were borrowed.
    former_session: u64,
    new_root: RootId,
    link: Arc<CreditorLink>,
}

/// The information that a resource needs about an adopted view.
#[derive(Debug)]
pub(in crate::runtime) struct Adoption {
    pub(crate) view: Arc<View>,
    /// Whether this view directly follows the previous one. If so, a resource with the same root in
    /// both views cannot have had another root in between.
    pub(crate) is_next: bool,
}

impl Routes {
    pub(crate) fn view(&self) -> Option<&Arc<View>> {
        self.view.as_ref()
    }

    /// Returns the epoch of the current view, or 0 without a view. A newly created resource is
    /// routed according to this epoch.
    pub(crate) fn epoch(&self) -> u32 {
        self.view.as_ref().map_or(0, |view| view.epoch())
    }

    /// Returns the session over which a resource is borrowed, if there is one.
    pub(crate) fn find(&self, type_id: TypeId, key: &ResourceKey) -> Option<&Arc<CreditorLink>> {
        match &self.view {
            None => self.links.first(),
            Some(view) => {
                let root = view.root_id(type_id, key)?;
                self.links.iter().find(|link| link.root == root)
            }
        }
    }

    /// Returns the session with `peer`, even if its root is leaving the view.
    pub(crate) fn find_peer(&self, peer: PeerId) -> Option<&Arc<CreditorLink>> {
        let all = self.links.iter().chain(&self.leaving);
        all.into_iter().find(|link| link.peer == peer)
    }

    /// Returns all sessions except those whose root is leaving the view.
    pub(crate) fn links(&self) -> SmallVec<[Arc<CreditorLink>; 1]> {
        self.links.clone()
    }

    /// Returns `true` if a loan must still be claimed from a new root that this node has no session
    /// with yet.
    pub(crate) fn lacks_root(&self) -> bool {
        let mut orphans = self.orphans.iter();
        orphans.any(|group| {
            // If only the `orphans` list refers to this `CreditorLink`, no resource depends on it.
            Arc::strong_count(&group.link) > 1
                && group.link.lease.why_over().is_none()
                && !self.links.iter().any(|link| link.root == group.new_root)
        })
    }

    /// Returns the time until which a holder may rely on credit that this node will not claim. A
    /// confirmed loan is lost with its session's lease, even if the loan had a later deadline before.
    pub(crate) fn lost_credit_until(&self) -> Option<Time> {
        let sessions = self.links.iter().chain(&self.leaving);
        let of_sessions = sessions.map(|link| link.lease.claims_valid_until()).max();
        self.unclaimed_until.max(of_sessions)
    }

    /// Returns the peers of all sessions.
    pub(crate) fn peers(&self) -> SmallVec<[PeerId; 4]> {
        let all = self.links.iter().chain(&self.leaving);
        all.map(|link| link.peer).collect()
    }

    /// Ends all current and future leases.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.leases().for_each(|link| link.lease.end());
    }

    /// Returns the links of all leases that borrowed credit may depend on.
    pub(crate) fn leases(&mut self) -> impl Iterator<Item = &Arc<CreditorLink>> + Clone {
        self.remove_unused_orphans();
        let orphans = self.orphans.iter().map(|group| &group.link);

        // A resource keeps using its old session until it is notified of the new view.
        let all = self.links.iter().chain(&self.leaving);
        all.chain(orphans)
    }

    /// Returns the earliest time at which a lease ends, unless the lease is extended first.
    pub(crate) fn next_expiry(&mut self) -> Option<Time> {
        self.remove_unused_orphans();

        // A lease that has already ended is due immediately, because its resources have yet to be
        // notified.
        let links = self.watched.iter().filter_map(Weak::upgrade);
        let deadlines = links.map(|link| link.valid_until());
        deadlines.min().filter(|&deadline| deadline < Time::MAX)
    }

    /// Stops watching the leases that have ended by `now`. Returns `true` if there were any, in
    /// which case the caller must notify the resources.
    pub(crate) fn take_expired(&mut self, now: Time) -> bool {
        self.remove_unused_orphans();

        let mut has_expired = false;
        self.watched.retain(|link| {
            let is_good = link.upgrade().map(|link| link.lease.is_good(now));
            has_expired |= is_good == Some(false);
            is_good == Some(true)
        });
        has_expired
    }

    /// Removes the unused entries from `orphans`, the list of links for loans whose root has
    /// changed.
    fn remove_unused_orphans(&mut self) {
        self.orphans
            .retain(|group| Arc::strong_count(&group.link) > 1);
    }

    /// Adds a session with a member, or with the only creditor if there is no view. The caller must
    /// then queue the resources to connect over it.
    pub(crate) fn add(
        &mut self,
        root: RootId,
        peer: PeerId,
        lease: Arc<LeaseDeadline>,
        ended: &Arc<EndedSessions>,
    ) -> Arc<CreditorLink> {
        let link = self.new_link(root, peer, lease, ended);

        // A relay must not lend credit whose lease ends before a lease that the relay has granted.
        let ends_too_early = link.lease.deadline() < self.promised;
        link.onward.set_withheld(ends_too_early);

        // The claims must not be reported as complete until the caller has queued all resources.
        link.connects.begin_listing();
        if self.is_adopting {
            // Resources that have not seen the view yet are queued when they are notified of it.
            link.connects.begin_listing();
        }

        // These loans will be claimed over the new session, so they must end with it.
        for group in &self.orphans {
            if group.new_root == root {
                link.lease.add_claimed(&group.link.lease);
            }
        }

        // A session may be reported after its peer has left the view. In that case, nothing is
        // routed to the session.
        if self.view.as_ref().is_none_or(|view| view.has(root)) {
            self.links.push(Arc::clone(&link));
        }
        link
    }

    /// Creates a link with a new session number, and starts to watch its lease for expiry.
    fn new_link(
        &mut self,
        root: RootId,
        peer: PeerId,
        lease: Arc<LeaseDeadline>,
        ended: &Arc<EndedSessions>,
    ) -> Arc<CreditorLink> {
        let session = self.session_numbers.next(&lease);
        lease.report_end_to(Arc::clone(ended), session);

        // A final close tells the cluster that this process will never claim a loan again, so no
        // later lease may be valid.
        if self.is_closed {
            lease.end();
        }

        let link = Arc::new(CreditorLink {
            peer,
            root,
            lease,
            session,
            connects: ConnectQueue::default(),
            held: HeldResource::default(),
            onward: OnwardLending::default(),
        });

        // Without the timer, an orphaned loan would expire without waking its holders.
        self.watched.retain(|link| link.strong_count() > 0);
        self.watched.push(Arc::downgrade(&link));
        link
    }

    /// Removes the link of a session that has ended. The caller must notify the resources.
    pub(crate) fn remove(&mut self, peer: PeerId) -> Option<Arc<CreditorLink>> {
        let index = self.links.iter().position(|link| link.peer == peer)?;
        self.unclaimed_until = self.lost_credit_until();
        let link = self.links.remove(index);

        self.watched
            .retain(|watched| watched.as_ptr() != Arc::as_ptr(&link));
        Some(link)
    }

    /// Starts adopting a view, if it is newer. Lease extensions are deferred until
    /// [`adopted`](Self::adopted) is called.
    pub(crate) fn adopt(&mut self, view: &Arc<View>) -> Option<Adoption> {
        let former_epoch = self.epoch();
        if view.epoch() <= former_epoch {
            return None;
        }

        // Until a resource has seen the view, its loan uses the former root's lease. Extending that
        // lease would extend a loan that has moved to another root.
        for link in &self.links {
            link.lease.defer_extensions();
        }

        // The view may add claims to any session, so none may report its claims as complete yet.
        for link in &self.links {
            link.connects.begin_listing();
        }
        self.is_adopting = true;

        let is_next = former_epoch != 0 && view.epoch() == former_epoch + 1;
        self.view = Some(Arc::clone(view));

        // Remove only the unused entries of `orphans`. A loan that moved to a new root in an
        // earlier view may still need its entry, if its root has not changed again.
        self.remove_unused_orphans();

        let links = core::mem::take(&mut self.links);
        let (staying, leaving): (Vec<_>, Vec<_>) =
            links.into_iter().partition(|link| view.has(link.root));
        self.links = staying.into();
        self.leaving = leaving;

        let view = Arc::clone(view);
        Some(Adoption { view, is_next })
    }

    /// Returns the `CreditorLink`, and thus the lease, for a loan that was borrowed over the
    /// session `former` and is moving to `root`.
    pub(crate) fn orphan(
        &mut self,
        former: &CreditorLink,
        root: RootId,
        ended: &Arc<EndedSessions>,
    ) -> Arc<CreditorLink> {
        let epoch = self.epoch();
        let is_same = |group: &&OrphanGroup| {
            group.epoch == epoch && group.former_session == former.session && group.new_root == root
        };
        if let Some(group) = self.orphans.iter().find(is_same) {
            // The additional loan may have debtors that a relay's last scan did not find.
            group.link.onward.forget_debtors();
            return group.link.clone();
        }

        // The former root's renewals no longer cover the loan.
        let lease = Arc::new(former.lease.frozen());
        let orphan = self.new_link(former.root, former.peer, lease, ended);

        // If there is no session with the new root yet, `add` does this later.
        if let Some(link) = self.links.iter().find(|link| link.root == root) {
            link.lease.add_claimed(&orphan.lease);
        }

        self.orphans.push(OrphanGroup {
            epoch,
            former_session: former.session,
            new_root: root,
            link: orphan.clone(),
        });
        orphan
    }

    /// Returns the leases of the orphans that are claimed over `link` and are valid at `now`.
    pub(crate) fn claimed_over(
        &self,
        now: Time,
        link: &CreditorLink,
    ) -> impl Iterator<Item = &LeaseDeadline> {
        let groups = self.orphans.iter();
        let claimed = groups.filter(|group| group.new_root == link.root);
        let leases = claimed.map(|group| &*group.link.lease);
        leases.filter(move |lease| lease.is_good(now))
    }

    /// Applies the answer of the new root `peer` to a renewal of orphans.
    pub(crate) fn renew_orphans(&self, now: Time, peer: PeerId, answer: OrphanRenewal) {
        // The answer does not cover the loans that another view moves.
        if answer.epoch == self.epoch()
            && !self.is_adopting
            && let Some(link) = self.find_peer(peer)
            && let Some(limit) = link.lease.deadline()
        {
            // The root may have confirmed a loan already, and reclaims that loan with the session.
            for lease in self.claimed_over(now, link) {
                let _ = lease.extend(answer.deadline.min(limit));
            }
        }
    }

    /// Finishes adopting a view after all resources have been notified. Returns the peers that have
    /// left the view.
    pub(crate) fn adopted(&mut self) -> Vec<PeerId> {
        for link in &self.links {
            link.lease.resume_extensions();
        }

        self.is_adopting = false;
        self.unclaimed_until = self.lost_credit_until();
        self.leaving.drain(..).map(|link| link.peer).collect()
    }
}
