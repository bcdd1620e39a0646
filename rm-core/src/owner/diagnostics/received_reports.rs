//! The creditor's side of [holder reports](super::reports).
//!
//! A debtor reports by itself only for a step that lasts. In a moving queue no step may last,
//! because each request is at the front only briefly before it expires, or before another debtor
//! serves it. Only the creditor can tell such a queue from a series of fast handovers. It therefore
//! *asks* for a report if a request has waited for [`REPORT_DELAY`], or has timed out.
//!
//! A question is a flag in a recall that is sent anyway. A debtor is asked at most once in each
//! [`REPORT_DELAY`], and not while its holders are known.

use super::reports::{REPORT_DELAY, distinct};
use crate::credit::{Credit as _, Level as _};
use crate::id::{Order, PeerId};
use crate::message::{BLOCKERS_MAX, Blocker, Blockers, Step};
use crate::owner::tables::holder_reports::ReportScope;
use crate::owner::{Owner, STEPS_MAX};
use crate::resource::ResourceType;
use crate::time::Time;

impl<T: ResourceType> Owner<T> {
    /// Stores a debtor's report for the step `order`.
    pub(in crate::owner) fn on_report(&mut self, from: PeerId, order: Order, holders: Blockers) {
        let Some(debtor) = self.debtors.get_mut(from) else {
            return;
        };

        let index_of = |order| debtor.sent.iter().position(|step| step.order == order);
        match index_of(order) {
            Some(index) => {
                let scope = Self::scope_of(debtor.loan(), &debtor.sent, index);
                debtor.reports.store(scope, holders);
            }
            None => (debtor.reports).store_late(order, holders, |order| index_of(order).is_some()),
        }
    }

    /// Returns the reported holders of the `missing` credit. The `requester` knows its own holders.
    pub(in crate::owner) fn reported_holders(
        &self,
        missing: &T::Level,
        requester: Option<PeerId>,
    ) -> impl Iterator<Item = Blocker> {
        let debtors = self.debtors.loan_holders();
        let others = debtors.filter(move |(peer, _)| Some(*peer) != requester);
        // One hold can block several steps.
        others.flat_map(|(_, debtor)| distinct(debtor.holders_of(missing).cloned(), BLOCKERS_MAX))
    }

    /// Lets the next recall of each recalled debtor ask for a report.
    pub(in crate::owner) fn note_timeout(&mut self) {
        if self.debtors.has_recalls() {
            for (_, debtor) in self.debtors.iter_mut() {
                debtor.reports.follows_timeout |= !debtor.sent.is_empty();
            }
        }
    }

    /// Adds a question to `steps`, the recall that is about to be sent to `peer`, if one is due.
    pub(in crate::owner) fn ask_for_report(
        &mut self,
        now: Time,
        peer: PeerId,
        steps: &mut [Step<T::Credit>],
    ) {
        // Without an answer limit, expired requests do not wait for remote blockers.
        if self.settings.answer_limit.is_zero() {
            return;
        }
        let Some(index) = steps.iter().rposition(|step| !step.try_only) else {
            return;
        };

        let debtor = &self.debtors[peer];
        let last_question = debtor.reports.last_aged_at();
        if last_question.is_some_and(|at| now.since(at) < REPORT_DELAY) {
            return;
        }

        // Fast handovers leave here, before the scope is computed.
        let oldest = self.waiting.iter().take(STEPS_MAX);
        let slow = oldest.filter(|request| now.since(request.since) >= REPORT_DELAY);
        let mut slow = slow.peekable();
        let is_stalled = debtor.reports.follows_timeout || self.is_reporting();
        if !is_stalled && slow.peek().is_none() {
            return;
        }

        // A slow request for other credit is no reason to ask.
        let scope = Self::scope_of(debtor.loan(), steps, index);
        let is_needed =
            is_stalled || slow.any(|request| !request.level.draw(&scope.credit).is_empty());
        drop(slow);
        if is_needed
            && !debtor.reports.knows(&scope)
            && let Some(debtor) = self.debtors.get_mut(peer)
        {
            debtor.reports.expect(now, scope);
            steps[index].asks_for_holders = true;
        }
    }

    /// Returns the part of `loan` that the step at `index` recalls.
    fn scope_of(
        loan: &T::Credit,
        steps: &[Step<T::Credit>],
        index: usize,
    ) -> ReportScope<T::Credit> {
        let older = steps[..index].iter();
        let left = older.fold(loan.clone(), |left, step| left.meet(&step.keep));
        ReportScope::new(&left, &steps[index])
    }
}
