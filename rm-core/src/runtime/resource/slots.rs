//! The callers of one resource: who waits, who holds, who is to be told of a loss.
//!
//! A slab gives each caller the lowest free slot; the slot's index and a generation make its token. The slab
//! outlives no caller: a slot is taken when the request reaches the owner, and freed when the caller has let
//! go of the outcome.

use core::task::Waker;
use std::sync::Arc;

use slab::Slab;
use smallvec::SmallVec;

use crate::effect::Conflict;
use crate::error::{Denied, LostReason};
use crate::id::{Note, Token};
use crate::runtime::context::transaction_state::{
    DeadlockSearch, TransactionRef, TransactionState,
};
use crate::time::Time;

/// One caller.
#[derive(Debug)]
struct Slot {
    generation: u32,
    state: SlotState,
    /// How many guards share it, beside the first.
    sharers: u32,
    /// The caller, to be woken at the next change.
    waker: Option<Waker>,
    /// What few holds need.
    audience: Option<Box<Audience>>,
}

/// The watchers of a hold, and what they are told.
#[derive(Debug, Default)]
struct Audience {
    /// To be woken at the next change.
    watchers: Vec<(WatcherId, Waker)>,
    /// How often somebody began to wait for what it holds, who did last, and when that was heard here.
    notices: u32,
    notice: Option<(Conflict, Time)>,
    /// Who let go last of what was then granted.
    released_by: Option<Arc<Note>>,
    /// The transaction that it is part of.
    member: Option<TransactionRef>,
}

impl Slot {
    fn watchers(&mut self) -> impl Iterator<Item = Waker> {
        let audience = self.audience.as_mut();
        let watchers = audience.map(|audience| audience.watchers.drain(..));
        watchers.into_iter().flatten().map(|(_, waker)| waker)
    }

    fn member_mut(&mut self) -> Option<&mut TransactionRef> {
        self.audience.as_mut()?.member.as_mut()
    }

    /// Notes that what it asked for is decided: it does not wait any more.
    fn on_decided(&mut self) {
        let holds = matches!(self.state, SlotState::Held(_) | SlotState::Unconverted(..));
        let is_lost = matches!(self.state, SlotState::Lost(_));
        if let Some(member) = self.member_mut() {
            member.search = None;
            member.holds |= holds;
            if is_lost {
                member.transaction.on_given_back();
            }
        }
    }

    fn is_watched(&self) -> bool {
        let audience = self.audience.as_ref();
        audience.is_some_and(|audience| !audience.watchers.is_empty())
    }
}

/// The count of credit that left, and those who are to be told of it.
#[derive(Debug, Default)]
struct Departures {
    count: u64,
    watchers: Vec<(WatcherId, Waker)>,
}

/// One who watches a hold, told from others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) struct WatcherId(u64);

/// The stage of a caller's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SlotState {
    /// It holds, with that fencing token, and waits to hold something else.
    Converting(u64),
    /// It failed, and the caller has not looked yet.
    Denied(Box<Denied>),
    /// It holds, with that fencing token.
    Held(u64),
    /// It held, and the hold was lost. Sticky.
    Lost(LostReason),
    /// Its conversion failed, and the caller has not looked yet. It holds what it held, with that fencing token.
    Unconverted(u64, Box<Denied>),
    /// It waits.
    Waiting,
}

/// All callers of one resource.
#[derive(Debug, Default)]
pub(super) struct Slots {
    slab: Slab<Slot>,
    generation: u32,
    watches: u64,
    /// How often credit left, and who waits for that; made when somebody first asks.
    departures: Option<Box<Departures>>,
    /// Wakers that nobody waits with any more. Dropping one can run a task's destructor, and that may use this very
    /// resource: so not here, under its lock.
    spent: SmallVec<[Waker; 1]>,
}

impl Slots {
    /// The slots of a resource whose former slots gave tokens of the generations before that one.
    pub(in crate::runtime) fn after(generation: u32) -> Self {
        Self {
            generation,
            ..Self::default()
        }
    }

