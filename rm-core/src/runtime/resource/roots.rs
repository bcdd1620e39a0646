//! Management of a resource's connection to its root. The connection changes when sessions start or
//! end, and when a view moves the resource to another root.
//!
//! **Which lease applies.** The lease of `link` limits the use of borrowed credit. A loan is an
//! *orphan* from the time its root changes until the new root confirms it. Meanwhile, `link` has a
//! deadline that only the new root extends, and `next_link` is the session over which the loan was
//! claimed. Once the claim is confirmed or the orphan is lost, `next_link` replaces `link`.

mod permission;

use std::sync::Arc;

use super::transition::Transition;
use super::{ClockPrecision, Resource, ResourceState};
use crate::credit::Credit as _;
use crate::error::LostReason;
use crate::id::{PeerId, ResourceKey};
use crate::owner::Owner;
use crate::owner::effect::{Effect, Effects};
use crate::resource::{Lending, ResourceType};
use crate::runtime::context::DomainContext;
use crate::runtime::routing::connect_queue::Urgency;
use crate::runtime::routing::routes::{Adoption, Connect, CreditorLink, OpenClaim};
use crate::sync::Ordering;
use crate::time::Time;

impl<T: ResourceType> Resource<T> {
    /// Connects a new resource to its root, according to the current view and sessions.
    pub(in crate::runtime) fn on_new(&self) {
        let routes = self.context.routes();
        let link = routes.find(self.kind_id(), &self.key).cloned();
        let seen = routes.epoch();
        drop(routes);
        self.input(|inner, now| {
            inner.seen = seen;
            if let Some(link) = link.filter(|_| !inner.owner.is_root()) {
                inner.connect(now, link);
            }
        });
    }

    /// Queues the resource to be connected over a new creditor session, unless it is already
    /// connected.
    pub(super) fn enqueue(&self, link: &CreditorLink) {
        // A compacted resource is already connected to a session.
        if !self.is_awake() {
            return;
        }

        let urgency = self.locked(|inner| inner.is_disconnected().then(|| inner.urgency()));
        if let Some(urgency) = urgency {
            link.connects.add(self.own.clone(), urgency);
        }
    }

    /// If the resource's lease has ended, marks its holds as lost and wakes the tasks that are
    /// watching them.
    pub(super) fn check_lease(&self) {
        // A compacted resource has no watchers to wake, and detects the end of its lease when it is
        // next used.
        if self.is_awake() {
            // An empty closure is enough, because processing any input starts by checking the
            // lease.
            self.input_unused(|_, _| {});
        }
    }

    /// Locks the resource for a request. If the resource is still queued for a new creditor
    /// session, connects it to that session first.
    pub(super) fn enter_to_ask(&self) -> Transition<'_, T> {
        self.ready_to_ask(self.enter(ClockPrecision::Exact))
    }

    /// Like `enter_to_ask`, for a caller that already holds the lock.
    pub(super) fn ready_to_ask<'a>(
        &'a self,
        mut transition: Transition<'a, T>,
    ) -> Transition<'a, T> {
        if transition.inner.is_disconnected() {
            let now = transition.now;
            transition.inner.connect_if_disconnected(self, now, None);
            self.apply(&mut transition);
        }
        transition
    }

    /// Applies a newly adopted view to this resource.
    pub(super) fn adopt(&self, adoption: &Adoption) {
        let view = &adoption.view;
        let root = view.root_id(self.kind_id(), &self.key);

        self.input(|inner, now| {
            if inner.owner.is_root() || inner.seen >= view.epoch() {
                return;
            }
            inner.seen = view.epoch();

            let former = inner.next_link.as_ref().or(inner.link.as_ref());
            let former_root = former.map(|link| link.root);

            // After a change of root, a loan refers to its previous root until it is claimed. That
            // member may have become the root again in this view.
            let has_same_root =
                former_root.is_some() && former_root == root && !inner.is_disconnected();
            // If a view was skipped, the resource may have moved to another root and back.
            if adoption.is_next && has_same_root {
                inner.owner.on_view(view.epoch());
                return;
            }

            inner.owner.on_root_moved(now, &mut inner.fx);
            inner.next_link = None;

            // An orphaned loan keeps its last deadline, because its former root no longer renews
            // it.
            let mut routes = self.context.routes();
            let orphan = inner.link.take().filter(|_| inner.owner.is_orphan());
            inner.link = orphan.map(|former| {
                let root = root.unwrap_or_default();
                routes.orphan(&former, root, &self.context.ended)
            });

            // Without a session to the new root, `enqueue` adds the resource once there is one.
            if let Some(link) = routes.find(self.kind_id(), &self.key) {
                link.connects.add(self.own.clone(), inner.urgency());
            }
        });
    }

    /// Calls `f` with the resource's state machine and carries out the actions that it requests.
    /// Used on a node that lends the resource as its root.
    pub(in crate::runtime) fn lend<R>(
        &self,
        f: impl FnOnce(&mut Owner<T>, Time, &mut Effects<T>) -> R,
    ) -> R {
        self.input(|inner, now| f(&mut inner.owner, now, &mut inner.fx))
    }
}

