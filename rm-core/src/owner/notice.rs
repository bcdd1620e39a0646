//! Contention notices, which inform a holder that another request is waiting for its credit.
//!
//! Notices are edge-triggered. A holder is notified when a request starts to wait for a previously
//! uncontended part of its hold. A second request for the same part causes no notice, but a request
//! for a larger part does. No notice is sent when contention ends, and the next waiter triggers a
//! new one. Notices depend only on the latest pass over the queue, so canceled requests and late
//! older requests need no special handling. A `try` request does not wait and triggers no notice. A
//! graceful shutdown waits for all holders.
//!
//! A holder can promise to yield within a given time. The timer starts with the first notice and is
//! canceled when contention ends. If the timer expires, the hold is lost and its credit goes to the
//! waiting requests. Contention never takes a hold away from a holder that made no such promise.
//! Both parts of a split hold inherit the promise, and holds with different promises cannot be
//! merged.

use std::sync::Arc;

use smallvec::SmallVec;

use super::hold_index::{EVERYWHERE, Extent, extent_of, merged};
use super::{Hold, Owner};
use crate::credit::{Credit, Level};
use crate::effect::{Conflict, Effect, Effects};
use crate::error::LostReason;
use crate::id::{GroupId, Note, Order, Token};
use crate::resource::ResourceType;
use crate::time::Time;

/// The credit that a waiting request, or the creditor's recall, still lacks after a pass over the
/// queue.
pub(super) struct Shortfall<L> {
    pub(super) order: Order,
    pub(super) level: L,
    pub(super) note: Option<Arc<Note>>,
    /// The hold being converted, if any. A conversion does not wait for its own hold.
    pub(super) converts: Option<Token>,
    /// The request's group, if any. Members of a group do not wait for each other.
    pub(super) group: Option<GroupId>,
}

impl<L> Shortfall<L> {
    /// Returns `true` if the request can wait for a hold with this token and group.
    fn may_wait_for(&self, token: Option<Token>, group: Option<GroupId>) -> bool {
        let is_own = token.is_some() && self.converts == token;
        !is_own && (group.is_none() || self.group != group)
    }
}

impl<T: ResourceType> Owner<T> {
    /// Notifies each holder of new contention for its hold.
    pub(super) fn notify_holders(
        &mut self,
        now: Time,
        missed: &[Shortfall<T::Level>],
        fx: &mut Effects<T>,
    ) {
        if missed.is_empty() && !self.is_wanted {
            return;
        }
        let nothing = T::Level::of(&T::Credit::empty());
        let all = missed
            .iter()
            .fold(nothing, |all, one| all.at_least(&one.level));
        let extents: SmallVec<[_; 4]> = missed
            .iter()
            .map(|one| self.extent_of(&one.level))
            .collect();
        let near = |(first, last): Extent| {
            let pairs = missed.iter().zip(&extents);
            pairs.filter_map(move |(one, at)| (at.0 <= last && first <= at.1).then_some(one))
        };
        let is_kin = |one: &Shortfall<_>| one.converts.is_some() || one.group.is_some();
        let has_kin = missed.iter().any(is_kin);
        let wanted_of = |token: Option<Token>, hold: &Hold<T::Credit>| {
            if !has_kin {
                return all.draw(hold.asked());
            }
            let others =
                near(extent_of(hold.asked())).filter(|one| one.may_wait_for(token, hold.group()));
            others.fold(T::Credit::empty(), |wanted, one| {
                wanted.sup(&one.level.draw(hold.asked()))
            })
        };
        self.is_wanted = false;
        for token in self.holds_to_notify(missed, &extents, |hold| wanted_of(None, hold)) {
            let Some(hold) = self.holds.get_mut(token) else {
                continue;
            };
            let group = hold.group();
            let is_other = |one: &&Shortfall<T::Level>| one.may_wait_for(Some(token), group);
            let (asked, wanted) = (hold.asked(), wanted_of(Some(token), hold));
            let told = hold.ties().map(|ties| &ties.told);
            if told.is_none() && wanted.is_empty() {
                continue;
            }
            self.is_wanted |= !wanted.is_empty();
            if told == Some(&wanted) {
                continue;
            }
            let is_news = |one: &&Shortfall<T::Level>| {
                let part = one.level.draw(asked);
                !part.is_empty() && !told.is_some_and(|told| told.covers(&part))
            };
            let news = near(extent_of(asked)).filter(is_other).find(is_news);
            if let Some(one) = news {
                fx.push(Effect::Wanted {
                    token,
                    by: Conflict {
                        order: one.order,
                        note: one.note.clone(),
                    },
                });
            }
            let ties = hold.ties_mut();
            ties.overdue_at = match ties.gives_way {
                Some(_) if wanted.is_empty() => None,
                Some(within) => ties.overdue_at.or(Some(now.after(within))),
                None => None,
            };
            ties.told = wanted;
        }
        self.holds.update_index();
        self.is_wanted |= self.holds.index().is_some_and(|index| index.has_wanted());
    }

