//! Local requests to a resource: served from the cache, or started, polled and abandoned.

use core::task::{Poll, Waker};
use std::sync::Arc;

use super::cell::LockedBook;
use super::fast_path::{self, HoldKey};
use super::slots::SlotState;
use super::transition::{ClockPrecision, Transition};
use super::{Resource, ResourceState};
use crate::effect::Effect;
use crate::error::Denied;
use crate::id::{Class, Note, Token};
use crate::owner::Request;
use crate::resource::ResourceType;
use crate::runtime::context::transaction::Transaction;
use crate::runtime::fast_path::FastPath;
use crate::runtime::request::ask::{Ask, Patience};
use crate::runtime::trace;
use crate::sync::Ordering;
use crate::time::Time;
use crate::trace::TraceContext;

impl<T: ResourceType> Resource<T> {
    /// Takes `ask` if it is cached and nobody waits for it. Sends nothing.
    pub(in crate::runtime) fn take(
        &self,
        ask: &T::Level,
        path: Option<FastPath>,
        label: Option<&str>,
    ) -> Option<(HoldKey, u64)> {
        let sees_cached = trace::sees_cached();
        let path = path.filter(|_| label.is_none() && !sees_cached);
        if let Some((pass, fence)) = path.and_then(|path| self.pass(path)) {
            return Some((HoldKey::Gate(pass), fence));
        }
        if self.is_inherited() {
            return None;
        }
        let mut transition = self.enter(ClockPrecision::Recent);
        let note = label.map(|label| self.note(ask, label, None));
        let now = transition.now;
        let taken = transition.inner.take(self, now, ask, path, note);
        self.leave(transition);
        if let Some((_, fence)) = taken
            && sees_cached
        {
            trace::on_cached::<T>(&self.key, ask, &self.capital, fence);
        }
        taken
    }

    /// Takes what is cached, or else starts a request, in one turn of the mutex: for a plain request that has no span.
    pub(in crate::runtime) fn take_or_start(&self, ask: &Ask<T::Level>, waker: &Waker) -> Started {
        let (mut inner, now) = self.lock_in_good_time();
        let taken = now.and_then(|now| inner.take(self, now, &ask.level, ask.door, None));
        if let Some((claim, fence)) = taken {
            return Started::Cached(claim, fence);
        }
        let transition = self.ready_to_ask(self.begin(inner, ClockPrecision::Exact));
        self.start_in(transition, ask, (None, None), waker)
    }

    /// Starts a request at the owner.
    pub(in crate::runtime) fn start(
        &self,
        ask: &Ask<T::Level>,
        part_of: (Option<TraceContext>, Option<&Transaction>),
        waker: &Waker,
    ) -> Started {
        self.start_in(self.enter_to_ask(), ask, part_of, waker)
    }

    fn start_in(
        &self,
        mut transition: Transition<'_, T>,
        ask: &Ask<T::Level>,
        (trace, transaction): (Option<TraceContext>, Option<&Transaction>),
        waker: &Waker,
    ) -> Started {
        let now = transition.now;
        let inner = &mut *transition.inner;
        let token = inner.slots.insert(SlotState::Waiting);
        inner.slots.wait(token, waker);
        if let Some(transaction) = transaction {
            inner.slots.join(token, transaction.state());
        }
        let mut note = self.note(&ask.level, ask.label(), trace);
        if let Some(transaction) = transaction {
            note = note.part_of(transaction.state().born);
        }
        let request = Request {
            try_only: ask.patience == Patience::Try,
            deadline: ask.patience.deadline(now),
            note: Some(note),
            group: ask.options.as_ref().and_then(|options| options.group),
            gives_way: ask.options.as_ref().and_then(|options| options.gives_way),
            ..Request::new(
                token,
                self.context.next_order(Class::New, ask.priority()),
                ask.level.clone(),
            )
        };
        inner.owner.acquire(now, request, &mut inner.fx);
        let is_cached = matches!(inner.fx.as_slice(), [Effect::Grant { .. }]);
        inner.cached_acquires += u64::from(is_cached);
        inner.asked_acquires += u64::from(!is_cached);
        self.apply(&mut transition);
        let ahead = transition.inner.owner.waiting().len().saturating_sub(1);
        let outcome = transition.inner.outcome(token);
        let started = outcome.map_or(Started::Waiting(token, ahead, now), |decided| match decided
            .outcome
        {
            Ok(fence) if is_cached => Started::Cached(HoldKey::Slot(token), fence),
            Ok(fence) => Started::Granted(HoldKey::Slot(token), fence),
            Err(denied) => Started::Denied(denied),
        });
        if let Started::Waiting(..) = started {
            let is_first = transition.inner.search(self, token, now);
            transition.after.rearm |= is_first;
        }
        self.leave(transition);
        started
    }

