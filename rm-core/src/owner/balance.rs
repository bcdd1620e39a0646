//! The owner's decision function, which grants, reserves and recalls credit after every input.
//!
//! `balance` makes one pass, called a *walk*, over the waiting requests and the entries of the
//! creditor's recall, in request order. Each recall entry stands for one remote request, and is
//! treated as a request from the creditor for `borrowed - keep`.
//!
//! * An item that free credit can cover is granted, as a hold, a loan or a return.
//! * Otherwise the item *reserves* the available part, so that newer items cannot take it. This is
//!   its barrier pin (see [`Walk::pin_barrier`]). The missing part is requested from the creditor
//!   and from every debtor except the requester. Each is asked for the full amount, because any of
//!   them may answer first.
//! * A `try` request is denied as soon as it is known to be blocked by a holder or an older
//!   request.
//!
//! A recall states how much a debtor may keep, and therefore how much it must return. If requests
//! accept any units, the debtor chooses *which* ones to return. Specific units chosen by the
//! creditor might be in use while others are idle.
//!
//! **Fairness.** A waiting request blocks only newer requests. A held lock blocks every conflicting
//! request. The oldest request in the cluster comes first in the walk of every owner that it
//! reaches, so it receives all free credit there, and only a holder can delay it. This guarantees
//! progress.
//!
//! **Complexity.** A walk visits each item once. For each item that lacks credit, it also visits
//! each debtor that has a loan. The walk stops early when all later requests can only wait (see
//! [`tail`](super::tail)), and it skips [parked](super::parking) requests. It is repeated only if
//! a conversion has released credit, or requests have moved forward in the queue.
//!
//! After a pass over the wait queue, the owner retains only the ledger, its outstanding wants and
//! the creditor's pending recall. Reservations, expected returns and requested amounts are
//! recomputed for the next input.

use std::collections::VecDeque;

use super::conversions::Converter;
use super::intervals::is_fragmented;
use super::notice::Shortfall;
use super::size::too_large;
use super::walk::{PendingGrant, RecallCause, Walk};
use super::{Owner, RecallStep, Requester, Spare, Waiting, sum};
use crate::credit::{Credit, Level};
use crate::effect::{Effect, Effects};
use crate::id::PeerId;
use crate::message::Refusal;
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

/// Maximum number of requests served in one pass over the queue. No other thread can use the
/// resource during a pass. At this limit, the owner reports an already expired deadline, so that it
/// is called again to serve the remaining requests.
const SERVED_MAX: usize = 128;

impl<T: ResourceType> Owner<T> {
    /// Makes every decision that is currently possible. Called at the end of every input.
    pub(super) fn balance(&mut self, now: Time, spare: Spare, fx: &mut Effects<T>) {
        self.end_batch();
        if self.is_shut {
            return;
        }
        if self.is_inactive() {
            self.forget_idle_debtors();
            self.check_small();
            return;
        }
        let spare = self.spare(spare);
        if !self.is_settled() || spare == Spare::Return || self.is_withholding {
            self.order_conversions(fx);

            // The queue must be scanned again only after a conversion ends, a request group obtains
            // its first hold, or the recall shrinks. The first two happen at most once per request.
            for _ in 0..=2 * self.waiting.len() + self.recall.len() {
                let walk = &mut Walk::new(self);
                self.walk(walk, now, fx);
                self.note_walk(walk);
                self.settle(now, walk, spare, fx);
                let has_moved = self.promote_groups(&walk.groups, fx) | self.order_conversions(fx);
                if walk.is_cut && !has_moved {
                    break;
                }
                if !has_moved && !walk.gave_back {
                    self.notify_holders(now, &walk.missed, fx);
                    break;
                }
            }
        } else {
            self.notify_holders(now, &[], fx);
        }
        self.forget_idle_debtors();
        self.ask_for_limit(fx);
        self.check_small();
    }

    /// Returns `true` if no decision about the cached credit is pending.
    #[inline]
    pub(super) fn is_settled(&self) -> bool {
        self.waiting.is_empty()
            && self.recall.is_empty()
            && self.wants.is_empty()
            && self.recalling == 0
            && !self.learned.returns_with_release()
            && !self.has_large_loan()
    }

    /// Removes debtors that have neither a loan nor a pending request for credit.
    pub(super) fn forget_idle_debtors(&mut self) {
        if self.debtors.has_requesters() {
            let done = self.waiting.take_done();
            let waiting = &self.waiting;
            self.debtors
                .forget_done(done, |peer| waiting.wants_of(peer) > 0);
        }
    }

