//! Data that is open, and what its user may do: look, change, take a part, or go on in another mode.

use core::fmt;
use core::marker::PhantomData;
use core::ops::{Deref, DerefMut};
use std::sync::Arc;

use rm_core::runtime::{Handle, Resource, ResourceRef};
use rm_core::sync::{AtomicU64, Ordering};
use rm_process::ProcessBound;
use tokio::sync::OwnedMutexGuard;

use super::borrow::{Changes, Looks, Whole};
use super::error::{OpenError, OpenRefused};
use super::opening::OpenUpgrade;
use crate::credit::{RwCredit, RwLockType};
use crate::guard::Guard;
use crate::mode::{Mode, Read, Upgradable, Write};
use crate::upgrade::reduced;

/// Data that is open, and the guard that opened it. A reader looks at it, a writer changes it.
///
/// What belongs to it is called as `Opened::guard(&opened)`, so that it hides no method of the data. It does not notice
/// when its guard is lost: ask [`Guard::is_valid`], or wait for [`Guard::lost`].
///
/// Signatures name it as [`OpenRead`], [`OpenWrite`] and so on. `B` is how the data is borrowed: all of it, unless it is a
/// [part](Self::map).
#[must_use = "dropping it releases the lock"]
pub struct Opened<T, M, R, B = Whole<T, M>>
where
    T: ?Sized,
    M: Mode,
    R: ResourceRef<RwLockType>,
{
    /// First: the data is free when the lock is.
    /// Ending a borrow takes a mutex of the cell, which a forked child may find locked.
    pub(super) borrow: ProcessBound<B>,
    pub(super) guard: Guard<M, R>,
    pub(super) current: Arc<AtomicU64>,
    data: PhantomData<fn() -> *const T>,
}

/// Data that is open to be read, borrowing the lock's handle.
pub type OpenRead<'a, T, B = Whole<T, Read>> = Opened<T, Read, &'a Resource<RwLockType>, B>;
/// Data that is open to be read, and perhaps to be changed later, borrowing the lock's handle.
pub type OpenUpgradable<'a, T, B = Whole<T, Upgradable>> =
    Opened<T, Upgradable, &'a Resource<RwLockType>, B>;
/// Data that is open to be changed, borrowing the lock's handle.
pub type OpenWrite<'a, T, B = Whole<T, Write>> = Opened<T, Write, &'a Resource<RwLockType>, B>;
/// Data that is open to be read, with a handle of the lock.
pub type OwnedOpenRead<T, B = Whole<T, Read>> = Opened<T, Read, Handle<RwLockType>, B>;
/// Data that is open to be read, and perhaps to be changed later, with a handle of the lock.
pub type OwnedOpenUpgradable<T, B = Whole<T, Upgradable>> =
    Opened<T, Upgradable, Handle<RwLockType>, B>;
/// Data that is open to be changed, with a handle of the lock.
pub type OwnedOpenWrite<T, B = Whole<T, Write>> = Opened<T, Write, Handle<RwLockType>, B>;

/// The borrow by which the data of an [`Exclusive`](super::Exclusive) is open.
pub type Alone<T> = OwnedMutexGuard<T>;
/// The borrow of a part of the data `T` by who reads: `OpenRead<'_, str, PartOf<Config, str>>`.
pub type PartOf<T, U> = <Whole<T, Read> as Looks>::Part<U>;
/// The borrow of a part of the data `T` by who writes: `OpenWrite<'_, str, PartOfMut<Config, str>>`.
pub type PartOfMut<T, U> = <Whole<T, Write> as Changes>::Part<U>;
/// The borrow of a part of the data `T` of an [`Exclusive`](super::Exclusive): `OpenWrite<'_, str, PartOfAlone<Config, str>>`.
pub type PartOfAlone<T, U> = <Alone<T> as Changes>::Part<U>;

