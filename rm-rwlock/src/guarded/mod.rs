//! Data of this process that a lock of the cluster guards.
//!
//! The data is not sent anywhere: each process has its own, such as an open file, a connection, or a copy of what the
//! cluster shares. What the lock adds is that nobody uses it without holding the lock, and that its user can learn
//! whether others may have changed what it is a copy of ([`Opened::is_current`]).
//!
//! **Memory safe whatever happens to leases.** A guard that was lost may still be in use here when the lock is granted
//! to another task of this process. So the data counts who borrows it, and [`Guarded::open`] refuses the
//! second. Nothing rests on the lease.

mod borrow;
#[doc(hidden)]
pub mod cell;
mod error;
mod exclusive;
mod faces;
mod opened;
mod opening;
mod place;

use core::fmt;
use std::sync::Arc;

use rm_core::runtime::ResourceRef;

pub use self::error::{OpenError, OpenRefused};
pub use self::exclusive::{CellAlone, Exclusive, OpenExclusive, OpenedAlone, OwnedOpenExclusive};
pub use self::opened::{
    Alone, OpenRead, OpenUpgradable, OpenWrite, Opened, OwnedOpenRead, OwnedOpenUpgradable,
    OwnedOpenWrite, PartOf, PartOfAlone, PartOfMut,
};
pub use self::opening::{OpenUpgrade, Opening};
use self::place::{Open as _, Place};
use crate::credit::RwLockType;
use crate::guard::Guard;
use crate::lock::RwLock;
use crate::mode::Mode;

/// Data of this process, and the lock that guards it. Clones are handles to the same data.
///
/// ```
/// # use rm_rwlock::doc::{block_on, domain};
/// use rm_rwlock::guarded::{Guarded, Opened};
/// use rm_rwlock::RwLock;
///
/// # block_on(async {
/// # let domain = domain();
/// let copy = Guarded::new(RwLock::new(&domain, "volumes/42"), Vec::new());
/// let mut writer = copy.write().await?;
/// if !Opened::is_current(&writer) {
///     *writer = vec![1, 2]; // read anew from the store
/// }
/// writer.push(3);
/// Opened::mark_current(&writer);
/// drop(writer);
///
/// let reader = copy.read().await?;
/// assert!(Opened::is_current(&reader), "nobody wrote in between");
/// assert_eq!(*reader, [1, 2, 3]);
/// # Ok::<(), rm_rwlock::AcquireError>(())
/// # }).unwrap();
/// ```
pub struct Guarded<T: ?Sized> {
    lock: RwLock,
    place: Place<tokio::sync::RwLock<T>>,
}

/// The cell in which the data of a [`Guarded`] lies, for [`Guarded::unsize`].
#[doc(hidden)]
pub type Cell<T> = Arc<tokio::sync::RwLock<T>>;

impl<T> Guarded<T> {
    /// Data that this lock guards, in this process.
    ///
    /// Two of them for one lock guard nothing from each other but by the lock; share a clone instead.
    pub fn new(lock: RwLock, data: T) -> Self {
        let place = Place::new(Arc::new(tokio::sync::RwLock::new(data)));
        Self { lock, place }
    }

    /// The data, where this is its only handle and nobody has it open.
    ///
    /// # Errors
    /// This handle, where it is not.
    pub fn into_inner(self) -> Result<T, Self> {
        let Self { lock, place } = self;
        match place.take() {
            Ok(cell) => Ok(cell.into_inner()),
            Err(place) => Err(Self { lock, place }),
        }
    }

    /// The same data as what it implements, or as a slice: `coerce` is always `|data| data`.
    ///
    /// ```
    /// # use rm_rwlock::doc::domain;
    /// # use rm_rwlock::RwLock;
    /// # use rm_rwlock::guarded::Guarded;
    /// trait Store: Send + Sync {}
    /// struct Memory;
    /// impl Store for Memory {}
    ///
    /// # let lock = RwLock::new(&domain(), "store");
    /// let store: Guarded<dyn Store> = Guarded::new(lock, Memory).unsize(|data| data);
    /// ```
    #[must_use]
    pub fn unsize<U: ?Sized>(self, coerce: fn(Cell<T>) -> Cell<U>) -> Guarded<U> {
        let Place { cell, current } = self.place;
        Guarded {
            lock: self.lock,
            place: Place {
                cell: coerce(cell),
                current,
            },
        }
    }
}

impl<T: ?Sized> Guarded<T> {
    /// The lock.
    #[must_use]
    pub const fn lock(&self) -> &RwLock {
        &self.lock
    }

    /// The data without its lock, where this is its only handle and nobody has it open.
    #[must_use]
    pub fn get_mut(&mut self) -> Option<&mut T> {
        Some(Arc::get_mut(&mut self.place.cell)?.get_mut())
    }

    /// Opens the data with a guard of its lock, however that was asked for.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use rm_rwlock::doc::{block_on, domain};
    /// # use rm_rwlock::RwLock;
    /// # use rm_rwlock::guarded::{Guarded, Opened};
    /// # block_on(async {
    /// # let data = Guarded::new(RwLock::new(&domain(), "x"), 7);
    /// let guard = data.lock().upgradable_read_owned().timeout(Duration::from_secs(5)).await?;
    /// let seen = data.open(guard)?;
    /// if *seen == 7 {
    ///     *Opened::upgrade(seen).await? = 8; // nobody wrote in between
    /// }
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`OpenError`], with the guard: it is of another lock, it was lost, or the data is still open with another guard,
    /// one that was lost or one of the same group.
    pub fn open<M, R>(&self, guard: Guard<M, R>) -> Result<Opened<T, M, R>, OpenError<M, R>>
    where
        M: Mode,
        R: ResourceRef<RwLockType>,
    {
        Opened::open_by(&self.lock, &self.place, guard)
    }
}

impl<T: ?Sized> Clone for Guarded<T> {
    fn clone(&self) -> Self {
        Self {
            lock: self.lock.clone(),
            place: self.place.clone(),
        }
    }
}

/// With a lock of its own, as [`RwLock::default`].
impl<T: Default> Default for Guarded<T> {
    fn default() -> Self {
        Self::new(RwLock::default(), T::default())
    }
}

impl<T: ?Sized> fmt::Debug for Guarded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guarded")
            .field("lock", &self.lock)
            .finish_non_exhaustive()
    }
}
