//! Notices to holders that somebody waits for what they hold.
//!
//! A holder is told at the edge: when somebody begins to wait for a part of its hold that nobody waited for before.
//! A second request for the same part says nothing new; one for more of it does. When nobody waits any more,
//! nothing is said, and the next one to wait is told of again. What is told follows from the last walk alone, so
//! a request that is cancelled, and one that is older and comes late, need no rules of their own. A `try` waits for
//! nobody, and tells nobody. A wind-up waits for all holders.
//!
//! A holder may have promised to give way within a time. It runs from the first notice, stops when nobody waits any
//! more, and when it is over the hold is lost, and what it held goes on to whoever waits. Nothing takes a hold
//! from a holder that has promised nothing. A hold that is split leaves its promise to both parts; holds that
//! promised different things are not merged.

use core::hash::{Hash, Hasher};
use std::sync::Arc;

use super::Owner;
use crate::credit::{Credit, Level};
use crate::effect::{Conflict, Effect, Effects};
use crate::error::LostReason;
use crate::id::{GroupId, Note, Order, Token};
use crate::resource::ResourceType;
use crate::time::Time;

/// The most waiting requests of which holders are told, oldest first: a younger one waits for the older ones anyway.
pub(super) const MISSED_MAX: usize = 64;

/// So few holders are looked at each time.
const HOLDS_FEW: usize = 16;

/// The amount that a request or a step still misses after a walk.
pub(super) struct Missed<L> {
    pub(super) order: Order,
    pub(super) level: L,
    pub(super) note: Option<Arc<Note>>,
    /// The hold that asks for more: it does not wait for itself.
    pub(super) converts: Option<Token>,
    /// Its group: its members do not wait for each other.
    pub(super) group: Option<GroupId>,
}

/// The requests of which many holders were last told. It follows from what happened, and is no part of the state.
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
    /// Tells each holder of whom it was not told before.
    pub(super) fn tell_holders(
        &mut self,
        now: Time,
        missed: &[Missed<T::Level>],
        fx: &mut Effects<T>,
    ) {
        if missed.is_empty() && !self.is_wanted {
            return;
        }
        if self.have_heard(missed) {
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

    /// Returns whether each of many holders was told of just these. So the release of one does not cost a look at all others.
    fn have_heard(&mut self, missed: &[Missed<T::Level>]) -> bool {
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

    /// The time at which the first promise to give way is due.
    pub(super) fn next_give_way(&self) -> Option<Time> {
        if !self.is_wanted {
            return None;
        }
        let due = self.holds.iter().filter_map(|(_, hold)| hold.ties());
        due.filter_map(|ties| ties.overdue_at).min()
    }

    /// Takes back what was promised by now and not given up.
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
                // It may have been in the middle of what the value speaks of.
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
