//! Handling of messages from an owner's creditor and debtors.
//!
//! Each message is validated before any state changes. A message that a correct peer would never
//! send causes an error and has no effect. Late, crossing and duplicate messages are not errors,
//! and are interpreted against the current ledger.

use std::sync::Arc;

use super::value::check_size;
use super::{
    BalanceNeed, LoanName, Owner, PendingWant, RecallStep, Requester, STEPS_MAX, Upstream, Waiting,
    sum,
};
use crate::access::Access;
use crate::credit::{Classes, Credit, Level};
use crate::effect::Effects;
use crate::error::{LostReason, PeerMisbehaved};
use crate::fence::ROOM_MAX;
use crate::id::{Incarnation, LoanId, Order, PeerId, Version};
use crate::message::{BLOCKERS_MAX, Blockers, Grant, Message, Refusal, Steps, Want};
use crate::resource::{Lending, ResourceType};
use crate::time::Time;
use crate::value::{VALUE_BYTES_MAX, Value};

/// The origin of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "constructed by the caller")]
pub struct Origin {
    /// The session on which the message arrived.
    pub peer: PeerId,
    /// The process incarnation of the sending debtor.
    pub party: Incarnation,
    /// The epoch of the view in which the message was sent, taken from its packet.
    pub epoch: u32,
    /// The strongest access that the access rules allow this debtor. The caller has verified that
    /// the message does not request more.
    pub may_have: Access,
}

/// Creates an origin for a setup without cluster views. Every message counts as current, and the
/// sender's identity is not needed because loans are never claimed at a new root.
impl From<PeerId> for Origin {
    fn from(peer: PeerId) -> Self {
        Self {
            peer,
            party: Incarnation::default(),
            epoch: u32::MAX,
            may_have: Access::Exclusive,
        }
    }
}

/// If a debtor asks for more fencing tokens twice within this many nanoseconds, it gets twice as
/// many.
const ASKED_AGAIN_NANOS: u64 = 1_000_000_000;

impl<T: ResourceType> Owner<T> {
    /// Handles a message from the creditor or a debtor.
    ///
    /// A late message from a former creditor is not an error, because that node was the root in an
    /// earlier view. A late grant is returned to its sender, and other late messages are ignored.
    ///
    /// # Errors
    ///
    /// Returns an error, and leaves the owner unchanged, if the message violates the protocol.
    pub fn on_message(
        &mut self,
        now: Time,
        origin: impl Into<Origin>,
        message: Message<T::Credit, T::Level>,
        fx: &mut Effects<T>,
    ) -> Result<(), PeerMisbehaved> {
        let Origin {
            peer: from,
            party: incarnation,
            epoch,
            may_have,
        } = origin.into();
        let is_creditor = self.creditor() == Some(from);
        if message.is_downward() != is_creditor {
            let is_late = !self.is_root() && !is_creditor && !self.debtors.contains(from);
            return match message {
                Message::Grant(grant) if is_late => {
                    self.send_back(from, grant, fx);
                    Ok(())
                }
                message if is_late && message.is_downward() => Ok(()),
                _ => Err(PeerMisbehaved::WrongDirection),
            };
        }
        match message {
            Message::AskLimit { loan } => self.on_ask_limit(now, from, loan, fx),
            Message::Busy { order, blockers } => self.on_busy(from, order, blockers),
            Message::Claim(_) if !self.is_root() => return Err(PeerMisbehaved::WrongDirection),
            Message::Claim(claim) => {
                check_size(claim.value.as_ref(), self.settings.value_bytes_max)?;
                self.on_claim((from, incarnation), claim, fx);
            }
            Message::Claimed(claimed) => self.on_claimed(from, claimed, fx)?,
            Message::Deny {
                order,
                version,
                why,
                blockers,
            } => self.on_deny(order, version, why, blockers, fx),
            Message::Fragment(_) => return Err(PeerMisbehaved::MalformedCredit),
            Message::Grant(grant) => self.on_grant((from, epoch), grant, fx)?,
            Message::Limit { loan, limit } => self.on_limit(loan, limit, fx),
            Message::Recall { loan, steps } => self.on_recall(loan, steps, fx)?,
            Message::Return {
                loan,
                delta,
                fence,
                value,
                classes,
            } => {
                self.on_return(from, loan, &delta, (fence, value, classes))?;
                self.return_revoked(fx);
                if self.after_return(now, from) == BalanceNeed::Unneeded {
                    return Ok(());
                }
            }
            Message::Revoke { loan, reason } => self.on_revoke(loan, &reason, fx),
            Message::Unclaimed { epoch, old, why } => self.on_unclaimed((epoch, old), why, fx),
            Message::Unwant { order } => {
                if self.on_unwant(from, order) == BalanceNeed::Unneeded {
                    self.decide_nothing(now);
                    return Ok(());
                }
            }
            Message::Want(want) => {
                if self.on_want(now, (from, may_have), want, fx) == BalanceNeed::Unneeded {
                    self.decide_nothing(now);
                    return Ok(());
                }
            }
        }
        self.balance_soon(now, fx);
        Ok(())
    }