    fn walk(&mut self, walk: &mut Walk<T::Credit, T::Level>, now: Time, fx: &mut Effects<T>) {
        self.holds.update_index();
        let mut steps = core::mem::take(&mut self.recall);
        let mut unseen = self.waiting.start_walk();
        let mut tail = None;
        let mut next_step = 0;
        let mut cursor = None;
        while let Some(item) = self.waiting.next_unparked(&mut unseen, &mut cursor) {
            while next_step < steps.len() && steps[next_step].step.order < item.order {
                self.visit_step(walk, &mut steps[next_step]);
                next_step += 1;
            }
            let Some(item) = self.visit(walk, now, item, fx) else {
                walk.served += 1;
                walk.is_cut = walk.served >= SERVED_MAX && self.waiting.is_long();
                if walk.is_cut {
                    break;
                }
                continue;
            };
            walk.waits += 1;
            walk.tries += usize::from(item.try_only);
            let last = item.order;
            self.waiting.keep(item);
            // Stop scanning the queue if none of the remaining requests can make progress. Check
            // this only after the whole recall from the creditor has been processed, because later
            // requests must ask again for the credit that the recall takes away.
            if next_step == steps.len() {
                tail = self.tail_behind(walk, last, unseen.front().map(|next| next.order));
            }
            if tail.is_some() {
                break;
            }
        }
        walk.is_cut &= !unseen.is_empty();
        self.waiting.set_cut(walk.is_cut);
        if walk.is_cut {
            self.waiting.end_walk(unseen);
            self.waiting.set_tail(None);
            self.recall = steps;
            walk.free = T::Credit::empty();
            return;
        }
        if self.waiting.tries() > walk.tries {
            self.deny_tries(&mut unseen, fx);
        }
        self.waiting.end_walk(unseen);
        self.waiting.set_tail(tail.filter(|_| !walk.gave_back));
        for step in &mut steps[next_step..] {
            self.visit_step(walk, step);
        }
        self.visit_shutdown(walk, &steps);
        self.recall_idle_loans(walk, &steps);
        self.recall = steps;
    }

    /// Returns the amount that this owner must give back to reduce its loan to `keep`.
    pub(crate) fn recalled_by(&self, keep: &T::Credit) -> T::Level {
        T::Level::of(&self.borrowed).beyond(&T::Level::of(keep))
    }

    /// Returns `true` if `loan` has shrunk enough to satisfy a recall that lets the debtor retain
    /// `keep`.
    pub(crate) fn has_met(loan: &T::Credit, keep: &T::Credit) -> bool {
        keep.covers(loan) || T::Level::of(keep).reaches(&T::Level::of(loan))
    }

    /// Processes one entry of the creditor's recall, which asks for credit back for one request.
    fn visit_step(
        &self,
        walk: &mut Walk<T::Credit, T::Level>,
        recalled: &mut RecallStep<T::Credit>,
    ) {
        let step = &recalled.step;
        let excess = self.recalled_by(&step.keep).beyond(&walk.owed);
        walk.owed = walk.owed.plus(&excess, &self.capital);
        walk.loan = walk.loan.beyond(&excess);
        let have = excess.draw(&walk.free);
        walk.free = walk.free.less(&have);
        let miss = excess.beyond(&T::Level::of(&have));
        if miss.is_zero() || !step.whole {
            walk.give = sum(&walk.give, &have);
        }
        if miss.is_zero() {
            return;
        }
        walk.note_size(&have);
        walk.note_unmet(None, &miss);
        walk.note_convert(step.order, Converter::of(step.note.as_ref(), None), &miss);
        if !step.try_only && !self.holds.is_empty() {
            walk.note_missed(Shortfall {
                order: step.order,
                level: miss.clone(),
                note: step.note.clone(),
                converts: None,
                group: None,
            });
        }
        let asking = RecallCause {
            debtor: None,
            order: step.order,
            try_only: step.try_only,
            whole: step.whole,
            note: step.note.as_ref(),
        };
        if step.try_only && !recalled.busy_sent {
            let reach = walk.reach(self, None, &recalled.busy, &excess);
            let pot = T::Level::of(&have.raise(&reach, &self.capital));
            if !pot.reaches(&excess) {
                recalled.busy_sent = true;
                let known = recalled.blockers.clone();
                let blockers = self.blockers(known, (step.order, &excess), &miss, None);
                walk.busy.push((step.order, blockers));
            }
        }
        walk.ask(self, &asking, |keep| miss.draw(keep));
    }