impl<T, M, R, B> Opened<T, M, R, B>
where
    T: ?Sized,
    M: Mode,
    R: ResourceRef<RwLockType>,
{
    /// Opens data, unless the guard was lost or another has it open.
    pub(super) fn with(
        guard: Guard<M, R>,
        current: Arc<AtomicU64>,
        borrow: impl FnOnce() -> Option<B>,
    ) -> Result<Self, OpenError<M, R>> {
        if let Some(why) = guard.why_lost() {
            let why = OpenRefused::Lost(why);
            return Err(OpenError { guard, why });
        }
        match borrow() {
            Some(borrow) => Ok(Self::new(borrow, guard, current)),
            None => Err(OpenError {
                guard,
                why: OpenRefused::InUse,
            }),
        }
    }

    pub(super) fn new(borrow: B, guard: Guard<M, R>, current: Arc<AtomicU64>) -> Self {
        Self::bound(ProcessBound::new(borrow), guard, current)
    }

    const fn bound(borrow: ProcessBound<B>, guard: Guard<M, R>, current: Arc<AtomicU64>) -> Self {
        Self {
            borrow,
            guard,
            current,
            data: PhantomData,
        }
    }

    /// The guard.
    pub const fn guard(this: &Self) -> &Guard<M, R> {
        &this.guard
    }

    /// Closes the data, and gives the guard back.
    pub fn close(this: Self) -> Guard<M, R> {
        this.guard
    }

    /// Returns whether the data is still as it was when it was last marked current in this process: nobody in the cluster can
    /// have held the lock for writing since, but the writer who marked it.
    ///
    /// It compares fencing tokens, and sends nothing. It can say no where in fact nobody wrote: after an upgradable guard,
    /// and where a client was lost.
    #[must_use]
    pub fn is_current(this: &Self) -> bool {
        let fence = this.guard.fence();
        // A writer's token is odd, and one above the clock that it found.
        let found = fence - fence % 2;
        // Acquire: pairs with `mark_current`, for data that is shared by its own means.
        this.current.load(Ordering::Acquire) == found
    }

    /// Notes that the data is what it should be under this guard: it was just read anew, or changed together with what
    /// it is a copy of.
    pub fn mark_current(this: &Self) {
        let fence = this.guard.fence();
        // What the next one finds if nobody else writes: a writer's token moves the clock to the even number above.
        let left = fence + fence % 2;
        // Release: pairs with `is_current`.
        this.current.store(left, Ordering::Release);
    }

    /// The same guard with a part of the data; all stays open where there is none.
    fn part<U: ?Sized, C>(
        self,
        find: impl FnOnce(B) -> Result<C, B>,
    ) -> Result<Opened<U, M, R, C>, Self> {
        let Self {
            borrow,
            guard,
            current,
            ..
        } = self;
        let (owner, borrow) = ProcessBound::into_parts(borrow);
        match find(borrow) {
            Ok(part) => Ok(Opened::bound(
                ProcessBound::owned_by(owner, part),
                guard,
                current,
            )),
            Err(all) => Err(Self::bound(
                ProcessBound::owned_by(owner, all),
                guard,
                current,
            )),
        }
    }
}

impl<T, M, R, B> Opened<T, M, R, B>
where
    T: ?Sized,
    M: Mode,
    R: ResourceRef<RwLockType>,
    B: Looks<Target = T>,
{
    /// A part of what a reader looks at. The lock is held as before.
    ///
    /// ```
    /// # use rm_rwlock::doc::{block_on, domain};
    /// use rm_rwlock::RwLock;
    /// use rm_rwlock::guarded::{Guarded, OpenRead, Opened, PartOf};
    ///
    /// struct Config {
    ///     name: String,
    /// }
    /// type Name<'a> = OpenRead<'a, str, PartOf<Config, str>>;
    ///
    /// fn name(open: OpenRead<'_, Config>) -> Name<'_> {
    ///     Opened::map(open, |config| config.name.as_str())
    /// }
    /// # block_on(async {
    /// # let config = Config { name: "a".into() };
    /// # let config = Guarded::new(RwLock::new(&domain(), "config"), config);
    /// assert_eq!(&*name(config.read().await?), "a");
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// # }).unwrap();
    /// ```
    pub fn map<U: ?Sized>(this: Self, find: impl FnOnce(&T) -> &U) -> Opened<U, M, R, B::Part<U>> {
        let part = Self::filter_map(this, |data| Some(find(data)));
        part.unwrap_or_else(|_| unreachable!("there is such a part"))
    }

    /// A part of what a reader looks at, if there is one.
    ///
    /// # Errors
    /// The data, still open, where there is none.
    pub fn filter_map<U: ?Sized>(
        this: Self,
        find: impl FnOnce(&T) -> Option<&U>,
    ) -> Result<Opened<U, M, R, B::Part<U>>, Self> {
        this.part(|borrow| borrow.part(find))
    }
}