    /// Returns the holds whose contention may have changed, sorted by token index. `wanted_of`
    /// returns the contended part of a hold that is not being converted.
    fn holds_to_notify(
        &mut self,
        missed: &[Shortfall<T::Level>],
        extents: &[Extent],
        wanted_of: impl Fn(&Hold<T::Credit>) -> T::Credit,
    ) -> SmallVec<[Token; 4]> {
        let mut tokens: SmallVec<_> = self.holds.unindexed().map(|(token, _)| token).collect();
        let Some(index) = self.holds.index() else {
            return tokens;
        };
        let extents = merged(extents.to_vec()).into_iter();
        let uncontended = extents.flat_map(|extent| index.buckets(false, extent));
        let is_current = |hold: &Hold<T::Credit>| match hold.ties() {
            Some(ties) => ties.told == wanted_of(hold),
            None => wanted_of(hold).is_empty(),
        };
        let mut examined = 0;
        for bucket in index.buckets(true, EVERYWHERE).chain(uncontended) {
            examined += 1;
            let mut members = self.holds.members(bucket).peekable();
            if members.peek().is_some_and(|(_, hold)| !is_current(hold)) {
                tokens.extend(members.map(|(token, _)| token));
            }
        }
        if !missed.is_empty() {
            self.note_work(examined);
        }
        tokens.extend(missed.iter().filter_map(|one| one.converts));
        tokens.sort_unstable_by_key(|token| token.index);
        tokens.dedup();
        tokens
    }

    /// Returns the earliest deadline by which a holder has promised to yield.
    pub(super) fn next_yield_deadline(&self) -> Option<Time> {
        if !self.is_wanted {
            return None;
        }
        let due = self
            .holds
            .unindexed()
            .filter_map(|(_, hold)| hold.ties()?.overdue_at);
        due.chain(self.holds.index().and_then(|index| index.next_due()))
            .min()
    }

    /// Revokes the holds whose deadline for yielding has passed.
    pub(super) fn take_overdue(&mut self, now: Time, fx: &mut Effects<T>) {
        let is_overdue = |at: Option<Time>| at.is_some_and(|at| at <= now);
        if !is_overdue(self.next_yield_deadline()) {
            return;
        }
        let due = self.holds.iter().filter_map(|(token, hold)| {
            let at = hold.ties().and_then(|ties| ties.overdue_at);
            is_overdue(at).then_some(token)
        });
        for token in due.collect::<Vec<_>>() {
            self.waiting.take_conversion(token);
            if let Some(hold) = self.holds.get(token)
                && Self::may_write(hold.asked(), &self.capital)
            {
                // The holder may have been interrupted while updating the data that the resource's
                // value describes, so mark the value as possibly stale.
                self.doubt_value();
            }
            self.end_hold(token);
            fx.push(Effect::Lost {
                token,
                why: LostReason::Overdue,
            });
        }
    }
}
