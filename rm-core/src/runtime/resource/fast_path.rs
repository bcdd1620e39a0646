//! The gate's other side: the book entries of those who passed it.
//!
//! **Invariant.** Whoever has locked the resource by [`Resource::lock`] has closed its gate, and the book is exact: those who
//! are inside have one hold, and the numbers they were given are the owner's. So every guard that came by the gate finds
//! its hold's token there, for as long as it is inside.
//!
//! **When it is opened.** By a request that finds it closed and nothing to decide, and enters at once; and by an input
//! after which there is still nothing to decide, if it was open before. A gate whose holders were lost stays closed until
//! the last of them has left: nobody else shares their hold.

use std::sync::Arc;

use crate::id::{LoanId, Token};
use crate::owner::Owner;
use crate::resource::ResourceType;
use crate::runtime::context::DomainContext;
use crate::runtime::fast_path::{
    Contention, DEADLINE_MAX, FastPath, Gate, GateRefusal, GateTerms, Inside, Lease, Pass,
};
use crate::runtime::resource::slots::SlotState;
use crate::time::Time;

use super::cell::LockedBook;
use super::{ClockPrecision, Resource, ResourceState};

/// The claim by which a holder is known to its resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) enum HoldKey {
    /// It came by the gate, and leaves by it.
    Gate(Pass),
    /// It has a slot.
    Slot(Token),
}

/// The state of the gate, as the side that has the lock knows it.
#[derive(Debug, Default)]
pub(super) struct Passing {
    /// It is open. False from the moment on that somebody has the lock.
    is_open: bool,
    /// It was open when the lock was taken.
    was_open: bool,
    /// When a request last opened it.
    opened_at: Time,
    /// Those inside have a hold in the book.
    booked: Option<Booked>,
    /// There were too many of them to let in more when the gate was closed.
    is_full: bool,
    contention: Contention,
    /// Entries that were found at the last closing.
    entries: u32,
}

impl Passing {
    /// Returns whether those inside have a hold in the book.
    pub(super) const fn is_booked(&self) -> bool {
        self.booked.is_some()
    }
}

/// The one hold of those who are inside a gate.
#[derive(Clone, Copy, Debug)]
struct Booked {
    token: Token,
    path: FastPath,
}

impl Lease for DomainContext {
    #[inline]
    fn now(&self) -> Time {
        self.host.now()
    }

    #[inline]
    fn has_ended(&self, session: u64) -> bool {
        self.ended.has_ended(session)
    }

    #[inline]
    fn is_inherited(&self) -> bool {
        Self::is_inherited(self)
    }
}

impl<T: ResourceType> Resource<T> {
    /// Enters by the gate, if it is open. Takes no lock.
    #[inline(always)]
    pub(in crate::runtime) fn pass(&self, path: FastPath) -> Option<(Pass, u64)> {
        match self.gate.enter(path, &*self.context) {
            Ok(entered) => Some(entered),
            Err(GateRefusal::Shut) => None,
            Err(GateRefusal::Last) => {
                self.settle();
                None
            }
        }
    }

    /// Leaves by the gate.
    #[inline]
    pub(in crate::runtime) fn leave_gate(&self, pass: Pass) {
        if self.gate.leave(pass) {
            self.settle();
        }
    }

    /// One more guard shares what a guard has. It leaves by the claim that is returned.
    ///
    /// # Panics
    /// If that guard came by the gate alone.
    pub(in crate::runtime) fn share(&self, claim: HoldKey) -> HoldKey {
        match claim {
            HoldKey::Gate(pass @ Pass::Shared(_)) => {
                self.gate.share(pass);
                claim
            }
            HoldKey::Gate(Pass::Alone) => panic!("who is inside alone shares with nobody"),
            HoldKey::Slot(_) if self.is_inherited() => claim,
            HoldKey::Slot(token) => {
                let mut inner = self.lock();
                inner.slots.share(token);
                self.unlock(inner);
                claim
            }
        }
    }

    /// Returns whether what came by the gate is surely not lost, without the lock.
    #[inline]
    pub(in crate::runtime) fn is_good_inside(&self, claim: HoldKey) -> bool {
        matches!(claim, HoldKey::Gate(_)) && self.gate.is_good(&*self.context)
    }

