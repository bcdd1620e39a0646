//! The lock handle and its acquisition methods.
//!
//! | | waits | queries the cluster, but does not wait for holders | uses only the cache |
//! |---|---|---|---|
//! | shared | `read` | `try_read` | `try_read_cached` |
//! | shared, upgradable | `upgradable_read` | `try_upgradable_read` | `try_upgradable_read_cached` |
//! | exclusive | `write` | `try_write` | `try_write_cached` |
//!
//! Each method has an `_owned` variant, whose guard owns a handle to the lock instead of borrowing
//! one.
//!
//! **Fairness.** Read and write requests are served in a single order across the whole cluster.
//!
//! **Cancellation.** A request is its own future, and dropping it withdraws the request. Credit
//! granted in the meantime stays cached on this node. A new request goes to the back of the queue.

use rm_core::id::ResourceKey;
use rm_core::runtime::{AcquireError, Domain, Handle, Held, Resource, ResourceRef, WaitLimit};

use crate::credit::RwLockType;
use crate::guard::{
    Guard, OwnedReadGuard, OwnedUpgradableGuard, OwnedWriteGuard, ReadGuard, UpgradableGuard,
    WriteGuard,
};
use crate::mode::Mode;
use crate::request::{
    OwnedReadRequest, OwnedUpgradableRequest, OwnedWriteRequest, ReadRequest, Request,
    UpgradableRequest, WriteRequest,
};

/// A handle to a named, distributed read-write lock.
///
/// The lock allows any number of readers or one writer across the cluster, and serves requests in
/// order. Handles are cheap to clone, and all handles with the same name refer to the same lock.
///
/// Each mode can be acquired in three ways:
///
/// - [`read`](Self::read), [`upgradable_read`](Self::upgradable_read) and [`write`](Self::write)
///   wait until the lock is available.
/// - The `try_` methods may query the cluster, but do not wait for holders.
/// - The `try_*_cached` methods use only this node's cache, and are synchronous.
///
/// Each method has an `_owned` variant, whose guard does not borrow the handle.
///
/// # Differences from a local lock
///
/// A try can fail while an older try is being decided, even if the older try then fails too.
/// Use a short timeout if a request must fail only because of a lasting conflict.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let lock = client.rw_lock("volumes/42");
///
/// // Any number of readers can hold the lock concurrently.
/// let first = lock.read().await?;
/// let second = lock.read().await?;
/// assert!(lock.try_write().await.is_err());
/// drop((first, second));
///
/// // A writer has exclusive access.
/// let writer = lock.write().timeout(Duration::from_secs(5)).await?;
/// assert!(lock.try_read().await.is_err());
/// drop(writer);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct RwLock {
    // Creating a handle cannot fail, so an error is stored and reported by each request.
    resource: Result<Handle<RwLockType>, Box<AcquireError>>,
}

