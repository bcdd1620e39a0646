//! Commands that change a hold without releasing it: conversion, reduction, splitting and merging.

use crate::credit::{Credit, Level};
use crate::error::Denied;
use crate::id::{Class, Token};
use crate::owner::effect::{Effect, Effects};
use crate::owner::tables::hold::Membership;
use crate::owner::{Conversion, Owner, Precedence, Requester, Spare, Waiting, sum};
use crate::resource::ResourceType;
use crate::time::Time;

impl<T: ResourceType> Owner<T> {
    /// Requests the conversion of a hold to the amount `to`. The hold keeps its current credit
    /// while it waits for the rest.
    ///
    /// The conversion ends with an [`Effect::Grant`] that carries the hold's new fencing token, or
    /// with an [`Effect::Deny`] that leaves the hold unchanged. It can also be withdrawn with
    /// [`cancel`](Self::cancel). If the hold is lost or released first, the conversion ends without
    /// an effect of its own. A lost hold reports only [`Effect::Lost`].
    ///
    /// **Fairness.** The conversion is ordered by age, like a new request. It overtakes a request
    /// only if that request or an older one waits for the converting hold.
    ///
    /// # Panics
    ///
    /// Panics if the token has no hold, or the hold is already being converted.
    pub fn convert(&mut self, now: Time, conversion: Conversion<T::Level>, fx: &mut Effects<T>) {
        self.convert_with(now, conversion, Precedence::DEFAULT, fx);
    }

    /// Like [`convert`](Self::convert), but orders the conversion by `precedence`.
    pub(crate) fn convert_with(
        &mut self,
        now: Time,
        conversion: Conversion<T::Level>,
        precedence: Precedence,
        fx: &mut Effects<T>,
    ) {
        let token = conversion.token;
        let hold = self.holds.get(token);
        let hold = hold.expect("a converting token has a hold");
        assert!(
            self.waiting.order_of(token).is_none(),
            "a hold can have only one pending conversion"
        );

        if let Some(why) = self.why_impossible(&conversion.to) {
            fx.push(Effect::Deny { token, why });
            return;
        }

        // A downgrade needs no credit, so it succeeds even during a shutdown.
        let fence = if hold.group().is_none()
            && self.widened(&conversion.to).is_none()
            && let Some(keep) = conversion.to.draw_all(&hold.credit)
        {
            self.shrink(token, &keep)
        } else if self.shutdown.denies_requests() {
            let why = Denied::ShuttingDown;
            fx.push(Effect::Deny { token, why });
            return;
        } else if let Some(fence) = self.convert_immediately(token, &conversion.to) {
            fence
        } else {
            return self.queue_conversion(now, conversion, precedence, fx);
        };

        // Report the conversion's grant before giving any released credit to other requests.
        fx.push(Effect::Grant { token, fence });
        self.balance(now, Spare::Keep, fx);
    }

    fn queue_conversion(
        &mut self,
        now: Time,
        conversion: Conversion<T::Level>,
        precedence: Precedence,
        fx: &mut Effects<T>,
    ) {
        let hold = self.holds.get(conversion.token);
        let hold = hold.expect("a converting token has a hold");
        let is_alone = hold.group().is_none();

        // No request can be waiting for an empty hold, so its conversion needs no priority.
        let mut order = conversion.order;
        if is_alone && hold.credit.is_empty() {
            order.class = Class::New;
        }

        // Other nodes need the description to order conversions that wait for each other.
        let mut note = conversion.note.or_else(|| hold.note.clone());
        if is_alone && order.class == Class::Convert {
            let held = self.level_held(&hold.credit);
            let described = self.describe_conversion(note.as_ref(), &held, &conversion.to, &held);
            note = described.or(note);
        }

        // A conversion that needs no more than its group's hold takes nothing from other requests.
        let held_by = |group| T::Level::of(&self.held_by(group));
        let is_covered = hold
            .group()
            .is_some_and(|group| self.is_covered(&conversion.to, &held_by(group)));
        if precedence == Precedence::InTurn && !is_covered {
            order.class = Class::New;
        }

        let requester = Requester::Convert(conversion.token);
        let try_limit = conversion.try_only.then(|| self.try_limit());
        let request = Box::new(Waiting {
            deadline: conversion.deadline,
            note,
            precedence,
            ..Waiting::new(now, order, requester, conversion.to, try_limit)
        });
        self.insert(request, fx);
        self.balance_soon(now, fx);
    }

    /// Adds `taken` to a converting hold, whose holder may then use `usable`. Returns `true` if the
    /// conversion has released other credit.
    pub(in crate::owner) fn complete_conversion(
        &mut self,
        token: Token,
        usable: T::Credit,
        taken: &T::Credit,
        fence: u64,
    ) -> bool {
        let hold = self.holds.get_mut(token);
        let hold = hold.expect("a converting token has a hold");

        // Only a group member's conversion is queued even if it changes nothing.
        if hold.group().is_none() || *hold.asked() != usable {
            hold.outdate_notice();
        }
        hold.fence = fence;
        hold.credit = sum(&hold.credit, taken);

        // The other members of a group may still need what this one gives up.
        let released = if let Some(id) = hold.group() {
            hold.extras_mut().group = Some(Box::new(Membership { id, asked: usable }));
            self.share_out(id)
        } else {
            let released = hold.credit.less(&usable);
            hold.credit = usable;
            released
        };

        self.take_back(&released);
        !released.is_empty()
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
        let keeps_token = self.advances_fence(keep);
        let hold = self.holds.get_mut(token);
        let hold = hold.expect("the token to reduce must have a hold");
        assert!(
            hold.asked().covers(keep),
            "the credit to keep must be part of the hold"
        );

        if hold.asked() != keep {
            hold.outdate_notice();
        }

        // A hold that is no longer exclusive gets the token of the holds that may now join it.
        if !keeps_token {
            hold.fence = self.fence.now();
        }
        let fence = hold.fence;

        // The other members of a group may still need what this one gives up.
        let released = if let Some(id) = hold.group() {
            let asked = keep.clone();
            hold.extras_mut().group = Some(Box::new(Membership { id, asked }));
            self.share_out(id)
        } else {
            let released = hold.credit.less(keep);
            hold.credit = keep.clone();
            released
        };

        self.take_back(&released);
        fence
    }

    /// Splits `part` off a hold into a new hold, identified by `new`. Both holds have the same
    /// fencing token. If the holder promised to yield to waiting requests, the promise applies to
    /// both.
    ///
    /// This method has no effects. [`Event::SplitHold`](crate::owner::event::Event::SplitHold) also
    /// notifies the holder of each contended part.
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

        let hold = self.holds.get_mut(token);
        let hold = hold.expect("the token to split must have a hold");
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

        let holds = [into, from].map(|token| self.holds.get(token));
        let [one, other] = holds.map(|hold| hold.expect("both tokens to merge must have a hold"));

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

        let other = self.holds.remove(from);
        let other = other.expect("its presence was checked above");
        let hold = self.holds.get_mut(into);
        let hold = hold.expect("its presence was checked above");
        hold.merge(other, fence);

        // No credit was freed, but the supply of fencing tokens may now be running low.
        self.balance_soon(now, fx);
        Some(fence)
    }
}