impl<T: ResourceType> Connect for Resource<T> {
    fn connect_over(&self, link: &Arc<CreditorLink>) {
        self.input(|inner, now| inner.connect_if_disconnected(self, now, Some(link.peer)));
    }

    fn holds_over(&self, peer: PeerId) -> u64 {
        if let Some(is_held) = self.read_compact(|compact| compact.is_held_over(peer)) {
            return is_held.into();
        }

        self.locked(|inner| {
            let is_affected = inner.ends_with(self, |link| link.peer == peer);
            let holds = is_affected.then(|| inner.holders(&self.fast_path));
            holds.unwrap_or(0)
        })
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// Returns `true` if the resource has no session with its root.
    pub(super) fn is_disconnected(&self) -> bool {
        !self.owner.is_root() && self.owner.creditor().is_none()
    }

    /// Returns `true` if the loan ends with a link for which `is_it` returns `true`.
    pub(super) fn ends_with(
        &self,
        resource: &Resource<T>,
        is_it: impl Fn(&Arc<CreditorLink>) -> bool,
    ) -> bool {
        if self.links().any(&is_it) {
            return true;
        }

        // An orphan ends with its new root's session, even if its claim is still queued.
        self.owner.is_orphan() && {
            let routes = resource.context.routes();
            (routes.find(resource.kind_id(), &resource.key)).is_some_and(is_it)
        }
    }

    /// Returns how urgently the resource must be connected. The fast path must be closed.
    fn urgency(&self) -> Urgency {
        if self.owner.holds().next().is_some() || self.owner.waiting().next().is_some() {
            Urgency::Used
        } else if self.owner.loans().next().is_some() {
            Urgency::Lent
        } else {
            Urgency::Idle
        }
    }

    /// Connects the resource if it is unconnected and a session with its root exists. If `over` is
    /// given, only that session is used.
    pub(super) fn connect_if_disconnected(
        &mut self,
        resource: &Resource<T>,
        now: Time,
        over: Option<PeerId>,
    ) {
        if !self.is_disconnected() {
            return;
        }

        let routes = resource.context.routes();
        let link = routes.find(resource.kind_id(), &resource.key);
        let link = link.filter(|link| over.is_none_or(|peer| peer == link.peer));

        // If the resource has not seen the current view yet, do not connect it now. It is connected
        // when the view is applied to it.
        let is_late = self.seen != routes.epoch();
        let link = link.filter(|_| !is_late).cloned();
        drop(routes);

        if let Some(link) = link {
            self.connect(now, link);
        }
    }

    /// Connects the resource to its root. Claims any loan from a previous root, and requests credit
    /// for the resource's waiters.
    fn connect(&mut self, now: Time, link: Arc<CreditorLink>) {
        let since = self.seen;
        self.owner
            .on_creditor_up(now, link.peer, since, &mut self.fx);

        if self.owner.has_claim() {
            let value_len = self.owner.value().map_or(0, |value| value.bytes.len());
            let claim = OpenClaim::new(Arc::clone(&link), self.urgency(), value_len);
            self.open_claim = Some(Box::new(claim));
        }

        // The new session's lease does not cover an orphaned loan until the root has confirmed it.
        if self.owner.is_orphan() {
            self.next_link = Some(link);
        } else {
            self.link = Some(link);
        }
    }

    /// Switches to the session with the new root, once the resource is no longer waiting for that
    /// root to confirm its claimed loan.
    pub(super) fn settle_link(&mut self, now: Time) {
        if let Some(next) = self.next_link.take_if(|_| !self.owner.is_orphan()) {
            // This resource's debtors now depend on the new lease, so the lease's list of debtors
            // is incomplete.
            next.onward.forget_debtors();
            self.link = Some(next);
            self.check_withheld(now);
        }

        if self.open_claim.is_some() && (self.is_disconnected() || !self.owner.has_claim()) {
            self.open_claim = None;
        }
    }

    /// Gives up the borrowed credit because the lease that covered it has ended.
    pub(super) fn lose_lease(&mut self, now: Time, why: LostReason) {
        if !self.owner.is_orphan() {
            return self.lose_creditor(now, why);
        }

        // Keep the session with the new root, which will still answer any claim that is in flight
        // for this loan.
        self.owner.on_orphan_lost(now, why, &mut self.fx);
        self.link = None;
        self.fx.push(Effect::Leaving);
    }

    /// Handles the end of the creditor session. If the session's lease has expired, an orphaned
    /// loan stays valid until its own deadline, on which its holders rely.
    pub(super) fn on_session_over(&mut self, now: Time, why: LostReason) {
        let has_expired =
            |link: &mut Arc<CreditorLink>| link.lease.why_over() == Some(LostReason::LeaseExpired);

        if self.next_link.take_if(has_expired).is_some() {
            self.owner.on_root_moved(now, &mut self.fx);
        } else {
            self.lose_creditor(now, why);
        }
    }

    /// Gives up the credit that was borrowed or claimed over the creditor session. No message is
    /// sent.
    pub(super) fn lose_creditor(&mut self, now: Time, why: LostReason) {
        let had_credit = !self.owner.borrowed().is_empty();
        self.owner.on_creditor_down(now, why, &mut self.fx);

        self.next_link = None;
        self.link = None;

        // The node is notified whenever cached credit leaves, even if it is lost and not returned.
        if had_credit && self.owner.borrowed().is_empty() {
            self.fx.push(Effect::Leaving);
        }
    }

    /// Suspends or resumes lending at a root, depending on whether its cluster membership is known
    /// to be valid and whether the host permits it. At a relay, lending depends on the relay's
    /// lease instead.
    pub(super) fn check_may_lend(&mut self, context: &DomainContext, key: &ResourceKey, now: Time) {
        if !self.owner.is_root() {
            return self.check_withheld(now);
        }

        // The host must record the name of a protected value before any of its credit is lent.
        let is_name_recorded = || {
            let (type_id, _) = T::identity(self.owner.capital());
            context.host.record_name(type_id, key)
        };
        // Each epoch has only one supply of consumable credit, which a predecessor may have used.
        let may_lend = !context.is_suspended(now)
            && (!T::PROTECTS_VALUE || is_name_recorded())
            && (T::LENDING == Lending::Loaned || context.host.owns_epoch());

        if may_lend && self.owner.is_suspended() {
            self.owner.resume(now, &mut self.fx);
        } else if !may_lend {
            // Release pairs with the swap in `set_good_until`, which resumes all resources. Set the
            // flag again for a suspended resource, because that resumption may have come too late.
            context.has_suspended.store(true, Ordering::Release);
            self.owner.suspend();
        }
    }
}
