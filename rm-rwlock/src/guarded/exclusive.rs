//! Guarded data that is not `Sync`, such as a connection. Only one task can access it at a time.

use core::fmt;
use std::sync::Arc;

use rm_core::runtime::{Handle, Resource, ResourceRef};
use tokio::sync::Mutex;

use super::error::OpenError;
use super::opened::{Alone, DataGuard};
use super::opening::Opening;
use super::storage::{Open as _, Place, opened};
#[cfg(doc)]
use crate::AcquireError;
use crate::credit::RwLockType;
use crate::guard::Guard;
use crate::lock::RwLock;
use crate::mode::Write;

/// Process-local data with exclusive access, protected by a distributed lock. Clones refer to the
/// same data.
///
/// This is like [`Guarded`](super::Guarded), but for data that is `Send` and not `Sync`. It
/// therefore offers only write access.
///
/// # Examples
///
/// ```
/// use std::cell::Cell;
///
/// use rm_net::rwlock::guarded::Exclusive;
///
/// struct Connection(Cell<u32>); // not `Sync`, like many database connections
///
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let connection = Exclusive::new(client.rw_lock("reports"), Connection(Cell::new(0)));
/// let open = connection.write().await?;
/// open.0.set(7);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
pub struct Exclusive<T: ?Sized> {
    lock: RwLock,
    place: Place<Mutex<T>>,
}

/// The cell that stores the data of an [`Exclusive`]. It is used by [`Exclusive::unsize`].
#[doc(hidden)]
pub type CellAlone<T> = Arc<Mutex<T>>;

/// Write access to the data of an [`Exclusive`]. `R` determines whether the guard borrows or owns
/// the lock's handle.
pub type GenericDataExclusiveGuard<T, R> = DataGuard<T, Write, R, Alone<T>>;
/// Write access to the data of an [`Exclusive`], through a borrowed lock handle.
pub type DataExclusiveGuard<'a, T> = GenericDataExclusiveGuard<T, &'a Resource<RwLockType>>;
/// Write access to the data of an [`Exclusive`], through an owned lock handle.
pub type OwnedDataExclusiveGuard<T> = GenericDataExclusiveGuard<T, Handle<RwLockType>>;

impl<T> Exclusive<T> {
    /// Wraps process-local `data` so that it is protected by `lock`.
    pub fn new(lock: RwLock, data: T) -> Self {
        let place = Place::new(Arc::new(Mutex::new(data)));
        Self { lock, place }
    }

    /// Consumes the handle and returns the data.
    ///
    /// # Errors
    ///
    /// Returns the handle unchanged if it has clones or the data is currently borrowed.
    pub fn into_inner(self) -> Result<T, Self> {
        let Self { lock, place } = self;
        match place.take() {
            Ok(cell) => Ok(cell.into_inner()),
            Err(place) => Err(Self { lock, place }),
        }
    }

    /// Converts the data to a trait object or a slice. Always pass `|data| data` as `coerce`. See
    /// [`Guarded::unsize`](super::Guarded::unsize).
    #[must_use]
    pub fn unsize<U: ?Sized>(self, coerce: fn(CellAlone<T>) -> CellAlone<U>) -> Exclusive<U> {
        let (lock, place) = (self.lock, self.place.map(coerce));
        Exclusive { lock, place }
    }
}

impl<T: ?Sized> Exclusive<T> {
    /// Returns the lock that protects the data.
    #[must_use]
    pub const fn lock(&self) -> &RwLock {
        &self.lock
    }

    /// Returns a mutable reference to the data without acquiring the lock. Returns `None` if the
    /// handle has clones or the data is currently borrowed.
    #[must_use]
    pub fn get_mut(&mut self) -> Option<&mut T> {
        Some(Arc::get_mut(&mut self.place.cell)?.get_mut())
    }

    /// Borrows the data using a lock guard that you acquired separately. See
    /// [`Guarded::open`](super::Guarded::open).
    ///
    /// # Errors
    ///
    /// Returns an [`OpenError`] that contains the guard if the guard belongs to another lock, the
    /// guard was lost, or the data is already borrowed.
    pub fn open<R>(
        &self,
        guard: Guard<Write, R>,
    ) -> Result<GenericDataExclusiveGuard<T, R>, OpenError<Write, R>>
    where
        R: ResourceRef<RwLockType>,
    {
        DataGuard::open_by(&self.lock, &self.place, guard)
    }

