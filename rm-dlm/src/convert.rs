//! A conversion: a guard's change from one mode to another.

use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use std::time::Instant;

use rm_core::runtime::{self, AcquireError, Held, Patience, ResourceRef, Transaction, block_on};

use crate::credit::DlmType;
use crate::mode::Mode;

/// A conversion: set how long it may wait, then await it, or block a thread on it. It is asked for at the first poll.
///
/// Cancel safe: dropping it leaves the guard in the mode that it had. Only from PR to CW, or back, it may have been granted by
/// then, and others of the new mode may have come in: so it stays, and [`Guard::mode`](crate::Guard::mode) says so.
#[must_use = "a conversion does nothing unless awaited"]
pub struct Convert<'a, R: ResourceRef<DlmType>> {
    change: runtime::Convert<DlmType, R, &'a mut Held<DlmType, R>>,
    mode: &'a mut Mode,
    to: Mode,
}

impl<'a, R: ResourceRef<DlmType>> Convert<'a, R> {
    pub(crate) const fn new(
        change: runtime::Convert<DlmType, R, &'a mut Held<DlmType, R>>,
        mode: &'a mut Mode,
        to: Mode,
    ) -> Self {
        Self { change, mode, to }
    }

    /// Gives up after so long, counted from the first poll.
    pub const fn timeout(self, timeout: Duration) -> Self {
        self.with(Patience::AtMost(timeout))
    }

    /// Gives up at `deadline`.
    pub fn deadline(self, deadline: Instant) -> Self {
        self.timeout(deadline.saturating_duration_since(Instant::now()))
    }

    /// Makes the guard part of a transaction from here on, unless it was asked for as part of one. A conversion waits on behalf of
    /// its guard's.
    pub fn transaction(mut self, of: &Transaction) -> Self {
        self.change.set_transaction(of);
        self
    }

    pub(crate) const fn at_once(self) -> Self {
        self.with(Patience::Try)
    }

    const fn with(mut self, patience: Patience) -> Self {
        self.change.set_patience(patience);
        self
    }

    /// Converts, and parks this thread until that is decided. It needs no runtime.
    ///
    /// # Errors
    /// As the awaited conversion.
    ///
    /// # Panics
    /// In a task of the runtime in which the client lives (`without_thread`): no answer could be read.
    #[track_caller]
    pub fn blocking(self) -> Result<(), AcquireError> {
        self.change.assert_may_block();
        block_on(self)
    }
}

impl<R: ResourceRef<DlmType>> Future for Convert<'_, R> {
    type Output = Result<(), AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = Pin::new(&mut self.change).poll(cx);
        if matches!(outcome, Poll::Ready(Ok(()))) {
            *self.mode = self.to;
        }
        outcome
    }
}

impl<R: ResourceRef<DlmType>> Drop for Convert<'_, R> {
    fn drop(&mut self) {
        if let Some(held) = self.change.withdrawn()
            && let Some(mode) = Mode::of(&held.level(), held.resource().capital())
            && held.is_valid()
        {
            *self.mode = mode;
        }
    }
}

// Nothing in it is pinned.
impl<R: ResourceRef<DlmType>> Unpin for Convert<'_, R> {}

impl<R: ResourceRef<DlmType>> fmt::Debug for Convert<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Convert")
            .field("from", &self.mode)
            .field("to", &self.to)
            .finish_non_exhaustive()
    }
}