impl<T, R, B> Opened<T, Write, R, B>
where
    T: ?Sized,
    R: ResourceRef<RwLockType>,
    B: Changes<Target = T>,
{
    /// A part of what a writer changes. The lock is held as before.
    ///
    /// ```
    /// # use rm_rwlock::doc::{block_on, domain};
    /// # use rm_rwlock::RwLock;
    /// # use rm_rwlock::guarded::{Guarded, Opened};
    /// # block_on(async {
    /// # let pair = Guarded::new(RwLock::new(&domain(), "pair"), (1, 2));
    /// let mut second = Opened::map_mut(pair.write().await?, |pair| &mut pair.1);
    /// *second += 1;
    /// drop(second);
    /// assert_eq!(*pair.read().await?, (1, 3));
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// # }).unwrap();
    /// ```
    pub fn map_mut<U: ?Sized>(
        this: Self,
        find: impl FnOnce(&mut T) -> &mut U,
    ) -> Opened<U, Write, R, B::Part<U>> {
        let part = Self::filter_map_mut(this, |data| Some(find(data)));
        part.unwrap_or_else(|_| unreachable!("there is such a part"))
    }

    /// A part of what a writer changes, if there is one.
    ///
    /// # Errors
    /// The data, still open, where there is none.
    pub fn filter_map_mut<U: ?Sized>(
        this: Self,
        find: impl FnOnce(&mut T) -> Option<&mut U>,
    ) -> Result<Opened<U, Write, R, B::Part<U>>, Self> {
        this.part(|borrow| borrow.part(find))
    }
}

impl<T: ?Sized, M: Mode, R: ResourceRef<RwLockType>> Opened<T, M, R> {
    /// Becomes a reader at once, as [`Guard::downgrade`]: waiting readers come in, and nobody writes in between.
    ///
    /// ```
    /// # use rm_rwlock::doc::{block_on, domain};
    /// # use rm_rwlock::RwLock;
    /// # use rm_rwlock::guarded::{Guarded, Opened};
    /// # block_on(async {
    /// # let all = Guarded::new(RwLock::new(&domain(), "all"), Vec::new());
    /// let mut writer = all.write().await?;
    /// writer.push(1);
    /// let reader = Opened::downgrade(writer);
    /// assert_eq!(all.try_read().await?.len(), reader.len());
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// # }).unwrap();
    /// ```
    pub fn downgrade(this: Self) -> Opened<T, Read, R> {
        let (owner, borrow) = ProcessBound::into_parts(this.borrow);
        let borrow = ProcessBound::owned_by(owner, M::downgrade(borrow));
        let guard = reduced(this.guard.into_held(), &RwCredit::READ);
        Opened::bound(borrow, guard, this.current)
    }
}

impl<T: ?Sized, R: ResourceRef<RwLockType>> Opened<T, Upgradable, R> {
    /// Asks that its user may change the data, as soon as the readers that are there now have let go. Nobody writes in
    /// between: what was read stays true. As [`Guard::upgrade`].
    ///
    /// ```
    /// # use rm_rwlock::doc::{block_on, domain};
    /// # use rm_rwlock::RwLock;
    /// # use rm_rwlock::guarded::{Guarded, Opened};
    /// # block_on(async {
    /// # let count = Guarded::new(RwLock::new(&domain(), "count"), 7);
    /// let seen = count.upgradable_read().await?;
    /// if *seen == 7 {
    ///     *Opened::upgrade(seen).await? = 8;
    /// }
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// # }).unwrap();
    /// ```
    ///
    /// Dropping the future withdraws the upgrade and **releases the lock**.
    ///
    /// # Errors
    /// [`UpgradeError`](crate::UpgradeError), from the awaited request. It has the guard, with which
    /// [`Guarded::open`](super::Guarded::open) opens the data again.
    pub fn upgrade(this: Self) -> OpenUpgrade<T, R> {
        OpenUpgrade::new(this.guard.upgrade(), this.borrow, this.current)
    }

    /// Asks that its user may change the data, if no reader is in the way. It may ask the cluster. As
    /// [`upgrade`](Self::upgrade).
    ///
    /// # Errors
    /// As [`upgrade`](Self::upgrade).
    pub fn try_upgrade(this: Self) -> OpenUpgrade<T, R> {
        OpenUpgrade::new(this.guard.try_upgrade(), this.borrow, this.current)
    }
}

impl<T, M, R, B> Deref for Opened<T, M, R, B>
where
    T: ?Sized,
    M: Mode,
    R: ResourceRef<RwLockType>,
    B: Deref<Target = T>,
{
    type Target = T;

    fn deref(&self) -> &T {
        &self.borrow
    }
}

impl<T, R, B> DerefMut for Opened<T, Write, R, B>
where
    T: ?Sized,
    R: ResourceRef<RwLockType>,
    B: DerefMut<Target = T>,
{
    fn deref_mut(&mut self) -> &mut T {
        &mut self.borrow
    }
}

impl<T, M, R, B> fmt::Debug for Opened<T, M, R, B>
where
    T: ?Sized,
    M: Mode,
    R: ResourceRef<RwLockType>,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened")
            .field("guard", &self.guard)
            .finish_non_exhaustive()
    }
}

impl<T, M, R, B> fmt::Display for Opened<T, M, R, B>
where
    T: ?Sized + fmt::Display,
    M: Mode,
    R: ResourceRef<RwLockType>,
    B: Deref<Target = T>,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
