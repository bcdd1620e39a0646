//! Membership promises, which keep a cluster running while its coordinator is unavailable.
//!
//! A view has promises if it has at least two members and all of them want promises. Every `M/4`,
//! each member of such a view asks all the others for a promise. If all of them answer requests
//! that were sent at time `s` or later, the membership is valid until `s + local_validity(M)`.
//!
//! # Rules
//!
//! 1. Members exchange promises only within one epoch. A single member can therefore *seal* a view
//!    by no longer giving or requesting promises. The view's promises then run out within `M`.
//! 2. A view is sealed before it is replaced. A member seals the view when it proposes the next
//!    one. Any other node proposes only if a member has left or is proved dead, or if an operator
//!    has confirmed that the members have stopped.
//! 3. A member evicts an unresponsive member only `wait(M)` after its last promise to that member.
//!    It stops giving promises to a member that would otherwise be evicted.
//! 4. A node that was not a member of a view evicts an unresponsive member only `wait(M)` after it
//!    has learned that the view is sealed.
//! 5. A node that wants promises founds or resets a cluster only after an operator's confirmation.
//!    The exception is a member that detects data loss while its membership is valid, because that
//!    member seals the lost view.
//!
//! A member that relies on the promises of some view thus cannot be evicted. If the evicting node
//! was in that view, rule 3 applies. Otherwise, rules 2 and 4 apply.

use std::collections::BTreeMap;

use rm_core::handover::report::PromiseMessage;
use rm_core::lease::LeaseTerms;
use rm_core::time::Time;
use rm_core::view::{Member, RootId, View};

use super::store::{RecordState, Snapshot};
use super::{Coordination, MembershipPhase};

/// The promises that a node has given and received.
#[derive(Clone, Debug, Default)]
pub(super) struct Promises {
    /// For each member, the time until which this node has promised not to evict it.
    given: BTreeMap<u64, Time>,
    /// For each member, the time of the latest request that it answered in the current view.
    received: BTreeMap<u64, Time>,
    request_at: Time,
    /// The epoch of the view that the proposal in flight would replace.
    pub(super) replacing: Option<u32>,
    /// The epoch of a view that a completed proposal may have replaced or may still replace.
    pub(super) sealed: Option<u32>,
    /// The registration with which this node was last a member.
    last_membership: Option<RootId>,
    /// Whether this node, which is not a member, knows that the stored view is sealed.
    pub(super) knows_seal: bool,
    /// The time by which the promises of sealed views without this node have run out.
    others_until: Time,
    /// The time until which this node may reset the cluster without a confirmation.
    may_reset_until: Time,
}

impl Coordination {
    /// Returns the promise requests that are due, each with its recipient. Call this after each
    /// input and at [`next_promise_request`](Self::next_promise_request), even while the cluster
    /// coordinator is unreachable.
    #[must_use]
    pub fn request_promises(&mut self, now: Time) -> Vec<(RootId, PromiseMessage)> {
        let is_due = now >= self.promises.request_at;
        let Some((view, requester)) = self.unsealed_view().filter(|_| is_due) else {
            return Vec::new();
        };
        let request = PromiseMessage {
            epoch: view.epoch(),
            requester,
            sent: now,
        };
        let others = view.members().iter().filter(|it| it.reg != requester);
        let requests = others.map(|it| (it.id(), request)).collect();
        self.promises.request_at = now.after(self.every());
        requests
    }

    /// Returns the time of the next promise requests, or [`Time::MAX`] if none are planned.
    #[must_use]
    pub fn next_promise_request(&self) -> Time {
        self.unsealed_view()
            .map_or(Time::MAX, |_| self.promises.request_at)
    }

    /// Handles a message from member `from`. Returns the promise to send back, if any.
    #[must_use = "the other member waits for the promise"]
    pub fn on_promise_message(
        &mut self,
        now: Time,
        from: RootId,
        message: PromiseMessage,
    ) -> Option<PromiseMessage> {
        self.check_deadlines(now);
        let (view, own) = self.unsealed_view()?;
        if message.epoch != view.epoch() || !view.has(from) || from.reg == own {
            return None;
        }
        if message.requester == own && message.sent <= now {
            self.on_promise(from.reg, message.sent, view.members().len() - 1);
        }
        let is_overdue =
            self.is_in_contact(now) && self.liveness.is_unresponsive(from.reg, now, self.wait());
        if message.requester != from.reg || is_overdue {
            return None;
        }
        self.promises.given.insert(from.reg, now.after(self.wait()));
        Some(message)
    }

    /// Records a promise, and extends the membership if all `others` have given one.
    fn on_promise(&mut self, from: u64, sent: Time, others: usize) {
        let received = &mut self.promises.received;
        let latest = received.entry(from).or_insert(sent);
        *latest = sent.max(*latest);
        let oldest = received.values().min().filter(|_| received.len() == others);
        if let (Some(oldest), MembershipPhase::In(life)) = (oldest, &mut self.phase) {
            let validity = LeaseTerms::local_validity(self.record.lease.member_length());
            life.promised_until = life.promised_until.max(Some(oldest.after(validity)));
        }
    }

