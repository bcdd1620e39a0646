//! Guard conversions. An upgrade may have to wait, whereas a downgrade takes effect immediately.
//!
//! The mode is part of the guard's type, so a conversion consumes the guard and returns a new one
//! without releasing the lock. No other request can intervene. An upgrade keeps its credit until it
//! receives the additional credit for writing, and a downgrade releases the excess atomically.
//!
//! **Fairness.** An upgrade overtakes all waiting writers, because they wait for its guard. It
//! waits for the current readers, and no new readers are admitted in the meantime. A lock has at
//! most one upgradable guard, so two upgrades never wait for each other.
//!
//! **Cancellation.** The upgrade future owns the guard. Dropping the future withdraws the upgrade
//! and releases the lock. To keep the guard, set a timeout and recover the guard from the error.

use core::future::Future;
use core::mem;
use core::pin::Pin;
use core::task::{Context, Poll};
use std::time::Instant;

use rm_core::runtime::{AcquireError, Convert, Held, ResourceRef, WaitLimit, block_on};
use thiserror::Error;

use crate::credit::{RwCredit, RwLockType};
use crate::guard::Guard;
use crate::mode::{LockMode, Mode, Read, Upgradable, Write};

impl<R: ResourceRef<RwLockType>> Guard<Upgradable, R> {
    /// Upgrades to a write guard once the current readers have released the lock. No writer can
    /// acquire the lock in between.
    ///
    /// The data that you have read remains valid if the read
    /// [raised the store's high-water mark](crate::fencing). Write with the new guard's token.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// let reader = lock.upgradable_read().await?;
    /// if reader.value().is_ok_and(|value| value.is_none()) {
    ///     let writer = reader.upgrade().or_release().await?;
    ///     writer.set_value(b"size=10").expect("the value is small and the guard is valid");
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// A plain read guard cannot be upgraded, because two upgrading readers would deadlock:
    ///
    /// ```compile_fail,E0599
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// let reader = lock.read().await.unwrap();
    /// let writer = reader.upgrade().await.unwrap();
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// Dropping the future withdraws the upgrade and **releases the guard**.
    ///
    /// # Errors
    ///
    /// The request fails with an [`UpgradeError`] that returns the guard. The guard still holds the
    /// lock for reading, unless it was lost. In a function that returns a boxed error, write
    /// `guard.upgrade().or_release().await?`.
    pub const fn upgrade(self) -> Upgrade<R> {
        Upgrade::new(self, WaitLimit::Forever)
    }

    /// Like [`upgrade`](Self::upgrade), but fails instead of waiting for other readers. It may
    /// query the cluster.
    ///
    /// # Errors
    ///
    /// The request fails with an [`UpgradeError`] that returns the guard. Its reason is
    /// [`AcquireError::Busy`] if another reader holds the lock.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// let guard = lock.upgradable_read().await?;
    /// let reader = lock.read().await?;
    /// let guard = guard.try_upgrade().await.unwrap_err().into_guard();
    ///
    /// drop(reader);
    /// assert!(guard.try_upgrade().await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub const fn try_upgrade(self) -> Upgrade<R> {
        Upgrade::new(self, WaitLimit::Never)
    }

    /// Atomically downgrades to a plain read guard, which allows another upgradable reader to
    /// acquire the lock.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// let reader = lock.upgradable_read().await?.downgrade();
    /// assert!(lock.try_upgradable_read().await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn downgrade(self) -> Guard<Read, R> {
        reduced(self.into_held(), &RwCredit::READ)
    }
}

impl<R: ResourceRef<RwLockType>> Guard<Write, R> {
    /// Atomically downgrades to a read guard. No writer can intervene, and waiting readers are
    /// admitted.
    ///
    /// The new guard's fencing token is higher than the write guard's.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// let writer = lock.write().await?;
    /// let reader = writer.downgrade();
    /// let another = lock.try_read().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn downgrade(self) -> Guard<Read, R> {
        reduced(self.into_held(), &RwCredit::READ)
    }

    /// Atomically downgrades to an upgradable read guard, which can be upgraded again later.
    /// Waiting readers are admitted, but no other writer can intervene.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// let guard = lock.write().await?.downgrade_to_upgradable();
    /// assert!(lock.try_read().await.is_ok());
    /// assert!(lock.try_upgradable_read().await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn downgrade_to_upgradable(self) -> Guard<Upgradable, R> {
        reduced(self.into_held(), &RwCredit::UPGRADABLE)
    }
}

/// Releases all of the credit of `held` except `keep`, and returns a guard for the weaker mode `M`.
pub(crate) fn reduced<M, R>(mut held: Held<RwLockType, R>, keep: &RwCredit) -> Guard<M, R>
where
    M: Mode,
    R: ResourceRef<RwLockType>,
{
    held.reduce(keep);
    Guard::new(held)
}

/// A request to upgrade a guard. Optionally set a timeout, then await it or call
/// [`blocking`](Self::blocking).
///
/// The upgrade starts at the first poll, and options set after that have no effect. If it fails,
/// the error contains the original guard.
///
/// Dropping the request withdraws the upgrade and releases the lock.
#[derive(Debug)]
#[must_use = "an upgrade does nothing unless awaited, and dropping it releases the lock"]
pub struct Upgrade<R: ResourceRef<RwLockType>> {
    state: UpgradeState<R>,
}

