//! Conversions of guards: up by a request, down at once.
//!
//! The mode is in the guard's type, so a change consumes the guard and makes another around the same hold. Nobody comes
//! in between: a hold keeps what it has until it gets the rest, and gives up what it no longer needs in one step.
//!
//! **Fairness.** An upgrade goes before every new request. It waits for the readers that are there, and none come
//! after it has asked. Only one guard of a lock is upgradable, so no two upgrades wait for each other.
//!
//! **Cancellation.** The future of an upgrade has the guard. Dropping it withdraws the upgrade and releases the
//! hold; who wants to keep it sets a timeout, and finds the guard in the error.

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
    /// Asks that it become a writer, as soon as the readers that are there now have let go. Nobody writes in between:
    /// what it has read stays true.
    ///
    /// ```
    /// # use rm_rwlock::doc::{block_on, domain};
    /// # use rm_rwlock::RwLock;
    /// # block_on(async {
    /// # let lock = RwLock::new(&domain(), "volumes/42");
    /// let reader = lock.upgradable_read().await?;
    /// if reader.value().is_ok_and(|value| value.is_none()) {
    ///     let writer = reader.upgrade().await?;
    ///     writer.set_value(b"size=10").expect("short, and just granted");
    /// }
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// # }).unwrap();
    /// ```
    ///
    /// A plain reader has no upgrade: two of them that both wanted one would wait for each other for ever.
    ///
    /// ```compile_fail,E0599
    /// # use rm_rwlock::doc::{block_on, domain};
    /// # use rm_rwlock::RwLock;
    /// # block_on(async {
    /// # let lock = RwLock::new(&domain(), "volumes/42");
    /// let reader = lock.read().await.unwrap();
    /// let writer = reader.upgrade().await.unwrap();
    /// # })
    /// ```
    ///
    /// Dropping the future withdraws the upgrade and **releases the guard**.
    ///
    /// # Errors
    /// [`UpgradeError`], from the awaited request: it gives the guard back, which still reads, unless the guard was
    /// lost.
    pub const fn upgrade(self) -> Upgrade<R> {
        Upgrade::new(self, WaitLimit::Forever)
    }

    /// Asks that it become a writer, if no reader is in the way. It may ask the cluster. As
    /// [`upgrade`](Self::upgrade).
    ///
    /// # Errors
    /// [`UpgradeError`] with [`AcquireError::Busy`] where somebody reads, and others, from the awaited request.
    pub const fn try_upgrade(self) -> Upgrade<R> {
        Upgrade::new(self, WaitLimit::Never)
    }

    /// Becomes a plain reader at once; another may be upgradable then.
    pub fn downgrade(self) -> Guard<Read, R> {
        reduced(self.into_held(), &RwCredit::READ)
    }
}

impl<R: ResourceRef<RwLockType>> Guard<Write, R> {
    /// Becomes a reader at once. Nobody writes in between, and waiting readers come in.
    ///
    /// The reader's fencing token is larger than the writer's was.
    ///
    /// ```
    /// # use rm_rwlock::doc::{block_on, domain};
    /// # use rm_rwlock::RwLock;
    /// # block_on(async {
    /// # let lock = RwLock::new(&domain(), "volumes/42");
    /// let writer = lock.write().await?;
    /// let reader = writer.downgrade();
    /// let another = lock.try_read().await?;
    /// # drop((reader, another));
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// # }).unwrap();
    /// ```
    pub fn downgrade(self) -> Guard<Read, R> {
        reduced(self.into_held(), &RwCredit::READ)
    }

    /// Becomes an upgradable reader at once: waiting readers come in, and it can write again later. Nobody else
    /// writes in between.
    pub fn downgrade_to_upgradable(self) -> Guard<Upgradable, R> {
        reduced(self.into_held(), &RwCredit::UPGRADABLE)
    }
}

pub(crate) fn reduced<M, R>(mut held: Held<RwLockType, R>, keep: &RwCredit) -> Guard<M, R>
where
    M: Mode,
    R: ResourceRef<RwLockType>,
{
    held.reduce(keep);
    Guard::new(held)
}

/// An upgrade: set how long it may wait, then await it, or block a thread on it. It is asked for at the first poll; what is set
/// after that changes nothing. Where it gives up, the guard comes back in the error.
///
/// Dropping it withdraws the upgrade and releases the guard.
#[derive(Debug)]
#[must_use = "an upgrade does nothing unless awaited, and has the guard: dropping it releases the lock"]
pub struct Upgrade<R: ResourceRef<RwLockType>> {
    state: UpgradeState<R>,
}

/// The future of an [`Upgrade`], which is the upgrade itself.
pub type Upgrading<R> = Upgrade<R>;

#[derive(Debug)]
enum UpgradeState<R: ResourceRef<RwLockType>> {
    Asked(Convert<RwLockType, R, Held<RwLockType, R>>),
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

    /// Upgrades, and parks this thread until that is decided: as [`Request::blocking`](crate::Request::blocking).
    ///
    /// # Errors
    /// As the awaited upgrade.
    ///
    /// # Panics
    /// In a task of `tokio`, as [`Request::blocking`](crate::Request::blocking).
    #[track_caller]
    pub fn blocking(self) -> Result<Guard<Write, R>, UpgradeError<R>> {
        self.assert_may_block();
        block_on(self)
    }

    pub(crate) const fn wait_mut(&mut self) -> Option<&mut WaitLimit<Instant>> {
        match &mut self.state {
            UpgradeState::New(_, wait) => Some(wait),
            UpgradeState::Asked(_) | UpgradeState::Done => None,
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

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut convert = match mem::replace(&mut self.state, UpgradeState::Done) {
            UpgradeState::Asked(convert) => convert,
            UpgradeState::Done => panic!("a finished future is not polled again"),
            UpgradeState::New(guard, wait) => {
                let held = guard.into_held();
                let to = LockMode::Write.ask(held.resource().capital());
                // Its time begins to run now.
                held.into_convert(to).patience(wait.patience(Instant::now))
            }
        };
        let Poll::Ready(outcome) = Pin::new(&mut convert).poll(cx) else {
            self.state = UpgradeState::Asked(convert);
            return Poll::Pending;
        };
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

// Nothing in it is pinned.
impl<R: ResourceRef<RwLockType>> Unpin for Upgrade<R> {}

/// An upgrade that failed, with the guard that asked for it.
#[derive(Debug, Error)]
#[error("not upgraded: {why}")]
#[expect(clippy::exhaustive_structs, reason = "to be taken apart")]
pub struct UpgradeError<R: ResourceRef<RwLockType>> {
    /// The guard. It reads as before, unless it was lost.
    pub guard: Guard<Upgradable, R>,
    /// The reason.
    pub why: AcquireError,
}

impl<R: ResourceRef<RwLockType>> UpgradeError<R> {
    /// The guard. It reads as before, unless it was lost.
    pub fn into_guard(self) -> Guard<Upgradable, R> {
        self.guard
    }
}

/// For callers that give up with `?`: drops the guard.
impl<R: ResourceRef<RwLockType>> From<UpgradeError<R>> for AcquireError {
    fn from(error: UpgradeError<R>) -> Self {
        error.why
    }
}
