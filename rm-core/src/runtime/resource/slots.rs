//! The callers of one resource: its waiters, its holders, and the tasks that are watching each
//! hold.
//!
//! A slab assigns each caller a free slot. The caller's token consists of the slot's index and a
//! generation. A slot is allocated when the request reaches the owner and freed when the caller is
//! done with the outcome, so it never outlives its caller.

use core::task::Waker;
use std::collections::BTreeMap;
use std::sync::Arc;

use slab::Slab;
use smallvec::SmallVec;

use crate::error::{Denied, LostReason};
use crate::id::{Note, Token};
use crate::owner::effect::Conflict;
use crate::runtime::context::transaction_state::{
    DeadlockSearch, TransactionRef, TransactionState,
};
use crate::runtime::request::loss_signal::LossSender;
use crate::time::Time;

/// Wakers that must be woken or dropped after the lock is released.
pub(super) type Wakers = SmallVec<[Waker; 1]>;

/// The state of one caller.
struct Slot {
    generation: u32,
    state: SlotState,
    /// The number of guards that share the hold, not counting the first.
    sharers: u32,
    /// The caller's waker, which is woken at the next state change.
    waker: Option<Waker>,
    /// The latest request that has started waiting for this hold.
    notice: Option<Arc<Notice>>,
    /// Rarely used state.
    extras: Option<Box<SlotExtras>>,
}

/// The tasks that are watching a hold, and the notifications for them.
#[derive(Default)]
struct SlotExtras {
    /// The watchers to wake at the next state change.
    watchers: Vec<Watcher>,
    /// The signals to complete when the hold ends.
    signals: Vec<Arc<LossSender>>,
    /// The holder whose release freed the credit that was granted to this caller.
    released_by: Option<Arc<Note>>,
    /// The lock transaction that the caller belongs to.
    member: Option<TransactionRef>,
}

/// A task that waits for a change to a hold, or for credit to leave the node.
#[derive(Debug)]
struct Watcher {
    id: WatcherId,
    waker: Waker,
}

/// Removes the watcher `id`, and returns its waker.
fn remove_watcher(watchers: &mut Vec<Watcher>, id: WatcherId) -> Option<Waker> {
    let index = watchers.iter().position(|watcher| watcher.id == id)?;
    Some(watchers.swap_remove(index).waker)
}

/// A notification that a request is waiting for a hold.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Notice {
    /// The number of notices that the hold has received, including this one.
    number: u32,
    waiter: Conflict,
    /// The time at which this node learned of the request.
    since: Time,
}

impl Slot {
    /// Takes the wakers of the hold's watchers.
    fn watchers(&mut self) -> impl Iterator<Item = Waker> {
        let extras = self.extras.as_mut();
        let watchers = extras.map(|extras| extras.watchers.drain(..));
        watchers.into_iter().flatten().map(|watcher| watcher.waker)
    }

    /// Takes the signals of a hold that has ended. Waking or dropping the wakers completes them.
    fn signals(&mut self) -> impl Iterator<Item = Waker> {
        let extras = self.extras.iter_mut();
        let signals = extras.flat_map(|extras| extras.signals.drain(..));
        signals.map(|signal| {
            if let SlotState::Lost(why) = self.state {
                signal.set_lost(why);
            }
            Waker::from(signal)
        })
    }

    fn member_mut(&mut self) -> Option<&mut TransactionRef> {
        self.extras.as_mut()?.member.as_mut()
    }

    /// Updates the caller's transaction after its request has been decided and is no longer
    /// waiting.
    fn on_decided(&mut self) {
        let holds = matches!(self.state, SlotState::Held(_) | SlotState::Unconverted(..));
        let is_lost = matches!(self.state, SlotState::Lost(_));

        if let Some(member) = self.member_mut() {
            // Dropping the search stops the request's deadlock probes.
            member.search = None;
            if holds {
                member.on_granted();
            }

            // Like a release, a loss invalidates what earlier probes observed.
            if is_lost {
                member.transaction.on_given_back();
            }
        }
    }

    fn is_watched(&self) -> bool {
        let extras = self.extras.as_ref();
        extras.is_some_and(|extras| !extras.watchers.is_empty() || !extras.signals.is_empty())
    }
}

/// The number of times that credit has left the node, and the tasks waiting for that to happen.
#[derive(Debug, Default)]
struct Departures {
    count: u64,
    watchers: Vec<Watcher>,
}

