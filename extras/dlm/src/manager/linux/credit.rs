//! Requests for credit at a chosen position in the queue.
//!
//! **Cancellation.** Dropping a future withdraws its request. A conversion that was already granted
//! stays in effect, so the caller must check the mode of the hold.

use core::future::poll_fn;
use core::pin::pin;
use core::task::Poll;
use core::time::Duration;

use rm_core::id::Stamp;
use rm_core::runtime::{
    Acquire, AcquireError, Ask, Convert, Handle, Held, Holder, LockTransaction, WaitMode,
};

use super::position::QueueEnd;
use crate::credit::{DlmType, Level};
use crate::label::{self, LabelKind};
use crate::manager::delay::as_conflict;
use crate::manager::space::Space;
use crate::mode::Mode;

/// Maximum number of tries that end without an answer, for callers that have an alternative.
pub(super) const TRIES_MAX: u32 = 8;

pub(super) type DlmHold = Held<DlmType, Handle<DlmType>>;

/// A request that stays queued, or keeps its grant, until it is dropped.
pub(super) type DlmAcquire = Acquire<DlmType, Handle<DlmType>>;

/// A request for credit.
#[derive(Clone, Copy)]
pub(super) struct CreditRequest<'a> {
    pub(super) resource: &'a Handle<DlmType>,
    pub(super) level: Level,
    /// The position in the queue, or `None` for its end.
    pub(super) position: Option<Stamp>,
    pub(super) wait_mode: WaitMode,
    pub(super) label: &'a str,
    pub(super) transaction: Option<&'a LockTransaction>,
}

impl<'a> CreditRequest<'a> {
    /// Creates a `try` request for `mode`.
    pub(super) fn new(resource: &'a Handle<DlmType>, mode: Mode, position: Option<Stamp>) -> Self {
        Self {
            resource,
            level: mode.level(resource.capital()),
            position,
            wait_mode: WaitMode::Try,
            label: label::TRANSIENT,
            transaction: None,
        }
    }

    /// Converts `hold`, or acquires it if it is `None`. A failed request may leave a hold in NL.
    pub(super) async fn submit(self, hold: &mut Option<DlmHold>) -> Result<(), AcquireError> {
        let outcome = self.convert_or_acquire(hold).await;
        outcome.map_err(|error| as_conflict(error, Some(self.resource), self.wait_mode))
    }

    async fn convert_or_acquire(self, hold: &mut Option<DlmHold>) -> Result<(), AcquireError> {
        let now = self.resource.next_stamp();
        let position = self.position.unwrap_or(QueueEnd::LastRequest.at(now));
        let null = Mode::Nl.level(self.resource.capital());
        let held = match hold {
            Some(held) => held,
            None if self.position.is_none() && position == now => {
                *hold = Some(self.acquire(self.level).await?);
                return Ok(());
            }
            // Only a conversion can choose its position.
            None => hold.insert(self.acquire(null).await?),
        };
        let convert = held.convert(self.level).wait_mode(self.wait_mode);
        let mut convert = IrreversibleConvert(convert.queued_at(position, self.label));
        if let Some(transaction) = self.transaction {
            convert.0.set_transaction(transaction);
        }
        (&mut convert.0).await
    }

    pub(super) fn acquire(&self, level: Level) -> DlmAcquire {
        let mut ask = Ask::new(level).wait_mode(self.wait_mode);
        ask.options().label = Some(self.label.into());
        let acquire = Acquire::new(self.resource.clone(), ask);
        match self.transaction {
            Some(transaction) => acquire.transaction(transaction),
            None => acquire,
        }
    }

    /// Repeats a `try` request until it is granted or a lock or queued request blocks it, up to
    /// `tries` times. Returns `true` if it was granted.
    pub(super) async fn decide(
        self,
        space: &Space,
        hold: &mut Option<DlmHold>,
        tries: u32,
    ) -> Result<bool, AcquireError> {
        for attempt in 0..tries {
            match self.submit(hold).await {
                Err(AcquireError::Busy { holders }) if holders.iter().any(is_lasting) => break,
                Err(AcquireError::Busy { .. }) => space.sleep(backoff(attempt)).await,
                outcome => return outcome.map(|()| true),
            }
        }
        Ok(false)
    }
}

/// Returns `true` if the blocker is a lock or a queued request. A blocker without a mode is a node
/// that has not answered a recall, and which may only be caching the credit.
pub(super) fn is_lasting(blocker: &Holder) -> bool {
    !blocker.mode.is_empty() && LabelKind::of(&blocker.label) != LabelKind::Transient
}

/// Returns the pause after the failed attempt with this number, from 1 ms to about 0.5 s.
pub(super) fn backoff(attempt: u32) -> Duration {
    Duration::from_millis(1 << attempt.min(9))
}

/// Waits for `future`. Returns `None` if `timeout` elapses first.
pub(super) async fn within<F: Future>(
    space: &Space,
    timeout: Option<Duration>,
    future: F,
) -> Option<F::Output> {
    let mut timer = timeout.map(|timeout| space.sleep(timeout));
    let mut future = pin!(future);
    poll_fn(|cx| match (future.as_mut().poll(cx), &mut timer) {
        (Poll::Pending, Some(timer)) => timer.as_mut().poll(cx).map(|()| None),
        (poll, _) => poll.map(Some),
    })
    .await
}

/// Returns the mode of a hold. A lost hold is in NL.
pub(super) fn mode_of(hold: &DlmHold) -> Mode {
    Mode::of(&hold.level(), hold.resource().capital()).unwrap_or_default()
}

/// A conversion whose grant is not undone when it is dropped.
struct IrreversibleConvert<'a>(Convert<DlmType, Handle<DlmType>, &'a mut DlmHold>);

impl Drop for IrreversibleConvert<'_> {
    fn drop(&mut self) {
        self.0.withdrawn_unless_granted();
    }
}