    /// The token of the only caller, if that came last, holds, and has never watched or shared its hold: slots that begin
    /// [after](Self::after) its generation give the same token again.
    pub(super) fn sole_holder(&self) -> Option<Token> {
        let token = Token {
            index: 0,
            generation: self.generation.wrapping_sub(1),
        };
        let Slot {
            generation: _,
            state: SlotState::Held(_),
            sharers: 0,
            waker: None,
            audience: None,
        } = self.slot(token)?
        else {
            return None;
        };
        let is_alone = self.slab.len() == 1 && self.departures.is_none() && self.spent.is_empty();
        is_alone.then_some(token)
    }

    /// The generation of the next token.
    pub(in crate::runtime) const fn generation(&self) -> u32 {
        self.generation
    }

    /// Returns whether anybody holds, waits, watches or counts here.
    pub(super) fn are_used(&self) -> bool {
        !self.slab.is_empty() || self.departures.is_some() || !self.spent.is_empty()
    }

    /// The token that the next [`insert`](Self::insert) gives.
    #[inline]
    pub(super) fn vacant(&self) -> Token {
        Token {
            index: self.slab.vacant_key() as u32,
            generation: self.generation,
        }
    }

    #[inline]
    pub(in crate::runtime) fn insert(&mut self, state: SlotState) -> Token {
        let token = self.vacant();
        if self.slab.capacity() == 0 {
            // Nearly all resources have one caller at a time: a slab by itself begins with room for four.
            self.slab.reserve_exact(1);
        }
        self.slab.insert(Slot {
            generation: token.generation,
            state,
            sharers: 0,
            waker: None,
            audience: None,
        });
        self.generation = self.generation.wrapping_add(1);
        token
    }

    #[inline]
    pub(in crate::runtime) fn state(&self, token: Token) -> Option<&SlotState> {
        self.slot(token).map(|slot| &slot.state)
    }

    /// Notes a change, and returns whom to wake.
    #[must_use]
    pub(in crate::runtime) fn set(
        &mut self,
        token: Token,
        state: SlotState,
    ) -> SmallVec<[Waker; 1]> {
        let mut wake = SmallVec::new();
        if let Some(slot) = self.slot_mut(token) {
            slot.state = state;
            slot.on_decided();
            wake.extend(slot.waker.take());
            wake.extend(slot.watchers());
        }
        wake
    }

    /// Notes that somebody waits for what is held, and returns whom to wake.
    #[must_use]
    pub(super) fn notify(&mut self, token: Token, by: Conflict, now: Time) -> SmallVec<[Waker; 1]> {
        let mut wake = SmallVec::new();
        if let Some(slot) = self.slot_mut(token) {
            let audience = slot.audience.get_or_insert_default();
            audience.notices = audience.notices.wrapping_add(1);
            audience.notice = Some((by, now));
            wake.extend(slot.watchers());
        }
        wake
    }

    /// The number of the last notice, what it says and when it came, if that is not `told`.
    pub(super) fn notice(&self, token: Token, told: u32) -> Option<(u32, &Conflict, Time)> {
        let audience = self.slot(token)?.audience.as_deref()?;
        let news = audience.notice.as_ref();
        news.filter(|_| audience.notices != told)
            .map(|(by, since)| (audience.notices, by, *since))
    }

    /// Notes who let go last of what is granted to it.
    pub(super) fn note_released_by(&mut self, token: Token, who: Arc<Note>) {
        if let Some(slot) = self.slot_mut(token) {
            slot.audience.get_or_insert_default().released_by = Some(who);
        }
    }

    /// Takes out who let go last of what was granted to it. Told once.
    pub(super) fn take_released_by(&mut self, token: Token) -> Option<Arc<Note>> {
        self.slot_mut(token)?.audience.as_mut()?.released_by.take()
    }

