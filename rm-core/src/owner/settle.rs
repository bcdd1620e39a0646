//! The second phase of `balance`. It applies the lending policy to the results of the pass over the
//! queue, and sends the `Return`, `Want`, `Grant` and `Recall` messages.
//!
//! The order of outgoing messages matters. A `Return` is sent before any `Busy`, `Unwant` or `Want`
//! from the same call to `balance`, so that the creditor's ledger never shows more credit than the
//! debtor has asked to keep.

use core::time::Duration;

use super::check::WALKED_MAX;
use super::intervals::is_fragmented;
use super::recall::recall_steps;
use super::walk::{PendingGrant, Walk};
use super::{Owner, PendingWant, Spare, Upstream, sum};
use crate::credit::{Credit, Level};
use crate::effect::{Effect, Effects};
use crate::id::{Order, Version};
use crate::message::{Grant, Message, Want};
use crate::policy::Decision;
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

/// Number of loans that a root may issue for one resource in one epoch before it requests a new
/// epoch.
const LOANS_LOW: u32 = u32::MAX / 2;

impl<T: ResourceType> Owner<T> {
    pub(super) fn settle(
        &mut self,
        now: Time,
        walk: &mut Walk<T::Credit, T::Level>,
        spare: Spare,
        fx: &mut Effects<T>,
    ) {
        self.add_extra(walk, fx);
        self.give_back(walk, spare, fx);
        self.settle_wants(now, walk, fx);
        self.report_busy(walk, fx);
        self.send_to_debtors(walk, fx);
    }

    /// Adds the policy's extra credit to the grants, using only credit that no request is waiting
    /// for.
    fn add_extra(&mut self, walk: &mut Walk<T::Credit, T::Level>, fx: &mut Effects<T>) {
        // Add the extra credit to each debtor's last grant. The number of grants per pass is
        // bounded.
        for index in 0..walk.grants.len() {
            let peer = walk.grants[index].peer;
            if walk.grants[index + 1..]
                .iter()
                .any(|later| later.peer == peer)
            {
                continue;
            }
            if T::Credit::INTERVALS.is_some() {
                for wanted in core::mem::take(&mut walk.plan(self, peer).uneven) {
                    let extra = self.rounding(peer, &wanted, &walk.free);
                    self.enlarge_grant(walk, index, &extra, fx);
                }
            }
            // The next recall would return all intervals of a fragmented extra again.
            if !is_fragmented(&walk.free) {
                let extra = self.extra_for(peer, &walk.free);
                self.enlarge_grant(walk, index, &extra, fx);
            }
        }
    }

    /// Adds the free credit `extra` to the grant at `index`.
    fn enlarge_grant(
        &mut self,
        walk: &mut Walk<T::Credit, T::Level>,
        index: usize,
        extra: &T::Credit,
        fx: &mut Effects<T>,
    ) {
        if extra.is_empty() {
            return;
        }
        fx.decided(Decision::ExtraGranted);
        walk.free = walk.free.less(extra);
        let grant = &mut walk.grants[index];
        grant.classes = grant.classes.or(self.classes_for(extra));
        grant.delta = sum(&grant.delta, extra);
        self.add_to_loan(grant.peer, extra);
    }

    /// Returns recalled credit that is free, plus any spare credit that the policy adds.
    fn give_back(
        &mut self,
        walk: &mut Walk<T::Credit, T::Level>,
        spare: Spare,
        fx: &mut Effects<T>,
    ) {
        if spare == Spare::Return && T::LENDING == Lending::UsedUp && !self.is_root() {
            // Consumable credit cannot be returned, so discard it. Those units are never handed
            // out.
            self.borrowed = self.borrowed.less(&walk.free);
            self.cached = self.cached.less(&walk.free);
            walk.free = T::Credit::empty();
        }
        // A loan cannot shrink while it is being claimed at a new root.
        if self.creditor().is_none() || self.is_orphan() {
            return;
        }
        let surplus = match spare {
            Spare::Return => walk.free.clone(),
            Spare::Keep => self.extra_to_return(walk, fx),
        };
        let mut give = sum(&walk.give, &surplus);
        if Self::is_returnable(&give) {
            walk.free = walk.free.less(&surplus);
        } else {
            give = walk.give.clone();
        }
        self.give(&give, fx);
        // Drop the entries of the creditor's recall that are satisfied. Only a grant could make
        // them unsatisfied again, and a grant replaces all entries.
        let borrowed = &self.borrowed;
        self.recall
            .retain(|recalled| !Self::has_met(borrowed, &recalled.step.keep));
    }

    /// Reports the recalls for `try` requests that this owner cannot satisfy.
    ///
    /// The reports follow the wants. A denied `try` frees the credit that was returned for it, and
    /// the creditor must know by then which requests here are waiting for that credit.
    fn report_busy(&self, walk: &mut Walk<T::Credit, T::Level>, fx: &mut Effects<T>) {
        if let Some(creditor) = self.creditor().filter(|_| !self.is_orphan()) {
            for (order, blockers) in walk.busy.drain(..) {
                fx.send(creditor, Message::Busy { order, blockers });
            }
        }
    }

