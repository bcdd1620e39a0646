//! Access to guarded data: reading, writing, mapping to a part, and changing the mode.

use core::fmt;
use core::marker::PhantomData;
use core::ops::{Deref, DerefMut};
use std::sync::Arc;

use rm_core::runtime::{Handle, Resource, ResourceRef};
use rm_core::sync::{AtomicU64, Ordering};
use rm_process::ProcessBound;
use tokio::sync::OwnedMutexGuard;

use super::borrow::{Changes, Inspects, Whole};
use super::error::{OpenError, OpenRefused};
use super::opening::OpenUpgrade;
use crate::credit::{RwCredit, RwLockType};
use crate::guard::Guard;
use crate::mode::{Mode, Read, Upgradable, Write};
use crate::upgrade::reduced;

/// Access to guarded data, together with the guard that protects it. It dereferences to the data,
/// mutably if the guard is a write guard.
///
/// The operations of this type are associated functions, such as `DataGuard::guard(&opened)`, so
/// that they do not shadow methods of the data. The data stays accessible if the guard is lost. To
/// detect a loss, check [`Guard::is_valid`] or wait for [`Guard::lost`].
///
/// In signatures, use an alias such as [`DataReadGuard`] or [`DataWriteGuard`]. `B` is the type of
/// the borrow, which covers the whole data unless you [map](Self::map) it to a part.
#[must_use = "dropping it releases the lock"]
pub struct DataGuard<T: ?Sized, M: Mode, R: ResourceRef<RwLockType>, B = Whole<T, M>> {
    /// The borrow of the data. It is declared first, so that it ends before the lock is released. A
    /// forked child leaks it, because ending a borrow takes the cell's mutex, which the child may
    /// have inherited in the locked state.
    pub(super) borrow: ProcessBound<B>,
    pub(super) guard: Guard<M, R>,
    /// The value of the fencing counter when the data was last marked current.
    pub(super) current: Arc<AtomicU64>,
    data: PhantomData<fn() -> *const T>,
}

/// Read access to guarded data, through a borrowed lock handle.
pub type DataReadGuard<'a, T, B = Whole<T, Read>> = DataGuard<T, Read, &'a Resource<RwLockType>, B>;
/// Upgradable read access to guarded data, through a borrowed lock handle.
pub type DataUpgradableGuard<'a, T, B = Whole<T, Upgradable>> =
    DataGuard<T, Upgradable, &'a Resource<RwLockType>, B>;
/// Write access to guarded data, through a borrowed lock handle.
pub type DataWriteGuard<'a, T, B = Whole<T, Write>> =
    DataGuard<T, Write, &'a Resource<RwLockType>, B>;
/// Read access to guarded data, through an owned lock handle.
pub type OwnedDataReadGuard<T, B = Whole<T, Read>> = DataGuard<T, Read, Handle<RwLockType>, B>;
/// Upgradable read access to guarded data, through an owned lock handle.
pub type OwnedDataUpgradableGuard<T, B = Whole<T, Upgradable>> =
    DataGuard<T, Upgradable, Handle<RwLockType>, B>;
/// Write access to guarded data, through an owned lock handle.
pub type OwnedDataWriteGuard<T, B = Whole<T, Write>> = DataGuard<T, Write, Handle<RwLockType>, B>;

/// The borrow type for the data of an [`Exclusive`](super::Exclusive).
pub type Alone<T> = OwnedMutexGuard<T>;
/// The borrow type for reading a part `U` of the data `T`, as in
/// `DataReadGuard<'_, str, PartOf<Config, str>>`.
pub type PartOf<T, U> = <Whole<T, Read> as Inspects>::Part<U>;
/// The borrow type for writing a part `U` of the data `T`, as in
/// `DataWriteGuard<'_, str, PartOfMut<Config, str>>`.
pub type PartOfMut<T, U> = <Whole<T, Write> as Changes>::Part<U>;
/// The borrow type for accessing a part `U` of the data in an [`Exclusive<T>`](super::Exclusive),
/// as in `DataWriteGuard<'_, str, PartOfAlone<Config, str>>`.
pub type PartOfAlone<T, U> = <Alone<T> as Changes>::Part<U>;

impl<T: ?Sized, M: Mode, R: ResourceRef<RwLockType>, B> DataGuard<T, M, R, B> {
    /// Borrows the data, unless the guard was lost or a conflicting borrow exists.
    pub(super) fn try_borrow(
        guard: Guard<M, R>,
        current: Arc<AtomicU64>,
        borrow: impl FnOnce() -> Option<B>,
    ) -> Result<Self, OpenError<M, R>> {
        if let Some(why) = guard.why_lost() {
            let why = OpenRefused::Lost(why);
            return Err(OpenError { guard, why });
        }

        // The lock alone does not rule out a conflicting borrow. A lost guard or a member of the
        // same group may still be using the data.
        match borrow() {
            Some(borrow) => Ok(Self::new(borrow, guard, current)),
            None => Err(OpenError {
                guard,
                why: OpenRefused::InUse,
            }),
        }
    }

