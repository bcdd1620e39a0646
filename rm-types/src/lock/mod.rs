//! The handle, guard and conversion that work for every resource type.
//!
//! A custom type needs no further code to use them. The handles of the built-in types wrap a
//! [`Lock`], and add methods in the terms of their type.

mod convert;
mod guard;

use rm_core::driver::Driver;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::modes::ModeOf;
use rm_core::resource::ResourceType;
use rm_core::runtime::{AcquireError, Domain, Handle, Held, Resource, ResourceRef, WaitMode};

pub use self::convert::Convert;
pub use self::guard::{Guard, LockGuard, OwnedLockGuard};
use crate::request::{Outcome, Request};

/// A request whose guard borrows the lock's handle.
pub type LockRequest<'a, T, M = <T as ResourceType>::Level> =
    Request<T, &'a Resource<T>, LockGuard<'a, T>, M>;
/// A request whose guard owns a handle to the lock.
pub type OwnedLockRequest<T, M = <T as ResourceType>::Level> =
    Request<T, Handle<T>, OwnedLockGuard<T>, M>;

/// A handle to a named resource of type `T`. Handles are cheap to clone, and all handles with the
/// same type and name refer to the same resource.
///
/// The `mode` of a request is a variant of the enum from [`lock_type!`](rm_core::lock_type). For
/// other types, it is the amount to acquire. See [`ModeOf`].
///
/// # Examples
///
/// ```
/// rm_net::lock_type! {
///     struct Journal { id: 5_001, name: "journal" }
///     enum Mode {
///         Read: read, conflicts [Append];
///         Append: write, conflicts [Read];
///     }
/// }
///
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::builder().register(Journal).in_process();
/// let orders = client.resource::<Journal>("orders");
/// let first = orders.acquire(Mode::Append).label("order 7").await?;
/// let second = orders.acquire(Mode::Append).await?;
/// assert!(orders.try_acquire(Mode::Read).await.is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Lock<T: ResourceType> {
    // Creating a handle cannot fail, so an error is stored and reported by each request.
    resource: Result<Handle<T>, Box<AcquireError>>,
}

impl<T: ResourceType> Lock<T> {
    /// Returns a handle to the resource called `name`. A name consists of 1 to 255 arbitrary bytes.
    ///
    /// If the name is invalid, the type is not registered, or the node has reached its resource
    /// limit, every request on this handle fails with that error.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        Self::with_key(domain, ResourceKey::new(name.as_ref()).map_err(Into::into))
    }

    pub(crate) fn with_key(domain: &Domain, key: Result<ResourceKey, AcquireError>) -> Self {
        Self {
            resource: key.and_then(|key| domain.resource(&key)).map_err(Box::new),
        }
    }

    /// Acquires the resource in `mode`, waiting for conflicting holders and older requests.
    ///
    /// You can set options such as a [`timeout`](Request::timeout) before you await the request.
    /// The request is cancel safe, and dropping it withdraws it.
    ///
    /// # Errors
    ///
    /// The request fails with an [`AcquireError`] if it cannot be granted.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// rm_net::lock_type! {
    ///     struct Page { id: 5_002, name: "page" }
    ///     enum Mode {
    ///         View: read, conflicts [Edit];
    ///         Edit: write, conflicts [View, Edit];
    ///     }
    /// }
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = rm_net::Client::builder().register(Page).in_process();
    /// let page = client.resource::<Page>("home");
    /// let guard = page.acquire(Mode::View).await?;
    /// assert!(page.try_acquire(Mode::Edit).await.is_err());
    /// # Ok(()) }
    /// ```
    #[inline]
    #[track_caller]
    pub fn acquire<M: ModeOf<T>>(&self, mode: M) -> LockRequest<'_, T, M> {
        self.request(WaitMode::Forever, |_| Ok(mode))
    }

    /// Tries to acquire the resource without waiting for a holder or an older request. The request
    /// may query the cluster.
    ///
    /// # Errors
    ///
    /// The request fails with [`AcquireError::Busy`] if it is blocked. Other [`AcquireError`]s are
    /// also possible.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// rm_net::lock_type! {
    ///     struct Page { id: 5_002, name: "page" }
    ///     enum Mode {
    ///         View: read, conflicts [Edit];
    ///         Edit: write, conflicts [View, Edit];
    ///     }
    /// }
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = rm_net::Client::builder().register(Page).in_process();
    /// let page = client.resource::<Page>("home");
    /// let blocker = page.acquire(Mode::Edit).await?;
    /// assert!(page.try_acquire(Mode::View).await.is_err());
    ///
    /// drop(blocker);
    /// let guard = page.try_acquire(Mode::View).await?;
    /// # Ok(()) }
    /// ```
    #[inline]
    #[track_caller]
    pub fn try_acquire<M: ModeOf<T>>(&self, mode: M) -> LockRequest<'_, T, M> {
        self.request(WaitMode::Try, |_| Ok(mode))
    }

    /// Like [`acquire`](Self::acquire), but the guard does not borrow `self`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// rm_net::lock_type! {
    ///     struct Page { id: 5_002, name: "page" }
    ///     enum Mode {
    ///         View: read, conflicts [Edit];
    ///         Edit: write, conflicts [View, Edit];
    ///     }
    /// }
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = rm_net::Client::builder().register(Page).in_process();
    /// let page = client.resource::<Page>("home");
    /// let guard = page.acquire_owned(Mode::View).await?;
    /// drop(page); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok(()) }
    /// ```
    #[inline]
    #[track_caller]
    pub fn acquire_owned<M: ModeOf<T>>(&self, mode: M) -> OwnedLockRequest<T, M> {
        self.request_owned(WaitMode::Forever, |_| Ok(mode))
    }

    /// Like [`try_acquire`](Self::try_acquire), but the guard does not borrow `self`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// rm_net::lock_type! {
    ///     struct Page { id: 5_002, name: "page" }
    ///     enum Mode {
    ///         View: read, conflicts [Edit];
    ///         Edit: write, conflicts [View, Edit];
    ///     }
    /// }
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = rm_net::Client::builder().register(Page).in_process();
    /// let page = client.resource::<Page>("home");
    /// let blocker = page.acquire(Mode::Edit).await?;
    /// assert!(page.try_acquire_owned(Mode::View).await.is_err());
    ///
    /// drop(blocker);
    /// let guard = page.try_acquire_owned(Mode::View).await?;
    /// drop(page); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok(()) }
    /// ```
    #[inline]
    #[track_caller]
    pub fn try_acquire_owned<M: ModeOf<T>>(&self, mode: M) -> OwnedLockRequest<T, M> {
        self.request_owned(WaitMode::Try, |_| Ok(mode))
    }

    /// Acquires the resource if it is available from this node's cache. This never sends a message
    /// or waits, so it can return `None` even if the resource is free.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// rm_net::lock_type! {
    ///     struct Page { id: 5_002, name: "page" }
    ///     enum Mode {
    ///         View: read, conflicts [Edit];
    ///         Edit: write, conflicts [View, Edit];
    ///     }
    /// }
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = rm_net::Client::builder().register(Page).in_process();
    /// let page = client.resource::<Page>("home");
    /// drop(page.acquire(Mode::View).await?); // fills the cache
    ///
    /// let guard = page.try_acquire_cached(Mode::View).expect("the credit is cached");
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn try_acquire_cached(&self, mode: impl ModeOf<T>) -> Option<LockGuard<'_, T>> {
        self.cached(|_| Ok(mode.into_level()))
    }

    /// Like [`try_acquire_cached`](Self::try_acquire_cached), but the guard does not borrow `self`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// rm_net::lock_type! {
    ///     struct Page { id: 5_002, name: "page" }
    ///     enum Mode {
    ///         View: read, conflicts [Edit];
    ///         Edit: write, conflicts [View, Edit];
    ///     }
    /// }
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = rm_net::Client::builder().register(Page).in_process();
    /// let page = client.resource::<Page>("home");
    /// drop(page.acquire(Mode::View).await?); // fills the cache
    ///
    /// let guard = page.try_acquire_cached_owned(Mode::View).expect("the credit is cached");
    /// drop(page); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn try_acquire_cached_owned(&self, mode: impl ModeOf<T>) -> Option<OwnedLockGuard<T>> {
        take_cached(self.resource()?.clone(), mode.into_level())
    }

    /// Returns the resource's name, or `None` if the handle is invalid (see [`new`](Self::new)).
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        self.resource().map(|resource| resource.key().as_bytes())
    }

    /// Returns the underlying resource, for example to inspect its credit accounting. Returns
    /// `None` if the handle is invalid.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<T>> {
        self.resource.as_ref().ok()
    }
}