    /// Denies a waiting request. Returns `None`, because the request no longer waits.
    fn dismiss(
        &mut self,
        item: &Waiting<T::Level>,
        refusal: Refusal,
        fx: &mut Effects<T>,
    ) -> Option<Box<Waiting<T::Level>>> {
        self.deny(item, refusal, fx);
        self.waiting.note_gone(item);
        None
    }

    /// Denies a request whose grant would leave an amount that is [too large](super::size).
    fn dismiss_as_too_large(
        &mut self,
        mut item: Box<Waiting<T::Level>>,
        fx: &mut Effects<T>,
    ) -> Option<Box<Waiting<T::Level>>> {
        item.blockers = too_large();
        self.dismiss(&item, Refusal::Refused, fx)
    }

    /// Fails a `try` request during a walk. Returns the request if it must stay in the queue.
    fn dismiss_try(
        &mut self,
        mut item: Box<Waiting<T::Level>>,
        fx: &mut Effects<T>,
    ) -> Option<Box<Waiting<T::Level>>> {
        if self.awaits_inquiry(&mut item, fx) {
            return Some(item);
        }
        self.dismiss(&item, Refusal::Busy, fx)
    }

    /// Processes one waiting request. Returns the request if it must keep waiting.
    fn visit(
        &mut self,
        walk: &mut Walk<T::Credit, T::Level>,
        now: Time,
        mut item: Box<Waiting<T::Level>>,
        fx: &mut Effects<T>,
    ) -> Option<Box<Waiting<T::Level>>> {
        let debtor = item.requester.debtor();
        let is_unreachable = |peer| self.debtors[peer].cannot_accept_grants() || !self.may_lend();
        let is_on_hold = item.inquiry.is_some() || self.is_barred(item.order);
        if is_on_hold || debtor.is_some_and(is_unreachable) {
            return Some(item);
        }
        if debtor.is_some()
            && Self::is_read_only(item.note.as_ref())
            && let Some(answer) = self.answer_to_read(&walk.free)
        {
            item.blockers.insert(0, answer);
            return self.dismiss(&item, Refusal::Busy, fx);
        }
        let switches = self.switches_then(walk, &item);
        let wide = self.widen(&item.level, switches);
        let level = wide.as_ref().unwrap_or(&item.level);
        let (need, tail) = self.need(walk, &item, level);
        let switched = self.switchable(walk, &item, (switches, &tail));
        let reclassifies = switched != 0;
        if let Some(mut taken) = need.draw_all(&walk.free)
            && (!reclassifies || self.fence.has_room())
        {
            let (mut level, narrowed) = (level, self.widen(&item.level, switches & !switched));
            if reclassifies {
                level = narrowed.as_ref().unwrap_or(&item.level);
                taken = self.need(walk, &item, level).0.draw(&taken);
            }
            if self.leaves_large_amount(item.requester, &taken) {
                return self.dismiss_as_too_large(item, fx);
            }
            match item.requester {
                Requester::Debtor(peer, version) => {
                    let tail = walk.take_from_reserved(self, peer, &tail);
                    let total = tail.as_ref().map(|tail| sum(&taken, tail));
                    if let (Some(tail), Some(delta)) = (tail, total)
                        && !delta.is_empty()
                    {
                        if reclassifies {
                            self.reclassify(level, switched);
                            self.fence.tick();
                        }
                        let grant = PendingGrant::new(peer, item.order, version, delta);
                        self.lend(walk, grant, level, &taken, &tail);
                        self.waiting.note_gone(&item);
                        fx.waited(now.since(item.since));
                        return None;
                    }
                }
                Requester::Local(_) | Requester::Convert(_) => {
                    let credit = self.held_then(&item, level, &taken);
                    let ticks = self.advances_fence(&credit);
                    if !ticks || self.fence.has_room() {
                        if reclassifies {
                            self.reclassify(level, switched);
                        }
                        if reclassifies && !ticks {
                            self.fence.tick();
                        }
                        walk.free = walk.free.less(&taken);
                        self.waiting.note_gone(&item);
                        self.hand_over(walk, now, *item, credit, &taken, fx);
                        return None;
                    }
                }
            }
        }
        if self.switch_early(walk, &item, (switches, level)) {
            return self.visit(walk, now, item, fx);
        }
        self.keep_waiting(walk, item, &need, fx)
    }