/// The tasks that are watching the waiting requests, and the list that they last got.
#[derive(Debug)]
struct QueueWatchers {
    waiters: Arc<[Conflict]>,
    wakers: BTreeMap<u64, Waker>,
}

/// An ID that distinguishes the tasks that are watching the same hold or resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) struct WatcherId(u64);

/// The stage of a caller's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SlotState {
    /// The caller has a hold with this fencing token and is waiting for a conversion.
    Converting(u64),
    /// The request failed, and the caller has not seen the error yet.
    Denied(Box<Denied>),
    /// The caller has a hold with this fencing token.
    Held(u64),
    /// The caller's hold was lost. This state is final.
    Lost(LostReason),
    /// The conversion failed, and the caller has not seen the error yet. It still has its original
    /// hold, with this fencing token.
    Unconverted(u64, Box<Denied>),
    /// The request is waiting.
    Waiting,
}

/// All callers of one resource.
#[derive(Default)]
pub(super) struct Slots {
    slab: Slab<Slot>,
    /// The generation of the next token. It keeps a delayed outcome from reaching a later caller
    /// that reuses the slot.
    generation: u32,
    /// The next unused watcher ID.
    watches: u64,
    /// Tracks credit that leaves the node. Allocated on first use.
    departures: Option<Box<Departures>>,
    /// Exists only while a task is watching the waiting requests.
    queue: Option<Box<QueueWatchers>>,
    /// Wakers that are no longer needed. Dropping a waker can run a task's destructor, which may
    /// use this resource, so they are dropped only after the lock is released.
    spent: Wakers,
}

impl Slots {
    /// Creates an empty set of caller slots whose tokens start at `generation`. The resource has
    /// already issued tokens with lower generations.
    pub(crate) fn after(generation: u32) -> Self {
        Self {
            generation,
            ..Self::default()
        }
    }

    /// Returns the token of the resource's only caller. Returns `None` unless that caller is also
    /// the most recent one, and its hold was never watched or shared. To recreate slots that issue
    /// the same token, pass the token's generation to [`after`](Self::after).
    pub(super) fn only_holder(&self) -> Option<Token> {
        // Recreated slots start with an empty slab, so they can reissue only index 0.
        let token = Token {
            index: 0,
            generation: self.generation.wrapping_sub(1),
        };
        let Slot {
            generation: _,
            state: SlotState::Held(_),
            sharers: 0,
            waker: None,
            notice: None,
            extras: None,
        } = self.slot(token)?
        else {
            return None;
        };

        let is_alone = self.slab.len() == 1 && self.departures.is_none() && self.spent.is_empty();
        (is_alone && self.queue.is_none()).then_some(token)
    }

    /// Returns the generation of the next token.
    pub(crate) const fn generation(&self) -> u32 {
        self.generation
    }

    /// Returns `true` if there are any holders, waiters or watchers, or if credit leaving the node
    /// is being tracked.
    pub(super) fn are_used(&self) -> bool {
        !self.slab.is_empty()
            || self.departures.is_some()
            || self.queue.is_some()
            || !self.spent.is_empty()
    }

    /// Returns the token that the next [`insert`](Self::insert) will issue.
    #[inline]
    pub(super) fn vacant(&self) -> Token {
        Token {
            index: self.slab.vacant_key() as u32,
            generation: self.generation,
        }
    }

    #[inline]
    pub(crate) fn insert(&mut self, state: SlotState) -> Token {
        let token = self.vacant();

        if self.slab.capacity() == 0 {
            // Nearly all resources have one caller at a time, but a slab would allocate four slots
            // by default.
            self.slab.reserve_exact(1);
        }

        self.slab.insert(Slot {
            generation: token.generation,
            state,
            sharers: 0,
            waker: None,
            notice: None,
            extras: None,
        });
        self.generation = self.generation.wrapping_add(1);

        token
    }

    #[inline]
    pub(crate) fn state(&self, token: Token) -> Option<&SlotState> {
        self.slot(token).map(|slot| &slot.state)
    }