    pub(super) fn on_want(
        &mut self,
        now: Time,
        (from, may_have): (PeerId, Access),
        want: Want<T::Level>,
        fx: &mut Effects<T>,
    ) -> BalanceNeed {
        let Want {
            order,
            version,
            level,
            try_only,
            deadline,
            note,
        } = want;
        self.drop_moved_want(from, order, fx);
        let place = self.waiting.find(order);
        let is_foreign =
            place.is_ok_and(|index| self.waiting[index].requester.debtor() != Some(from));
        let is_over_limit =
            place.is_err() && self.waiting.wants_of(from) >= self.settings.wants_per_debtor_max;
        let is_bad = is_foreign || is_over_limit || level.is_zero() || !self.is_possible(&level);
        if is_bad || self.is_shutting_down() {
            let blockers = Blockers::new();
            let why = if is_bad {
                Refusal::Refused
            } else {
                Refusal::ShuttingDown
            };
            fx.send(
                from,
                Message::Deny {
                    order,
                    version,
                    why,
                    blockers,
                },
            );
            return BalanceNeed::Needed;
        }
        let debtor = self.debtors.get_or_insert(from, self.settings.fence_room);
        debtor.may_have = may_have;
        self.note_use(&level);
        self.lift_bars(order);
        let requester = Requester::Debtor(from, version);
        let deadline = deadline.map(|left| now.after(left));
        let mut waiting = match place {
            Ok(index) => self.waiting.remove(index),
            Err(_) => Box::new(Waiting {
                note,
                ..Waiting::new(
                    now,
                    order,
                    requester,
                    level.clone(),
                    try_only.then_some(self.settings.try_limit),
                )
            }),
        };
        waiting.requester = requester;
        waiting.level = level;
        if waiting.overtime.is_none() {
            waiting.deadline = deadline;
        }
        waiting.denied_above = false;
        if place.is_err() && self.joins_tail(&waiting) {
            self.join_tail(waiting, fx);
            return BalanceNeed::Unneeded;
        }
        self.waiting.insert(waiting);
        BalanceNeed::Needed
    }

    fn on_unwant(&mut self, from: PeerId, order: Order) -> BalanceNeed {
        let Ok(index) = self.waiting.find(order) else {
            return BalanceNeed::Needed;
        };
        let requester = self.waiting[index].requester;
        if requester.debtor() != Some(from) {
            return BalanceNeed::Needed;
        }
        let is_in_tail = self.waiting.is_in_tail(order, requester);
        self.waiting.remove(index);
        if is_in_tail && !self.has_want(order) {
            BalanceNeed::Unneeded
        } else {
            BalanceNeed::Needed
        }
    }

