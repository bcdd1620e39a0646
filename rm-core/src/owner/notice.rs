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

use core::hash::{Hash, Hasher};
use std::sync::Arc;

use super::Owner;
use crate::credit::{Credit, Level};
use crate::effect::{Conflict, Effect, Effects};
use crate::error::LostReason;
use crate::id::{GroupId, Note, Order, Token};
use crate::resource::ResourceType;
use crate::time::Time;

/// Maximum number of waiting requests that holders are notified about, oldest first. Newer requests
/// wait behind the older ones anyway.
pub(super) const MISSED_MAX: usize = 64;

/// If there are fewer holds than this, every holder is checked after each pass over the queue.
const HOLDS_FEW: usize = 16;

/// The credit that a waiting request, or the creditor's recall, still lacks after a pass over the
/// queue.
pub(super) struct Missed<L> {
    pub(super) order: Order,
    pub(super) level: L,
    pub(super) note: Option<Arc<Note>>,
    /// The hold being converted, if any. A conversion does not wait for its own hold.
    pub(super) converts: Option<Token>,
    /// The request's group, if any. Members of a group do not wait for each other.
    pub(super) group: Option<GroupId>,
}

/// The waiting requests that the holders were last notified about, tracked only if there are many
/// holders. This is only an optimization, and is ignored for equality and hashing.
#[derive(Clone, Debug)]
pub(super) struct LastNotices<L>(Option<Box<[(Order, L)]>>);

impl<L: Clone + PartialEq> LastNotices<L> {
    fn of(missed: &[Missed<L>]) -> Self {
        let heard = missed.iter().map(|one| (one.order, one.level.clone()));
        Self(Some(heard.collect()))
    }

    fn is_of(&self, missed: &[Missed<L>]) -> bool {
        self.0.as_ref().is_some_and(|heard| {
            let heard = heard.iter().map(|(order, level)| (*order, level));
            heard.eq(missed.iter().map(|one| (one.order, &one.level)))
        })
    }
}

impl<L> Default for LastNotices<L> {
    fn default() -> Self {
        Self(None)
    }
}

impl<L> PartialEq for LastNotices<L> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<L> Eq for LastNotices<L> {}

impl<L> Hash for LastNotices<L> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl<T: ResourceType> Owner<T> {
    /// Notifies each holder of new contention for its hold.
    pub(super) fn notify_holders(
        &mut self,
        now: Time,
        missed: &[Missed<T::Level>],
        fx: &mut Effects<T>,
    ) {
        if missed.is_empty() && !self.is_wanted {
            return;
        }
        if self.are_holders_notified(missed) {
            return;
        }
        let nothing = T::Level::of(&T::Credit::empty());
        let all = missed
            .iter()
            .fold(nothing, |all, one| all.at_least(&one.level));
        let is_kin = |one: &Missed<_>| one.converts.is_some() || one.group.is_some();
        let has_kin = missed.iter().any(is_kin);
        self.is_wanted = false;
        for (token, hold) in self.holds.iter_mut() {
            let group = hold.group();
            let is_other = |one: &&Missed<T::Level>| {
                one.converts != Some(token) && (group.is_none() || one.group != group)
            };
            let asked = hold.asked();
            let wanted = if has_kin {
                let others = missed.iter().filter(is_other);
                others.fold(T::Credit::empty(), |wanted, one| {
                    wanted.sup(&one.level.draw(asked))
                })
            } else {
                all.draw(asked)
            };
            let told = hold.ties().map(|ties| &ties.told);
            if told.is_none() && wanted.is_empty() {
                continue;
            }
            self.is_wanted |= !wanted.is_empty();
            if told == Some(&wanted) {
                continue;
            }
            let is_news = |one: &&Missed<T::Level>| {
                let part = one.level.draw(asked);
                !part.is_empty() && !told.is_some_and(|told| told.covers(&part))
            };
            let news = missed.iter().filter(is_other).find(is_news);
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
        self.holds.take_news();
    }

    /// Returns `true` if there are many holders and all have been notified about exactly these
    /// requests. This avoids scanning all holds after each release.
    fn are_holders_notified(&mut self, missed: &[Missed<T::Level>]) -> bool {
        if self.holds.len_max() < HOLDS_FEW {
            self.heard = LastNotices::default();
            return false;
        }
        let has_news = self.holds.take_news();
        let is_same = self.heard.is_of(missed);
        if is_same && !has_news {
            return true;
        }
        self.heard = LastNotices::of(missed);
        false
    }

    /// Returns the earliest deadline by which a holder has promised to yield.
    pub(super) fn next_yield_deadline(&self) -> Option<Time> {
        if !self.is_wanted {
            return None;
        }
        let due = self.holds.iter().filter_map(|(_, hold)| hold.ties());
        due.filter_map(|ties| ties.overdue_at).min()
    }

    /// Revokes the holds whose deadline for yielding has passed.
    pub(super) fn take_overdue(&mut self, now: Time, fx: &mut Effects<T>) {
        let is_overdue = |at: Option<Time>| at.is_some_and(|at| at <= now);
        if !self.is_wanted {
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