    /// Sets a slot's state and returns the wakers to wake.
    #[must_use]
    pub(crate) fn set(&mut self, token: Token, state: SlotState) -> Wakers {
        let mut wake = SmallVec::new();
        if let Some(slot) = self.slot_mut(token) {
            slot.state = state;
            slot.on_decided();

            if let Some(waker) = slot.waker.take() {
                wake.push(waker);
            }

            if slot.is_watched() {
                wake.extend(slot.watchers());
                if let SlotState::Lost(_) = slot.state {
                    wake.extend(slot.signals());
                }
            }
        }
        wake
    }

    /// Records that a request is waiting for the hold, and returns the wakers to wake.
    ///
    /// `previous` is the last notice of this transition. A writer usually waits for many readers,
    /// which then share one notice.
    #[must_use]
    pub(super) fn notify(
        &mut self,
        token: Token,
        waiter: Conflict,
        now: impl FnOnce() -> Time,
        previous: &mut Option<Arc<Notice>>,
    ) -> Wakers {
        let mut wake = SmallVec::new();
        if let Some(slot) = self.slot_mut(token) {
            let received = slot.notice.as_ref().map_or(0, |notice| notice.number);
            let notice = Notice {
                number: received.wrapping_add(1),
                waiter,
                since: previous.as_ref().map_or_else(now, |notice| notice.since),
            };
            if previous.as_deref() != Some(&notice) {
                *previous = Some(Arc::new(notice));
            }
            slot.notice.clone_from(previous);

            if slot.is_watched() {
                wake.extend(slot.watchers());
            }
        }
        wake
    }

    /// Takes the wakers of the watchers of all holds.
    pub(super) fn take_watchers(&mut self) -> impl Iterator<Item = Waker> {
        self.slab.iter_mut().flat_map(|(_, slot)| slot.watchers())
    }

    /// Returns the sequence number, contents and arrival time of the latest notification about a
    /// waiter. Returns `None` if the guard has already reported that notification, meaning that its
    /// sequence number equals `reported`.
    pub(super) fn notice(&self, token: Token, reported: u32) -> Option<(u32, &Conflict, Time)> {
        let notice = self.slot(token)?.notice.as_deref()?;
        (notice.number != reported).then_some((notice.number, &notice.waiter, notice.since))
    }

    /// Registers a signal to complete when the hold ends.
    pub(super) fn add_signal(&mut self, token: Token, signal: Arc<LossSender>) {
        if let Some(slot) = self.slot_mut(token) {
            let signals = &mut slot.extras.get_or_insert_default().signals;
            // Discard abandoned signals, so that they do not accumulate on a long-lived hold.
            signals.retain(|signal| signal.is_awaited());
            signals.push(signal);
        }
    }

    /// Copies the latest waiter and the loss signals of a hold to a new hold that was split off it.
    pub(super) fn copy_notifications(&mut self, from: Token, to: Token) {
        let extras = self.slot(from).and_then(|slot| slot.extras.as_ref());
        let copy = extras.map(|extras| SlotExtras {
            signals: extras.signals.clone(),
            ..SlotExtras::default()
        });
        let notice = self.slot(from).and_then(|slot| slot.notice.clone());

        if let Some(slot) = self.slot_mut(to) {
            slot.notice = notice;
            slot.extras = copy.map(Box::new);
        }
    }

    /// Records the holder whose release freed the credit that is granted to this caller.
    pub(super) fn note_released_by(&mut self, token: Token, who: Arc<Note>) {
        if let Some(slot) = self.slot_mut(token) {
            slot.extras.get_or_insert_default().released_by = Some(who);
        }
    }

    /// Takes the value that `note_released_by` recorded, so that it is reported only once.
    pub(super) fn take_released_by(&mut self, token: Token) -> Option<Arc<Note>> {
        self.slot_mut(token)?.extras.as_mut()?.released_by.take()
    }

    /// Adds a guard to the hold.
    pub(crate) fn share(&mut self, token: Token) {
        if let Some(slot) = self.slot_mut(token) {
            slot.sharers += 1;
        }
    }

    /// Returns the number of guards that share a hold, not counting the first.
    pub(super) fn sharers(&self, token: Token) -> u32 {
        self.slot(token).map_or(0, |slot| slot.sharers)
    }

    /// Returns `true` if several guards share the hold.
    #[inline]
    pub(super) fn is_shared(&self, token: Token) -> bool {
        self.slot(token).is_some_and(|slot| slot.sharers > 0)
    }