    fn on_busy(&mut self, from: PeerId, order: Order, more: Blockers) {
        // The debtor is answering a recall. That recall was sent either for a request in this
        // owner's queue, or to forward a recall from this owner's creditor.
        let (busy, blockers) = if let Some(waiting) = self.waiting.get_mut(order) {
            (&mut waiting.busy, &mut waiting.blockers)
        } else if let Some(step) = self.recall.iter_mut().find(|r| r.step.order == order) {
            (&mut step.busy, &mut step.blockers)
        } else {
            return;
        };
        if self.debtors.contains(from) && !busy.contains(&from) {
            busy.push(from);
            blockers.extend(more);
            blockers.truncate(BLOCKERS_MAX);
        }
    }

    fn on_return(
        &mut self,
        from: PeerId,
        loan: LoanId,
        delta: &T::Credit,
        (fence, value, classes): (u64, Option<Arc<Value>>, Classes),
    ) -> Result<(), PeerMisbehaved> {
        check_size(value.as_ref(), self.settings.value_bytes_max)?;
        let Some(debtor) = self.debtors.get(from) else {
            return Ok(());
        };
        if debtor.id != Some(loan) {
            // The loan named in the message has ended, and its credit was accounted for at that
            // time.
            return Ok(());
        }
        if !debtor.loan.covers(delta) {
            return Err(PeerMisbehaved::ReturnAboveLoan);
        }
        self.check_arriving(delta, classes)?;
        self.learn_classes(delta, classes);
        let debtor = self
            .debtors
            .get_mut(from)
            .expect("its presence was checked above");
        // A correct debtor never issues fencing tokens above its limit. Clamp the reported counter,
        // so that a faulty debtor cannot advance it for all nodes.
        let limit = debtor.limit;
        self.fence.observe(fence.min(limit));
        let might_write = Self::may_write(&debtor.loan, &self.capital);
        debtor.loan = debtor.loan.less(delta);
        self.recalling -= u32::from(!debtor.sent.is_empty());
        let loan = &debtor.loan;
        debtor.sent.retain(|step| !Self::has_met(loan, &step.keep));
        self.recalling += u32::from(!debtor.sent.is_empty());
        if debtor.loan.is_empty() {
            debtor.id = None;
            debtor.name = LoanName::Granted;
            self.debtors.place(from);
        }
        self.lent = self.lent.less(delta);
        self.cached = sum(&self.cached, delta);
        if might_write {
            self.on_value_from_below(value, limit);
        }
        Ok(())
    }

    /// Decides whether `balance` must run after the debtor `from` has returned credit.
    fn after_return(&mut self, now: Time, from: PeerId) -> BalanceNeed {
        if self.is_collecting(from) {
            self.waiting.reserve_for_first();
            if cfg!(debug_assertions) {
                self.check_nothing_to_decide(now);
            }
            BalanceNeed::Unneeded
        } else {
            BalanceNeed::Needed
        }
    }

    /// Returns `true` if credit returned by the debtor `from` can only be reserved for the oldest
    /// request. That is the case if the request needs all of the resource's credit and still lacks
    /// some, because it has then already recalled every loan and reserves all free credit.
    ///
    /// If returned credit can only be reserved for a request that must keep waiting, `balance` has
    /// nothing to decide and can be skipped. Otherwise, while a writer waits for thousands of
    /// readers that cache credit, each return would trigger a scan of all those readers.
    fn is_collecting(&self, from: PeerId) -> bool {
        let Some(oldest) = self.waiting.first() else {
            return false;
        };
        let has = match oldest.requester {
            Requester::Convert(_) | Requester::Local(_) => {
                Some(self.has_already(oldest.requester, oldest.group))
            }
            Requester::Debtor(peer, _) => {
                // `balance` must still run if the debtor behind the oldest request is unresponsive,
                // because nothing is reserved for it. It must also run if that debtor made this
                // return, and so lacks more than before, or has a second request that may need the
                // reserved credit.
                let is_alone = self.waiting.wants_of(peer) == 1;
                let debtor = self.debtors.get(peer);
                debtor
                    .filter(|debtor| is_alone && !debtor.cannot_accept_grants() && peer != from)
                    .map(|debtor| debtor.loan.clone())
            }
        };
        self.is_root()
            && oldest.level == T::Level::of(&self.capital)
            && has.is_some_and(|has| {
                let misses = oldest.level.beyond(&T::Level::of(&has));
                !T::Level::of(&self.cached).reaches(&misses)
            })
    }

