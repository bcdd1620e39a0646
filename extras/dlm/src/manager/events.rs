//! An event counter that tasks can wait on. It works with any async runtime.

use core::future::poll_fn;
use core::pin::pin;
use core::task::{Poll, Waker};
use std::sync::{Mutex, MutexGuard};

use rm_process::Unpoisoned as _;

/// The number of times that an event has happened.
#[derive(Debug, Default)]
pub(super) struct EventCount(Mutex<EventCountState>);

#[derive(Debug, Default)]
struct EventCountState {
    count: u64,
    /// One entry for each task that has waited since the last event.
    waiters: Vec<Waker>,
}

impl EventCount {
    fn state(&self) -> MutexGuard<'_, EventCountState> {
        self.0.lock().unpoisoned()
    }

    pub(super) fn get(&self) -> u64 {
        self.state().count
    }

    /// Counts one event and wakes all waiters.
    pub(super) fn record(&self) {
        let mut state = self.state();
        state.count += 1;
        let waiters = core::mem::take(&mut state.waiters);
        drop(state);
        waiters.into_iter().for_each(Waker::wake);
    }

    /// Waits until the count is above `seen`. This method is cancel safe.
    pub(super) async fn exceeds(&self, seen: u64) {
        poll_fn(|cx| {
            let mut state = self.state();
            if state.count > seen {
                return Poll::Ready(());
            }
            if !state.waiters.iter().any(|it| it.will_wake(cx.waker())) {
                state.waiters.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }
}

/// Waits for `future`. Returns `None` if `stop` completes first, or if both are ready.
pub(super) async fn unless<F: Future>(stop: impl Future, future: F) -> Option<F::Output> {
    let (mut stop, mut future) = (pin!(stop), pin!(future));
    poll_fn(|cx| match stop.as_mut().poll(cx) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending => future.as_mut().poll(cx).map(Some),
    })
    .await
}