    /// One more guard shares the hold.
    pub(in crate::runtime) fn share(&mut self, token: Token) {
        if let Some(slot) = self.slot_mut(token) {
            slot.sharers += 1;
        }
    }

    /// The number of guards that share a hold beside the first.
    pub(super) fn sharers(&self, token: Token) -> u32 {
        self.slot(token).map_or(0, |slot| slot.sharers)
    }

    /// Returns whether several guards share the hold.
    #[inline]
    pub(super) fn is_shared(&self, token: Token) -> bool {
        self.slot(token).is_some_and(|slot| slot.sharers > 0)
    }

    /// One of several guards that share a hold is dropped. Returns whether there are others.
    #[inline]
    pub(super) fn unshare(&mut self, token: Token) -> bool {
        let shared = self.slot_mut(token).filter(|slot| slot.sharers > 0);
        shared.map(|slot| slot.sharers -= 1).is_some()
    }

    /// The number of times that credit left since somebody first asked.
    pub(in crate::runtime) fn departures(&mut self) -> u64 {
        self.departures.get_or_insert_default().count
    }

    /// Credit leaves. Returns whom to wake.
    #[must_use]
    pub(super) fn depart(&mut self) -> SmallVec<[Waker; 1]> {
        let Some(departures) = &mut self.departures else {
            return SmallVec::new();
        };
        departures.count += 1;
        let watchers = departures.watchers.drain(..);
        watchers.map(|(_, waker)| waker).collect()
    }

    /// Asks to be woken when credit leaves. `watch` is what an earlier call returned.
    pub(super) fn watch_leaving(&mut self, watch: Option<WatcherId>, waker: &Waker) -> WatcherId {
        if let Some(watch) = watch {
            self.unwatch_leaving(watch);
        }
        let watch = watch.unwrap_or(WatcherId(self.watches));
        self.watches += 1;
        let departures = self.departures.get_or_insert_default();
        departures.watchers.push((watch, waker.clone()));
        watch
    }

    /// No longer asks to be woken when credit leaves.
    pub(in crate::runtime) fn unwatch_leaving(&mut self, watch: WatcherId) {
        if let Some(departures) = &mut self.departures
            && let Some(index) = departures
                .watchers
                .iter()
                .position(|(one, _)| *one == watch)
        {
            let (_, waker) = departures.watchers.swap_remove(index);
            self.spent.push(waker);
        }
    }

    /// Denies what it asked for: the request is over, or a hold stays what it is.
    #[must_use]
    pub(super) fn deny(&mut self, token: Token, why: Denied) -> SmallVec<[Waker; 1]> {
        let why = Box::new(why);
        let state = match self.state(token) {
            Some(SlotState::Converting(fence)) => SlotState::Unconverted(*fence, why),
            _ => SlotState::Denied(why),
        };
        self.set(token, state)
    }

    /// The caller has seen what became of its conversion, or no longer looks for it.
    pub(in crate::runtime) fn resume(&mut self, token: Token, fence: u64) {
        if let Some(slot) = self.slot_mut(token) {
            slot.state = SlotState::Held(fence);
            slot.on_decided();
            let former = slot.waker.take();
            self.spent.extend(former);
        }
    }

    /// Makes a request or hold part of a transaction.
    pub(in crate::runtime) fn join(&mut self, token: Token, transaction: &Arc<TransactionState>) {
        if let Some(slot) = self.slot_mut(token) {
            let audience = slot.audience.get_or_insert_default();
            audience.member = Some(TransactionRef::of(transaction));
            slot.on_decided();
        }
    }

    /// The transaction that a request or hold is part of.
    pub(in crate::runtime) fn transaction(&self, token: Token) -> Option<&Arc<TransactionState>> {
        let member = self.slot(token)?.audience.as_ref()?.member.as_ref();
        member.map(|member| &member.transaction)
    }

    /// Part of a hold was given back.
    pub(in crate::runtime) fn on_given_back(&self, token: Token) {
        if let Some(transaction) = self.transaction(token) {
            transaction.on_given_back();
        }
    }

