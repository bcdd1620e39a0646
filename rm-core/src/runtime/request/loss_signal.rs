//! A future for the loss of a hold that does not borrow the guard.
//!
//! The hold's slot stores a [`LossSender`]. The sender wakes the future when it is woken or dropped
//! as a [`Waker`], because the resource does both only after it has released its mutex.

use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Wake;

use rm_process::ProcessBound;

use crate::error::LostReason;
use crate::sync::Mutex;

/// A future that completes when a hold ends. It does not borrow the guard or keep the lock held.
///
/// The output is the reason if the hold was lost, and `None` if it was released. Readers on one
/// node can share a hold, which is released when the last of their guards is dropped.
///
/// Dropping the future has no effect on the hold.
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct LossSignal(ProcessBound<Vec<LossReceiver>>);

/// The receiving side for one hold. A combined signal has several.
#[derive(Debug)]
struct LossReceiver(Arc<SignalState>);

/// The state that a sender and its receiver share.
#[derive(Debug, Default)]
struct SignalState {
    /// Set when the hold ends, to the reason if it was lost and to `None` if it was released.
    outcome: OnceLock<Option<LostReason>>,
    waker: Mutex<Option<Waker>>,
}

impl LossSignal {
    pub(in crate::runtime) fn new() -> (Arc<LossSender>, Self) {
        let state = Arc::default();
        let sender = LossSender(Arc::downgrade(&state));
        let receiver = LossReceiver(state);

        (Arc::new(sender), Self(ProcessBound::new(vec![receiver])))
    }

    /// Combines signals into one that completes when any hold is lost, or when all are released.
    pub fn any(signals: impl IntoIterator<Item = Self>) -> Self {
        let mut receivers = Vec::new();
        for signal in signals {
            // An inherited signal reports a loss immediately, which decides the combined signal.
            if ProcessBound::is_inherited(&signal.0) {
                return signal;
            }

            let (_, signal_receivers) = ProcessBound::into_parts(signal.0);
            receivers.extend(signal_receivers);
        }

        Self(ProcessBound::new(receivers))
    }
}

impl Future for LossSignal {
    type Output = Option<LostReason>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if ProcessBound::is_inherited(&self.0) {
            return Poll::Ready(Some(LostReason::Inherited));
        }

        let mut poll = Poll::Ready(None);
        for LossReceiver(state) in self.0.iter() {
            // Register first, so that an outcome that is set after the check finds the waker.
            let _previous_waker = state.waker.lock().replace(cx.waker().clone());

            match state.outcome.get() {
                Some(Some(why)) => return Poll::Ready(Some(*why)),
                Some(None) => {}
                None => poll = Poll::Pending,
            }
        }
        poll
    }
}

impl Drop for LossReceiver {
    /// Drops the waker here, so that the sender never drops it under the resource's mutex.
    fn drop(&mut self) {
        let _waker = self.0.waker.lock().take();
    }
}

/// The sending side of a [`LossSignal`].
#[derive(Debug)]
pub(in crate::runtime) struct LossSender(Weak<SignalState>);

impl LossSender {
    /// Records the loss without waking the future.
    pub(crate) fn set_lost(&self, why: LostReason) {
        if let Some(state) = self.0.upgrade() {
            state.outcome.get_or_init(|| Some(why));
        }
    }

    /// Returns `true` if the future still exists.
    pub(crate) fn is_awaited(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Wakes the future. The hold counts as released unless a loss was recorded before.
    fn complete(&self) {
        let waker = self.0.upgrade().and_then(|state| {
            state.outcome.get_or_init(|| None);
            state.waker.lock().take()
        });

        // Wake after the waker's mutex is released, because polling the future locks that mutex.
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Wake for LossSender {
    fn wake(self: Arc<Self>) {
        self.complete();
    }
}

impl Drop for LossSender {
    fn drop(&mut self) {
        self.complete();
    }
}
