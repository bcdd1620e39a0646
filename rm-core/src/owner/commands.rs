//! Operations that local callers invoke on an owner.
//!
//! Each operation records its input and then calls `balance`. Passing an unknown token is a bug in
//! the caller and causes a panic. The async API never does this.

use core::time::Duration;
use std::sync::Arc;

use super::size::too_large;
use super::{Conversion, CreditorHealth, Owner, Request, Requester, Spare, Waiting, sum};
use crate::credit::{Credit, Level};
use crate::effect::{Effect, Effects};
use crate::error::{Denied, LostReason};
use crate::id::{Class, Note, Order, Token};
use crate::message::Refusal;
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

/// Maximum number of expired requests to deny in one call, so that other users of the resource are
/// not blocked for long.
const DUE_MAX: usize = 256;

impl<T: ResourceType> Owner<T> {
    /// Takes the requested amount, `ask`, directly from the cache and returns the fencing token.
    /// Returns `None` if the credit is not cached or a decision is needed, for example because a
    /// request is waiting or a recall is pending.
    ///
    /// A successful call is equivalent to [`acquire`](Self::acquire), but needs no ordering key.
    #[inline]
    pub fn take(
        &mut self,
        now: Time,
        token: Token,
        ask: &T::Level,
        note: Option<Arc<Note>>,
    ) -> Option<u64> {
        let is_free = self.waiting.is_empty() && self.recall.is_empty();
        if !is_free || self.is_closing() || self.is_inactive() {
            return None;
        }
        // Switching to another compatibility class requires a new fencing token, and all credit
        // that the classes apply to must be free.
        let switches = self.switches(ask);
        let wide = self.widen(ask, switches);
        if let Some(wide) = &wide {
            wide.draw_all(&self.cached)?;
        }
        let credit = ask.draw_all(&self.cached)?;
        if self.leaves_large_amount(Requester::Local(token), &credit) {
            return None;
        }
        let ticks = self.advances_fence(&credit) || wide.is_some();
        // If fencing tokens are running low, leave the request to `acquire`, which can send the
        // message that asks for more.
        if ticks && (!self.fence.has_room() || self.fence.should_ask()) {
            return None;
        }
        if wide.is_some() {
            self.reclassify(ask, switches);
        }
        self.note_use(ask);
        self.cached = self.cached.less(&credit);
        let fence = if ticks {
            self.fence.tick()
        } else {
            self.fence.now()
        };
        self.holds.insert(token, credit, fence, now, note);
        Some(fence)
    }

    /// Returns `true` if a hold can end without running `balance`. This requires that no request,
    /// want or recall is pending, and that no message needs to be sent.
    #[must_use]
    #[inline]
    pub fn is_quiet(&self) -> bool {
        self.is_settled()
            && !self.is_closing()
            && !self.is_inactive()
            && !self.fence.should_ask()
            && self.caches()
    }

    /// Ends a hold if no decision is needed, that is, if no request, want or recall is pending.
    /// Returns `true` if the hold was ended.
    ///
    /// If it returns `true`, `put_back` is equivalent to [`release`](Self::release).
    #[inline]
    pub fn put_back(&mut self, token: Token) -> bool {
        self.is_quiet() && self.end_hold(token)
    }

    /// Requests credit. The request ends with exactly one [`Effect::Grant`] or [`Effect::Deny`],
    /// unless it is withdrawn with [`cancel`](Self::cancel). A grant may later be followed by
    /// [`Effect::Lost`].
    ///
    /// # Panics
    ///
    /// Panics if the token already identifies a request or hold of this owner.
    pub fn acquire(&mut self, now: Time, request: Request<T::Level>, fx: &mut Effects<T>) {
        let Request {
            token,
            order,
            ask,
            try_only,
            deadline,
            note,
            group,
            gives_way: yields_within,
        } = request;
        assert!(
            self.holds.get(token).is_none(),
            "the token of a new request must be unused"
        );
        assert!(
            self.waiting.order_of(token).is_none(),
            "the token of a new request must be unused"
        );
        let closing = self.is_closing().then_some(Denied::ShuttingDown);
        if let Some(why) = closing.or_else(|| self.why_impossible(&ask)) {
            fx.push(Effect::Deny { token, why });
            return;
        }
        self.note_use(&ask);
        let try_limit = try_only.then(|| self.try_limit());
        let waiting = Box::new(Waiting {
            is_empty: ask.is_zero(),
            deadline,
            note,
            group,
            gives_way: yields_within,
            ..Waiting::new(now, order, Requester::Local(token), ask, try_limit)
        });
        if self.joins_tail(&waiting) {
            self.join_tail(waiting, fx);
            self.decide_nothing(now);
            return;
        }
        let had_intruder = self.insert(waiting, fx);
        let is_promoted = self.promote_groups(group.as_slice(), fx);
        if self.waiting.is_parked(order) && !had_intruder && !is_promoted {
            return self.decide_nothing(now);
        }
        self.balance_soon(now, fx);
    }