    /// The last of those inside has left, and the gate is closed.
    #[cold]
    fn settle(&self) {
        if self.is_inherited() {
            return;
        }
        let mut transition = self.enter(ClockPrecision::Exact);
        let (inner, now) = (&mut *transition.inner, transition.now);
        if let Some(Booked { token, .. }) = inner.passing.booked
            && self.gate.is_empty()
        {
            inner.passing.booked = None;
            inner.end(now, token);
        }
        self.leave(transition);
    }

    /// Locks it, and closes its gate.
    pub(in crate::runtime) fn lock(&self) -> LockedBook<'_, T> {
        self.close_gate(self.wake())
    }

    /// Closes the gate of a locked book, which then is exact.
    #[inline]
    pub(super) fn close_gate<'a>(&self, mut inner: LockedBook<'a, T>) -> LockedBook<'a, T> {
        if inner.passing.is_open {
            let inside = self.gate.close();
            inner.on_closed(inside, &self.capital);
        }
        inner
    }

    /// Unlocks it, and opens its gate again if that was open and still may be.
    pub(in crate::runtime) fn unlock(&self, mut inner: LockedBook<'_, T>) {
        if core::mem::take(&mut inner.passing.was_open) {
            inner.reopen(self, None);
        }
        drop(inner);
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// The token of a claim's hold. The gate is closed.
    pub(in crate::runtime) fn token(&self, claim: HoldKey) -> Token {
        match claim {
            HoldKey::Slot(token) => token,
            HoldKey::Gate(_) => {
                let booked = self.passing.booked.as_ref();
                booked.expect("who is inside has a hold in the book").token
            }
        }
    }

    /// The token of a claim's hold as one of its own, which it is to leave by from now on; `None` where it shares it with
    /// others.
    pub(in crate::runtime) fn adopt(
        &mut self,
        resource: &Resource<T>,
        claim: HoldKey,
    ) -> Option<Token> {
        match claim {
            HoldKey::Slot(token) => (!self.slots.is_shared(token)).then_some(token),
            HoldKey::Gate(Pass::Alone) => {
                let booked = self.passing.booked.take();
                resource.gate.forget_alone();
                Some(booked.expect("who is inside has a hold in the book").token)
            }
            HoldKey::Gate(Pass::Shared(_)) => None,
        }
    }

    /// The gate was closed, and this was found: it goes into the book.
    fn on_closed(&mut self, inside: Inside, capital: &T::Credit) {
        let passing = &mut self.passing;
        passing.is_open = false;
        passing.was_open = true;
        passing.is_full = inside.is_full;
        passing.entries = inside.entries as u32;
        let path = match inside {
            Inside { alone: true, .. } => Some(FastPath::Sole),
            Inside { shared: true, .. } => Some(FastPath::Shared),
            Inside { .. } => None,
        };
        // First: what those used who have left lies idle.
        if path.is_none()
            && let Some(Booked { token, .. }) = passing.booked.take()
        {
            self.slots.remove(token);
            let is_back = self.owner.put_back(token);
            debug_assert!(is_back, "nothing is to be decided at an open gate");
        }
        if inside.entries > 0 {
            self.cached_acquires += inside.entries;
            self.owner.on_passed(inside.clock);
        }
        if let Some(path) = path
            && self.passing.booked.is_none()
        {
            self.book(path, inside.clock, capital);
        }
    }

    fn book(&mut self, path: FastPath, clock: u64, capital: &T::Credit) {
        let fence = match path {
            FastPath::Shared => clock,
            FastPath::Sole => clock - 1,
        };
        let level = level_of::<T>(path, capital).expect("it came by that path");
        let token = self.slots.insert(SlotState::Held(fence));
        let since = self.passing.opened_at;
        self.owner.book_in(since, token, &level, fence);
        self.passing.booked = Some(Booked { token, path });
    }

    /// Opens the gate, if there is nothing to decide; for `entrant`, if it can enter.
    fn reopen(&mut self, resource: &Resource<T>, entrant: Option<FastPath>) -> Option<(Pass, u64)> {
        let sole = self.may_open(resource)?;
        if entrant == Some(FastPath::Sole) && !sole {
            return None;
        }
        let (session, until) = match &self.link {
            None => (0, resource.context.process.number()),
            Some(link) => {
                let deadline = link.lease.deadline()?.as_nanos();
                (link.session, deadline.min(DEADLINE_MAX))
            }
        };
        let opening = GateTerms {
            sole,
            // A sole holder looks at one word.
            sharded: self.passing.contention.is_hot() && entrant != Some(FastPath::Sole),
            clock: self.owner.fence().now(),
            clock_end: self.owner.numbers_end(),
            session,
            until,
        };
        self.passing.is_open = true;
        resource.gate.open(opening, entrant)
    }

    /// Returns whether the gate may be opened, and then, whether to sole holders as well.
    fn may_open(&self, resource: &Resource<T>) -> Option<bool> {
        let passes = |path| {
            let level = level_of::<T>(path, &resource.capital);
            level.is_some_and(|level| self.owner.lets_pass(&level))
        };
        match self.passing.booked {
            None => {
                // A gate has both paths or one for all: who names nothing to share has none.
                passes(FastPath::Shared).then(|| passes(FastPath::Sole))
            }
            // More may share their hold, unless it was lost or they are too many to count.
            Some(Booked { token, path }) => {
                let is_held = matches!(self.slots.state(token), Some(SlotState::Held(_)));
                let has_room = path == FastPath::Shared && !self.passing.is_full;
                (has_room && is_held && self.owner.is_quiet()).then_some(false)
            }
        }
    }

    /// Opens the gate for a request that found it closed.
    pub(super) fn open_for(
        &mut self,
        resource: &Resource<T>,
        path: FastPath,
        now: Time,
    ) -> Option<(Pass, u64)> {
        let Passing {
            contention,
            entries,
            opened_at,
            ..
        } = &mut self.passing;
        contention.on_opening(core::mem::take(entries).into(), *opened_at, now);
        let entered = self.reopen(resource, Some(path))?;
        self.passing.was_open = false;
        self.passing.opened_at = now;
        Some(entered)
    }

    /// Counts the guards that hold: more than holds, where some share one. Those whose hold was lost hold nothing.
    pub(super) fn holders(&self, gate: &Gate) -> u64 {
        let holds = self.owner.holds();
        holds
            .map(|(token, _)| u64::from(self.guards(token, gate)))
            .sum()
    }

    /// Counts the guards that share a hold.
    fn guards(&self, token: Token, gate: &Gate) -> u32 {
        match self.passing.booked {
            // Beside one who is alone, only those are counted who are about to turn back.
            Some(booked) if booked.token == token && booked.path == FastPath::Shared => {
                gate.count().max(1)
            }
            Some(_) | None => 1 + self.slots.sharers(token),
        }
    }

    /// The gate was open when the lock was taken; it stays closed, until a request opens it.
    pub(super) fn leave_closed(&mut self) -> bool {
        core::mem::take(&mut self.passing.was_open)
    }

    /// A hold is over, whose slot may tell that it was lost before.
    pub(super) fn end(&mut self, now: Time, token: Token) {
        // The future of a conversion that was forgotten, not dropped, has withdrawn nothing.
        if let Some(SlotState::Held(_) | SlotState::Converting(_) | SlotState::Unconverted(..)) =
            self.slots.remove(token)
        {
            self.owner.release(now, token, &mut self.fx);
        }
    }
}