    fn on_grant(
        &mut self,
        (from, epoch): (PeerId, u32),
        grant: Grant<T::Credit>,
        fx: &mut Effects<T>,
    ) -> Result<(), PeerMisbehaved> {
        let Upstream::Debtor {
            loan, dead, since, ..
        } = self.upstream
        else {
            return Err(PeerMisbehaved::WrongDirection);
        };
        let is_loan = T::LENDING == Lending::Loaned;
        let is_over = grant.loan <= dead || grant.loan < loan;
        // The creditor has forcibly closed the revoked loan before all of its credit was returned.
        let is_closed = self.is_revoked && grant.loan > loan;
        if is_closed {
            self.lose_orphan(LostReason::Revoked, fx);
            self.is_revoked = false;
        }
        if is_loan && (is_over || is_closed || epoch < since || self.has_claim()) {
            self.send_back(from, grant, fx);
            return Ok(());
        }
        let Grant {
            loan: id,
            order,
            version,
            delta,
            steps,
            fence,
            limit,
            value,
            classes,
        } = grant;
        let is_within = |sum: &T::Credit| self.capital.covers(sum);
        if is_loan && id != loan && !self.borrowed.is_empty() {
            return Err(PeerMisbehaved::GrantAboveCapital);
        }
        let Some(borrowed) = self.borrowed.join(&delta).filter(is_within) else {
            return Err(PeerMisbehaved::GrantAboveCapital);
        };
        check_steps(&steps)?;
        check_size(value.as_ref(), VALUE_BYTES_MAX)?;
        self.check_arriving(&delta, classes)?;
        self.learn_classes(&delta, classes);
        if let Upstream::Debtor { loan, .. } = &mut self.upstream
            && core::mem::replace(loan, id) != id
            && is_loan
        {
            // Discard the previous loan's fencing token limit. The creditor tracks only the new
            // loan's limit, and skips only the tokens up to that limit if this node fails. In
            // addition, a request for more tokens under the previous loan may never be answered.
            self.fence.forget_limit();
        }
        self.borrowed = borrowed;
        self.cached = sum(&self.cached, &delta);
        self.fence.observe(fence);
        self.on_value_from_above(value);
        self.raise_limit(limit, fx);
        self.wants.retain(|w| !closes(w, order, version));

        // A granted inquiry gets no denial, and its `try` request may now succeed.
        if let Some(waiting) = self.waiting.get_mut(order) {
            waiting.inquiry.take_if(|inquiry| *inquiry == version);
        }
        self.replace_recall(steps, fx);
        Ok(())
    }

    fn on_deny(
        &mut self,
        order: Order,
        version: Version,
        why: Refusal,
        blockers: Blockers,
        fx: &mut Effects<T>,
    ) {
        let queued = self.waiting.find(order).ok().map(|at| &self.waiting[at]);
        let why = match self.wants.iter().position(|w| w.order == order) {
            Some(index) if self.wants[index].version == version => {
                self.wants.remove(index);
                why
            }
            None if queued.is_some_and(|item| item.inquiry == Some(version)) => Refusal::Busy,
            None if queued.is_some_and(|item| item.overtime == Some(version)) => Refusal::Deadline,
            // The denial refers to an older version of the request.
            Some(_) | None => return,
        };
        let Some(waiting) = self.waiting.get_mut(order) else {
            return;
        };
        waiting.denied_above = true;
        waiting.blockers.extend(blockers);
        waiting.blockers.truncate(BLOCKERS_MAX);
        // Even if the creditor denies a `try` request as busy, this owner's debtors may still have
        // enough credit. A request with an inquiry has already failed here.
        if (why != Refusal::Busy || !waiting.try_only || waiting.inquiry.is_some())
            && let Some(waiting) = self.waiting.take(order)
        {
            self.deny(&waiting, why, fx);
        }
    }

