//! The return of unused credit, by the periodic eviction sweep or after a first use.

use std::sync::Arc;

use super::{ClockPrecision, Resource, ResourceState};
use crate::id::PeerId;
use crate::owner::Owner;
use crate::policy::Decision;
use crate::resource::ResourceType;
use crate::runtime::context::eviction::{Age, Occupancy, Use};
use crate::runtime::context::reuse::{FirstUse, FirstUseOutcome};
use crate::runtime::routing::routes::CreditorLink;
use crate::sync::Ordering;

impl<T: ResourceType> Resource<T> {
    /// Restores the state of a resource that is being expanded from its compact form. Its borrowed
    /// credit stays valid until the lease of the session `link` ends.
    pub(in crate::runtime) fn go_on(&self, link: Option<Arc<CreditorLink>>, age: Age, seen: u32) {
        let mut inner = self.lock_expanded();
        inner.link = link;
        inner.age = age;
        inner.seen = seen;
    }

    /// Returns `true` if another thread is processing an input for the resource.
    pub(in crate::runtime) fn is_busy(&self) -> bool {
        self.inner.is_busy()
    }

    /// Inspects the resource for the eviction sweep. This does not count as a use of the resource.
    pub(in crate::runtime) fn visit<R>(
        &self,
        f: impl FnOnce(Occupancy, &mut Age, &Owner<T>) -> R,
    ) -> R {
        let mut inner = self.lock();

        // Keep the fast path closed, so that the next use is detected.
        let was_open = inner.keep_closed();
        let from_cache = inner.cached_acquires != inner.visited_at;
        inner.visited_at = inner.cached_acquires;
        // Relaxed: the `used` flag is only set while the mutex is held.
        let was_used = self.used.swap(false, Ordering::Relaxed) || was_open;

        let is_only_held = !was_used && !inner.slots.is_empty() && inner.compacted().is_some();
        let ResourceState {
            owner, slots, age, ..
        } = &mut *inner;
        let used = if !slots.is_empty() {
            Use::Now
        } else if was_used {
            Use::Lately
        } else {
            Use::No
        };

        let occupancy = Occupancy {
            used,
            from_cache,
            is_only_held,
        };
        f(occupancy, age, owner)
    }

    /// Decides whether the credit for a new local request is cached or returned on release. Returns
    /// `true` if the request is the first one after a prefetch.
    pub(super) fn plan_caching(&self, inner: &mut ResourceState<T>) -> bool {
        let is_prefetched = inner.owner.is_prefetched();
        if is_prefetched {
            inner.owner.end_first_use();
        } else {
            self.note_request(inner);
        }
        inner.age.end_first_use();

        let is_first = inner.has_no_acquires();
        let is_undecided = is_first || self.returns_on_release();
        let mut returns = false;
        if is_prefetched || (is_undecided && inner.owner.may_learn_from_first_use()) {
            match self.context.reuse.on_request(self.kind_id(), &self.key) {
                FirstUse::Cache if is_first => self.begin_first_use(inner),
                FirstUse::Return => returns = is_first,
                FirstUse::Cache | FirstUse::Repeated => {}
            }
        }

        // Relaxed: returning idle credit is always allowed, and never required.
        self.returns_on_release.store(returns, Ordering::Relaxed);
        is_prefetched
    }

    /// Starts tracking whether the resource is used a second time.
    pub(super) fn begin_first_use(&self, inner: &mut ResourceState<T>) {
        inner.owner.begin_first_use();

        if self.context.budget.first_use_time.is_some() {
            inner.age.begin_first_use();
            // The sweep returns credit that is not reused, so it must run soon.
            if self.context.reuse.end_slow_sweeps() {
                self.context.host.rearm();
            }
        }
    }

    /// Counts the want of a relay's debtor as the first or a later use of the resource.
    #[inline(never)]
    pub(super) fn note_want(&self, inner: &mut ResourceState<T>, debtor: PeerId) {
        if inner.owner.may_learn_from_first_use() {
            match self.context.reuse.on_request(self.kind_id(), &self.key) {
                FirstUse::Cache | FirstUse::Return => inner.age.begin_first_use(),
                FirstUse::Repeated => inner.age.end_first_use(),
            }
        } else if !inner.owner.knows(debtor) {
            // One use can take several wants, such as a prefetch and the request that follows it.
            inner.age.end_first_use();
        }
    }

