//! Requests that acquire a lock and borrow the data that it protects.
//!
//! **Cancellation.** As with plain lock requests, dropping a request withdraws it. Dropping an
//! upgrade also releases its guard.

use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use std::sync::Arc;
use std::time::Instant;

use rm_core::id::GroupId;
use rm_core::runtime::{AcquireError, LockTransaction, Options, ResourceRef, WaitLimit, block_on};
use rm_core::sync::AtomicU64;
use rm_process::ProcessBound;
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use super::error::OpenRefused;
use super::opened::DataGuard;
use super::storage::{Open, Place};
use crate::credit::RwLockType;
use crate::mode::{Opens as _, Write};
use crate::request::Request;
use crate::upgrade::{Upgrade, UpgradeError};

/// A request that acquires the lock and yields access to the data. `O` is the type of that access,
/// such as [`DataReadGuard`](super::DataReadGuard). Configure the request, then await it or call
/// [`blocking`](Self::blocking). See [`Request`].
///
/// The request is cancel safe, and dropping it withdraws it.
#[must_use = "a request does nothing unless awaited"]
pub struct Opening<O: Open> {
    request: Request<O::Mode, O::Refers>,
    /// The data's storage. It is `Some` until the request succeeds.
    place: Option<Place<O::Cell>>,
}

impl<O: Open> Opening<O> {
    pub(super) fn new(request: Request<O::Mode, O::Refers>, place: &Place<O::Cell>) -> Self {
        Self {
            request,
            place: Some(place.clone()),
        }
    }

    rm_core::wait_methods!();
    rm_core::option_methods!();

    /// Adds the request to a group, whose members on this node share the lock. See
    /// [`Request::group`]. Two members still cannot access the data concurrently if one of them
    /// writes. The later request then fails with [`AcquireError::Busy`].
    pub fn group(mut self, group: GroupId) -> Self {
        self.request = self.request.group(group);
        self
    }

    /// Adds the request to a lock transaction. See [`Request::transaction`].
    pub fn transaction(mut self, of: &LockTransaction) -> Self {
        self.request = self.request.transaction(of);
        self
    }

    /// Makes the request and blocks the current thread until it completes. See
    /// [`Request::blocking`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as awaiting the request.
    ///
    /// # Panics
    ///
    /// Panics in an async task under the same conditions as [`Request::blocking`].
    #[track_caller]
    pub fn blocking(self) -> Result<O, AcquireError> {
        self.request.assert_may_block();
        block_on(self)
    }

    const fn wait_mut(&mut self) -> Option<&mut WaitLimit<Instant>> {
        self.request.wait_mut()
    }

    fn with_options(mut self, set: impl FnOnce(&mut Options)) -> Self {
        self.request = self.request.with_options(set);
        self
    }
}

impl<O: Open> Future for Opening<O> {
    type Output = Result<O, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let guard = ready!(Pin::new(&mut self.request).poll(cx))?;
        let place = self.place.take().expect("a request completes only once");
        Poll::Ready(Ok(O::open(place, guard)?))
    }
}

// No field is structurally pinned.
impl<O: Open> Unpin for Opening<O> {}

impl<O: Open> fmt::Debug for Opening<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opening").finish_non_exhaustive()
    }
}

/// A request to upgrade read access to guarded data to write access. Optionally set a timeout, then
/// await it or call [`blocking`](Self::blocking). See [`Upgrade`].
///
/// Dropping the request withdraws the upgrade and releases the lock.
#[must_use = "an upgrade does nothing unless awaited, and dropping it releases the lock"]
pub struct OpenUpgrade<T: ?Sized, R: ResourceRef<RwLockType>> {
    /// The shared borrow of the data. It is `Some` until the upgrade completes.
    borrow: Option<ProcessBound<OwnedRwLockReadGuard<T>>>,
    upgrade: Upgrade<R>,
    place: Place<RwLock<T>>,
}

impl<T: ?Sized, R: ResourceRef<RwLockType>> OpenUpgrade<T, R> {
    pub(super) fn new(
        upgrade: Upgrade<R>,
        borrow: ProcessBound<OwnedRwLockReadGuard<T>>,
        current: Arc<AtomicU64>,
    ) -> Self {
        let cell = Arc::clone(OwnedRwLockReadGuard::rwlock(&borrow));
        Self {
            borrow: Some(borrow),
            upgrade,
            place: Place { cell, current },
        }
    }

    rm_core::wait_methods!();

    /// Releases the lock if the upgrade fails, instead of returning the guard in the error.
    ///
    /// An [`UpgradeError`] borrows the lock's handle if its guard does, so `?` cannot convert it to
    /// a `Box<dyn Error>`. The error of this method borrows nothing.
    ///
    /// # Errors
    ///
    /// Returns the reason why the upgrade failed.
    pub async fn or_release(self) -> Result<DataGuard<T, Write, R>, AcquireError> {
        Ok(self.await?)
    }

    /// Upgrades, blocking the current thread until the upgrade completes. See
    /// [`Request::blocking`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as awaiting the upgrade.
    ///
    /// # Panics
    ///
    /// Panics in an async task under the same conditions as [`Request::blocking`].
    #[track_caller]
    pub fn blocking(self) -> Result<DataGuard<T, Write, R>, UpgradeError<R>> {
        self.upgrade.assert_may_block();
        block_on(self)
    }

    const fn wait_mut(&mut self) -> Option<&mut WaitLimit<Instant>> {
        self.upgrade.wait_mut()
    }
}

impl<T: ?Sized, R: ResourceRef<RwLockType>> Future for OpenUpgrade<T, R> {
    type Output = Result<DataGuard<T, Write, R>, UpgradeError<R>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(Pin::new(&mut self.upgrade).poll(cx));

        // The shared borrow was kept until now, so that the data could not change even if the lock
        // was lost.
        self.borrow = None;
        let guard = outcome?;

        // The exclusive borrow can fail although the upgrade succeeded, because a lost guard may
        // still be reading the data.
        let current = Arc::clone(&self.place.current);
        Poll::Ready(match Write::open(&self.place.cell) {
            Some(borrow) => Ok(DataGuard::new(borrow, guard, current)),
            None => Err(UpgradeError::<R> {
                guard: guard.downgrade_to_upgradable(),
                why: OpenRefused::InUse.into(),
            }),
        })
    }
}

// No field is structurally pinned.
impl<T: ?Sized, R: ResourceRef<RwLockType>> Unpin for OpenUpgrade<T, R> {}

impl<T: ?Sized, R: ResourceRef<RwLockType>> fmt::Debug for OpenUpgrade<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenUpgrade").finish_non_exhaustive()
    }
}
