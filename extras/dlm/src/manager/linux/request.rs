//! The steps of one lock call: try to grant it, check for a conversion deadlock, try the alternate
//! mode, and then refuse or queue it.

use core::future::{pending, poll_fn};
use core::pin::pin;
use core::task::{Poll, Waker};

use rm_core::credit::Credit as _;
use rm_core::id::{Class, Order, Stamp};
use rm_core::runtime::{AcquireError, Handle, QueueWatch, WaitMode};

use super::credit::{CreditRequest, DlmHold, TRIES_MAX, backoff, mode_of};
use super::names::{CallTurn, NameUse};
use super::position::{FRONT, QueueEnd};
use super::value;
use super::waiters::{NotifiedMode, blocked_conversions, only_notifies, requested_mode};
use crate::credit::{DlmType, Level};
use crate::manager::call::{Flags, NOTIFY_TIMEOUT, ValidCall};
use crate::manager::lock::ManagedLock;
use crate::manager::machine::Release;
use crate::manager::notice::GrantFlags;
use crate::manager::transfer::Transfer;
use crate::mode::Mode;

/// The part of a lock's state that its calls change.
#[derive(Default)]
pub(super) struct GrantState {
    pub(super) hold: Option<DlmHold>,
    /// The mode that the lock keeps if the current call fails, or `None` before the first grant.
    pub(super) mode: Option<Mode>,
    pub(super) notified: NotifiedMode,
    /// The flags for the completion of the current call.
    pub(super) flags: GrantFlags,
}

/// A request for a new lock or for a conversion.
pub(super) struct LinuxCall<'a> {
    pub(super) lock: &'a ManagedLock,
    pub(super) resource: &'a Handle<DlmType>,
    pub(super) name: &'a NameUse<'a>,
    pub(super) call: &'a ValidCall,
    pub(super) label: &'a str,
}

/// The reason why a queued request stops waiting.
enum WaitEnd {
    Decided(Result<(), AcquireError>),
    Deadlock,
    /// The mode can be granted out of order. The hold has the credit that the lock lacks for it.
    Bypass(Mode, Option<DlmHold>),
}

