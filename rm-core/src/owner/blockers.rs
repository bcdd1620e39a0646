//! The sure obstacles of a request at one owner: what surely keeps it waiting, as long as it lasts.
//!
//! Two things are sure. A *hold* that conflicts with what is asked for: both together are more than the capital, or in other
//! colours. And an *older request* that conflicts with it, since the order keeps for that one what is free. Nothing else counts:
//! not a unit that others could give back as well, nor a hold whose holder has promised to give way.
//!
//! What is asked for is compared, never what is lent: a loan only tells that such a hold may be there.
//!
//! **Bound.** The oldest [`ITEMS_MAX`] requests are looked at, and [`OLDER_MAX`] of them named; so are [`HOLDS_MAX`] holds.

use smallvec::SmallVec;

use super::{Asker, Owner, Upstream, Waiting, WaitingView};
use crate::credit::{Colour, Credit, Level};
use crate::deadlock::DEBTORS_MAX;
use crate::id::{GroupId, Order, PeerId, Token};
use crate::resource::{Lending, ResourceType};

/// The most older requests that are looked at.
const ITEMS_MAX: usize = 1_024;

/// The most older requests that are named.
const OLDER_MAX: usize = 16;

/// The most holds that are named.
const HOLDS_MAX: usize = 64;

/// A request whose obstacles are asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Blocked<'a, L> {
    /// What it asks for.
    pub(crate) level: &'a L,
    /// The request, or the want by which it stands here: that of an older one, where that asks for as much.
    pub(crate) want: Order,
    /// The side that it comes from.
    pub(crate) from: AskedFrom,
    /// Which debtors are named, where there are too many: others for each number.
    pub(crate) turn: u64,
}

/// The side from which an owner is asked about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AskedFrom {
    /// The creditor asks: it stands somewhere else.
    Creditor,
    /// It is a want of that debtor.
    Debtor(PeerId),
    /// It was made here.
    Here,
}

/// The obstacles of a request at one owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnerObstacles {
    /// Local holds that are in the way.
    pub(crate) holds: SmallVec<[Token; 2]>,
    /// Older requests that stand here: local ones that are in the way, and wants of debtors that may be.
    pub(crate) older: SmallVec<[Order; 1]>,
    /// Debtors with a loan out of which holds may be in the way.
    pub(crate) debtors: Vec<PeerId>,
    /// The want by which it stands at the creditor.
    pub(crate) want: Option<Order>,
}

/// Credit that is asked for or held, and the colour in which.
struct Tinted<C> {
    credit: C,
    colour: Option<Colour>,
}

impl<T: ResourceType> Owner<T> {
    /// The sure obstacles of a request, as far as this owner knows them. None, where the request does not stand here.
    pub(crate) fn in_the_way(&self, of: Blocked<'_, T::Level>) -> OwnerObstacles {
        let mut found = OwnerObstacles::default();
        // What was given for good is never held by two, so nobody waits for a holder.
        if T::LENDING == Lending::UsedUp || self.is_shut || self.is_silent() {
            return found;
        }
        let stands = || self.waiting.find(of.want).ok().map(|at| &self.waiting[at]);
        let (own, asks_debtor) = match of.from {
            AskedFrom::Creditor => (None, None),
            AskedFrom::Debtor(peer) => match stands() {
                Some(item) if item.asker.debtor() == Some(peer) => (None, Some(peer)),
                _ => return found,
            },
            AskedFrom::Here => match stands() {
                Some(item) => (Some(item), None),
                None => return found,
            },
        };
        let asked = self.asked_for(of.level);
        let group = own.and_then(|item| self.group_of(item));
        let own_token = own.and_then(|item| item.asker.token());
        let holds = self.holds.iter().filter(|(token, hold)| {
            let is_kin = group.is_some() && hold.group() == group;
            let held = hold.asked();
            let held = Tinted {
                credit: held.clone(),
                colour: T::colour_of(&self.level_held(held)),
            };
            Some(*token) != own_token
                && !is_kin
                && hold.gives_way().is_none()
                && self.exclude(&held, &asked)
        });
        found.holds = holds.map(|(token, _)| token).take(HOLDS_MAX).collect();
        // Where the creditor recalls credit for it, or for an older one that takes all, it stands behind older requests here.
        let is_recalled = || self.recall.iter().any(|step| step.step.order <= of.want);
        if of.from != AskedFrom::Creditor || is_recalled() {
            found.older = self.older_in_the_way(&of, &asked, (group, asks_debtor));
        }
        let lessees = || {
            let lessees = self.debtors.lessees().filter(|(peer, debtor)| {
                Some(*peer) != asks_debtor && self.may_exclude(&debtor.loan, &asked)
            });
            lessees.map(|(peer, _)| peer)
        };
        let count = lessees().count().max(1);
        let first = (of.turn as usize).wrapping_mul(DEBTORS_MAX) % count;
        let turned = lessees().skip(first).chain(lessees().take(first));
        found.debtors = turned.take(DEBTORS_MAX).collect();
        if of.from != AskedFrom::Creditor
            && matches!(self.upstream, Upstream::Debtor { peer: Some(_), .. })
        {
            // Its own want, or an older one that covers what it needs.
            let wants = self.wants.iter().map(|want| want.order);
            found.want = wants.filter(|order| *order <= of.want).max();
        }
        found
    }