    /// Notes the search for deadlocks that a request runs while it waits.
    pub(in crate::runtime) fn search(&mut self, token: Token, search: Arc<DeadlockSearch>) {
        if let Some(member) = self.slot_mut(token).and_then(Slot::member_mut) {
            member.search = Some(search);
        }
    }

    /// Asks to be woken at the next change, as one of several. `watch` is what an earlier call returned.
    pub(in crate::runtime) fn watch(
        &mut self,
        token: Token,
        watch: Option<WatcherId>,
        waker: &Waker,
    ) -> WatcherId {
        self.unwatch(token, watch);
        let watch = watch.unwrap_or(WatcherId(self.watches));
        self.watches += 1;
        if let Some(slot) = self.slot_mut(token) {
            let audience = slot.audience.get_or_insert_default();
            audience.watchers.push((watch, waker.clone()));
        }
        watch
    }

    /// No longer asks to be woken.
    pub(in crate::runtime) fn unwatch(&mut self, token: Token, watch: Option<WatcherId>) {
        let slot = self.slot_mut(token);
        if let Some(audience) = slot.and_then(|slot| slot.audience.as_mut()) {
            let mut watchers = audience.watchers.iter();
            if let Some(index) = watchers.position(|(one, _)| Some(*one) == watch) {
                let (_, waker) = audience.watchers.swap_remove(index);
                self.spent.push(waker);
            }
        }
    }

    /// Asks to be woken at the next change.
    pub(in crate::runtime) fn wait(&mut self, token: Token, waker: &Waker) {
        let Some(slot) = self.slot_mut(token) else {
            return;
        };
        let is_known = |present: &Waker| present.will_wake(waker);
        if !slot.waker.as_ref().is_some_and(is_known) {
            let former = slot.waker.replace(waker.clone());
            self.spent.extend(former);
        }
    }

    /// Frees a slot. Returns what became of the request.
    pub(in crate::runtime) fn remove(&mut self, token: Token) -> Option<SlotState> {
        self.slot(token)?;
        let mut slot = self.slab.remove(token.index as usize);
        self.spent.extend(slot.watchers());
        self.spent.extend(slot.waker);
        Some(slot.state)
    }

    /// The wakers to be dropped once the lock is released.
    #[must_use]
    pub(super) fn take_spent(&mut self) -> SmallVec<[Waker; 1]> {
        core::mem::take(&mut self.spent)
    }

    /// Returns whether a token's slot is a holder's that nobody is to be woken for.
    #[inline]
    pub(super) fn is_unwatched(&self, token: Token) -> bool {
        self.slot(token).is_some_and(|slot| {
            let is_alone = slot.waker.is_none() && !slot.is_watched();
            is_alone && matches!(slot.state, SlotState::Held(_))
        })
    }

    /// Frees the slot of a holder that nobody is to be woken for.
    #[inline]
    pub(super) fn remove_unwatched(&mut self, token: Token) {
        debug_assert!(self.is_unwatched(token));
        self.slab.remove(token.index as usize);
    }

    /// A hold waits to become something else.
    pub(in crate::runtime) fn convert(&mut self, token: Token, fence: u64, waker: &Waker) {
        if let Some(slot) = self.slot_mut(token) {
            slot.state = SlotState::Converting(fence);
        }
        self.wait(token, waker);
    }

    pub(in crate::runtime) fn is_empty(&self) -> bool {
        self.slab.is_empty()
    }

    #[inline]
    fn slot_mut(&mut self, token: Token) -> Option<&mut Slot> {
        let slot = self.slab.get_mut(token.index as usize);
        slot.filter(|slot| slot.generation == token.generation)
    }

    #[inline]
    fn slot(&self, token: Token) -> Option<&Slot> {
        self.slab
            .get(token.index as usize)
            .filter(|slot| slot.generation == token.generation)
    }
}
