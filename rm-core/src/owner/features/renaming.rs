//! Postponed renaming, which keeps a semaphore's handover from costing one recall for each debtor.
//!
//! Every debtor with permits is recalled on behalf of the oldest requests. Each handover ends one
//! of those requests, so the next recall asks for the same permits under other names. The creditor
//! postpones such a recall, and a timer sends all postponed ones together. A query sends them too.
//!
//! **Invariant.** The recall in effect asks for the same credit as the postponed one, and asks for
//! each part at least as early in the request order. The debtor therefore grants nothing ahead of
//! an older request. At worst it returns a permit, and its own request receives that permit again.
//!
//! Only a pool postpones recalls. The holders of a lock can act on the labels of its waiters.

use core::time::Duration;

use crate::credit::Credit;
use crate::id::{Class, Order};
use crate::message::Step;
use crate::owner::effect::Effects;
use crate::owner::{Owner, Spare};
use crate::resource::ResourceType;
use crate::time::Time;

/// The delay of a postponed recall, for each debtor with a loan. The timer therefore sends at most
/// 100 recalls per second for one resource.
const DELAY_PER_DEBTOR: Duration = Duration::from_millis(10);

impl<T: ResourceType> Owner<T> {
    /// Returns the time until which the current walk may postpone recalls, if it may.
    #[inline]
    pub(in crate::owner) fn renaming_deadline(&self, now: Time) -> Option<Time> {
        if !T::IS_POOL {
            return None;
        }

        let debtors = u32::try_from(self.debtors.loan_holders().len()).unwrap_or(u32::MAX);
        let first = || now.after(DELAY_PER_DEBTOR.saturating_mul(debtors));
        Some(self.renaming_due().unwrap_or_else(first)).filter(|&due| now < due)
    }

    /// Returns the time at which the postponed recalls are sent, if there are any.
    #[inline]
    pub(crate) fn renaming_due(&self) -> Option<Time> {
        if T::IS_POOL && self.debtors.has_recalls() {
            self.debtors.renaming_due
        } else {
            None
        }
    }

    /// Sends the postponed recalls now.
    pub(crate) fn send_renamed_recalls(&mut self, now: Time, fx: &mut Effects<T>) {
        if self.renaming_due().is_some() {
            self.debtors.renaming_due = Some(now);
            self.balance(now, Spare::Keep, fx);
        }
    }
}

/// Returns `true` if the recall `sent` can stay in effect in place of `next`.
///
/// `first_total` is the debtor's oldest want that is not an [increment](super::increments). Both
/// sides subtract the older steps from such a want, so they must agree on which steps are older.
pub(in crate::owner) fn only_renames<C: Credit>(
    sent: &[Step<C>],
    next: &[Step<C>],
    first_total: Option<Order>,
) -> bool {
    let (Some(sent_last), Some(next_last)) = (sent.last(), next.last()) else {
        return false;
    };
    let is_plain = |step: &Step<C>| {
        !step.try_only
            && !step.whole
            && step.order.class == Class::New
            && step.accepts_increments == next_last.accepts_increments
    };
    if sent_last.keep != next_last.keep
        || first_total.is_some_and(|total| total < next_last.order)
        || !sent.iter().chain(next).all(is_plain)
    {
        return false;
    }

    // Each new step needs a step in effect that recalls as much, and is not newer.
    let mut former = sent.iter().peekable();
    next.iter().all(|step| {
        while former.next_if(|old| !step.keep.covers(&old.keep)).is_some() {}
        former.peek().is_some_and(|old| old.order <= step.order)
    })
}