    pub(super) fn new(borrow: B, guard: Guard<M, R>, current: Arc<AtomicU64>) -> Self {
        Self::from_parts(ProcessBound::new(borrow), guard, current)
    }

    const fn from_parts(
        borrow: ProcessBound<B>,
        guard: Guard<M, R>,
        current: Arc<AtomicU64>,
    ) -> Self {
        Self {
            borrow,
            guard,
            current,
            data: PhantomData,
        }
    }

    /// Returns the lock guard.
    pub const fn guard(this: &Self) -> &Guard<M, R> {
        &this.guard
    }

    /// Ends the access to the data and returns the guard. The lock stays held.
    pub fn close(this: Self) -> Guard<M, R> {
        this.guard
    }

    /// Returns `true` if no writer anywhere in the cluster has held the lock since this process
    /// last marked the data as current. The writer that marked it does not count.
    ///
    /// The check compares fencing tokens and sends no message. It can return `false` even though
    /// nothing was written, because an upgradable read or the loss of a client also advances the
    /// tokens.
    #[must_use]
    pub fn is_current(this: &Self) -> bool {
        let fence = this.guard.fence();
        // A writer's token is odd, and one above the fencing counter at the time of its grant.
        let counter_at_grant = fence - fence % 2;

        // This `Acquire` load pairs with the `Release` store in `mark_current`, which matters for
        // data that uses interior mutability.
        this.current.load(Ordering::Acquire) == counter_at_grant
    }

    /// Marks the data as up to date under this guard. Call this after reloading the data, or after
    /// changing both the data and the shared state that it mirrors.
    pub fn mark_current(this: &Self) {
        let fence = this.guard.fence();
        // Store the counter value that the next holder sees if no other writer intervenes. A writer
        // advances the counter to the even number above its token.
        let counter_after_hold = fence + fence % 2;

        // This `Release` store pairs with the `Acquire` load in `is_current`.
        this.current.store(counter_after_hold, Ordering::Release);
    }

    /// Narrows the access to a part of the data, keeping the same guard. Returns `self` if there is
    /// no such part.
    fn part<U: ?Sized, C>(
        self,
        find: impl FnOnce(B) -> Result<C, B>,
    ) -> Result<DataGuard<U, M, R, C>, Self> {
        let (guard, current) = (self.guard, self.current);

        // The new borrow keeps the owning process of the original, so that a forked child still
        // leaks it.
        let (owner, borrow) = ProcessBound::into_parts(self.borrow);
        match find(borrow) {
            Ok(part) => {
                let part = ProcessBound::owned_by(owner, part);
                Ok(DataGuard::from_parts(part, guard, current))
            }
            Err(whole) => {
                let whole = ProcessBound::owned_by(owner, whole);
                Err(Self::from_parts(whole, guard, current))
            }
        }
    }
}

impl<T, M, R, B> DataGuard<T, M, R, B>
where
    T: ?Sized,
    M: Mode,
    R: ResourceRef<RwLockType>,
    B: Inspects<Target = T>,
{
    /// Narrows read access to a part of the data. The lock stays held.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::{DataGuard, DataReadGuard, Guarded, PartOf};
    ///
    /// struct Config {
    ///     name: String,
    /// }
    /// type Name<'a> = DataReadGuard<'a, str, PartOf<Config, str>>;
    ///
    /// fn name(open: DataReadGuard<'_, Config>) -> Name<'_> {
    ///     DataGuard::map(open, |config| config.name.as_str())
    /// }
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let config = Config { name: "a".into() };
    /// let config = Guarded::new(client.rw_lock("config"), config);
    /// assert_eq!(&*name(config.read().await?), "a");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn map<U: ?Sized>(
        this: Self,
        find: impl FnOnce(&T) -> &U,
    ) -> DataGuard<U, M, R, B::Part<U>> {
        let part = Self::filter_map(this, |data| Some(find(data)));
        part.unwrap_or_else(|_| unreachable!("the closure always returns `Some`"))
    }

    /// Narrows read access to a part of the data that may not exist.
    ///
    /// # Errors
    ///
    /// Returns the original access if `find` returns `None`.
    pub fn filter_map<U: ?Sized>(
        this: Self,
        find: impl FnOnce(&T) -> Option<&U>,
    ) -> Result<DataGuard<U, M, R, B::Part<U>>, Self> {
        this.part(|borrow| borrow.part(find))
    }
}