    /// Returns the reason why a local request for `level` can never be granted, if there is one.
    fn why_impossible(&self, level: &T::Level) -> Option<Denied> {
        if Self::is_large_request(level) {
            let blockers = too_large();
            return Some(Denied::Unlike { blockers });
        }
        (!self.is_possible(level)).then_some(Denied::Refused)
    }

    /// Returns how long a local `try` request waits for answers. A debtor waits twice as long as
    /// its creditor, so that the creditor, which knows more about the blockers, answers first.
    fn try_limit(&self) -> Duration {
        let hops = if self.is_root() { 1 } else { 2 };
        self.settings.try_limit.saturating_mul(hops)
    }

    /// Requests the conversion of a hold to the amount `to`. The hold keeps its current credit
    /// while it waits for the rest.
    ///
    /// The conversion ends with an [`Effect::Grant`] that carries the hold's new fencing token, or
    /// with an [`Effect::Deny`] that leaves the hold unchanged. It can also be withdrawn with
    /// [`cancel`](Self::cancel). If the hold is lost or released first, the conversion ends without
    /// an effect of its own. A lost hold reports only [`Effect::Lost`].
    ///
    /// **Fairness.** Conversions have priority over new requests, which may be waiting for the
    /// converting hold. The conversion of an empty hold is ordered by age, like a new request.
    /// Holders that alternately grow and shrink can starve a new request, because the credit that
    /// one releases goes to the other's conversion. To avoid this, acquire the varying part as a
    /// separate hold.
    ///
    /// # Panics
    ///
    /// Panics if the token has no hold, or the hold is already being converted.
    pub fn convert(&mut self, now: Time, conversion: Conversion<T::Level>, fx: &mut Effects<T>) {
        let Conversion {
            token,
            order,
            to,
            try_only,
            deadline,
            note,
        } = conversion;
        let hold = self
            .holds
            .get(token)
            .expect("a converting token has a hold");
        assert!(
            self.waiting.order_of(token).is_none(),
            "a hold can have only one pending conversion"
        );
        if let Some(why) = self.why_impossible(&to) {
            fx.push(Effect::Deny { token, why });
            return;
        }
        let is_alone = hold.group().is_none();
        let is_other = self.widened(&to).is_some();
        if is_alone
            && !is_other
            && let Some(keep) = to.draw_all(&hold.credit)
        {
            // Report the conversion's grant before giving the released credit to other requests.
            let fence = self.shrink(token, &keep);
            fx.push(Effect::Grant { token, fence });
            self.balance(now, Spare::Keep, fx);
            return;
        }
        if self.is_closing() {
            let why = Denied::ShuttingDown;
            fx.push(Effect::Deny { token, why });
            return;
        }
        if let Some(fence) = self.convert_immediately(token, &to) {
            fx.push(Effect::Grant { token, fence });
            self.balance(now, Spare::Keep, fx);
            return;
        }
        let hold = self
            .holds
            .get(token)
            .expect("its presence was checked above");
        let note = note.or_else(|| hold.note.clone());
        let class = if is_alone && hold.credit.is_empty() {
            Class::New
        } else {
            order.class
        };
        let described = (is_alone && class == Class::Convert)
            .then(|| self.describe_conversion(note.as_ref(), &to, &self.level_held(&hold.credit)));
        let note = described.flatten().or(note);
        let try_limit = try_only.then(|| self.try_limit());
        let waiting = Box::new(Waiting {
            deadline,
            note,
            ..Waiting::new(
                now,
                Order { class, ..order },
                Requester::Convert(token),
                to,
                try_limit,
            )
        });
        self.insert(waiting, fx);
        self.balance_soon(now, fx);
    }

    /// Immediately reduces a hold to `keep`. Returns the hold's new fencing token.
    ///
    /// # Panics
    ///
    /// Panics if the token has no hold, `keep` is not part of the hold, or the hold is being
    /// converted.
    pub fn reduce(
        &mut self,
        now: Time,
        token: Token,
        keep: &T::Credit,
        fx: &mut Effects<T>,
    ) -> u64 {
        let fence = self.shrink(token, keep);
        self.balance_soon(now, fx);
        fence
    }

