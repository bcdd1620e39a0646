//! Connects the root of a semaphore to the domain's [`Limits`](crate::semaphore_limits::Limits).

use crate::credit::Credit as _;
use crate::id::{Order, PeerId};
use crate::resource::ResourceType;
use crate::runtime::resource::{Resource, ResourceState};
use crate::semaphore_limits::{CloseRequest, IdleRecall, Permission, Verdict};
use crate::time::Time;

/// Distinguishes these recalls from those of a table near its capacity.
const RECALL_NUMBERS: u64 = 1 << 63;

impl<T: ResourceType> Resource<T> {
    /// Reports the root's usage and updates its permission, unless that permission is granted.
    #[inline]
    pub(in crate::runtime::resource) fn check_permission(
        &self,
        inner: &mut ResourceState<T>,
        now: Time,
    ) {
        if T::IS_POOL && inner.owner.permission() != Permission::Granted {
            self.ask_for_permission(inner, now);
        }
    }

    #[inline(never)]
    fn ask_for_permission(&self, inner: &mut ResourceState<T>, now: Time) {
        // A refusal denies the `try` requests, which can leave the root idle.
        let mut has_changed = inner.owner.is_root();
        while has_changed {
            let usage = inner.owner.usage();
            let new = (self.context).with_limits(|limits| limits.permission(&self.key, usage));
            has_changed = inner.owner.set_permission(now, new, &mut inner.fx);
        }
    }

    /// Applies a decision that has changed.
    pub(in crate::runtime) fn refresh_permission(&self) {
        self.input_unused(|inner, now| self.ask_for_permission(inner, now));
    }

    /// Answers a sibling's request to close this semaphore.
    pub(in crate::runtime) fn on_close_request(&self, request: &CloseRequest) -> Verdict {
        self.input_unused(|inner, now| {
            let (owner, context) = (&inner.owner, &self.context);
            let has_loan = |peer| owner.loan(peer).is_some_and(|loan| !loan.is_empty());
            let (verdict, recall) = context.with_limits(|limits| {
                limits.on_close_request(now, request, owner.usage(), &has_loan)
            });

            // The verdict and the end of the permission must be atomic.
            self.ask_for_permission(inner, now);
            if let Some(recall) = recall {
                self.recall_for_sibling(inner, recall);
            }
            verdict
        })
    }

    fn recall_for_sibling(&self, inner: &mut ResourceState<T>, recall: IdleRecall) {
        let debtors = inner.owner.loans().map(|(peer, _)| peer);
        let asked = debtors.filter(|&peer| recall.debtor.is_none_or(|only| only == peer));
        for peer in asked.filter(|&peer| self.can_receive_recall(peer)) {
            (inner.owner).recall_if_idle(peer, RECALL_NUMBERS | recall.number, &mut inner.fx);
        }
    }

    /// Handles a debtor's refusal to return credit for the request `order`.
    #[inline]
    pub(in crate::runtime::resource) fn note_busy(
        &self,
        inner: &ResourceState<T>,
        debtor: PeerId,
        order: Order,
    ) {
        let is_watched = inner.owner.permission() == Permission::Watched;
        if is_watched && inner.owner.follows_every_request(order) {
            (self.context).with_limits(|limits| limits.on_busy(&self.key, debtor));
        }
    }
}
