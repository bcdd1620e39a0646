//! The tail of a long queue: requests that stand behind others which take all that can come.
//!
//! A walk that has given out, reserved and asked for everything ends there: each later request would find nothing free,
//! nobody to ask, and nothing to tell. So what an input costs does not depend on how many wait behind. A request that
//! comes into the tail is put there without a walk, and one that leaves it is taken out without one.
//!
//! **Invariant.** A walk over the whole queue would decide nothing more. While the registers have room for every request
//! (up to [`STEPS_MAX`]) that is exact, and builds with assertions try it. Behind more requests, those in the tail are
//! asked for when others before them were served.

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
    /// The tail behind the request that a walk has just seen, if all that comes later can only wait.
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
            && self.has_told_holders(walk)
            && self.reserves_for_nobody_later(walk))
        .then(|| Tail {
            after: last,
            reserved_for: walk.reserved_for.clone(),
        })
    }

    /// Returns whether no debtor can be asked for more.
    fn has_asked_debtors(&self, walk: &Walk<T::Credit, T::Level>) -> bool {
        if walk.keep_total.is_empty() {
            return true;
        }
        // Not after each request: all debtors are looked at.
        walk.waits >= STEPS_MAX
            && walk.waits.is_power_of_two()
            && self.debtors.lessees().all(|(peer, _)| {
                let plan = walk.plans.get(&peer);
                plan.is_some_and(|plan| plan.keep.is_empty() || plan.steps.len() >= STEPS_MAX)
            })
    }

    /// Returns whether the creditor, if there is one, was asked for all there is, or for enough.
    fn has_asked_creditor(&self, walk: &Walk<T::Credit, T::Level>) -> bool {
        let all = T::Level::of(&self.capital);
        if self.is_root() || walk.loan.reaches(&all) {
            return true;
        }
        // Enough is only what every later request must wait for, whichever component it asks for.
        walk.wanted.len() >= WANTS_MAX && walk.waits.is_power_of_two() && {
            let nothing = T::Level::of(&T::Credit::empty());
            let wanted = walk.wanted.iter();
            let wanted = wanted.fold(nothing, |sum, (_, level)| sum.at_least(level));
            all.only_where(&wanted).reaches(&all)
        }
    }

    /// Returns whether holders here need not hear of a later request.
    fn has_told_holders(&self, walk: &Walk<T::Credit, T::Level>) -> bool {
        self.holds.is_empty() || walk.is_missed_enough(&self.capital)
    }

    /// Returns whether what is reserved is reserved for debtors that want nothing else.
    fn reserves_for_nobody_later(&self, walk: &Walk<T::Credit, T::Level>) -> bool {
        walk.reserved_for.iter().all(|peer| {
            let seen = walk.plans.get(peer).map_or(0, |plan| plan.wants);
            self.waiting.wants_of(*peer) == seen
        })
    }

    /// Returns whether a new request stands in the tail, and so can only wait.
    pub(super) fn joins_tail(&self, item: &Waiting<T::Level>) -> bool {
        let hears = item
            .asker
            .debtor()
            .is_none_or(|peer| !self.debtors[peer].is_deaf());
        hears
            && item.group.is_none()
            && !item.is_empty
            && self.waiting.is_in_tail(item.order, item.asker)
    }

    /// Puts a request into the tail. A `try` is over: it waits for nobody.
    pub(super) fn join_tail(&mut self, item: Box<Waiting<T::Level>>, fx: &mut Effects<T>) {
        if item.try_only {
            self.deny(&item, Refusal::Busy, fx);
        } else {
            self.insert(item, fx);
        }
    }

    /// Ends an input that changed nothing but the tail.
    pub(super) fn decide_nothing(&mut self, now: Time) {
        self.forget_strangers();
        if cfg!(debug_assertions) {
            self.check_nothing_to_decide(now);
        }
    }
}

/// A debtor has no more wants than this at its creditor, where each of them waits for the same.
const WANTS_MAX: usize = 64;