    /// Returns the given cached credit to the creditor.
    pub(super) fn give(&mut self, give: &T::Credit, fx: &mut Effects<T>) {
        let Upstream::Debtor {
            peer: Some(creditor),
            loan,
            ..
        } = self.upstream
        else {
            return;
        };
        if give.is_empty() || !Self::is_returnable(give) {
            return;
        }
        self.borrowed = self.borrowed.less(give);
        self.cached = self.cached.less(give);
        fx.push(Effect::Leaving);
        let (fence, value) = (self.fence.now(), self.take_news());
        let (delta, classes) = (give.clone(), self.classes_for(give));
        fx.send(
            creditor,
            Message::Return {
                loan,
                delta,
                fence,
                value,
                classes,
            },
        );
        self.forget_classes();
        if T::PROTECTS_VALUE && !Self::may_read(give, &self.capital) {
            // None of the returned credit is needed to write the resource's value, so do not record
            // the value as returned.
            return;
        }
        if !Self::may_read(&self.borrowed, &self.capital) {
            self.on_write_credit_returned();
        }
    }

    /// Sends, updates or withdraws requests to the creditor, according to the result of the pass
    /// over the queue.
    fn settle_wants(&mut self, now: Time, walk: &Walk<T::Credit, T::Level>, fx: &mut Effects<T>) {
        let Upstream::Debtor {
            peer: Some(creditor),
            ..
        } = self.upstream
        else {
            self.wants.clear();
            return;
        };
        // The want of an overtaking `try` covers the wants behind it. Those wants stay as they are,
        // or newer requests would pass them at the moment when the creditor denies the `try`.
        let overtaker = self.first_overtaking_try(walk);
        let is_overtaken = |order: &Order| overtaker.is_some_and(|first| first < *order);
        for (order, level) in &walk.wanted {
            let place = self.wants.binary_search_by_key(order, |want| want.order);
            if place.is_ok_and(|index| self.wants[index].level == *level || is_overtaken(order)) {
                continue;
            }
            if place.is_ok_and(|index| self.may_stay_high(&self.wants[index], level, walk)) {
                continue;
            }
            self.version = Version(self.version.0 + 1);
            let want = PendingWant {
                order: *order,
                version: self.version,
                level: level.clone(),
            };
            match place {
                Ok(index) => self.wants[index] = want,
                Err(index) => self.wants.insert(index, want),
            }
            fx.send(creditor, Message::Want(self.want(now, *order, level)));
        }
        // Withdraw obsolete requests last. If a request were withdrawn before its replacement
        // arrived, newer requests could overtake the replacement.
        self.wants.retain(|want| {
            let place = walk
                .wanted
                .binary_search_by_key(&want.order, |wanted| wanted.0);
            // If the pass over the queue stopped early, keep asking for credit for the requests
            // that it did not reach.
            let is_unseen =
                (walk.is_cut || is_overtaken(&want.order)) && self.waiting.find(want.order).is_ok();
            let is_awaited = || {
                let place = self.waiting.find(want.order);
                place.is_ok_and(|at| self.waiting[at].overtime.is_some())
            };
            let is_wanted = place.is_ok() || is_unseen || is_awaited();
            if !is_wanted {
                fx.send(creditor, Message::Unwant { order: want.order });
            }
            is_wanted
        });
    }

    /// Returns `true` if a want need not be lowered to `level` yet.
    ///
    /// Wants are cumulative, so each request that leaves the front of the queue lowers all later
    /// wants. In a line with [parked](super::parking) requests, only the oldest want is lowered
    /// immediately. The others cannot be granted before it, and the parked requests will use any
    /// surplus.
    fn may_stay_high(
        &self,
        want: &PendingWant<T::Level>,
        level: &T::Level,
        walk: &Walk<T::Credit, T::Level>,
    ) -> bool {
        T::LENDING == Lending::Loaned
            // The creditor would consider a later `try` covered, and never answer it.
            && walk.tries == 0
            && walk.wanted.len() > WALKED_MAX
            && want.level.only_where(level) == want.level
            && want.level.reaches(level)
            && self.waiting.is_inside_long_line(want.order)
    }

    /// Returns the first `try` in this pass whose want may be ahead of an outstanding want.
    fn first_overtaking_try(&self, walk: &Walk<T::Credit, T::Level>) -> Option<Order> {
        if walk.tries == 0 || self.wants.is_empty() {
            return None;
        }
        walk.wanted.iter().map(|(order, _)| *order).find(|order| {
            let place = self.waiting.find(*order);
            place.is_ok_and(|at| self.waiting[at].is_overtaking_try())
        })
    }