    fn on_recall(
        &mut self,
        id: LoanId,
        steps: Steps<T::Credit>,
        fx: &mut Effects<T>,
    ) -> Result<(), PeerMisbehaved> {
        check_steps(&steps)?;
        // A loan cannot shrink while it is being claimed at a new root.
        if self.present_loan() == Some(id) && !self.has_claim() {
            self.replace_recall(steps, fx);
        }
        Ok(())
    }

    /// Replaces the creditor's pending recall, which has one entry per request. If a request
    /// appears in both the old and the new recall, its entry keeps the recorded `Busy` replies and
    /// blockers.
    fn replace_recall(&mut self, steps: Steps<T::Credit>, fx: &mut Effects<T>) {
        let was_recalled = self.is_recalled();
        let mut old = core::mem::take(&mut self.recall);
        self.recall = steps
            .into_iter()
            .map(
                |step| match old.iter().position(|o| o.step.order == step.order) {
                    Some(index) => RecallStep {
                        step,
                        ..old.swap_remove(index)
                    },
                    None => RecallStep::new(step),
                },
            )
            .collect();
        if !was_recalled {
            self.note_recall(fx);
        }
    }

    fn on_ask_limit(&mut self, now: Time, from: PeerId, id: LoanId, fx: &mut Effects<T>) {
        let Some(debtor) = self.debtors.get_mut(from).filter(|d| d.id == Some(id)) else {
            return;
        };
        let asked_again = debtor
            .asked_at
            .is_some_and(|at| now.as_nanos().saturating_sub(at.as_nanos()) < ASKED_AGAIN_NANOS);
        debtor.room = if asked_again {
            (debtor.room * 2).min(ROOM_MAX)
        } else {
            self.settings.fence_room.max(1)
        };
        debtor.asked_at = Some(now);
        self.debtors.owe_limit(from);
        self.answer_limits(fx);
    }

    fn on_limit(&mut self, id: LoanId, limit: u64, fx: &mut Effects<T>) {
        // A claim reports how many fencing tokens were used under the previous limit, so the limit
        // must not be raised while the claim is pending.
        if self.present_loan() == Some(id) && !self.has_claim() {
            self.raise_limit(limit, fx);
        }
    }

    pub(super) fn raise_limit(&mut self, limit: u64, fx: &mut Effects<T>) {
        self.fence.raise_limit(limit);
        self.answer_limits(fx);
    }

    /// Returns the ID of the most recent loan from the creditor, even if that loan has ended.
    pub(super) const fn present_loan(&self) -> Option<LoanId> {
        match self.upstream {
            Upstream::Root(_) => None,
            Upstream::Debtor { loan, .. } => Some(loan),
        }
    }

    /// Sends higher fencing limits to the debtors that requested them, up to this owner's own
    /// limit.
    pub(super) fn answer_limits(&mut self, fx: &mut Effects<T>) {
        if self.is_inactive() {
            return;
        }
        let (now, own) = (self.fence.now(), self.fence.limit());
        for peer in self.debtors.owed() {
            let debtor = self
                .debtors
                .get_mut(peer)
                .expect("a debtor that awaits a limit has a loan");
            // Assume that the debtor's fencing counter has reached its limit. The actual value is
            // unknown, because the debtor sends no messages while it uses cached credit.
            let limit = own.min(now.max(debtor.limit).saturating_add(2 * debtor.room));
            if let Some(loan) = debtor.id
                && limit > debtor.limit
            {
                debtor.limit = limit;
                self.debtors.pay_limit(peer);
                fx.send(peer, Message::Limit { loan, limit });
            }
        }
    }
}

fn closes<L>(want: &PendingWant<L>, order: Order, version: Version) -> bool {
    want.order == order && want.version == version
}

/// Checks that a recall's entries are sorted by request order and that there are not too many.
fn check_steps<C>(steps: &Steps<C>) -> Result<(), PeerMisbehaved> {
    let sorted = steps.windows(2).all(|pair| pair[0].order < pair[1].order);
    if sorted && steps.len() <= STEPS_MAX {
        Ok(())
    } else {
        Err(PeerMisbehaved::MalformedRecall)
    }
}