    /// Denies a request that lacks part of `need` and cannot succeed. Otherwise reserves credit for
    /// the request and returns it.
    fn keep_waiting(
        &mut self,
        walk: &mut Walk<T::Credit, T::Level>,
        mut item: Box<Waiting<T::Level>>,
        need: &T::Level,
        fx: &mut Effects<T>,
    ) -> Option<Box<Waiting<T::Level>>> {
        if self.may_be_deadlocked(walk, &item) {
            return self.dismiss(&item, Refusal::Deadlock, fx);
        }
        let have = need.draw(&walk.free);
        if item.try_only && self.cannot_succeed(walk, &item, &have, need) {
            return self.dismiss_try(item, fx);
        }
        self.reserve_and_ask(walk, &item, &have, need);
        item.busy.retain(|peer| self.debtors.contains(*peer));
        Some(item)
    }

    /// Reserves the available credit for a request that keeps waiting, and asks debtors and the
    /// creditor for the rest.
    fn reserve_and_ask(
        &self,
        walk: &mut Walk<T::Credit, T::Level>,
        item: &Waiting<T::Level>,
        have: &T::Credit,
        need: &T::Level,
    ) {
        let debtor = item.requester.debtor();
        let miss = need.beyond(&T::Level::of(have));
        walk.pin_barrier(have);
        let group = self.group_of(item);
        walk.note_convert(item.order, Converter::of(item.note.as_ref(), group), &miss);
        if !miss.is_zero() && !item.try_only && !self.holds.is_empty() {
            walk.note_missed(Shortfall {
                order: item.order,
                level: miss.clone(),
                note: item.note.clone(),
                converts: match item.requester {
                    Requester::Convert(token) => Some(token),
                    Requester::Debtor(..) | Requester::Local(_) => None,
                },
                group,
            });
        }
        walk.note_unmet(debtor, &miss);
        let asking = RecallCause {
            debtor,
            order: item.order,
            try_only: item.try_only,
            whole: self.needs_everything(walk, item, have, need),
            note: item.note.as_ref(),
        };
        walk.ask(self, &asking, |keep| miss.draw(keep));
        if let Some(peer) = debtor {
            let plan = walk.plan(self, peer);
            // Record the amount that the debtor requested, not the larger amount needed to switch
            // compatibility classes. After the switch, the debtor keeps only what it requested.
            plan.serve(&item.level, T::LENDING);
            walk.reserve(self, peer, have);
        }
        if !self.is_root() && !item.denied_above {
            let level = Self::narrowed(&walk.loan, &miss).plus(&miss, &self.capital);
            let level = level.only_where(&level.beyond(&walk.loan));
            if !level.is_zero() {
                if T::LENDING == Lending::Loaned {
                    walk.loan = walk.loan.at_least(&level);
                }
                let level = self.with_classes_of(level, &item.level);
                walk.wanted.push((item.order, level));
            }
        }
    }

    /// Denies the `try` requests in `unseen`, the part of the queue that was not scanned. No
    /// request in that part can be granted immediately.
    fn deny_tries(&mut self, unseen: &mut VecDeque<Box<Waiting<T::Level>>>, fx: &mut Effects<T>) {
        for item in core::mem::take(unseen) {
            let debtor = item.requester.debtor();
            let hears = debtor.is_none_or(|peer| !self.debtors[peer].cannot_accept_grants());
            if item.try_only && hears {
                unseen.extend(self.dismiss_try(item, fx));
            } else {
                unseen.push_back(item);
            }
        }
    }

    /// Returns two amounts: the credit that a request still needs, and the credit that it will get
    /// through grants to older requests from the same debtor.
    pub(super) fn need(
        &self,
        walk: &mut Walk<T::Credit, T::Level>,
        item: &Waiting<T::Level>,
        level: &T::Level,
    ) -> (T::Level, T::Level) {
        let nothing = || T::Level::of(&T::Credit::empty());
        match item.requester {
            Requester::Debtor(peer, _) => {
                let plan = walk.plan(self, peer);
                let need = level.beyond(&plan.projected);
                let tail = level.beyond(&T::Level::of(&plan.keep)).beyond(&need);
                (need, tail)
            }
            Requester::Convert(_) => {
                let has = T::Level::of(&self.has_already(item.requester, item.group));
                (level.beyond(&has), nothing())
            }
            Requester::Local(_) if item.group.is_some() => {
                let has = T::Level::of(&self.has_already(item.requester, item.group));
                (level.beyond(&has), nothing())
            }
            Requester::Local(_) => (level.clone(), nothing()),
        }
    }