/// The level that a type asks for by a fast path.
pub(super) fn level_of<T: ResourceType>(path: FastPath, capital: &T::Credit) -> Option<T::Level> {
    match path {
        FastPath::Shared => T::shared(capital),
        FastPath::Sole => T::sole(capital),
    }
}

/// The owner is only looked at.
impl<T: ResourceType> Resource<T> {
    /// Runs `f` on the owner as it is, for people and tests.
    ///
    /// In a forked child, `f` sees an owner without credit, holders or waiters.
    pub fn with_owner<R>(&self, f: impl FnOnce(&Owner<T>) -> R) -> R {
        self.with_holders(|owner, _| f(owner))
    }

    /// The same, with how many guards share a hold.
    pub(in crate::runtime) fn with_holders<R>(
        &self,
        f: impl FnOnce(&Owner<T>, &dyn Fn(Token) -> u32) -> R,
    ) -> R {
        if self.is_inherited() {
            let settings = Arc::clone(&self.context.owner_settings);
            let empty = Owner::debtor(settings, self.capital.clone(), 0, LoanId::default());
            return f(&empty, &|_| 0);
        }
        let inner = self.lock();
        let result = f(&inner.owner, &|token| inner.guards(token, &self.gate));
        self.unlock(inner);
        result
    }
}