    /// Removes one guard from a shared hold. Returns `true` if other guards remain.
    #[inline]
    pub(super) fn unshare(&mut self, token: Token) -> bool {
        let shared = self.slot_mut(token).filter(|slot| slot.sharers > 0);
        shared.map(|slot| slot.sharers -= 1).is_some()
    }

    /// Returns the number of times that credit has left the node since tracking began.
    pub(crate) fn departures(&mut self) -> u64 {
        self.departures.get_or_insert_default().count
    }

    /// Records that credit is leaving the node, and returns the wakers to wake.
    #[must_use]
    #[inline]
    pub(super) fn depart(&mut self) -> Wakers {
        let Some(departures) = &mut self.departures else {
            return SmallVec::new();
        };

        departures.count += 1;
        let watchers = departures.watchers.drain(..);
        watchers.map(|watcher| watcher.waker).collect()
    }

    /// Registers `waker` to be woken when credit leaves the node. `watch` is the ID from an earlier
    /// call, if any.
    pub(super) fn watch_leaving(&mut self, watch: Option<WatcherId>, waker: &Waker) -> WatcherId {
        if let Some(watch) = watch {
            self.unwatch_leaving(watch);
        }

        let watch = watch.unwrap_or(WatcherId(self.watches));
        self.watches += 1;

        let departures = self.departures.get_or_insert_default();
        departures.watchers.push(Watcher {
            id: watch,
            waker: waker.clone(),
        });
        watch
    }

    /// Removes a watcher that `watch_leaving` registered.
    pub(crate) fn unwatch_leaving(&mut self, watch: WatcherId) {
        if let Some(departures) = &mut self.departures {
            self.spent
                .extend(remove_watcher(&mut departures.watchers, watch));
        }
    }

    /// Registers `waker` to be woken when the waiting requests change, and returns those requests.
    pub(super) fn watch_queue(
        &mut self,
        watch: &mut Option<WatcherId>,
        waker: &Waker,
        current: impl Iterator<Item = Conflict>,
    ) -> Arc<[Conflict]> {
        let watch = watch.get_or_insert(WatcherId(self.watches));
        self.watches += 1;

        let queue = self.queue.get_or_insert_with(|| {
            Box::new(QueueWatchers {
                waiters: current.collect(),
                wakers: BTreeMap::new(),
            })
        });
        self.spent
            .extend(queue.wakers.insert(watch.0, waker.clone()));

        Arc::clone(&queue.waiters)
    }

    /// Removes a watcher that `watch_queue` registered.
    pub(super) fn unwatch_queue(&mut self, watch: WatcherId) {
        self.queue.take_if(|queue| {
            self.spent.extend(queue.wakers.remove(&watch.0));
            queue.wakers.is_empty()
        });
    }

    pub(super) const fn is_queue_watched(&self) -> bool {
        self.queue.is_some()
    }

    /// Returns the wakers of the queue's watchers, if `current` differs from their last list.
    #[cold]
    pub(super) fn on_queue(&mut self, current: impl Iterator<Item = Conflict>) -> Vec<Waker> {
        let orders = current.map(|waiter| waiter.order);
        let stale = self
            .queue
            .take_if(|queue| !orders.eq(queue.waiters.iter().map(|waiter| waiter.order)));
        stale.map_or_else(Vec::new, |queue| queue.wakers.into_values().collect())
    }

    /// Denies the caller's request or conversion, and returns the wakers to wake. A denied
    /// conversion keeps its original hold.
    #[must_use]
    pub(super) fn deny(&mut self, token: Token, why: Denied) -> Wakers {
        let why = Box::new(why);
        let state = match self.state(token) {
            Some(SlotState::Converting(fence)) => SlotState::Unconverted(*fence, why),
            _ => SlotState::Denied(why),
        };
        self.set(token, state)
    }

    /// Returns the slot to the `Held` state after the caller has seen or abandoned the outcome of
    /// its conversion.
    #[inline]
    pub(crate) fn resume(&mut self, token: Token, fence: u64) {
        if let Some(slot) = self.slot_mut(token) {
            slot.state = SlotState::Held(fence);
            slot.on_decided();

            if let Some(former) = slot.waker.take() {
                self.spent.push(former);
            }
        }
    }

    /// Adds a request or hold to a lock transaction.
    pub(crate) fn join(&mut self, token: Token, transaction: &Arc<TransactionState>) {
        if let Some(slot) = self.slot_mut(token) {
            let extras = slot.extras.get_or_insert_default();
            extras.member = Some(TransactionRef::of(transaction));
            slot.on_decided();
        }
    }

