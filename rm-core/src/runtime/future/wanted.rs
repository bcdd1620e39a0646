//! Futures for holders and nodes: a holder is told of those who wait and of its loss, a node of credit that leaves it.
//!
//! Notices and departures are told at the edge, in the order in which the owner decided, and to wakers that run after the lock.
//!
//! **Cancellation.** A future of these that is dropped changes nothing: what it did not report, the next one does.

use core::fmt;
use core::future::Future;
use core::ops::Deref;
use core::pin::Pin;
use core::task::{Context, Poll};

use super::acquire::Held;
use crate::error::LostReason;
use crate::resource::ResourceType;
use crate::runtime::request::waiter::Waiter;
use crate::runtime::resource::slots::WatcherId;
use crate::runtime::resource::{Resource, ResourceRef};

impl<T: ResourceType, R: ResourceRef<T>> Held<T, R> {
    /// Waits until somebody waits for what is held, and says who. Each begins to wait once, and is told once: the next
    /// call waits for the next. Where several began since the last call, it tells of the last; where none of them waits
    /// any more, of none. Fails when the hold is lost.
    ///
    /// A holder that lets go when it is told lets the others in early, and can ask again behind them. Several guards of
    /// one hold are each told; several who wait on one guard share its notices.
    ///
    /// **Cancel safety.** Dropping the future loses no notice.
    pub const fn wanted(&self) -> Wanted<'_, T, R> {
        Wanted::new(self)
    }

    /// Waits until it is lost, and says why. Never ends while it is valid.
    ///
    /// **Cancel safety.** Dropping the future changes nothing; it can be asked for again.
    pub const fn lost(&self) -> Lost<'_, T, R> {
        Lost::new(self)
    }
}

/// The future of the next notice: [`Held::wanted`].
#[must_use = "futures do nothing unless polled"]
pub struct Wanted<'a, T: ResourceType, R: Deref<Target = Resource<T>>> {
    held: &'a Held<T, R>,
    watch: Option<WatcherId>,
}

impl<'a, T: ResourceType, R: ResourceRef<T>> Wanted<'a, T, R> {
    pub(in crate::runtime) const fn new(held: &'a Held<T, R>) -> Self {
        Self { held, watch: None }
    }
}

// Nothing in it is pinned.
impl<T: ResourceType, R: ResourceRef<T>> Unpin for Wanted<'_, T, R> {}

impl<T: ResourceType, R: ResourceRef<T>> Drop for Wanted<'_, T, R> {
    fn drop(&mut self) {
        if let Some(watch) = self.watch {
            self.held.resource().unwatch(self.held.claim, watch);
        }
    }
}

impl<T: ResourceType, R: ResourceRef<T>> Future for Wanted<'_, T, R> {
    type Output = Result<Waiter, LostReason>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { held, watch } = &mut *self;
        held.resource()
            .poll_wanted(held.claim, &held.told, watch, cx.waker())
    }
}

impl<T: ResourceType, R: ResourceRef<T>> fmt::Debug for Wanted<'_, T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Wanted").field(self.held).finish()
    }
}

/// The future of a loss: [`Held::lost`].
#[must_use = "futures do nothing unless polled"]
pub struct Lost<'a, T: ResourceType, R: Deref<Target = Resource<T>>> {
    held: &'a Held<T, R>,
    watch: Option<WatcherId>,
}

impl<'a, T: ResourceType, R: ResourceRef<T>> Lost<'a, T, R> {
    pub(in crate::runtime) const fn new(held: &'a Held<T, R>) -> Self {
        Self { held, watch: None }
    }
}

// Nothing in it is pinned.
impl<T: ResourceType, R: ResourceRef<T>> Unpin for Lost<'_, T, R> {}

impl<T: ResourceType, R: ResourceRef<T>> Drop for Lost<'_, T, R> {
    fn drop(&mut self) {
        if let Some(watch) = self.watch {
            self.held.resource().unwatch(self.held.claim, watch);
        }
    }
}

impl<T: ResourceType, R: ResourceRef<T>> Future for Lost<'_, T, R> {
    type Output = LostReason;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<LostReason> {
        let Self { held, watch } = &mut *self;
        held.resource().poll_lost(held.claim, watch, cx.waker())
    }
}

impl<T: ResourceType, R: ResourceRef<T>> fmt::Debug for Lost<'_, T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Lost").field(self.held).finish()
    }
}

impl<T: ResourceType> Resource<T> {
    /// Waits until credit that was cached here leaves: for somebody else, because nobody used it, or because it was
    /// lost. Credit that this node lends on counts, also where it only passes through.
    ///
    /// What a program knows under a hold may be out of date once that is over and its credit has left. To tell for
    /// sure whether something may have changed in between, compare [`Held::fence`](Held::fence) of two holds:
    /// equal numbers mean that no exclusive hold came between them.
    pub fn leaving(&self) -> Leaving<'_, T> {
        Leaving::new(self, self.departures())
    }
}

/// The future of credit that leaves a node: [`Resource::leaving`].
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Leaving<'a, T: ResourceType> {
    resource: &'a Resource<T>,
    /// How often credit had left when it was made.
    seen: u64,
    watch: Option<WatcherId>,
}

impl<'a, T: ResourceType> Leaving<'a, T> {
    pub(in crate::runtime) const fn new(resource: &'a Resource<T>, seen: u64) -> Self {
        Self {
            resource,
            seen,
            watch: None,
        }
    }
}

// Nothing in it is pinned.
impl<T: ResourceType> Unpin for Leaving<'_, T> {}

impl<T: ResourceType> Drop for Leaving<'_, T> {
    fn drop(&mut self) {
        if let Some(watch) = self.watch {
            self.resource.unwatch_leaving(watch);
        }
    }
}

impl<T: ResourceType> Future for Leaving<'_, T> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self {
            resource,
            seen,
            watch,
        } = &mut *self;
        resource.poll_leaving(*seen, watch, cx.waker())
    }
}
