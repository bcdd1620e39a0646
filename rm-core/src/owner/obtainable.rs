//! Upper bounds on the credit that a waiting request can still obtain in a pass over the queue.

use super::intervals::is_fragmented;
use super::walk::Walk;
use super::{Owner, Waiting};
use crate::credit::{Credit as _, Level as _};
use crate::id::PeerId;
use crate::resource::ResourceType;

impl<T: ResourceType> Owner<T> {
    /// Returns `true` if a `try` request would still have to wait after receiving all the credit
    /// that it can obtain.
    pub(super) fn cannot_succeed(
        &self,
        walk: &mut Walk<T::Credit, T::Level>,
        item: &Waiting<T::Level>,
        have: &T::Credit,
        need: &T::Level,
    ) -> bool {
        !self.pot(walk, item, have, &item.busy, need).reaches(need)
    }

    /// Returns `true` if a request is known to need all the credit that it can obtain. Debtors then
    /// return the recalled credit in one message. The answer `false` only costs messages.
    pub(super) fn needs_everything(
        &self,
        walk: &mut Walk<T::Credit, T::Level>,
        item: &Waiting<T::Level>,
        have: &T::Credit,
        need: &T::Level,
    ) -> bool {
        // A request with classes uses each class group as soon as that group is free.
        if walk.keep_total.is_empty() || !T::classes_of(&item.level).is_empty() {
            return false;
        }
        let all = T::Level::of(&self.capital);
        let loan = item.requester.debtor().and_then(|peer| self.loan(peer));
        let has_large_loan = loan.is_some_and(is_fragmented);
        if is_fragmented(&walk.keep_total) || is_fragmented(&self.borrowed) || has_large_loan {
            return item.level.reaches(&all);
        }
        need.reaches(&self.pot(walk, item, have, &[], &all))
    }

    /// Returns the largest amount that a request can still obtain. This is `have` plus the credit
    /// that the creditor and the debtors could supply, excluding the requester and the debtors in
    /// `busy`. The result may omit the positions that `scope` does not include.
    fn pot(
        &self,
        walk: &mut Walk<T::Credit, T::Level>,
        item: &Waiting<T::Level>,
        have: &T::Credit,
        busy: &[PeerId],
        scope: &T::Level,
    ) -> T::Level {
        let reach = walk.reach(self, item.requester.debtor(), busy, scope);
        let pot = T::Level::of(&have.raise(&reach, &self.capital));
        if self.is_root() || item.denied_above {
            return pot;
        }
        let above = Self::narrowed(&T::Level::of(&self.capital), scope).beyond(&walk.loan);
        pot.plus(&above, &self.capital)
    }
}