    /// Acquires the lock for writing and borrows the data mutably.
    ///
    /// You can set a [`timeout`](Opening::timeout) or a [`label`](Opening::label) before awaiting
    /// the request. The request is cancel safe, and dropping it withdraws it.
    ///
    /// # Errors
    ///
    /// The request fails with an [`AcquireError`] if the lock cannot be acquired. It fails with
    /// [`AcquireError::Busy`] if a guard that has lost the lock is still borrowing the data.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::Exclusive;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = Exclusive::new(client.rw_lock("count"), 7);
    /// let mut guard = count.write().await?;
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn write(&self) -> Opening<DataExclusiveGuard<'_, T>> {
        Opening::new(self.lock.write(), &self.place)
    }

    /// Like [`write`](Self::write), but fails instead of waiting for a holder or an older request.
    /// It may query the cluster, as [`RwLock::try_write`] does. The equivalent of tokio's
    /// `try_lock` is [`try_write_cached`](Self::try_write_cached).
    ///
    /// # Errors
    ///
    /// The request fails with [`AcquireError::Busy`] if a holder or an older request blocks it.
    /// Other [`AcquireError`]s are also possible.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::Exclusive;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = Exclusive::new(client.rw_lock("count"), 7);
    /// let blocker = count.write().await?;
    /// assert!(count.try_write().await.is_err());
    ///
    /// drop(blocker);
    /// let mut guard = count.try_write().await?;
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_write(&self) -> Opening<DataExclusiveGuard<'_, T>> {
        Opening::new(self.lock.try_write(), &self.place)
    }

    /// Borrows the data mutably if the lock can be acquired from this node's cached credit. This
    /// method never sends a message or waits.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::Exclusive;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = Exclusive::new(client.rw_lock("count"), 7);
    /// drop(count.write().await?); // fills the cache
    ///
    /// let mut guard = count.try_write_cached().expect("the credit is cached");
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_write_cached(&self) -> Option<DataExclusiveGuard<'_, T>> {
        opened(&self.place, self.lock.try_write_cached()?)
    }

    /// Like [`write`](Self::write), but the result owns a handle to the lock instead of borrowing
    /// `self`.
    ///
    /// # Errors
    ///
    /// The request fails with an [`AcquireError`] if it cannot be granted, for example after a
    /// timeout.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::Exclusive;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = Exclusive::new(client.rw_lock("count"), 7);
    /// let mut guard = count.write_owned().await?;
    /// drop(count); // the guard does not borrow the handle
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn write_owned(&self) -> Opening<OwnedDataExclusiveGuard<T>> {
        Opening::new(self.lock.write_owned(), &self.place)
    }

    /// Like [`try_write`](Self::try_write), but the result owns a handle to the lock instead of
    /// borrowing `self`.
    ///
    /// # Errors
    ///
    /// The request fails with [`AcquireError::Busy`] if a holder or an older request blocks it.
    /// Other [`AcquireError`]s are also possible.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::Exclusive;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = Exclusive::new(client.rw_lock("count"), 7);
    /// let blocker = count.write().await?;
    /// assert!(count.try_write_owned().await.is_err());
    ///
    /// drop(blocker);
    /// let mut guard = count.try_write_owned().await?;
    /// drop(count); // the guard does not borrow the handle
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_write_owned(&self) -> Opening<OwnedDataExclusiveGuard<T>> {
        Opening::new(self.lock.try_write_owned(), &self.place)
    }

    /// Like [`try_write_cached`](Self::try_write_cached), but the result owns a handle to the lock
    /// instead of borrowing `self`.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::rwlock::guarded::Exclusive;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = Exclusive::new(client.rw_lock("count"), 7);
    /// drop(count.write().await?); // fills the cache
    ///
    /// let mut guard = count.try_write_cached_owned().expect("the credit is cached");
    /// drop(count); // the guard does not borrow the handle
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_write_cached_owned(&self) -> Option<OwnedDataExclusiveGuard<T>> {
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

/// Creates default data protected by a new process-local lock. See [`RwLock::default`].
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