/// The methods on which the built-in handles are built. `level` computes the requested amount from
/// the resource's capital, or rejects the request.
#[doc(hidden)]
impl<T: ResourceType> Lock<T> {
    /// Like [`new`](Self::new), for a type whose ID is known only at run time.
    pub fn of_type(domain: &Domain, id: TypeId, key: &ResourceKey) -> Self {
        Self {
            resource: Driver::of(domain).resource_of(id, key).map_err(Box::new),
        }
    }

    #[inline(always)]
    #[track_caller]
    pub fn request<'a, O: Outcome<T, &'a Resource<T>>, M: ModeOf<T>>(
        &'a self,
        wait_mode: WaitMode,
        level: impl FnOnce(&T::Credit) -> Result<M, AcquireError>,
    ) -> Request<T, &'a Resource<T>, O, M> {
        match &self.resource {
            Ok(it) => Request::new(level(it.capital()).map(|level| (&**it, level)), wait_mode),
            Err(error) => Request::new(Err((**error).clone()), wait_mode),
        }
    }

    #[inline]
    #[track_caller]
    pub fn request_owned<O: Outcome<T, Handle<T>>, M: ModeOf<T>>(
        &self,
        wait_mode: WaitMode,
        level: impl FnOnce(&T::Credit) -> Result<M, AcquireError>,
    ) -> Request<T, Handle<T>, O, M> {
        match &self.resource {
            Ok(it) => Request::new(
                level(it.capital()).map(|level| (it.clone(), level)),
                wait_mode,
            ),
            Err(error) => Request::new(Err((**error).clone()), wait_mode),
        }
    }

    pub fn cached<'a, O: Outcome<T, &'a Resource<T>>>(
        &'a self,
        level: impl FnOnce(&T::Credit) -> Result<T::Level, AcquireError>,
    ) -> Option<O> {
        let resource = &**self.resource()?;
        take_cached(resource, level(resource.capital()).ok()?)
    }
}

fn take_cached<T: ResourceType, R: ResourceRef<T>, O: Outcome<T, R>>(
    resource: R,
    level: T::Level,
) -> Option<O> {
    O::admit(&resource).ok()?;
    let path = T::fast_path_for(&level, resource.capital());
    O::granted(Held::try_cached(resource, &level, path, None)?, level).ok()
}
