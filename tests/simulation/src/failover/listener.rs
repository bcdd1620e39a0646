//! A simulated holder that only awaits its notifications.
//!
//! Any call on a resource also detects an expired lease, so a holder that polls `is_valid` would
//! hide a missing wake-up. Like an async runtime, a [`Listener`] polls `lost()` and `wanted()` only
//! after they have been woken.

use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll};
use std::rc::Rc;
use std::sync::Arc;

use rm_core::resource::ResourceType;
use rm_core::runtime::{Handle, Held};
use rm_core::time::Time;

use super::callers::WakeFlag;
use super::driver::Fault;
use super::report::Counts;

/// A hold that a caller shares with the futures that watch it.
pub(super) type SharedHold<T> = Rc<Held<T, Handle<T>>>;

/// The `lost()` and `wanted()` futures of one hold.
pub(super) struct Listener<T: ResourceType> {
    held: SharedHold<T>,
    lost: Notification<()>,
    /// Completes with `true` if another request is waiting for the held lock, and `false` if the
    /// hold is lost.
    wanted: Notification<bool>,
    was_wanted: bool,
}

/// A future with its own waker.
struct Notification<R> {
    /// `None` after the future has completed.
    future: Option<Pin<Box<dyn Future<Output = R>>>>,
    bell: Arc<WakeFlag>,
}

impl<T: ResourceType> Listener<T> {
    pub(super) fn new(held: &SharedHold<T>) -> Self {
        let watched = Rc::clone(held);
        Self {
            held: Rc::clone(held),
            lost: Notification::new(async move {
                watched.lost().await;
            }),
            wanted: Self::next_waiter(held),
            was_wanted: false,
        }
    }

    /// Adapts a new listener to a hold that an earlier listener may have watched. A guard reports
    /// each notice only once, and a conversion's new notice may await the end of a long walk.
    pub(super) fn resume(&mut self) {
        self.was_wanted = self.held.is_wanted();
    }

    fn next_waiter(held: &SharedHold<T>) -> Notification<bool> {
        let held = Rc::clone(held);
        Notification::new(async move { held.wanted().await.is_ok() })
    }

    /// Polls the futures that were woken, and checks their results against the hold's state.
    pub(super) fn poll(&mut self, counts: &mut Counts) -> Result<(), Fault> {
        let mut reports_loss = self.lost.poll_if_woken().is_ready();
        counts.losses_notified += u64::from(reports_loss);
        while let Poll::Ready(is_wanted) = self.wanted.poll_if_woken() {
            reports_loss |= !is_wanted;
            if is_wanted {
                counts.waiters_notified += 1;
                self.was_wanted = true;
                self.wanted = Self::next_waiter(&self.held);
            }
        }
        if reports_loss && self.held.is_valid() {
            return Err(Fault("a valid hold was reported as lost".into()));
        }
        if !self.was_wanted && self.held.is_wanted() {
            return Err(Fault("a hold is wanted, but `wanted()` is pending".into()));
        }
        Ok(())
    }

    /// Returns the time, on the holder's clock, by which the pending futures must complete.
    pub(super) fn deadline(&self) -> Option<Time> {
        let is_pending = self.lost.future.is_some() || self.wanted.future.is_some();
        is_pending.then(|| self.held.valid_until().unwrap_or(Time::ZERO))
    }
}

impl<R> Notification<R> {
    fn new(future: impl Future<Output = R> + 'static) -> Self {
        Self {
            future: Some(Box::pin(future)),
            bell: WakeFlag::woken(),
        }
    }

    fn poll_if_woken(&mut self) -> Poll<R> {
        let Some(future) = self.future.as_mut().filter(|_| self.bell.take_woken()) else {
            return Poll::Pending;
        };
        let waker = self.bell.waker();
        let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
        if poll.is_ready() {
            self.future = None;
        }
        poll
    }
}