    /// Reduces a hold like [`reduce`](Self::reduce), but does not grant the freed credit yet.
    fn shrink(&mut self, token: Token, keep: &T::Credit) -> u64 {
        assert!(
            self.waiting.order_of(token).is_none(),
            "cannot reduce a hold during a conversion"
        );
        let (fence, ticks) = (self.fence.now(), self.advances_fence(keep));
        let hold = self
            .holds
            .get_mut(token)
            .expect("the token to reduce must have a hold");
        assert!(
            hold.asked().covers(keep),
            "the credit to keep must be part of the hold"
        );
        let group = hold.group();
        let back = hold.credit.less(keep);
        match group {
            Some(group) => hold.ties_mut().group = Some((group, keep.clone())),
            None => hold.credit = keep.clone(),
        }
        if !ticks {
            hold.fence = fence;
        }
        let fence = hold.fence;
        let back = match group {
            Some(group) => self.share_out(group),
            None => back,
        };
        self.take_back(&back);
        fence
    }

    /// Splits `part` off a hold into a new hold, identified by `new`. Both holds have the same
    /// fencing token. If the holder promised to yield to waiting requests, the promise applies to
    /// both.
    ///
    /// Credit moves only between the two holds, so `balance` does not need to run.
    ///
    /// # Panics
    ///
    /// Panics if the token has no hold, `part` is not part of the hold, or the hold is being
    /// converted or belongs to a group. Also panics if `new` already identifies a request or hold.
    pub fn split_hold(&mut self, token: Token, part: &T::Credit, new: Token) {
        assert!(
            self.waiting.order_of(token).is_none(),
            "cannot split a hold during a conversion"
        );
        assert!(
            self.waiting.order_of(new).is_none(),
            "the token of a new hold must be unused"
        );
        let hold = self
            .holds
            .get_mut(token)
            .expect("the token to split must have a hold");
        assert!(hold.group().is_none(), "cannot split a group's hold");
        assert!(
            hold.credit.covers(part),
            "the credit to split off must be part of the hold"
        );
        let split_off = hold.split(part, new.generation);
        self.holds.put(new, split_off);
    }

    /// Merges the hold `from` into the hold `into`, and returns the fencing token of the result.
    /// This is normally the larger of the two fencing tokens. If that token may be shared with
    /// other holds but the merged hold needs a unique one, a new token is issued.
    ///
    /// Returns `None` and leaves both holds unchanged if a new fencing token is needed but none is
    /// available. The same applies if either hold belongs to a group, or if the holders promised to
    /// yield within different times.
    ///
    /// # Panics
    ///
    /// Panics if the tokens are equal, or if either token has no hold or is being converted.
    pub fn merge_holds(
        &mut self,
        now: Time,
        into: Token,
        from: Token,
        fx: &mut Effects<T>,
    ) -> Option<u64> {
        assert!(into != from, "cannot merge a hold with itself");
        for token in [into, from] {
            assert!(
                self.waiting.order_of(token).is_none(),
                "cannot merge a hold during a conversion"
            );
        }
        let one = self
            .holds
            .get(into)
            .expect("both tokens to merge must have a hold");
        let other = self
            .holds
            .get(from)
            .expect("both tokens to merge must have a hold");
        let is_alike = one.yields_within() == other.yields_within();
        if one.group().is_some() || other.group().is_some() || !is_alike {
            return None;
        }
        let credit = sum(&one.credit, &other.credit);
        let mut fence = one.fence.max(other.fence);
        // A hold that did not advance the fencing counter may share its token with other holds.
        let is_own = [one, other]
            .iter()
            .any(|hold| hold.fence == fence && self.advances_fence(&hold.credit));
        if self.advances_fence(&credit) && !is_own {
            if !self.fence.has_room() {
                return None;
            }
            fence = self.fence.tick();
        }
        let other = self
            .holds
            .remove(from)
            .expect("its presence was checked above");
        let hold = self
            .holds
            .get_mut(into)
            .expect("its presence was checked above");
        hold.merge(other, fence);
        // No credit was freed, but the supply of fencing tokens may now be running low.
        self.balance_soon(now, fx);
        Some(fence)
    }

    /// Releases a hold and cancels its pending conversion, if any.
    ///
    /// # Panics
    ///
    /// Panics if the token has no hold.
    pub fn release(&mut self, now: Time, token: Token, fx: &mut Effects<T>) {
        assert!(
            self.holds.get(token).is_some(),
            "the token to release must have a hold"
        );
        self.waiting.take_conversion(token);
        self.end_hold(token);
        self.balance_soon(now, fx);
    }