impl RwLock {
    /// Returns a handle to the lock called `name`. A name consists of 1 to 255 arbitrary bytes.
    ///
    /// If the name is invalid, or the node has reached its resource limit, every request on this
    /// handle fails with the corresponding error. If the limit was the cause, a new handle may
    /// succeed later.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        let key = ResourceKey::new(name.as_ref()).map_err(AcquireError::from);
        let resource = key.and_then(|key| domain.resource(&key));
        Self {
            resource: resource.map_err(Box::new),
        }
    }

    /// Returns a handle whose requests all fail with `why`.
    pub(crate) fn refused(why: AcquireError) -> Self {
        Self {
            resource: Err(Box::new(why)),
        }
    }

    /// Acquires the lock for shared read access.
    ///
    /// Awaiting the request yields a [`ReadGuard`]. You can first set a
    /// [`timeout`](Request::timeout), a [`deadline`](Request::deadline) or a
    /// [`label`](Request::label). The request is cancel safe. Dropping it withdraws it and loses
    /// its place in the queue.
    ///
    /// Do not call this in a task that already holds a read guard for the lock. If a writer queues
    /// between the two reads, the task and the writer deadlock. Use [`Guard::read_recursive`]
    /// instead. Debug builds log a warning when they detect this deadlock.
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
    /// let lock = client.rw_lock("volumes/42");
    /// let guard = lock.read().await?;
    /// assert!(lock.try_read().await.is_ok());
    /// assert!(lock.try_write().await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[inline]
    #[track_caller]
    pub fn read(&self) -> ReadRequest<'_> {
        Request::new(self.borrowed(), WaitLimit::Forever)
    }

    /// Acquires the lock for read access that can later be upgraded to write access.
    ///
    /// The guard coexists with plain readers, but not with another upgradable reader. Its
    /// [`upgrade`](Guard::upgrade) therefore waits only for plain readers to finish. See
    /// [`read`](Self::read) for options and cancellation.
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
    /// let lock = client.rw_lock("volumes/42");
    /// let guard = lock.upgradable_read().await?;
    /// assert!(lock.try_read().await.is_ok());
    ///
    /// let writer = guard.upgrade().or_release().await?;
    /// assert!(lock.try_read().await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[inline]
    #[track_caller]
    pub fn upgradable_read(&self) -> UpgradableRequest<'_> {
        Request::new(self.borrowed(), WaitLimit::Forever)
    }

    /// Acquires the lock for exclusive write access. See [`read`](Self::read) for options and
    /// cancellation.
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
    /// let lock = client.rw_lock("volumes/42");
    /// let guard = lock.write().await?;
    /// assert!(lock.try_read().await.is_err());
    ///
    /// drop(guard);
    /// assert!(lock.try_read().await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[inline]
    #[track_caller]
    pub fn write(&self) -> WriteRequest<'_> {
        Request::new(self.borrowed(), WaitLimit::Forever)
    }

    /// Tries to acquire the lock for reading, without waiting for a holder or an older request.
    ///
    /// The request may query the cluster. That takes about one round trip, or at most two seconds
    /// if a node is unresponsive. The equivalent of tokio's `try_read` is
    /// [`try_read_cached`](Self::try_read_cached). The request is cancel safe.
    ///
    /// A try that is still being decided counts as an older request. A concurrent `try_write` can
    /// therefore make this request fail, even if only readers hold the lock.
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
    /// let lock = client.rw_lock("volumes/42");
    /// let blocker = lock.write().await?;
    /// assert!(lock.try_read().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = lock.try_read().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[inline]
    #[track_caller]
    pub fn try_read(&self) -> ReadRequest<'_> {
        Request::new(self.borrowed(), WaitLimit::Never)
    }

    /// Tries to acquire the lock for an upgradable read, without waiting for a holder or an older
    /// request. See [`try_read`](Self::try_read).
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
    /// let lock = client.rw_lock("volumes/42");
    /// let blocker = lock.write().await?;
    /// assert!(lock.try_upgradable_read().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = lock.try_upgradable_read().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[inline]
    #[track_caller]
    pub fn try_upgradable_read(&self) -> UpgradableRequest<'_> {
        Request::new(self.borrowed(), WaitLimit::Never)
    }

    /// Tries to acquire the lock for writing, without waiting for a holder or an older request.
    ///
    /// Like [`try_read`](Self::try_read), this method may query the cluster. The equivalent of
    /// tokio's `try_write` is [`try_write_cached`](Self::try_write_cached). The request can fail
    /// while an older try is being decided.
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
    /// let lock = client.rw_lock("volumes/42");
    /// let blocker = lock.read().await?;
    /// assert!(lock.try_write().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = lock.try_write().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[inline]
    #[track_caller]
    pub fn try_write(&self) -> WriteRequest<'_> {
        Request::new(self.borrowed(), WaitLimit::Never)
    }

    /// Acquires the lock for reading if it is available from this node's cache. It never sends a
    /// message or waits, so it can return `None` even if the lock is free.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// drop(lock.read().await?); // fills the cache
    ///
    /// let guard = lock.try_read_cached().expect("the credit is cached");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[inline]
    #[must_use]
    pub fn try_read_cached(&self) -> Option<ReadGuard<'_>> {
        try_cached(self.resource.as_deref().ok()?)
    }

    /// Acquires the lock for an upgradable read if it is available from this node's cache. It never
    /// sends a message or waits, so it can return `None` even if the lock is free.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// drop(lock.upgradable_read().await?); // fills the cache
    ///
    /// let guard = lock.try_upgradable_read_cached().expect("the credit is cached");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[inline]
    #[must_use]
    pub fn try_upgradable_read_cached(&self) -> Option<UpgradableGuard<'_>> {
        try_cached(self.resource.as_deref().ok()?)
    }

    /// Acquires the lock for writing if it is available from this node's cache. It never sends a
    /// message or waits, so it can return `None` even if the lock is free.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// drop(lock.write().await?); // fills the cache
    ///
    /// let guard = lock.try_write_cached().expect("the credit is cached");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[inline]
    #[must_use]
    pub fn try_write_cached(&self) -> Option<WriteGuard<'_>> {
        try_cached(self.resource.as_deref().ok()?)
    }

    /// Like [`read`](Self::read), but the guard owns a handle to the lock instead of borrowing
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
    /// let lock = client.rw_lock("volumes/42");
    /// let guard = lock.read_owned().await?;
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn read_owned(&self) -> OwnedReadRequest {
        Request::new(self.owned(), WaitLimit::Forever)
    }

    /// Like [`upgradable_read`](Self::upgradable_read), but the guard owns a handle to the lock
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
    /// let lock = client.rw_lock("volumes/42");
    /// let guard = lock.upgradable_read_owned().await?;
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn upgradable_read_owned(&self) -> OwnedUpgradableRequest {
        Request::new(self.owned(), WaitLimit::Forever)
    }

    /// Like [`write`](Self::write), but the guard owns a handle to the lock instead of borrowing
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
    /// let lock = client.rw_lock("volumes/42");
    /// let guard = lock.write_owned().await?;
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn write_owned(&self) -> OwnedWriteRequest {
        Request::new(self.owned(), WaitLimit::Forever)
    }

    /// Like [`try_read`](Self::try_read), but the guard owns a handle to the lock instead of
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
    /// let lock = client.rw_lock("volumes/42");
    /// let blocker = lock.write().await?;
    /// assert!(lock.try_read_owned().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = lock.try_read_owned().await?;
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_read_owned(&self) -> OwnedReadRequest {
        Request::new(self.owned(), WaitLimit::Never)
    }

    /// Like [`try_upgradable_read`](Self::try_upgradable_read), but the guard owns a handle to the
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
    /// let lock = client.rw_lock("volumes/42");
    /// let blocker = lock.write().await?;
    /// assert!(lock.try_upgradable_read_owned().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = lock.try_upgradable_read_owned().await?;
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_upgradable_read_owned(&self) -> OwnedUpgradableRequest {
        Request::new(self.owned(), WaitLimit::Never)
    }

    /// Like [`try_write`](Self::try_write), but the guard owns a handle to the lock instead of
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
    /// let lock = client.rw_lock("volumes/42");
    /// let blocker = lock.read().await?;
    /// assert!(lock.try_write_owned().await.is_err());
    ///
    /// drop(blocker);
    /// let guard = lock.try_write_owned().await?;
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_write_owned(&self) -> OwnedWriteRequest {
        Request::new(self.owned(), WaitLimit::Never)
    }

    /// Like [`try_read_cached`](Self::try_read_cached), but the guard owns a handle to the lock
    /// instead of borrowing `self`.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// drop(lock.read().await?); // fills the cache
    ///
    /// let guard = lock.try_read_cached_owned().expect("the credit is cached");
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_read_cached_owned(&self) -> Option<OwnedReadGuard> {
        try_cached(self.resource()?.clone())
    }

    /// Like [`try_upgradable_read_cached`](Self::try_upgradable_read_cached), but the guard owns a
    /// handle to the lock instead of borrowing `self`.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// drop(lock.upgradable_read().await?); // fills the cache
    ///
    /// let guard = lock.try_upgradable_read_cached_owned().expect("the credit is cached");
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_upgradable_read_cached_owned(&self) -> Option<OwnedUpgradableGuard> {
        try_cached(self.resource()?.clone())
    }

    /// Like [`try_write_cached`](Self::try_write_cached), but the guard owns a handle to the lock
    /// instead of borrowing `self`.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// drop(lock.write().await?); // fills the cache
    ///
    /// let guard = lock.try_write_cached_owned().expect("the credit is cached");
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_write_cached_owned(&self) -> Option<OwnedWriteGuard> {
        try_cached(self.resource()?.clone())
    }

    /// Returns the lock's name, or `None` if the handle is invalid (see [`new`](Self::new)).
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        self.resource().map(|resource| resource.key().as_bytes())
    }

    /// Returns the underlying resource, for example to inspect its credit accounting. Returns
    /// `None` if the handle is invalid.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<RwLockType>> {
        self.resource.as_ref().ok()
    }

    /// Returns a new handle to the resource, or the error that made this handle invalid.
    pub(crate) fn owned(&self) -> Result<Handle<RwLockType>, Box<AcquireError>> {
        self.resource.clone()
    }

    /// Returns a reference to the resource, or the error that made this handle invalid.
    #[inline]
    fn borrowed(&self) -> Result<&Resource<RwLockType>, Box<AcquireError>> {
        self.resource.as_deref().map_err(Clone::clone)
    }
}

/// Acquires the lock in mode `M` if this node's cache can serve the request.
#[inline]
fn try_cached<M: Mode, R: ResourceRef<RwLockType>>(resource: R) -> Option<Guard<M, R>> {
    let ask = M::ask(resource.capital());
    Held::try_cached(resource, &ask, M::FAST_PATH, None).map(Guard::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handle_is_small() {
        assert!(size_of::<RwLock>() <= 64, "{}", size_of::<RwLock>());
    }
}
