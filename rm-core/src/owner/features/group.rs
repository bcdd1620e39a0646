//! Request groups, which let requests with the same group ID share a single hold at an owner.
//!
//! A group holds the smallest credit that covers every member's request. The ledger stores this
//! credit as one part per member, so each unit is still in exactly one place. When a member leaves,
//! the others keep the credit that they need.
//!
//! If the group already holds the credit that a member requests, the request is granted
//! immediately. This is fair, because no other request could get that credit. A request for more
//! credit is treated like a conversion and has priority over new requests, which may be waiting for
//! the group's hold. It is denied if an older [conversion](super::conversions) lacks part of that
//! hold.

use std::collections::BTreeSet;

use crate::credit::Credit;
use crate::id::{Class, GroupId, Token};
use crate::owner::effect::Effects;
use crate::owner::{Owner, Requester, Waiting, sum, sum_all};
use crate::resource::ResourceType;

impl<T: ResourceType> Owner<T> {
    /// Returns the total credit held by the members of a group.
    pub(super) fn held_by(&self, group: GroupId) -> T::Credit {
        sum_all(self.holds.of_group(group).map(|(_, hold)| &hold.credit))
    }

    /// Returns the credit that a local request already has: the hold being converted, or its
    /// group's hold.
    pub(in crate::owner) fn held_already(
        &self,
        requester: Requester,
        group: Option<GroupId>,
    ) -> T::Credit {
        let own = match requester {
            Requester::Convert(token) => self.holds.get(token),
            Requester::Debtor(..)
            | Requester::Local(_)
            | Requester::Prefetch
            | Requester::TotalRecall => None,
        };
        match (own.and_then(|hold| hold.group()).or(group), own) {
            (Some(group), _) => self.held_by(group),
            (None, Some(hold)) => hold.credit.clone(),
            (None, None) => T::Credit::empty(),
        }
    }

    /// Returns the group that a waiting request belongs to.
    pub(in crate::owner) fn group_of(&self, request: &Waiting<T::Level>) -> Option<GroupId> {
        match request.requester {
            Requester::Convert(token) => self.holds.get(token)?.group(),
            Requester::Debtor(..)
            | Requester::Local(_)
            | Requester::Prefetch
            | Requester::TotalRecall => request.group,
        }
    }

    /// Redistributes a group's credit after a member has joined, left or converted. Returns the
    /// credit that no member needs any longer, which is removed from the holds.
    pub(super) fn share_out(&mut self, group: GroupId) -> T::Credit {
        let total = self.held_by(group);
        let mut needs = T::Credit::empty();
        let mut members = Vec::new();
        for (token, hold) in self.holds.of_group(group) {
            needs = needs.sup(hold.asked());
            members.push(token);
        }

        // Only the sum of the shares matters, so the first member gets all of the credit.
        let mut rest = total.meet(&needs);
        let released = total.less(&rest);
        for token in members {
            *self.holds.share_mut(token) = core::mem::replace(&mut rest, T::Credit::empty());
        }
        released
    }

    /// Ends a hold and caches its credit, except for the part that its group still needs. Returns
    /// `true` if the hold existed.
    #[inline(always)]
    pub(in crate::owner) fn end_hold(&mut self, token: Token) -> bool {
        let Some(hold) = self.holds.remove(token) else {
            return false;
        };

        let released = match hold.group() {
            None => hold.credit,
            Some(group) => self.leave_group(group, hold.credit),
        };
        self.take_back(&released);
        true
    }

    /// Passes `left`, the credit of a departing member, to the remaining members of its group.
    /// Returns the part that they do not need.
    fn leave_group(&mut self, group: GroupId, left: T::Credit) -> T::Credit {
        let Some((successor, _)) = self.holds.of_group(group).next() else {
            return left;
        };

        let share = self.holds.share_mut(successor);
        *share = sum(share, &left);
        self.share_out(group)
    }

    /// Moves the waiting requests of `groups` ahead of new requests if their group now holds
    /// credit. Returns `true` if any request was moved.
    pub(in crate::owner) fn promote_groups(
        &mut self,
        groups: &[GroupId],
        fx: &mut Effects<T>,
    ) -> bool {
        let mut behind = BTreeSet::new();
        for &group in groups {
            let mut members = self.holds.of_group(group);
            if members.any(|(_, hold)| !hold.credit.is_empty()) {
                behind.extend(self.waiting.unpromoted(group));
            }
        }

        // A newer request may be waiting for the group's hold, so staying behind it could deadlock.
        for order in &behind {
            let Some(mut request) = self.waiting.take(*order) else {
                continue;
            };
            request.order.class = Class::Convert;

            // The answer to an inquiry would name the former order.
            request.inquiry = None;
            self.insert(request, fx);
        }
        !behind.is_empty()
    }
}