    /// Returns the credit that a local request may use once it has received `taken`.
    fn held_then(
        &self,
        item: &Waiting<T::Level>,
        level: &T::Level,
        taken: &T::Credit,
    ) -> T::Credit {
        match (item.requester, item.group) {
            (Requester::Local(_), None) | (Requester::Debtor(..), _) => taken.clone(),
            (Requester::Convert(_), _) | (Requester::Local(_), Some(_)) => {
                let has = self.has_already(item.requester, item.group);
                level.draw(&sum(&has, taken))
            }
        }
    }

    /// Records a grant to a debtor, both in the ledger and in the current pass over the queue.
    pub(super) fn lend(
        &mut self,
        walk: &mut Walk<T::Credit, T::Level>,
        mut grant: PendingGrant<T::Credit>,
        level: &T::Level,
        taken: &T::Credit,
        tail: &T::Credit,
    ) {
        grant.classes = self.classes_for(&grant.delta);
        let delta = &grant.delta;
        walk.free = walk.free.less(taken);
        if T::LENDING == Lending::Loaned {
            walk.keep_total = sum(&walk.keep_total, delta);
        }
        let plan = walk.plan(self, grant.peer);
        plan.laid = plan.laid.less(tail);
        plan.serve(level, T::LENDING);
        plan.keep = sum(&plan.keep, delta);
        if T::Credit::INTERVALS.is_some() {
            plan.uneven
                .extend(Some(level.draw(&self.capital)).filter(is_fragmented));
        }
        self.add_to_loan(grant.peer, delta);
        walk.grants.push(grant);
    }

    /// Moves credit from the cache into a debtor's loan. Consumable credit is given away
    /// permanently instead.
    pub(super) fn add_to_loan(&mut self, peer: PeerId, delta: &T::Credit) {
        self.cached = self.cached.less(delta);
        if T::LENDING == Lending::UsedUp {
            self.borrowed = self.borrowed.less(delta);
            return;
        }
        let fresh = self.debtors[peer].id.is_none().then(|| self.open_loan());
        let debtor = self
            .debtors
            .get_mut(peer)
            .expect("a requesting debtor is in the ledger");
        debtor.id = debtor.id.or(fresh);
        debtor.loan = sum(&debtor.loan, delta);
        if fresh.is_some() {
            self.debtors.place(peer);
        }
        self.lent = sum(&self.lent, delta);
        self.forget_classes();
    }

    /// Grants a local request or conversion a hold of `credit`, and removes `taken` from the cache.
    fn hand_over(
        &mut self,
        walk: &mut Walk<T::Credit, T::Level>,
        now: Time,
        item: Waiting<T::Level>,
        credit: T::Credit,
        taken: &T::Credit,
        fx: &mut Effects<T>,
    ) {
        self.cached = self.cached.less(taken);
        walk.groups.extend(self.group_of(&item));
        let fence = if self.advances_fence(&credit) {
            self.fence.tick()
        } else {
            self.fence.now()
        };
        let token = match item.requester {
            Requester::Convert(token) => {
                let hold = self
                    .holds
                    .get_mut(token)
                    .expect("a converting token has a hold");
                hold.fence = fence;
                let back = match hold.group() {
                    Some(group) => {
                        hold.credit = sum(&hold.credit, taken);
                        hold.ties_mut().group = Some((group, credit));
                        self.share_out(group)
                    }
                    None => {
                        let all = sum(&hold.credit, taken);
                        let back = all.less(&credit);
                        hold.credit = credit;
                        back
                    }
                };
                walk.gave_back |= !back.is_empty();
                self.take_back(&back);
                token
            }
            Requester::Local(token) => {
                let part = if item.group.is_some() { taken } else { &credit };
                self.holds
                    .insert(token, part.clone(), fence, now, item.note);
                if item.group.is_some() || item.gives_way.is_some() {
                    let hold = self
                        .holds
                        .get_mut(token)
                        .expect("the hold was just inserted");
                    let ties = hold.ties_mut();
                    ties.group = item.group.map(|group| (group, credit));
                    ties.gives_way = item.gives_way;
                }
                token
            }
            Requester::Debtor(..) => {
                unreachable!("a debtor's want results in a loan, not a local hold")
            }
        };
        fx.push(Effect::Grant { token, fence });
    }
}
