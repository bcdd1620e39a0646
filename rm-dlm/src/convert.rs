//! Mode conversion for held locks.

use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use std::time::Instant;

use rm_core::runtime::{self, AcquireError, Held, ResourceRef, Transaction, WaitMode, block_on};

use crate::credit::DlmType;
use crate::mode::Mode;

/// A future that converts a guard to another mode.
///
/// Set an optional timeout, then await the future or call [`blocking`](Self::blocking). The
/// conversion is requested on the first poll.
///
/// # Cancel safety
///
/// Dropping the future leaves the guard in its previous mode, with one exception. If a conversion
/// between protected read (PR) and concurrent write (CW) has already been granted, other holders
/// may have acquired the lock in the new mode. The guard then keeps the new mode, which
/// [`Guard::mode`](crate::Guard::mode) reports.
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

    /// Sets a timeout, measured from the first poll.
    pub const fn timeout(self, timeout: Duration) -> Self {
        self.with(WaitMode::AtMost(timeout))
    }

    /// Makes the conversion time out at `deadline`.
    pub fn deadline(self, deadline: Instant) -> Self {
        self.timeout(deadline.saturating_duration_since(Instant::now()))
    }

    /// Adds the guard to the lock transaction `of`, unless the guard was already acquired in a
    /// transaction. While the conversion waits, deadlock detection considers the guard's
    /// transaction to be waiting.
    pub fn transaction(mut self, of: &Transaction) -> Self {
        self.change.set_transaction(of);
        self
    }

    pub(crate) const fn at_once(self) -> Self {
        self.with(WaitMode::Try)
    }

    const fn with(mut self, wait_mode: WaitMode) -> Self {
        self.change.set_wait_mode(wait_mode);
        self
    }

    /// Blocks the current thread until the conversion completes. Does not require an async runtime.
    ///
    /// # Errors
    ///
    /// Returns the same errors as awaiting the conversion.
    ///
    /// # Panics
    ///
    /// Panics if called from a task on the runtime that runs the client's connection (see
    /// `without_thread`). Blocking there would prevent the client from reading the response.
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

// `Convert` never pins its fields, so it is safe to move after it has been polled.
impl<R: ResourceRef<DlmType>> Unpin for Convert<'_, R> {}

impl<R: ResourceRef<DlmType>> fmt::Debug for Convert<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Convert")
            .field("from", &self.mode)
            .field("to", &self.to)
            .finish_non_exhaustive()
    }
}