    /// Moves credit released by a hold back into the cache. Consumable credit is discarded instead.
    pub(super) fn take_back(&mut self, credit: &T::Credit) {
        match T::LENDING {
            Lending::Loaned => self.cached = sum(&self.cached, credit),
            Lending::UsedUp => self.borrowed = self.borrowed.less(credit),
        }
    }

    /// Cancels a request or conversion. Returns `true` if it was still waiting. Otherwise its
    /// outcome has already been reported, and the caller must still release any resulting hold.
    pub fn cancel(&mut self, now: Time, token: Token, fx: &mut Effects<T>) -> bool {
        let Some(order) = self.waiting.order_of(token) else {
            return false;
        };
        let is_in_tail = self.waiting.is_in_tail(order, Requester::Local(token));
        let is_far_back = is_in_tail || self.waiting.is_parked(order);
        self.waiting.take(order);
        if is_far_back && !self.has_want(order) {
            self.decide_nothing(now);
        } else {
            self.balance_soon(now, fx);
        }
        true
    }

    /// Returns cached credit to the creditor, except credit that waiting requests need. A root has
    /// no creditor and keeps its credit.
    pub fn return_spare(&mut self, now: Time, fx: &mut Effects<T>) {
        self.balance(now, Spare::Return, fx);
    }

    /// Shuts the owner down immediately. Local holds are lost, local requests are denied, and no
    /// further decisions are made.
    ///
    /// A root that has shut down must make no more decisions, or it would compete with the next
    /// root.
    pub fn shut_down(&mut self, fx: &mut Effects<T>) {
        self.is_shut = true;
        for (token, hold) in self.holds.take_all() {
            self.take_back(&hold.credit);
            fx.push(Effect::Lost {
                token,
                why: LostReason::ShutDown,
            });
        }
        for waiting in self.waiting.extract(|_| true) {
            if let Requester::Local(token) = waiting.requester {
                fx.push(Effect::Deny {
                    token,
                    why: Denied::ShuttingDown,
                });
            }
        }
        self.wants.clear();
        self.forget_idle_debtors();
    }

    /// Returns `true` if the owner has been shut down.
    #[must_use]
    pub const fn is_shut(&self) -> bool {
        self.is_shut
    }

    /// Returns `true` if the owner no longer accepts new requests.
    const fn is_closing(&self) -> bool {
        self.is_shut || self.is_shutting_down()
    }

    /// Handles expired deadlines, and denies the requests that have timed out. Calling this early
    /// has no effect.
    pub fn on_deadline(&mut self, now: Time, fx: &mut Effects<T>) {
        self.expire(now, CreditorHealth::Responsive, fx);
    }

    /// Like [`on_deadline`](Self::on_deadline), but does not wait for an unresponsive creditor.
    pub(crate) fn expire(&mut self, now: Time, creditor: CreditorHealth, fx: &mut Effects<T>) {
        if self.batch_due().is_some() && self.waiting.next_due().is_some_and(|at| at <= now) {
            // A request must not time out only because its grant was batched.
            self.balance(now, Spare::Keep, fx);
        }
        // Any remaining expired requests are handled by the next call.
        for mut waiting in self.waiting.take_due(now, DUE_MAX) {
            if creditor == CreditorHealth::Responsive && self.start_overtime(now, &mut waiting, fx)
            {
                self.waiting.insert(waiting);
                continue;
            }
            let out_of_time = waiting.deadline.is_some_and(|at| at <= now);
            // A `try` request that timed out while waiting for answers is reported as busy.
            let late = out_of_time && !waiting.try_only;
            let why = if late {
                Refusal::Deadline
            } else {
                Refusal::Busy
            };
            self.deny_expired(&waiting, why, fx);
        }
        self.take_overdue(now, fx);
        self.lift_late_bars(now);
        self.balance(now, Spare::Keep, fx);
    }

    /// Inserts a local request into the queue. The ordering keys of local requests are unique, so a
    /// queued entry with the same key must be an invalid request from a debtor. That entry is
    /// denied. Returns `true` if there was such an entry.
    pub(super) fn insert(&mut self, waiting: Box<Waiting<T::Level>>, fx: &mut Effects<T>) -> bool {
        let intruder = self.waiting.take(waiting.order);
        if let Some(intruder) = &intruder {
            assert!(
                intruder.requester.debtor().is_some(),
                "the order of a request must be unique"
            );
            self.deny(intruder, Refusal::Refused, fx);
        }
        self.waiting.insert(waiting);
        intruder.is_some()
    }
}