impl<T, R, B> DataGuard<T, Write, R, B>
where
    T: ?Sized,
    R: ResourceRef<RwLockType>,
    B: Changes<Target = T>,
{
    /// Narrows write access to a part of the data. The lock stays held.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::{DataGuard, Guarded};
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let pair = Guarded::new(client.rw_lock("pair"), (1, 2));
    /// let mut second = DataGuard::map_mut(pair.write().await?, |pair| &mut pair.1);
    /// *second += 1;
    /// drop(second);
    /// assert_eq!(*pair.read().await?, (1, 3));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn map_mut<U: ?Sized>(
        this: Self,
        find: impl FnOnce(&mut T) -> &mut U,
    ) -> DataGuard<U, Write, R, B::Part<U>> {
        let part = Self::filter_map_mut(this, |data| Some(find(data)));
        part.unwrap_or_else(|_| unreachable!("the closure always returns `Some`"))
    }

    /// Narrows write access to a part of the data that may not exist.
    ///
    /// # Errors
    ///
    /// Returns the original access if `find` returns `None`.
    pub fn filter_map_mut<U: ?Sized>(
        this: Self,
        find: impl FnOnce(&mut T) -> Option<&mut U>,
    ) -> Result<DataGuard<U, Write, R, B::Part<U>>, Self> {
        this.part(|borrow| borrow.part(find))
    }
}

impl<T: ?Sized, M: Mode, R: ResourceRef<RwLockType>> DataGuard<T, M, R> {
    /// Atomically downgrades to read access, like [`Guard::downgrade`]. Waiting readers are
    /// admitted, and no writer can intervene.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::{DataGuard, Guarded};
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let all = Guarded::new(client.rw_lock("all"), Vec::new());
    /// let mut writer = all.write().await?;
    /// writer.push(1);
    /// let reader = DataGuard::downgrade(writer);
    /// assert_eq!(all.try_read().await?.len(), reader.len());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn downgrade(this: Self) -> DataGuard<T, Read, R> {
        // Downgrade the borrow before the lock. Otherwise a newly admitted reader could find the
        // data still borrowed exclusively, and fail.
        let (owner, borrow) = ProcessBound::into_parts(this.borrow);
        let borrow = ProcessBound::owned_by(owner, M::downgrade(borrow));

        let guard = reduced(this.guard.into_held(), &RwCredit::READ);
        DataGuard::from_parts(borrow, guard, this.current)
    }
}

impl<T: ?Sized, R: ResourceRef<RwLockType>> DataGuard<T, Upgradable, R> {
    /// Upgrades to write access once the current readers have released the lock, like
    /// [`Guard::upgrade`]. No writer can intervene, so the data that you have read remains valid.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::{DataGuard, Guarded};
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = Guarded::new(client.rw_lock("count"), 7);
    /// let seen = count.upgradable_read().await?;
    /// if *seen == 7 {
    ///     *DataGuard::upgrade(seen).or_release().await? = 8;
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// Dropping the future withdraws the upgrade and **releases the lock**.
    ///
    /// # Errors
    ///
    /// The request fails with an [`UpgradeError`](crate::UpgradeError) that contains the guard.
    /// Pass the guard to [`Guarded::open`](super::Guarded::open) to access the data again.
    pub fn upgrade(this: Self) -> OpenUpgrade<T, R> {
        OpenUpgrade::new(this.guard.upgrade(), this.borrow, this.current)
    }

    /// Like [`upgrade`](Self::upgrade), but fails instead of waiting for other readers. It may
    /// query the cluster.
    ///
    /// # Errors
    ///
    /// See [`upgrade`](Self::upgrade).
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::DataGuard;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let seen = count.upgradable_read().await?;
    /// *DataGuard::try_upgrade(seen).or_release().await? += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn try_upgrade(this: Self) -> OpenUpgrade<T, R> {
        OpenUpgrade::new(this.guard.try_upgrade(), this.borrow, this.current)
    }
}

impl<T, M, R, B> Deref for DataGuard<T, M, R, B>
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

impl<T, R, B> DerefMut for DataGuard<T, Write, R, B>
where
    T: ?Sized,
    R: ResourceRef<RwLockType>,
    B: DerefMut<Target = T>,
{
    fn deref_mut(&mut self) -> &mut T {
        &mut self.borrow
    }
}

impl<T: ?Sized, M: Mode, R: ResourceRef<RwLockType>, B> fmt::Debug for DataGuard<T, M, R, B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataGuard")
            .field("guard", &self.guard)
            .finish_non_exhaustive()
    }
}

impl<T, M, R, B> fmt::Display for DataGuard<T, M, R, B>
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
