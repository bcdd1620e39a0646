//! The handle of a lock, by which it is asked for.

use rm_core::id::ResourceKey;
use rm_core::runtime::{AcquireError, Domain, Handle, Held, Patience, Resource};
use rm_types::Request;

use crate::credit::{DlmType, Level};
use crate::guard::{Guard, GuardRef, OwnedGuard};
use crate::mode::Mode;

/// A handle to a lock of six modes, by its name. Cheap to clone; all handles of one name are the same lock.
///
/// # Examples
/// ```
/// # use rm_dlm::doc::{block_on, domain};
/// use rm_dlm::{DlmLock, Mode};
///
/// # block_on(async {
/// # let domain = domain();
/// let lock = DlmLock::new(&domain, "vg0/lv_home");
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
    // A name that is none shows at the first request: a handle itself cannot fail.
    resource: Result<Handle<DlmType>, AcquireError>,
}

impl DlmLock {
    /// The lock called `name`, which has 1 to 255 bytes.
    ///
    /// A bad name shows at the first request, and so does a node that has as many resources as it may.
    ///
    /// # Panics
    /// If the domain has no locks of this type registered.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        let key = ResourceKey::new(name.as_ref()).map_err(AcquireError::from);
        Self {
            resource: key.and_then(|key| domain.resource(&key)),
        }
    }

    /// Asks for the lock in a mode, and waits for older requests and for holders that conflict with it.
    ///
    /// Await it for a [`GuardRef`], after setting [`timeout`](Request::timeout) or [`label`](Request::label) if
    /// wanted. Cancel safe: dropping the future withdraws the request.
    ///
    /// # Errors
    /// [`AcquireError`], from the awaited request.
    pub fn lock(&self, mode: Mode) -> Request<DlmType, &Resource<DlmType>, GuardRef<'_>> {
        Request::new(self.ask(mode), Patience::Forever)
    }

    /// Asks for the lock if it can be had without waiting for a holder or an older request.
    ///
    /// It may ask the cluster: for that it waits about one round trip, and at most two seconds for nodes that do
    /// not answer. Cancel safe.
    ///
    /// # Errors
    /// [`AcquireError::Busy`] where somebody is in the way, and others, from the awaited request.
    pub fn try_lock(&self, mode: Mode) -> Request<DlmType, &Resource<DlmType>, GuardRef<'_>> {
        Request::new(self.ask(mode), Patience::Try)
    }

    /// Takes the lock if that needs no message and no wait.
    #[must_use]
    pub fn try_lock_cached(&self, mode: Mode) -> Option<GuardRef<'_>> {
        let (resource, ask) = self.ask(mode).ok()?;
        let held = Held::try_cached(resource, &ask, None, None)?;
        Some(Guard::new(held, mode))
    }

    /// Asks for the lock; the guard keeps the lock's handle instead of borrowing it. As [`lock`](Self::lock).
    ///
    /// # Errors
    /// [`AcquireError`], from the awaited request.
    pub fn lock_owned(&self, mode: Mode) -> Request<DlmType, Handle<DlmType>, OwnedGuard> {
        Request::new(self.ask_owned(mode), Patience::Forever)
    }

    /// Asks for the lock if it can be had without waiting; the guard keeps the lock's handle. As
    /// [`try_lock`](Self::try_lock).
    ///
    /// # Errors
    /// [`AcquireError::Busy`] where somebody is in the way, and others, from the awaited request.
    pub fn try_lock_owned(&self, mode: Mode) -> Request<DlmType, Handle<DlmType>, OwnedGuard> {
        Request::new(self.ask_owned(mode), Patience::Try)
    }

    /// The lock's name, if it is one.
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        let resource = self.resource.as_ref().ok();
        resource.map(|resource| resource.key().as_bytes())
    }

    /// The resource behind it, for those who look at books.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<DlmType>> {
        self.resource.as_ref().ok()
    }

    fn ask(&self, mode: Mode) -> Result<(&Resource<DlmType>, Level), AcquireError> {
        let resource = self.resource.as_deref().map_err(Clone::clone)?;
        Ok((resource, mode.level(resource.capital())))
    }

    fn ask_owned(&self, mode: Mode) -> Result<(Handle<DlmType>, Level), AcquireError> {
        let (_, ask) = self.ask(mode)?;
        Ok((self.resource.clone()?, ask))
    }
}
