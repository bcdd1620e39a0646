//! The request for one operation on a counter.

use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use std::time::Instant;

use rm_core::id::escape_reserved;
use rm_core::runtime::{AcquireError, WaitLimit, block_on};
use rm_core::value::READ_ONLY_LABEL;
use rm_types::lock::LockRequest;

use super::{Counter, CounterError, CounterGuard, CounterType};

/// A function that performs an operation, given the outcome of its request and its operand.
type Finish<O> =
    fn(&Counter, Result<CounterGuard<'_>, AcquireError>, u128) -> Result<O, CounterError>;

/// A request to read or update a counter. Configure it, then await it or call
/// [`blocking`](Self::blocking).
///
/// The request is cancel safe. If it is dropped before it completes, the counter is unchanged.
#[derive(Debug)]
#[must_use = "a request does nothing unless awaited"]
pub struct CounterRequest<'a, O> {
    counter: &'a Counter,
    request: LockRequest<'a, CounterType>,
    /// The operand of an update, or `None` for a read.
    operand: Option<u128>,
    finish: Finish<O>,
}

impl<'a, O> CounterRequest<'a, O> {
    #[track_caller]
    pub(super) fn update(counter: &'a Counter, operand: u128, finish: Finish<O>) -> Self {
        Self {
            counter,
            request: counter.acquire(),
            operand: Some(operand),
            finish,
        }
    }

    #[track_caller]
    pub(super) fn read(counter: &'a Counter, finish: Finish<O>) -> Self {
        Self {
            counter,
            request: counter.acquire().label(READ_ONLY_LABEL),
            operand: None,
            finish,
        }
    }

    rm_core::wait_methods!();

    /// Sets a human-readable label, which is shown in lists of waiters. A read ignores the label.
    ///
    /// The label `read-only` marks a read in the protocol, so an update shows it as `[read-only]`.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        if self.operand.is_some() {
            let mut label = label.into();
            if label == READ_ONLY_LABEL {
                label = escape_reserved(&label);
            }
            self.request = self.request.label(label);
        }
        self
    }

    /// Blocks the current thread until the request completes. This needs no async runtime.
    ///
    /// # Errors
    ///
    /// Returns the same errors as awaiting the request.
    ///
    /// # Panics
    ///
    /// Panics under the same conditions as [`rm_types::Request::blocking`].
    #[track_caller]
    pub fn blocking(self) -> Result<O, CounterError> {
        self.request.assert_may_block();
        block_on(self)
    }

    const fn wait_mut(&mut self) -> Option<&mut WaitLimit<Instant>> {
        self.request.wait_mut()
    }
}

impl<O> Future for CounterRequest<'_, O> {
    type Output = Result<O, CounterError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let counter = self.counter;
        if let Some(operand) = self.operand {
            counter.fits(operand)?;
        }
        let outcome = ready!(Pin::new(&mut self.request).poll(cx));
        let operand = self.operand.unwrap_or_default();
        Poll::Ready((self.finish)(counter, outcome, operand))
    }
}
