//! The tail of a long queue: the requests that cannot make progress, because earlier requests have
//! reserved all obtainable credit.
//!
//! A pass over the queue stops once it has granted, reserved or requested all credit. The remaining
//! requests, called the *tail*, would find no free credit, no peer to ask and no holder to notify.
//! The cost of an input therefore does not depend on the length of the tail. Requests can also join
//! and leave the tail without a pass.
//!
//! **Invariant.** Stopping a pass over the queue early never misses a decision. This is strictly
//! true as long as a recall can list every request (up to [`STEPS_MAX`]), and builds with debug
//! assertions verify it. In longer queues, credit for the last requests is requested after earlier
//! requests have been served.

use super::intervals::announced_max;
use super::queue::Tail;
use super::walk::Walk;
use super::{Owner, STEPS_MAX, Waiting};
use crate::credit::{Credit as _, Level as _};
use crate::effect::Effects;
use crate::id::{Class, Order};
use crate::message::Refusal;
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

impl<T: ResourceType> Owner<T> {
    /// Checks whether any request after `last`, the most recently processed one, can make progress.
    /// If none can, returns the position at which this blocked part of the queue starts.
    pub(super) fn tail_behind(
        &self,
        walk: &Walk<T::Credit, T::Level>,
        last: Order,
        next: Option<Order>,
    ) -> Option<Tail> {
        let is_new = next.is_none_or(|next| next.class == Class::New);
        let may_wait = self.waiting.is_long()
            && is_new
            && walk.free.is_empty()
            && T::LENDING == Lending::Loaned
            && !self.is_barring()
            && !self.waiting.has_empty();
        (may_wait
            && self.has_asked_debtors(walk)
            && self.has_asked_creditor(walk)
            && self.has_notified_holders(walk)
            && self.reserves_for_no_later_want(walk))
        .then(|| Tail {
            after: last,
            reserved_for: walk.reserved_for.clone(),
        })
    }

    /// Returns `true` if no more credit can be recalled from any debtor.
    fn has_asked_debtors(&self, walk: &Walk<T::Credit, T::Level>) -> bool {
        if walk.keep_total.is_empty() {
            return true;
        }
        // This check scans all debtors, so do not run it after every request.
        walk.waits >= STEPS_MAX
            && walk.waits.is_power_of_two()
            && self.debtors.loan_holders().all(|(peer, _)| {
                let plan = walk.plans.get(peer);
                plan.is_some_and(|plan| {
                    plan.keep.is_empty() || plan.steps.len() >= announced_max::<T::Credit>()
                })
            })
    }

    /// Returns `true` if there is no creditor, or if enough credit has already been requested from
    /// it.
    fn has_asked_creditor(&self, walk: &Walk<T::Credit, T::Level>) -> bool {
        let all = T::Level::of(&self.capital);
        if self.is_root() || walk.loan.reaches(&all) {
            return true;
        }
        // The wants for the creditor suffice only if together they ask for some of every part of
        // the resource. Each later request must then wait behind them.
        walk.wanted.len() >= WANTS_MAX && walk.waits.is_power_of_two() && {
            let nothing = T::Level::of(&T::Credit::empty());
            let wanted = walk.wanted.iter();
            let wanted = wanted.fold(nothing, |sum, (_, level)| sum.at_least(level));
            all.only_where(&wanted).reaches(&all)
        }
    }

    /// Returns `true` if later requests would cause no further notices to local holders.
    fn has_notified_holders(&self, walk: &Walk<T::Credit, T::Level>) -> bool {
        self.holds.is_empty() || walk.is_missed_enough(&self.capital)
    }

    /// Returns `true` if no debtor with reserved credit has another request later in the queue.
    fn reserves_for_no_later_want(&self, walk: &Walk<T::Credit, T::Level>) -> bool {
        walk.reserved_for.iter().all(|peer| {
            let seen = walk.plans.get(*peer).map_or(0, |plan| plan.wants);
            self.waiting.wants_of(*peer) == seen
        })
    }

    /// Returns `true` if a new request would be too far back in the queue to make progress.
    pub(super) fn joins_tail(&self, item: &Waiting<T::Level>) -> bool {
        let hears = item
            .requester
            .debtor()
            .is_none_or(|peer| !self.debtors[peer].cannot_accept_grants());
        hears
            && item.group.is_none()
            && !item.is_empty
            && self.waiting.is_in_tail(item.order, item.requester)
    }

    /// Queues a request that is too far back to make progress. A `try` request fails instead.
    pub(super) fn join_tail(&mut self, mut item: Box<Waiting<T::Level>>, fx: &mut Effects<T>) {
        if item.try_only && !self.awaits_inquiry(&mut item, fx) {
            self.deny(&item, Refusal::Busy, fx);
        } else {
            self.insert(item, fx);
        }
    }

    /// Returns `true` if this owner has asked its creditor on behalf of the request `order`. Only a
    /// pass withdraws that want, so the request cannot leave the queue without one.
    ///
    /// A request far back in the queue can have a want. Older requests may have displaced it just
    /// now, or it may be in [overtime](super::outage).
    pub(super) fn has_want(&self, order: Order) -> bool {
        let place = self.wants.binary_search_by_key(&order, |want| want.order);
        place.is_ok()
    }

    /// Finishes handling an input that needs no decision, because it affected only requests that
    /// are too far back in the queue to make progress.
    pub(super) fn decide_nothing(&mut self, now: Time) {
        self.forget_idle_debtors();
        if cfg!(debug_assertions) {
            self.check_nothing_to_decide(now);
        }
    }
}

/// Number of outstanding requests after which a debtor may stop asking its creditor for more. This
/// applies only if later requests would wait for the same credit.
const WANTS_MAX: usize = 64;