    /// Returns `true` if this node is a member of a view with promises. The coordinator must then
    /// keep the node's record even if it receives no heartbeats.
    #[must_use]
    pub fn uses_promises(&self) -> bool {
        self.is_member() && self.view().is_some_and(View::has_promises)
    }

    /// Returns `true` if this node cannot join until an operator confirms that the earlier members
    /// have stopped.
    #[must_use]
    pub fn needs_confirmation(&self, now: Time) -> bool {
        if !self.is_connected || self.is_refused_permanently() {
            return false;
        }
        if self.recovery.needs_reset {
            return !self.may_reset(now);
        }
        let mut members = self.stored_members().iter();
        !self.may_replace_view()
            && members.all(|it| self.liveness.is_unresponsive(it.reg, now, self.wait()))
    }

    /// Returns the view and this node's registration, if the node is exchanging promises.
    fn unsealed_view(&self) -> Option<(&View, u64)> {
        let view = self.view().filter(|_| self.uses_promises())?;
        let seals = [self.promises.replacing, self.promises.sealed];
        let is_sealed =
            seals.contains(&Some(view.epoch())) || self.record.state == RecordState::Left;
        Some((view, self.reg()?)).filter(|_| !is_sealed)
    }

    /// Prepares for `view`, which is about to become the current view.
    pub(super) fn begin_promises(&mut self, now: Time, view: &View) {
        if !self.is_member() && self.view().is_some_and(View::has_promises) {
            self.promises.others_until = now.after(self.wait());
        }
        let own = view.members().iter().find(|it| Some(it.reg) == self.reg());
        let promises = &mut self.promises;
        promises.last_membership = own.map(Member::id).or(promises.last_membership);
        promises.given.retain(|_, until| now < *until);
        promises.received.clear();
        promises.request_at = now;
        promises.knows_seal = false;
        promises.may_reset_until = Time::ZERO;
    }

    /// Checks whether the stored view is sealed, if this node is not one of its members.
    pub(super) fn check_seal(&mut self, now: Time) {
        if self.may_replace_view() {
            return;
        }
        let has_stopped = |member: &Member| {
            self.dead.contains(&member.reg)
                || self.is_known_to_leave(member.reg)
                || self.promises.last_membership == Some(member.id())
        };
        let mut members = self.stored_members().iter();
        if members.any(has_stopped) || (self.stored.is_some() && self.confirmation.is_accepted()) {
            self.promises.knows_seal = true;
            self.promises.others_until = now.after(self.wait());
        }
    }

    /// Returns `true` if this node may propose a view of `members`. A node outside a view with
    /// promises must join the next view, which could otherwise lack a running member to seal it.
    pub(super) fn may_propose(&self, members: &[Member]) -> bool {
        let is_outside = !self.is_member() && self.view().is_some_and(View::has_promises);
        let joins = members.iter().any(|it| Some(it.reg) == self.reg());
        self.may_replace_view() && (joins || !is_outside)
    }

    /// Returns `true` if rules 2 and 5 allow this node to propose a view.
    fn may_replace_view(&self) -> bool {
        match &self.stored {
            Some(stored) => {
                !stored.value.has_promises() || self.is_member() || self.promises.knows_seal
            }
            None => !self.record.wants_promises || self.confirmation.is_accepted(),
        }
    }

    /// Returns the time until which member `reg` may rely on promises.
    pub(super) fn promised_until(&self, reg: u64) -> Time {
        let given = self.promises.given.get(&reg).copied();
        given.unwrap_or(Time::ZERO).max(self.promises.others_until)
    }

    /// Decides whether this node may reset the cluster without a confirmation. `was_valid` is
    /// `true` if the membership was valid when `snapshot` arrived.
    pub(super) fn allow_reset(&mut self, now: Time, snapshot: &Snapshot, was_valid: bool) {
        let stored = snapshot.view.as_ref();
        // A member can seal only the views of its own cluster.
        let origin = self.view().and_then(View::origin);
        let is_foreign =
            stored.is_some_and(|it| it.value.has_promises() && it.value.origin() != origin);
        if self.recovery.needs_reset && was_valid && !is_foreign {
            self.promises.may_reset_until = now.after(self.record.lease.length());
        }
    }

    /// Returns `true` if rule 5 allows this node to reset the cluster.
    pub(super) fn may_reset(&self, now: Time) -> bool {
        if self.confirmation.is_accepted() {
            return true;
        }
        let mut views = self.stored_view().into_iter().chain(self.view());
        let may_have_promises = self.record.wants_promises || views.any(View::has_promises);
        !may_have_promises || now < self.promises.may_reset_until
    }
}