    /// Returns the lock transaction that a request or hold belongs to.
    pub(crate) fn transaction(&self, token: Token) -> Option<&Arc<TransactionState>> {
        let member = self.slot(token)?.extras.as_ref()?.member.as_ref();
        member.map(|member| &member.transaction)
    }

    /// Records in the hold's transaction that part of the hold was released.
    pub(crate) fn on_given_back(&self, token: Token) {
        if let Some(transaction) = self.transaction(token) {
            transaction.on_given_back();
        }
    }

    /// Stores the deadlock detection state of a waiting request.
    pub(crate) fn set_search(&mut self, token: Token, search: Arc<DeadlockSearch>) {
        if let Some(member) = self.slot_mut(token).and_then(Slot::member_mut) {
            member.search = Some(search);
        }
    }

    /// Registers `waker` as one of possibly several watchers of the next state change. `watch` is
    /// the ID from an earlier call, if any.
    pub(crate) fn watch(
        &mut self,
        token: Token,
        watch: Option<WatcherId>,
        waker: &Waker,
    ) -> WatcherId {
        self.unwatch(token, watch);

        let watch = watch.unwrap_or(WatcherId(self.watches));
        self.watches += 1;

        if let Some(slot) = self.slot_mut(token) {
            let extras = slot.extras.get_or_insert_default();
            extras.watchers.push(Watcher {
                id: watch,
                waker: waker.clone(),
            });
        }
        watch
    }

    /// Removes a watcher that `watch` registered.
    pub(crate) fn unwatch(&mut self, token: Token, watch: Option<WatcherId>) {
        let extras = self.slot_mut(token).and_then(|slot| slot.extras.as_mut());
        let waker = extras.and_then(|extras| remove_watcher(&mut extras.watchers, watch?));
        self.spent.extend(waker);
    }

    /// Sets the caller's waker, which is woken at the next state change.
    pub(crate) fn wait(&mut self, token: Token, waker: &Waker) {
        let Some(slot) = self.slot_mut(token) else {
            return;
        };

        // The waker from the latest poll must be used, because the future may have moved to another
        // task. The replaced waker must not be dropped under the lock.
        let is_known = |present: &Waker| present.will_wake(waker);
        if !slot.waker.as_ref().is_some_and(is_known)
            && let Some(former) = slot.waker.replace(waker.clone())
        {
            self.spent.push(former);
        }
    }

    /// Frees a slot and returns its final state.
    #[inline]
    pub(crate) fn remove(&mut self, token: Token) -> Option<SlotState> {
        // Check the generation, so that a stale token cannot free another caller's slot.
        self.slot(token)?;
        let mut slot = self.slab.remove(token.index as usize);

        // Dropping the signals after unlocking completes them.
        if slot.is_watched() {
            self.spent.extend(slot.watchers());
            self.spent.extend(slot.signals());
        }
        if let Some(waker) = slot.waker {
            self.spent.push(waker);
        }

        Some(slot.state)
    }

    /// Takes the wakers that must be dropped after the lock is released.
    #[must_use]
    #[inline]
    pub(super) fn take_spent(&mut self) -> Option<Wakers> {
        (!self.spent.is_empty()).then(|| core::mem::take(&mut self.spent))
    }

    /// Returns `true` if the slot belongs to a holder and has no waker or watchers.
    #[inline]
    pub(super) fn is_unwatched(&self, token: Token) -> bool {
        self.slot(token).is_some_and(|slot| {
            let is_alone = slot.waker.is_none() && !slot.is_watched();
            is_alone && matches!(slot.state, SlotState::Held(_))
        })
    }

    /// Frees the slot of a holder that has no waker or watchers.
    #[inline]
    pub(super) fn remove_unwatched(&mut self, token: Token) {
        debug_assert!(self.is_unwatched(token));
        self.slab.remove(token.index as usize);
    }

    /// Marks a hold as waiting for a conversion.
    pub(crate) fn convert(&mut self, token: Token, fence: u64, waker: &Waker) {
        if let Some(slot) = self.slot_mut(token) {
            slot.state = SlotState::Converting(fence);
        }
        self.wait(token, waker);
    }

    pub(crate) fn is_empty(&self) -> bool {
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