    fn want(&self, now: Time, order: Order, level: &T::Level) -> Want<T::Level> {
        let place = self.waiting.find(order);
        let waiting = &self.waiting[place.expect("every want must belong to a waiting request")];
        Want {
            order,
            version: self.version,
            level: level.clone(),
            try_only: waiting.try_only,
            deadline: match waiting.overtime {
                Some(_) => Some(Duration::ZERO),
                None => waiting.deadline.map(|at| at.since(now)),
            },
            note: waiting.note.clone(),
        }
    }

    /// Includes every debtor with a pending recall in the planned changes. Its recall is then
    /// withdrawn, unless the current pass over the queue has asked for the credit again.
    fn plan_recalled(&self, walk: &mut Walk<T::Credit, T::Level>) {
        if self.recalling > 0 && !walk.is_cut {
            let recalled = self
                .debtors
                .loan_holders()
                .filter(|(_, debtor)| !debtor.sent.is_empty());
            for (peer, _) in recalled {
                walk.plan(self, peer);
            }
        }
    }

    /// Sends the grants, each with the current recall for its debtor. Sends a separate recall to
    /// every other debtor whose recall has changed.
    fn send_to_debtors(&mut self, walk: &mut Walk<T::Credit, T::Level>, fx: &mut Effects<T>) {
        self.plan_recalled(walk);
        // Sort by peer, the same order as `walk.plans`. The stable sort preserves the order of each
        // peer's grants.
        walk.grants.sort_by_key(|grant| grant.peer);
        let mut grants = &walk.grants[..];
        for (peer, plan) in walk.plans.iter_mut() {
            let mine;
            (mine, grants) = grants.split_at(grants.partition_point(|grant| grant.peer <= peer));
            let Some(debtor) = self.debtors.get_mut(peer) else {
                continue;
            };
            let loan = match T::LENDING {
                Lending::Loaned => debtor.id,
                Lending::UsedUp => Some(self.last_loan),
            };
            let Some(loan) = loan else {
                continue;
            };
            if debtor.absent.is_some() {
                continue;
            }
            let mut steps = recall_steps(&mut plan.steps, &debtor.loan, &self.capital);
            Self::limit_recall(&mut steps);
            // `sent` contains only the unsatisfied entries of the last recall, so an empty list is
            // sent only to withdraw a recall that is still in effect.
            if mine.is_empty() && (walk.is_cut || steps == debtor.sent) {
                continue;
            }
            self.learned.note_asked(&steps);
            self.recalling -= u32::from(!debtor.sent.is_empty());
            self.recalling += u32::from(!steps.is_empty());
            debtor.sent = steps.clone();
            if mine.is_empty() {
                fx.send(peer, Message::Recall { loan, steps });
                continue;
            }
            let fence = self.fence.now();
            let room = fence.saturating_add(2 * debtor.room);
            debtor.limit = debtor.limit.max(room.min(self.fence.limit()));
            for &PendingGrant {
                order,
                version,
                ref delta,
                classes,
                ..
            } in mine
            {
                // Send the resource's value even for an existing loan. The debtor may be returning
                // all of its credit, in which case it has forgotten the value.
                let value = self.known.value.clone();
                fx.send(
                    peer,
                    Message::Grant(Grant {
                        loan,
                        order,
                        version,
                        delta: delta.clone(),
                        steps: steps.clone(),
                        fence,
                        limit: debtor.limit,
                        value,
                        classes,
                    }),
                );
            }
        }
    }

    /// Asks the creditor for more fencing tokens if half of the allotted tokens are used or a
    /// debtor needs more. Only one such request is outstanding at a time.
    pub(super) fn ask_for_limit(&mut self, fx: &mut Effects<T>) {
        let Upstream::Debtor {
            peer: Some(creditor),
            loan,
            ..
        } = self.upstream
        else {
            return;
        };
        if !self.borrowed.is_empty()
            && !self.is_orphan()
            && (self.fence.should_ask() || self.owes_limit())
        {
            self.fence.mark_asked();
            fx.send(creditor, Message::AskLimit { loan });
        }
    }

    /// Returns `true` if a debtor needs more fencing tokens than this owner can supply, and the
    /// creditor has not been asked for more yet.
    fn owes_limit(&self) -> bool {
        !self.fence.is_asked() && self.debtors.owes_limits()
    }

    /// Returns `true` if the root needs a new epoch because it is running out of fencing tokens,
    /// loan IDs or consumable credit.
    #[must_use]
    pub fn needs_epoch(&self) -> bool {
        self.is_root()
            && (self.fence.is_low()
                || self.last_loan.counter > LOANS_LOW
                || self.debtors.owes_limits()
                || self.is_exhausted())
    }

    /// Returns `true` if this epoch's consumable credit is running low or cannot satisfy a waiting
    /// request.
    fn is_exhausted(&self) -> bool {
        if T::LENDING == Lending::Loaned {
            return false;
        }
        let (left, opening) = (T::Level::of(&self.cached), T::Level::of(&self.opening()));
        let mut waiting = self.waiting.iter();
        T::runs_low(&self.cached, &self.opening())
            || waiting.any(|w| !left.reaches(&w.level) && opening.reaches(&w.level))
    }
}