/// An alias for [`Upgrade`], which is its own future.
pub type Upgrading<R> = Upgrade<R>;

#[derive(Debug)]
enum UpgradeState<R: ResourceRef<RwLockType>> {
    Started(Convert<RwLockType, R, Held<RwLockType, R>>),
    Done,
    New(Guard<Upgradable, R>, WaitLimit<Instant>),
}

impl<R: ResourceRef<RwLockType>> Upgrade<R> {
    const fn new(guard: Guard<Upgradable, R>, wait: WaitLimit<Instant>) -> Self {
        Self {
            state: UpgradeState::New(guard, wait),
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
    pub async fn or_release(self) -> Result<Guard<Write, R>, AcquireError> {
        Ok(self.await?)
    }

    /// Withdraws the upgrade and returns the guard, whereas dropping the request releases the lock.
    /// Returns `None` if the request has completed.
    pub fn cancel(self) -> Option<Guard<Upgradable, R>> {
        match self.state {
            UpgradeState::Started(convert) => Some(Guard::new(convert.into_held())),
            UpgradeState::Done => None,
            UpgradeState::New(guard, _) => Some(guard),
        }
    }

    /// Returns the hold that is being upgraded, unless the request has completed.
    #[doc(hidden)]
    pub fn held(&self) -> Option<&Held<RwLockType, R>> {
        match &self.state {
            UpgradeState::Started(convert) => convert.held(),
            UpgradeState::Done => None,
            UpgradeState::New(guard, _) => Some(&guard.held),
        }
    }

    /// Upgrades, blocking the current thread until the upgrade completes. See
    /// [`Request::blocking`](crate::Request::blocking).
    ///
    /// # Errors
    ///
    /// Returns the same errors as awaiting the upgrade.
    ///
    /// # Panics
    ///
    /// Panics in an async task under the same conditions as
    /// [`Request::blocking`](crate::Request::blocking).
    #[track_caller]
    pub fn blocking(self) -> Result<Guard<Write, R>, UpgradeError<R>> {
        self.assert_may_block();
        block_on(self)
    }

    /// Returns the wait limit for `wait_methods!`, or `None` if the upgrade has started.
    pub(crate) const fn wait_mut(&mut self) -> Option<&mut WaitLimit<Instant>> {
        match &mut self.state {
            UpgradeState::New(_, wait) => Some(wait),
            UpgradeState::Started(_) | UpgradeState::Done => None,
        }
    }

    #[track_caller]
    pub(crate) fn assert_may_block(&self) {
        if let UpgradeState::New(guard, _) = &self.state {
            guard.resource().assert_may_block();
        }
    }
}

impl<R: ResourceRef<RwLockType>> Future for Upgrade<R> {
    type Output = Result<Guard<Write, R>, UpgradeError<R>>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut convert = match mem::replace(&mut self.state, UpgradeState::Done) {
            UpgradeState::Started(convert) => convert,
            UpgradeState::Done => panic!("a finished future is not polled again"),
            UpgradeState::New(guard, wait) => {
                let held = guard.into_held();
                let to = LockMode::Write.ask(held.resource().capital());

                // The upgrade's timeout starts now, at the first poll.
                held.into_convert(to)
                    .wait_mode(wait.wait_mode(Instant::now))
            }
        };

        let Poll::Ready(outcome) = Pin::new(&mut convert).poll(cx) else {
            self.state = UpgradeState::Started(convert);
            return Poll::Pending;
        };

        // A failed conversion leaves the hold unchanged, so the error can return the guard.
        let held = convert.into_held();
        Poll::Ready(match outcome {
            Ok(()) => Ok(Guard::new(held)),
            Err(why) => Err(UpgradeError {
                guard: Guard::new(held),
                why,
            }),
        })
    }
}

// No field is structurally pinned.
impl<R: ResourceRef<RwLockType>> Unpin for Upgrade<R> {}

/// The error returned by a failed upgrade. It gives the original guard back.
#[derive(Debug, Error)]
#[error("cannot upgrade the lock: {why}")]
#[expect(clippy::exhaustive_structs, reason = "callers destructure it")]
pub struct UpgradeError<R: ResourceRef<RwLockType>> {
    /// The original guard, which still holds the lock for reading unless it was lost.
    pub guard: Guard<Upgradable, R>,
    /// The reason for the failure.
    pub why: AcquireError,
}

impl<R: ResourceRef<RwLockType>> UpgradeError<R> {
    /// The original guard, which still holds the lock for reading unless it was lost.
    pub fn into_guard(self) -> Guard<Upgradable, R> {
        self.guard
    }
}

/// Converts the error for use with `?`, dropping the guard and releasing the lock.
impl<R: ResourceRef<RwLockType>> From<UpgradeError<R>> for AcquireError {
    fn from(error: UpgradeError<R>) -> Self {
        error.why
    }
}