    /// Records that credit is being returned soon after its only use. The next use stays cached.
    pub(in crate::runtime) fn on_first_use_expired(&self) {
        let mut inner = self.lock_expanded();
        inner.age.end_first_use();

        // The credit might have been reused later, so this is no evidence against caching.
        inner.owner.end_first_use();
        self.context.reuse.on_returned(self.kind_id(), &self.key);
    }

    pub(super) fn returns_on_release(&self) -> bool {
        // Relaxed: see `plan_caching`.
        self.returns_on_release.load(Ordering::Relaxed)
    }

    /// Records a local request, which may be the second use of the resource.
    #[inline]
    pub(super) fn note_request(&self, inner: &mut ResourceState<T>) {
        if inner.owner.end_first_use() {
            self.context
                .reuse
                .on_outcome(self.kind_id(), FirstUseOutcome::Reused);
        }
    }

    /// Records a cache hit that ends the first use. Returns `false` if the request follows a prefetch
    /// instead. That request is the first use, which only [`plan_caching`](Self::plan_caching) plans.
    #[cold]
    #[inline(never)]
    pub(super) fn note_second_use(&self, inner: &mut ResourceState<T>) -> bool {
        let is_second = !inner.owner.is_prefetched();
        if is_second {
            self.note_request(inner);
        }
        is_second
    }

    /// Records that the resource's credit is being recalled or evicted.
    pub(super) fn note_unused(&self, inner: &mut ResourceState<T>) {
        if inner.owner.end_first_use() && inner.owner.is_unused() {
            self.context
                .reuse
                .on_outcome(self.kind_id(), FirstUseOutcome::Unused);
        }
    }

    /// Returns the credit of a resource that was used once. The caller does not write the message.
    #[cold]
    pub(super) fn return_after_first_use(&self) {
        let mut transition = self.enter(ClockPrecision::Exact);
        let now = transition.now;
        let inner = &mut *transition.inner;

        // Another request may have used the resource since the release.
        let mut creditor = None;
        if inner.cached_acquires == 0 && inner.slots.is_empty() && inner.owner.is_quiet() {
            creditor = inner.owner.creditor();
            inner.fx.decided(Decision::ReturnedUnasked);
            inner.owner.return_spare(now, &mut inner.fx);
            self.apply(&mut transition);

            // No request is waiting for the return, so the host may send it with later messages.
            transition
                .after
                .flush
                .retain(|peer| Some(*peer) != creditor);
        }
        self.leave(transition);

        if let Some(creditor) = creditor {
            self.context.host.flush_later(creditor);
        }
    }

    /// Asks `debtor` to return its loan if that loan is idle. Without `debtor`, the purpose is to
    /// evict the resource, and the unique `number` selects the debtor. Returns `true` if a recall
    /// was sent.
    pub(in crate::runtime) fn recall_if_idle(&self, debtor: Option<PeerId>, number: u64) -> bool {
        let any_debtor = |owner: &Owner<T>| {
            let index = number.checked_rem(owner.loans().count() as u64)?;
            let (peer, _) = owner.loans().nth(index as usize)?;
            (!owner.is_kept_by_value()).then_some(peer)
        };

        self.input_unused(|inner, _| {
            let peer = debtor.or_else(|| any_debtor(&inner.owner));
            peer.is_some_and(|peer| {
                self.can_receive_recall(peer)
                    && inner.owner.recall_if_idle(peer, number, &mut inner.fx)
            })
        })
    }

    /// Returns `true` if `debtor` may be sent an idle recall. Another debtor's requests must not
    /// fill the send window of a slow debtor.
    pub(super) fn can_receive_recall(&self, debtor: PeerId) -> bool {
        !self.context.unresponsive.has(debtor) && self.context.host.has_room(debtor)
    }

    /// Queues the messages that return unused credit to the creditor. The caller flushes the send
    /// queue once for many resources.
    pub(in crate::runtime) fn return_unused(&self) {
        let mut transition = self.enter(ClockPrecision::Exact);
        let now = transition.now;
        let inner = &mut *transition.inner;

        self.note_unused(inner);
        inner.owner.return_spare(now, &mut inner.fx);
        self.apply(&mut transition);
        transition.after.flush.clear();

        // Relaxed: see `visit`. Returning credit does not count as a use.
        self.used.store(false, Ordering::Relaxed);
        self.leave(transition);
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// Returns `true` if no local request has used the resource yet.
    pub(super) const fn has_no_acquires(&self) -> bool {
        self.asked_acquires == 0 && self.cached_acquires == 0
    }
}
