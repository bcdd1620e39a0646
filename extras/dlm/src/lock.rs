//! The handle through which a six-mode lock is acquired.

use rm_core::runtime::{AcquireError, Domain, Handle, Resource, WaitMode};
use rm_types::{Lock, Request};

use crate::credit::DlmType;
use crate::guard::{GuardRef, OwnedGuard};
use crate::mode::Mode;

/// A handle to a named six-mode lock. Handles are cheap to clone, and all handles with the same
/// name refer to the same lock.
///
/// On the locks of a lockspace, a label that has a meaning for `libdlm` is shown in square brackets,
/// such as `[backup (libdlm)]`.
///
/// # Examples
/// ```
/// use rm_net::dlm::Mode;
///
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let lock = client.dlm_lock("vg0/lv_home");
/// let mut guard = lock.lock(Mode::Pr).label("backup").await?;
/// assert!(lock.try_lock(Mode::Pw).await.is_err());
///
/// guard.convert(Mode::Ex).await?;
/// guard.set_value("size=10")?;
/// guard.reduce(Mode::Cr)?;
/// assert!(lock.try_lock(Mode::Pw).await.is_ok());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct DlmLock {
    lock: Lock<DlmType>,
}

impl DlmLock {
    /// Creates a handle to the lock `name`, which must be 1 to 255 bytes long.
    ///
    /// If the name is invalid or the node has reached its resource limit, the first request returns
    /// an error.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        Self {
            lock: Lock::new(domain, name),
        }
    }

    /// Acquires the lock in `mode`, waiting for conflicting holders and older conflicting requests.
    ///
    /// Optionally set a [`timeout`](Request::timeout) or [`label`](Request::label) on the request,
    /// then await it to get a [`GuardRef`]. This method is cancel safe: dropping the future cancels
    /// the request.
    ///
    /// # Errors
    ///
    /// Awaiting the request returns an [`AcquireError`] if the lock cannot be acquired.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::dlm::Mode;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.dlm_lock("catalog");
    /// let guard = lock.lock(Mode::Pr).await?;
    /// assert!(lock.try_lock(Mode::Pw).await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn lock(&self, mode: Mode) -> Request<DlmType, &Resource<DlmType>, GuardRef<'_>> {
        self.lock
            .request(WaitMode::Forever, |capital| Ok(mode.level(capital)))
    }

    /// Acquires the lock if no holder or older request blocks it.
    ///
    /// This may query the cluster, which takes about one round trip, or up to two seconds if a node
    /// is unresponsive. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Awaiting the request returns [`AcquireError::Busy`] if it is blocked, or another
    /// [`AcquireError`] if it fails.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::dlm::Mode;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.dlm_lock("catalog");
    /// let blocker = lock.lock(Mode::Pw).await?;
    /// assert!(lock.try_lock(Mode::Pr).await.is_err());
    ///
    /// drop(blocker);
    /// let guard = lock.try_lock(Mode::Pr).await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_lock(&self, mode: Mode) -> Request<DlmType, &Resource<DlmType>, GuardRef<'_>> {
        self.lock
            .request(WaitMode::Try, |capital| Ok(mode.level(capital)))
    }

    /// Acquires the lock from cached credit, or returns `None` if that requires a message or
    /// waiting.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::dlm::Mode;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.dlm_lock("catalog");
    /// drop(lock.lock(Mode::Pr).await?); // fills the cache
    ///
    /// let guard = lock.try_lock_cached(Mode::Pr).expect("the credit is cached");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_lock_cached(&self, mode: Mode) -> Option<GuardRef<'_>> {
        self.lock.cached(|capital| Ok(mode.level(capital)))
    }

    /// Acquires the lock like [`lock`](Self::lock), but returns a guard that owns a handle instead
    /// of borrowing this one.
    ///
    /// # Errors
    ///
    /// Awaiting the request returns an [`AcquireError`] if the lock cannot be acquired.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::dlm::Mode;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.dlm_lock("catalog");
    /// let guard = lock.lock_owned(Mode::Pr).await?;
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn lock_owned(&self, mode: Mode) -> Request<DlmType, Handle<DlmType>, OwnedGuard> {
        self.lock
            .request_owned(WaitMode::Forever, |capital| Ok(mode.level(capital)))
    }

    /// Acquires the lock like [`try_lock`](Self::try_lock), but returns a guard that owns a handle
    /// instead of borrowing this one.
    ///
    /// # Errors
    ///
    /// Awaiting the request returns [`AcquireError::Busy`] if it is blocked, or another
    /// [`AcquireError`] if it fails.
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::dlm::Mode;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.dlm_lock("catalog");
    /// let blocker = lock.lock(Mode::Pw).await?;
    /// assert!(lock.try_lock_owned(Mode::Pr).await.is_err());
    ///
    /// drop(blocker);
    /// let guard = lock.try_lock_owned(Mode::Pr).await?;
    /// drop(lock); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_lock_owned(&self, mode: Mode) -> Request<DlmType, Handle<DlmType>, OwnedGuard> {
        self.lock
            .request_owned(WaitMode::Try, |capital| Ok(mode.level(capital)))
    }

    /// Returns the underlying resource, or an error if it could not be created.
    pub(crate) fn handle(&self) -> Result<&Handle<DlmType>, AcquireError> {
        self.resource().ok_or(AcquireError::Refused)
    }

    /// Returns the lock's name, or `None` if the name is invalid or the resource could not be
    /// created.
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        self.lock.name()
    }

    /// Returns the underlying resource, for example to inspect its credit accounting.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<DlmType>> {
        self.lock.resource()
    }
}
