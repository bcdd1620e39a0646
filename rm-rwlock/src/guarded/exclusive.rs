//! Data that only one uses at a time, such as a connection: it need not bear to be looked at by several threads.

use core::fmt;
use std::sync::Arc;

use rm_core::runtime::{Handle, Resource, ResourceRef};
use tokio::sync::Mutex;

use super::error::OpenError;
use super::opened::{Alone, Opened};
use super::opening::Opening;
use super::place::{Open as _, Place, opened};
#[cfg(doc)]
use crate::AcquireError;
use crate::credit::RwLockType;
use crate::guard::Guard;
use crate::lock::RwLock;
use crate::mode::Write;

/// Data of this process that only one uses at a time, and the lock that guards it. Clones are handles to the same data.
///
/// It is a [`Guarded`](super::Guarded) for data that is `Send` but not `Sync`, so it has writers alone.
///
/// ```
/// # use rm_rwlock::doc::{block_on, domain};
/// use std::cell::Cell;
///
/// use rm_rwlock::RwLock;
/// use rm_rwlock::guarded::Exclusive;
///
/// struct Connection(Cell<u32>); // as of a database
///
/// # block_on(async {
/// # let domain = domain();
/// let connection = Exclusive::new(RwLock::new(&domain, "reports"), Connection(Cell::new(0)));
/// let open = connection.write().await?;
/// open.0.set(7);
/// # Ok::<(), rm_rwlock::AcquireError>(())
/// # }).unwrap();
/// ```
pub struct Exclusive<T: ?Sized> {
    lock: RwLock,
    place: Place<Mutex<T>>,
}

/// The cell in which the data of an [`Exclusive`] lies, for [`Exclusive::unsize`].
#[doc(hidden)]
pub type CellAlone<T> = Arc<Mutex<T>>;

/// Data of an [`Exclusive`] that is open; `R` is how it refers to the lock.
pub type OpenedAlone<T, R> = Opened<T, Write, R, Alone<T>>;
/// Data of an [`Exclusive`] that is open, borrowing the lock's handle.
pub type OpenExclusive<'a, T> = OpenedAlone<T, &'a Resource<RwLockType>>;
/// Data of an [`Exclusive`] that is open, with a handle of the lock.
pub type OwnedOpenExclusive<T> = OpenedAlone<T, Handle<RwLockType>>;

impl<T> Exclusive<T> {
    /// Data that this lock guards, in this process.
    pub fn new(lock: RwLock, data: T) -> Self {
        let place = Place::new(Arc::new(Mutex::new(data)));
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

    /// The same data as what it implements, or as a slice: `coerce` is always `|data| data`. As
    /// [`Guarded::unsize`](super::Guarded::unsize).
    #[must_use]
    pub fn unsize<U: ?Sized>(self, coerce: fn(CellAlone<T>) -> CellAlone<U>) -> Exclusive<U> {
        let Place { cell, current } = self.place;
        Exclusive {
            lock: self.lock,
            place: Place {
                cell: coerce(cell),
                current,
            },
        }
    }
}

impl<T: ?Sized> Exclusive<T> {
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

    /// Opens the data with a guard of its lock, however that was asked for: as [`Guarded::open`](super::Guarded::open).
    ///
    /// # Errors
    /// [`OpenError`], with the guard.
    pub fn open<R>(&self, guard: Guard<Write, R>) -> Result<OpenedAlone<T, R>, OpenError<Write, R>>
    where
        R: ResourceRef<RwLockType>,
    {
        Opened::open_by(&self.lock, &self.place, guard)
    }

    /// Waits for the right to use the data, and opens it.
    ///
    /// Await it, after setting a [`timeout`](Opening::timeout) or a [`label`](Opening::label) if wanted. Cancel safe: dropping
    /// the future withdraws the request.
    ///
    /// # Errors
    /// [`AcquireError`], from the awaited request; [`AcquireError::Busy`] also where a guard that was lost still has the data
    /// open.
    #[track_caller]
    pub fn write(&self) -> Opening<OpenExclusive<'_, T>> {
        Opening::new(self.lock.write(), &self.place)
    }

    /// As [`write`](Self::write), if that needs no wait for a holder or an older request. It may ask the cluster: as
    /// [`RwLock::try_write`]. What `tokio` calls `try_lock` is [`try_write_cached`](Self::try_write_cached).
    ///
    /// # Errors
    /// [`AcquireError::Busy`] where somebody is in the way, and others, from the awaited request.
    #[track_caller]
    pub fn try_write(&self) -> Opening<OpenExclusive<'_, T>> {
        Opening::new(self.lock.try_write(), &self.place)
    }

    /// Opens the data, if that needs no message and no wait.
    #[must_use]
    pub fn try_write_cached(&self) -> Option<OpenExclusive<'_, T>> {
        opened(&self.place, self.lock.try_write_cached()?)
    }

    /// As [`write`](Self::write); what is open keeps the lock's handle.
    ///
    /// # Errors
    /// [`AcquireError`], from the awaited request.
    #[track_caller]
    pub fn write_owned(&self) -> Opening<OwnedOpenExclusive<T>> {
        Opening::new(self.lock.write_owned(), &self.place)
    }

    /// As [`try_write`](Self::try_write); what is open keeps the lock's handle.
    ///
    /// # Errors
    /// [`AcquireError`], from the awaited request; [`AcquireError::Busy`] where somebody is in the way.
    #[track_caller]
    pub fn try_write_owned(&self) -> Opening<OwnedOpenExclusive<T>> {
        Opening::new(self.lock.try_write_owned(), &self.place)
    }

    /// As [`try_write_cached`](Self::try_write_cached); what is open keeps the lock's handle.
    #[must_use]
    pub fn try_write_cached_owned(&self) -> Option<OwnedOpenExclusive<T>> {
        opened(&self.place, self.lock.try_write_cached_owned()?)
    }
}

impl<T: ?Sized> Clone for Exclusive<T> {
    fn clone(&self) -> Self {
        Self {
            lock: self.lock.clone(),
            place: self.place.clone(),
        }
    }
}

/// With a lock of its own, as [`RwLock::default`].
impl<T: Default> Default for Exclusive<T> {
    fn default() -> Self {
        Self::new(RwLock::default(), T::default())
    }
}

impl<T: ?Sized> fmt::Debug for Exclusive<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exclusive")
            .field("lock", &self.lock)
            .finish_non_exhaustive()
    }
}
