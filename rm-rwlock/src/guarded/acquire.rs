//! The acquisition methods of `Guarded`. They mirror the methods of `RwLock`, but yield access to
//! the data instead of a plain guard.

use super::Guarded;
#[cfg(doc)]
use super::opened::DataGuard;
use super::opened::{
    DataReadGuard, DataUpgradableGuard, DataWriteGuard, OwnedDataReadGuard,
    OwnedDataUpgradableGuard, OwnedDataWriteGuard,
};
use super::opening::Opening;
use super::storage::opened;
#[cfg(doc)]
use crate::{AcquireError, RwLock};

impl<T: ?Sized> Guarded<T> {
    /// Acquires the lock for reading and opens (borrows) the data.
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
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let guard = count.read().await?;
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn read(&self) -> Opening<DataReadGuard<'_, T>> {
        Opening::new(self.lock.read(), &self.place)
    }

    /// Like [`read`](Self::read), but the result can be [upgraded](DataGuard::upgrade) to write
    /// access.
    ///
    /// # Errors
    ///
    /// The request fails with an [`AcquireError`] if it cannot be granted, for example after a
    /// timeout.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let guard = count.upgradable_read().await?;
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn upgradable_read(&self) -> Opening<DataUpgradableGuard<'_, T>> {
        Opening::new(self.lock.upgradable_read(), &self.place)
    }

    /// Acquires the lock for writing and borrows the data mutably. See [`read`](Self::read) for
    /// options and cancellation.
    ///
    /// # Errors
    ///
    /// The request fails with an [`AcquireError`] if it cannot be granted, for example after a
    /// timeout.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let mut guard = count.write().await?;
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn write(&self) -> Opening<DataWriteGuard<'_, T>> {
        Opening::new(self.lock.write(), &self.place)
    }

    /// Like [`read`](Self::read), but fails instead of waiting for a holder or an older request. It
    /// may query the cluster, as [`RwLock::try_read`] does. The equivalent of tokio's `try_read` is
    /// [`try_read_cached`](Self::try_read_cached).
    ///
    /// # Errors
    ///
    /// The request fails with [`AcquireError::Busy`] if a holder or an older request blocks it.
    /// Other [`AcquireError`]s are also possible.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let blocker = count.write().await?;
    /// assert!(count.try_read().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = count.try_read().await?;
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_read(&self) -> Opening<DataReadGuard<'_, T>> {
        Opening::new(self.lock.try_read(), &self.place)
    }

    /// Like [`try_read`](Self::try_read), but the result can be [upgraded](DataGuard::upgrade) to
    /// write access.
    ///
    /// # Errors
    ///
    /// The request fails with [`AcquireError::Busy`] if a holder or an older request blocks it.
    /// Other [`AcquireError`]s are also possible.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let blocker = count.write().await?;
    /// assert!(count.try_upgradable_read().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = count.try_upgradable_read().await?;
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_upgradable_read(&self) -> Opening<DataUpgradableGuard<'_, T>> {
        Opening::new(self.lock.try_upgradable_read(), &self.place)
    }

    /// Like [`try_read`](Self::try_read), but gives write access to the data.
    ///
    /// # Errors
    ///
    /// The request fails with [`AcquireError::Busy`] if a holder or an older request blocks it.
    /// Other [`AcquireError`]s are also possible.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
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
    pub fn try_write(&self) -> Opening<DataWriteGuard<'_, T>> {
        Opening::new(self.lock.try_write(), &self.place)
    }

    /// Borrows the data for reading if the lock can be acquired from this node's cached credit.
    /// This method never sends a message or waits.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// drop(count.read().await?); // fills the cache
    ///
    /// let guard = count.try_read_cached().expect("the credit is cached");
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_read_cached(&self) -> Option<DataReadGuard<'_, T>> {
        opened(&self.place, self.lock.try_read_cached()?)
    }

    /// Like [`try_read_cached`](Self::try_read_cached), but the result can be upgraded to write
    /// access.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// drop(count.upgradable_read().await?); // fills the cache
    ///
    /// let guard = count.try_upgradable_read_cached().expect("the credit is cached");
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_upgradable_read_cached(&self) -> Option<DataUpgradableGuard<'_, T>> {
        opened(&self.place, self.lock.try_upgradable_read_cached()?)
    }

    /// Like [`try_read_cached`](Self::try_read_cached), but gives write access to the data.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// drop(count.write().await?); // fills the cache
    ///
    /// let mut guard = count.try_write_cached().expect("the credit is cached");
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_write_cached(&self) -> Option<DataWriteGuard<'_, T>> {
        opened(&self.place, self.lock.try_write_cached()?)
    }

    /// Like [`read`](Self::read), but the result owns a handle to the lock instead of borrowing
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
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let guard = count.read_owned().await?;
    /// drop(count); // the guard does not borrow the handle
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn read_owned(&self) -> Opening<OwnedDataReadGuard<T>> {
        Opening::new(self.lock.read_owned(), &self.place)
    }

    /// Like [`upgradable_read`](Self::upgradable_read), but the result owns a handle to the lock
    /// instead of borrowing `self`.
    ///
    /// # Errors
    ///
    /// The request fails with an [`AcquireError`] if it cannot be granted, for example after a
    /// timeout.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let guard = count.upgradable_read_owned().await?;
    /// drop(count); // the guard does not borrow the handle
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn upgradable_read_owned(&self) -> Opening<OwnedDataUpgradableGuard<T>> {
        Opening::new(self.lock.upgradable_read_owned(), &self.place)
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
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let mut guard = count.write_owned().await?;
    /// drop(count); // the guard does not borrow the handle
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn write_owned(&self) -> Opening<OwnedDataWriteGuard<T>> {
        Opening::new(self.lock.write_owned(), &self.place)
    }

    /// Like [`try_read`](Self::try_read), but the result owns a handle to the lock instead of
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
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let blocker = count.write().await?;
    /// assert!(count.try_read_owned().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = count.try_read_owned().await?;
    /// drop(count); // the guard does not borrow the handle
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_read_owned(&self) -> Opening<OwnedDataReadGuard<T>> {
        Opening::new(self.lock.try_read_owned(), &self.place)
    }

    /// Like [`try_upgradable_read`](Self::try_upgradable_read), but the result owns a handle to the
    /// lock instead of borrowing `self`.
    ///
    /// # Errors
    ///
    /// The request fails with [`AcquireError::Busy`] if a holder or an older request blocks it.
    /// Other [`AcquireError`]s are also possible.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// let blocker = count.write().await?;
    /// assert!(count.try_upgradable_read_owned().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = count.try_upgradable_read_owned().await?;
    /// drop(count); // the guard does not borrow the handle
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_upgradable_read_owned(&self) -> Opening<OwnedDataUpgradableGuard<T>> {
        Opening::new(self.lock.try_upgradable_read_owned(), &self.place)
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
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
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
    pub fn try_write_owned(&self) -> Opening<OwnedDataWriteGuard<T>> {
        Opening::new(self.lock.try_write_owned(), &self.place)
    }

    /// Like [`try_read_cached`](Self::try_read_cached), but the result owns a handle to the lock
    /// instead of borrowing `self`.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// drop(count.read().await?); // fills the cache
    ///
    /// let guard = count.try_read_cached_owned().expect("the credit is cached");
    /// drop(count); // the guard does not borrow the handle
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_read_cached_owned(&self) -> Option<OwnedDataReadGuard<T>> {
        opened(&self.place, self.lock.try_read_cached_owned()?)
    }

    /// Like [`try_upgradable_read_cached`](Self::try_upgradable_read_cached), but the result owns a
    /// handle to the lock instead of borrowing `self`.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// drop(count.upgradable_read().await?); // fills the cache
    ///
    /// let guard = count.try_upgradable_read_cached_owned().expect("the credit is cached");
    /// drop(count); // the guard does not borrow the handle
    /// assert_eq!(*guard, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_upgradable_read_cached_owned(&self) -> Option<OwnedDataUpgradableGuard<T>> {
        opened(&self.place, self.lock.try_upgradable_read_cached_owned()?)
    }

    /// Like [`try_write_cached`](Self::try_write_cached), but the result owns a handle to the lock
    /// instead of borrowing `self`.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let count = rm_net::Guarded::new(client.rw_lock("count"), 7);
    /// drop(count.write().await?); // fills the cache
    ///
    /// let mut guard = count.try_write_cached_owned().expect("the credit is cached");
    /// drop(count); // the guard does not borrow the handle
    /// *guard += 1;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_write_cached_owned(&self) -> Option<OwnedDataWriteGuard<T>> {
        opened(&self.place, self.lock.try_write_cached_owned()?)
    }
}