impl LinuxCall<'_> {
    pub(super) const fn has(&self, flags: Flags) -> bool {
        self.call.flags.intersects(flags)
    }

    fn try_request(&self, mode: Mode, position: Option<Stamp>) -> CreditRequest<'_> {
        CreditRequest {
            transaction: self.call.transaction.as_ref(),
            ..CreditRequest::new(self.resource, mode, position)
        }
    }

    fn queued_request(&self, mode: Mode, position: Option<Stamp>) -> CreditRequest<'_> {
        CreditRequest {
            wait_mode: WaitMode::Forever,
            label: self.label,
            ..self.try_request(mode, position)
        }
    }

    /// Obtains the requested mode or the alternate mode.
    pub(super) async fn run(&self, state: &mut GrantState) -> Result<(), AcquireError> {
        let mode = self.call.mode;
        if state.mode.is_some_and(|held| held.includes(mode)) {
            return self.take(state, mode, None).await;
        }
        let turn = self.name.turn().await;
        let may_wait = !self.has(Flags::NOQUEUE);
        if !self.name.has_reference_for(mode) {
            let (space, name) = (self.lock.space(), self.lock.name());
            let reference = value::acquire_reference(space, name, self.resource, mode, may_wait);
            self.name.set_reference(Box::pin(reference).await?);
        }
        let needs_try = Flags::NOQUEUE | Flags::NOORDER | Flags::ALTPR | Flags::ALTCW;
        if (state.mode.is_some() || self.has(needs_try)) && self.try_now(state, mode).await? {
            return Ok(());
        }
        let is_deadlocked = may_wait && state.mode.is_some_and(|held| self.blocks_conversion(held));
        if let Some(other) = self.call.other.filter(|_| !is_deadlocked)
            && self.try_now(state, other).await?
        {
            return Ok(());
        }
        if may_wait {
            return self.queue(state, turn, is_deadlocked).await;
        }
        drop(turn);
        if self.has(Flags::NOQUEUEBAST) {
            // Holders learn only of requests that wait.
            let mut notice = self.try_request(mode, None);
            notice.wait_mode = WaitMode::AtMost(NOTIFY_TIMEOUT);
            if notice.submit(&mut state.hold).await.is_ok() {
                return Ok(());
            }
        }
        Err(AcquireError::Busy {
            holders: Vec::new(),
        })
    }

    fn blocks_conversion(&self, held: Mode) -> bool {
        let waiters = QueueWatch::new(self.resource).waiters(Waker::noop());
        blocked_conversions(&waiters, held).next().is_some()
    }

    /// Changes to a mode for which the lock and `extra` together have all the credit.
    async fn take(
        &self,
        state: &mut GrantState,
        mode: Mode,
        mut extra: Option<DlmHold>,
    ) -> Result<(), AcquireError> {
        if let (Some(hold), Some(held)) = (&state.hold, state.mode) {
            match (Transfer::of(held, mode), &self.call.value) {
                (Transfer::Write, _) if self.has(Flags::IVVALBLK) => {
                    value::update(hold, &Release::Doubt)
                }
                (Transfer::Write, Some(bytes)) => {
                    value::update(hold, &Release::Write(bytes.clone()))
                }
                (Transfer::Write, None) | (Transfer::Read | Transfer::Nothing, _) => {}
            }
        }
        let request = self.queued_request(mode, Some(FRONT));
        let mut convert = pin!(request.submit(&mut state.hold));
        poll_fn(|cx| {
            let poll = convert.as_mut().poll(cx);
            drop(extra.take());
            poll
        })
        .await
    }

    /// Obtains `mode` if that needs no waiting. Returns `true` on success.
    async fn try_now(&self, state: &mut GrantState, mode: Mode) -> Result<bool, AcquireError> {
        let position = match state.mode {
            Some(held) if held.includes(mode) => {
                return self.take(state, mode, None).await.map(|()| true);
            }
            Some(_) if self.has(Flags::QUECVT) => {
                Some(QueueEnd::LastConversion.at(self.resource.next_stamp()))
            }
            Some(_) => Some(FRONT),
            None => self.has(Flags::NOORDER).then_some(FRONT),
        };
        let may_wait = !self.has(Flags::NOQUEUE);
        // The driver limits the duration of a `NOQUEUE` call.
        let tries = if may_wait { TRIES_MAX } else { u32::MAX };
        let request = self.try_request(mode, position);
        let space = self.lock.space();
        match request.decide(space, &mut state.hold, tries).await {
            Err(AcquireError::Unavailable) if may_wait => Ok(false),
            outcome => outcome,
        }
    }

    /// Queues the request, and waits until it is decided.
    async fn queue(
        &self,
        state: &mut GrantState,
        turn: CallTurn<'_>,
        mut is_deadlocked: bool,
    ) -> Result<(), AcquireError> {
        let end = match (state.mode, self.has(Flags::HEADQUE)) {
            (Some(_), true) => QueueEnd::FirstConversion,
            (Some(_), false) => QueueEnd::LastConversion,
            (None, true) => QueueEnd::FirstRequest,
            (None, false) => QueueEnd::LastRequest,
        };
        let may_bypass = self.has(Flags::NOORDER) || self.call.other.is_some();
        let position = (end != QueueEnd::LastRequest || may_bypass)
            .then(|| end.at(self.resource.next_stamp()));
        let mut turn = Some(turn);
        // This loop runs at most twice, because a demoted lock cannot deadlock again.
        loop {
            let demoted = if is_deadlocked {
                self.resolve_deadlock(state)?
            } else {
                None
            };
            let end = self.wait(state, position, turn.take(), demoted).await;
            match end {
                WaitEnd::Decided(outcome) => return outcome,
                _ if state.hold.as_ref().map(mode_of) == Some(self.call.mode) => return Ok(()),
                WaitEnd::Bypass(mode, extra) => return self.take(state, mode, extra).await,
                WaitEnd::Deadlock => is_deadlocked = true,
            }
        }
    }

    /// Handles a conversion deadlock. If the lock is demoted, returns the credit that it gives up.
    fn resolve_deadlock(&self, state: &mut GrantState) -> Result<Option<DlmHold>, AcquireError> {
        if self.has(Flags::CONVDEADLK) {
            self.lock.demoted();
            state.mode = Some(Mode::Nl);
            state.flags |= GrantFlags::DEMOTED;
            let hold = state.hold.as_mut();
            return Ok(hold.map(|hold| hold.split(self.resource.capital())));
        }
        if self.has(Flags::NODLCKWT) {
            return Ok(None);
        }
        Err(AcquireError::WouldDeadlock {
            holders: Vec::new(),
        })
    }

    /// Waits in the queue. `turn` and `demoted` are dropped as soon as the request is queued.
    async fn wait(
        &self,
        state: &mut GrantState,
        position: Option<Stamp>,
        mut turn: Option<CallTurn<'_>>,
        mut demoted: Option<DlmHold>,
    ) -> WaitEnd {
        let (held, mode) = (state.mode.unwrap_or_default(), self.call.mode);
        let stamp = position.unwrap_or(FRONT);
        let mut queued = pin!(self.queued_request(mode, position).submit(&mut state.hold));
        let mut bypass = pin!(self.bypass(held, stamp, demoted.is_some()));
        let mut watch = QueueWatch::new(self.resource);
        if self.has(Flags::HEADQUE) {
            // The conversions that the lock has blocked must get its credit before it passes them.
            drop(demoted.take());
        }
        let keeps_waiting = self.has(Flags::NODLCKWT) && !self.has(Flags::CONVDEADLK);
        poll_fn(|cx| {
            if let Poll::Ready(outcome) = queued.as_mut().poll(cx) {
                return Poll::Ready(WaitEnd::Decided(outcome));
            }
            drop((demoted.take(), turn.take()));
            if held != Mode::Nl {
                // A conversion from another node can arrive late and still be ahead of this one.
                let waiters = watch.waiters(cx.waker());
                let own_count = usize::from(!held.is_compatible_with(mode));
                let is_ahead = |it: Order| it.class == Class::Convert || it.stamp < stamp;
                let ties = blocked_conversions(&waiters, held).filter(|it| it.stamp == stamp);
                let is_deadlocked =
                    ties.count() > own_count || blocked_conversions(&waiters, held).any(is_ahead);
                if is_deadlocked && !keeps_waiting {
                    return Poll::Ready(WaitEnd::Deadlock);
                }
                let refused = waiters.iter().filter(|it| only_notifies(it));
                let modes = refused.filter_map(requested_mode);
                let modes = modes.chain(is_deadlocked.then_some(Mode::Ex));
                if let Some(mode) = state.notified.raise(held, modes) {
                    self.lock.wanted(mode);
                }
            }
            bypass.as_mut().poll(cx)
        })
        .await
    }

    /// Waits until the request at `position` can be granted out of order or in its alternate mode.
    ///
    /// A queued request has only one position and one mode, so this polls for the other cases.
    async fn bypass(&self, held: Mode, position: Stamp, is_demoted: bool) -> WaitEnd {
        let mode = self.call.mode;
        if is_demoted
            && !self.has(Flags::QUECVT)
            && let Some(end) = self.try_missing(held, mode, FRONT).await
        {
            return end;
        }
        let (modes, position) = match self.call.other {
            other if self.has(Flags::NOORDER) => ([Some(mode), other], FRONT),
            Some(other) => ([Some(other), None], Stamp(position.0.saturating_sub(1))),
            None => return pending().await,
        };
        let mut attempt = 4_u32;
        loop {
            self.lock.space().sleep(backoff(attempt)).await;
            attempt = attempt.saturating_add(1);
            for mode in modes.into_iter().flatten() {
                if let Some(end) = self.try_missing(held, mode, position).await {
                    return end;
                }
            }
        }
    }

    /// Tries to acquire the credit that a lock in the mode `held` lacks for `mode`.
    async fn try_missing(&self, held: Mode, mode: Mode, position: Stamp) -> Option<WaitEnd> {
        let capital = self.resource.capital();
        let (needed, class) = match (held, mode) {
            // A change of class needs all of pool B.
            (Mode::Cw, Mode::Pr) | (Mode::Pr, Mode::Cw) => (Mode::Pw, None),
            (Mode::Nl | Mode::Cr, _) => (mode, mode.compatibility_class()),
            _ => (mode, None),
        };
        let mut request = CreditRequest::new(self.resource, mode, Some(position));
        request.level = Level::new(needed.shares(capital).less(&held.shares(capital)), class);
        let mut extra = None;
        let is_free = Box::pin(request.decide(self.lock.space(), &mut extra, TRIES_MAX)).await;
        (is_free == Ok(true)).then(|| WaitEnd::Bypass(mode, extra))
    }
}