    /// Takes what a request asks for where that has no effect on anybody else: the way of cached requests, kept short.
    pub(in crate::runtime) fn take_at_once(&self, ask: &Ask<T::Level>) -> Option<(HoldKey, u64)> {
        if !ask.is_plain() {
            return None;
        }
        let sees_cached = trace::sees_cached();
        let path = ask.door.filter(|_| !sees_cached);
        let taken = {
            let (mut inner, now) = self.lock_in_good_time();
            inner.take(self, now?, &ask.level, path, None)
        };
        if let Some((_, fence)) = taken
            && sees_cached
        {
            trace::on_cached::<T>(&self.key, &ask.level, &self.capital, fence);
        }
        taken
    }

    /// Locks it, for something that has no effect on anybody else; `None` where a lease has run out, which has.
    ///
    /// The gate stays closed: the next who comes by a fast path opens it.
    pub(super) fn lock_in_good_time(&self) -> (LockedBook<'_, T>, Option<Time>) {
        let mut inner = self.lock();
        inner.leave_closed();
        let now = match &inner.link {
            None => Some(self.context.recent()),
            Some(link) => Some(self.context.host.now()).filter(|&now| link.lease.is_good(now)),
        };
        // Relaxed: a hint for the reclaimer.
        self.used.store(true, Ordering::Relaxed);
        (inner, now)
    }

    /// Returns whether a request has its outcome; if not, `waker` is woken when it has.
    pub(in crate::runtime) fn poll(&self, token: Token, waker: &Waker) -> Poll<Decided> {
        let mut transition = self.enter(ClockPrecision::Exact);
        let poll = match transition.inner.outcome(token) {
            Some(decided) => {
                transition.is_granted = decided.outcome.is_ok();
                Poll::Ready(decided)
            }
            None => {
                transition.inner.slots.wait(token, waker);
                Poll::Pending
            }
        };
        self.leave(transition);
        poll
    }

    /// The caller no longer looks for the outcome of its request.
    pub(in crate::runtime) fn abandon(&self, token: Token) {
        self.input(|inner, now| {
            // If it was granted in the meantime, the caller never saw it.
            if let Some(SlotState::Waiting | SlotState::Held(_)) = inner.slots.remove(token) {
                let ResourceState { owner, fx, .. } = inner;
                if !owner.cancel(now, token, fx) {
                    owner.release(now, token, fx);
                }
            }
        });
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// Takes `ask`; by the fast path, if it has one, which opens the gate for it.
    fn take(
        &mut self,
        resource: &Resource<T>,
        now: Time,
        ask: &T::Level,
        path: Option<FastPath>,
        note: Option<Arc<Note>>,
    ) -> Option<(HoldKey, u64)> {
        if let Some(path) = path {
            debug_assert!(
                fast_path::level_of::<T>(path, &resource.capital).as_ref() == Some(ask),
                "who comes by a path asks for what its type names for it"
            );
            if let Some((pass, fence)) = self.open_for(resource, path, now) {
                return Some((HoldKey::Gate(pass), fence));
            }
        }
        let token = self.slots.vacant();
        let fence = self.owner.take(now, token, ask, note)?;
        let same = self.slots.insert(SlotState::Held(fence));
        debug_assert_eq!(token, same);
        self.cached_acquires += 1;
        Some((HoldKey::Slot(token), fence))
    }

    /// The outcome of a request, if it has one. A denial frees the slot. A grant that was lost before its
    /// caller looked is no grant.
    fn outcome(&mut self, token: Token) -> Option<Decided> {
        let outcome = match self.slots.state(token)? {
            SlotState::Waiting | SlotState::Converting(_) | SlotState::Unconverted(..) => None,
            SlotState::Held(fence) => Some(Ok(*fence)),
            SlotState::Denied(_) | SlotState::Lost(_) => match self.slots.remove(token)? {
                SlotState::Denied(why) => Some(Err(*why)),
                SlotState::Lost(why) => Some(Err(Denied::Lost(why))),
                SlotState::Converting(_)
                | SlotState::Held(_)
                | SlotState::Unconverted(..)
                | SlotState::Waiting => None,
            },
        };
        Some(Decided {
            outcome: outcome?,
            released_by: self.slots.take_released_by(token),
        })
    }
}

/// The first answer to a request, under the same lock as the request itself.
pub(in crate::runtime) enum Started {
    /// Granted, without an effect on anybody else.
    Cached(HoldKey, u64),
    Denied(Denied),
    Granted(HoldKey, u64),
    /// Behind so many others that wait at this node, since then.
    Waiting(Token, usize, Time),
}

/// The decision on a request.
pub(in crate::runtime) struct Decided {
    /// Its fencing token, or why it failed.
    pub(in crate::runtime) outcome: Result<u64, Denied>,
    /// Who let go last of what was granted, where that is in a distributed trace.
    pub(in crate::runtime) released_by: Option<Arc<Note>>,
}
