//! A wrapper for polling a future manually, one step at a time.
//!
//! With this wrapper, a model can drop a pending request or leave it pending at a chosen point. The
//! waker only counts wake-ups, so the model can detect a future that became ready without being
//! woken.

use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Wake;

/// A waker that counts wake-ups.
#[derive(Debug, Default)]
struct Count(AtomicU64);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // Relaxed is enough, because the model checker runs one thread at a time.
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// A future that is polled only on demand. Dropping the wrapper drops the future.
pub struct ByHand<F: Future> {
    future: Pin<Box<F>>,
    wakes: Arc<Count>,
    /// The number of wake-ups before the last poll, or `None` if the future has not been polled.
    seen: Option<u64>,
}

impl<F: Future> ByHand<F> {
    /// Wraps `future` without polling it.
    pub fn new(future: F) -> Self {
        Self {
            future: Box::pin(future),
            wakes: Arc::default(),
            seen: None,
        }
    }

    /// Polls the future once.
    pub fn poll(&mut self) -> Poll<F::Output> {
        // Relaxed is enough, because the model checker runs one thread at a time.
        self.seen = Some(self.wakes.0.load(Ordering::Relaxed));
        let waker = Waker::from(Arc::clone(&self.wakes));
        self.future.as_mut().poll(&mut Context::from_waker(&waker))
    }

    /// Polls the future once and asserts that it is pending.
    ///
    /// # Panics
    ///
    /// Panics if the future is ready.
    pub fn expect_waiting(mut self) -> Self {
        assert!(
            self.poll().is_pending(),
            "expected the future to be pending"
        );
        self
    }

    /// Polls the future once and returns its output.
    ///
    /// # Panics
    ///
    /// Panics if the future is pending.
    pub fn expect_ready(mut self) -> F::Output {
        match self.poll() {
            Poll::Ready(output) => output,
            Poll::Pending => panic!("expected the future to be ready"),
        }
    }

    /// Polls the future and returns its output. Call this after all other threads have finished.
    ///
    /// # Panics
    ///
    /// Panics if the future is pending, or if it has not been woken since the previous poll.
    pub fn expect_woken(self) -> F::Output {
        let wakes = self.wakes.0.load(Ordering::Relaxed);
        let woken = self.seen.is_none_or(|seen| wakes > seen);
        let output = self.expect_ready();
        assert!(woken, "the future is ready but was never woken");
        output
    }
}

impl<F: Future + Unpin> ByHand<F> {
    /// Returns the inner future, so that it can be polled with another waker.
    pub fn into_future(self) -> F {
        *Pin::into_inner(self.future)
    }
}

impl<F: Future> fmt::Debug for ByHand<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ByHand")
            .field("wakes", &self.wakes)
            .finish_non_exhaustive()
    }
}