    /// Older requests that the order puts first, and that conflict. Not those whose obstacles are all its own as well.
    fn older_in_the_way(
        &self,
        of: &Blocked<'_, T::Level>,
        asked: &Tinted<T::Credit>,
        (group, debtor): (Option<GroupId>, Option<PeerId>),
    ) -> SmallVec<[Order; 1]> {
        let items = self.waiting.iter().take(ITEMS_MAX);
        // A debtor wants only what it misses, and that may tell nothing of what was asked for: its node knows.
        let is_partial = |item: &Waiting<T::Level>| {
            item.asker.debtor().is_some() && item.level.only_where(of.level).is_zero()
        };
        let is_in_the_way = |item: &&Waiting<T::Level>| {
            let is_elsewhere = item.asker.debtor().is_some_and(|peer| {
                // Those of the debtor that asks were looked at there. One that is not heard reserves nothing.
                Some(peer) == debtor || self.debtors[peer].is_deaf()
            });
            let is_kin = group.is_some() && self.group_of(item) == group;
            let counts = !is_elsewhere && !is_kin && !item.try_only && !self.is_barred(item.order);
            counts
                && !self.covers(of.level, &item.level)
                && (self.exclude(&self.asked_for(&item.level), asked) || is_partial(item))
        };
        let older = items
            .take_while(|item| item.order < of.want)
            .filter(is_in_the_way);
        let older: SmallVec<[Order; 4]> = older.map(|item| item.order).collect();
        // Each may be of a transaction that is younger than the one that looks: so one does not stand for all of its like.
        let first = (of.turn as usize).wrapping_mul(OLDER_MAX) % older.len().max(1);
        let turned = older[first..].iter().chain(&older[..first]);
        turned.copied().take(OLDER_MAX).collect()
    }

    /// Returns where the older request of that order was made, if it waits here.
    pub(crate) fn asker_of(&self, request: Order) -> Option<Result<Token, PeerId>> {
        let at = self.waiting.find(request).ok()?;
        Some(match self.waiting[at].asker {
            Asker::Debtor(peer, _) => Err(peer),
            Asker::Convert(token) | Asker::Local(token) => Ok(token),
        })
    }

    /// The local requests that wait, were made before that one, and exclude it.
    pub(crate) fn rivals_before(&self, request: Order, level: &T::Level) -> SmallVec<[Token; 1]> {
        let items = self.waiting.iter().take(ITEMS_MAX);
        let older = items.take_while(|item| item.order < request);
        let rivals = older.filter(|item| !item.try_only && self.are_rivals(&item.level, level));
        let tokens = rivals.filter_map(|item| item.asker.token());
        tokens.take(OLDER_MAX).collect()
    }

    /// Returns whether two requests exclude each other.
    pub(crate) fn are_rivals(&self, one: &T::Level, other: &T::Level) -> bool {
        self.exclude(&self.asked_for(one), &self.asked_for(other))
    }

    /// The local request or conversion of a token, if it waits.
    pub(crate) fn asked_by(&self, token: Token) -> Option<WaitingView<'_, T::Level>> {
        let at = self.waiting.find(self.waiting.order_of(token)?).ok()?;
        Some(self.waiting[at].view())
    }

    fn asked_for(&self, level: &T::Level) -> Tinted<T::Credit> {
        Tinted {
            credit: level.draw(&self.capital),
            colour: T::colour_of(level),
        }
    }

    /// Returns whether both can never be held at once.
    fn exclude(&self, one: &Tinted<T::Credit>, other: &Tinted<T::Credit>) -> bool {
        let are_unlike = match (one.colour, other.colour) {
            (Some(one), Some(other)) => one != other,
            _ => false,
        };
        are_unlike || one.credit.conflicts(&other.credit, &self.capital)
    }

    /// Returns whether a hold out of that loan may be in the way: by its amount, or by a colour that only its debtor may know.
    fn may_exclude(&self, loan: &T::Credit, asked: &Tinted<T::Credit>) -> bool {
        let has_coloured = || !loan.restrict(&T::coloured(&self.capital)).is_empty();
        loan.conflicts(&asked.credit, &self.capital) || (asked.colour.is_some() && has_coloured())
    }

    /// Returns whether all that excludes `other` excludes `level` as well.
    fn covers(&self, level: &T::Level, other: &T::Level) -> bool {
        let colour = T::colour_of(other);
        level.reaches(other) && (colour.is_none() || colour == T::colour_of(level))
    }
}
