//! A cluster-wide counting semaphore. Units are either held through a permit, or consumed until
//! they are refilled.
//!
//! **Fairness.** Requests are served in a single order across the whole cluster, regardless of
//! their size. A small request does not overtake an older large one.
//!
//! **Permits** are guards. Dropping one releases its units synchronously.
//!
//! **Quotas.** [`consume`](Semaphore::consume) acquires units without a guard. This *node* then
//! holds them until any of its tasks calls [`refill`](Semaphore::refill). The node keeps one total
//! for all its tasks. Use this for resources that are in use, such as slots, bytes in flight or
//! licenses. It is **not durable accounting**. Nothing is persisted, and if the node stops or its
//! lease expires, its units become available again as if they had never been consumed.
//!
//! **Cancellation.** A request is its own future, and dropping it withdraws the request. A dropped
//! `consume` consumes nothing.

mod credit;
mod permit;

use rm_core::runtime::{AcquireError, Domain, Handle, Held, Resource, WaitMode};
use thiserror::Error;

pub use self::credit::{SemaphoreType, Units};
pub use self::permit::{OwnedPermit, Permit, PermitRef};
use crate::lock::Lock;
use crate::request::{Outcome, Request, sealed};

/// The error returned when you try to release or split off more units than are held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("cannot release {asked} units: only {there} are held, so none were released")]
#[non_exhaustive]
pub struct TooFewUnits {
    /// The number of units that were specified.
    pub asked: u64,
    /// The number of units that are held.
    pub there: u64,
}

/// A handle to a cluster-wide counting semaphore. Handles are cheap to clone, and all handles with
/// the same name and number of units refer to the same semaphore.
///
/// # Examples
/// ```
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let slots = client.semaphore("render/slots", 4);
/// let mut two = slots.acquire(2).label("frame 7").await?;
/// let one = two.split(1)?;
/// assert!(slots.try_acquire(3).await.is_err());
/// drop(one);
/// assert!(slots.try_acquire(3).await.is_ok());
///
/// slots.consume(3).await?;
/// assert_eq!(slots.consumed(), 3);
/// slots.refill(2)?;
/// assert!(slots.refill(2).is_err(), "one is left");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Semaphore {
    lock: Lock<SemaphoreType>,
}

type UnitsRequest<'a, O> = Request<SemaphoreType, &'a Resource<SemaphoreType>, O>;
type OwnedUnitsRequest = Request<SemaphoreType, Handle<SemaphoreType>, OwnedPermit>;

impl Semaphore {
    /// Returns a handle to the semaphore called `name` that has `units` units.
    ///
    /// The underlying resource is called `name#units`. A request with a different number of units
    /// waits until the semaphore is idle (see [`SemaphoreType`]). The combined name must be at most
    /// 255 bytes long, and `name` must not be empty.
    ///
    /// If the name is invalid, `units` is zero, or the node has reached its resource limit, every
    /// request on this handle fails with that error.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>, units: u64) -> Self {
        let key = if units == 0 {
            Err(AcquireError::BadRequest {
                why: "a semaphore must have at least one unit",
            })
        } else {
            credit::key(name.as_ref(), units).map_err(AcquireError::from)
        };
        Self {
            lock: Lock::with_key(domain, key),
        }
    }

    /// Acquires `units` units. A request for zero units succeeds immediately, even if other
    /// requests are waiting.
    ///
    /// Awaiting the request yields a [`PermitRef`]. You can first set a
    /// [`timeout`](Request::timeout) or a [`label`](Request::label). The request is cancel safe,
    /// and dropping it withdraws it.
    ///
    /// # Errors
    ///
    /// The request fails with an [`AcquireError`] if it cannot be granted. Requesting more units
    /// than the semaphore has yields [`AcquireError::Refused`].
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let slots = client.semaphore("render/slots", 4);
    /// let permit = slots.acquire(3).await?;
    /// assert!(slots.try_acquire(2).await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn acquire(&self, units: u64) -> UnitsRequest<'_, PermitRef<'_>> {
        self.lock.request(WaitMode::Forever, |_| Ok(Units(units)))
    }

    /// Tries to acquire `units` units without waiting for a holder or an older request.
    ///
    /// The request may query the cluster. That takes about one round trip, or at most two seconds
    /// if a node is unresponsive. The request is cancel safe.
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
    /// let slots = client.semaphore("render/slots", 4);
    /// let blocker = slots.acquire(2).await?;
    /// assert!(slots.try_acquire(3).await.is_err());
    ///
    /// drop(blocker);
    /// let permit = slots.try_acquire(3).await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_acquire(&self, units: u64) -> UnitsRequest<'_, PermitRef<'_>> {
        self.lock.request(WaitMode::Try, |_| Ok(Units(units)))
    }

    /// Acquires `units` units if they are available from this node's cache. It never sends a
    /// message or waits.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let slots = client.semaphore("render/slots", 4);
    /// drop(slots.acquire(3).await?); // fills the cache
    ///
    /// let permit = slots.try_acquire_cached(3).expect("the credit is cached");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_acquire_cached(&self, units: u64) -> Option<PermitRef<'_>> {
        self.lock.cached(|_| Ok(Units(units)))
    }

    /// Like [`acquire`](Self::acquire), but the permit owns a handle to the semaphore instead of
    /// borrowing `self`.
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
    /// let slots = client.semaphore("render/slots", 4);
    /// let permit = slots.acquire_owned(3).await?;
    /// drop(slots); // the permit does not borrow the handle
    /// assert!(permit.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn acquire_owned(&self, units: u64) -> OwnedUnitsRequest {
        self.lock
            .request_owned(WaitMode::Forever, |_| Ok(Units(units)))
    }

    /// Like [`try_acquire`](Self::try_acquire), but the permit owns a handle to the semaphore
    /// instead of borrowing `self`.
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
    /// let slots = client.semaphore("render/slots", 4);
    /// let blocker = slots.acquire(2).await?;
    /// assert!(slots.try_acquire_owned(3).await.is_err());
    ///
    /// drop(blocker);
    /// let permit = slots.try_acquire_owned(3).await?;
    /// drop(slots); // the permit does not borrow the handle
    /// assert!(permit.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_acquire_owned(&self, units: u64) -> OwnedUnitsRequest {
        self.lock.request_owned(WaitMode::Try, |_| Ok(Units(units)))
    }

    /// Acquires `units` units without a permit. This node holds them until you call
    /// [`refill`](Self::refill) or the node is lost.
    ///
    /// The request is cancel safe. If it is dropped, no units are consumed.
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
    /// let slots = client.semaphore("render/slots", 4);
    /// slots.consume(3).await?;
    /// assert_eq!(slots.consumed(), 3);
    /// slots.refill(3)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn consume(&self, units: u64) -> UnitsRequest<'_, Consumed> {
        self.lock.request(WaitMode::Forever, |_| Ok(Units(units)))
    }

    /// Like [`consume`](Self::consume), but fails instead of waiting. See
    /// [`try_acquire`](Self::try_acquire).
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
    /// let slots = client.semaphore("render/slots", 4);
    /// slots.try_consume(3).await?;
    /// assert!(slots.try_consume(2).await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_consume(&self, units: u64) -> UnitsRequest<'_, Consumed> {
        self.lock.request(WaitMode::Try, |_| Ok(Units(units)))
    }

    /// Releases units that any task on this node has consumed or [forgotten](Permit::forget).
    ///
    /// # Errors
    ///
    /// Returns [`TooFewUnits`], and releases nothing, if this node has consumed fewer than `units`
    /// units. This happens if you refill twice, or if the node was disconnected and its units were
    /// reclaimed.
    pub fn refill(&self, units: u64) -> Result<(), TooFewUnits> {
        let too_few = |there| TooFewUnits {
            asked: units,
            there,
        };
        match self.resource() {
            Some(resource) => resource
                .give_back(&Units(units))
                .map_err(|kept| too_few(kept.0)),
            None => Err(too_few(0)),
        }
    }

    /// Returns the number of unused units cached on this node. They can be acquired without sending
    /// a message, and without waiting unless other requests are queued. More units may be free on
    /// other nodes. If this is the only node, the result is the total number of free units.
    ///
    /// The number can change at any moment, so use it only for diagnostics and metrics.
    #[must_use]
    pub fn available(&self) -> u64 {
        let free = |resource: &Handle<SemaphoreType>| resource.with_owner(|owner| owner.cached().0);
        self.resource().map_or(0, free)
    }

    /// Closes the semaphore on this node. Waiting and future requests fail with
    /// [`AcquireError::ShuttingDown`], but existing permits stay valid. If called on the server,
    /// this closes the semaphore for the whole cluster.
    ///
    /// The semaphore reopens soon after this node's last handle and permit for it are dropped. On
    /// an idle client, this can take 16 seconds.
    pub fn close(&self) {
        if let Some(resource) = self.resource() {
            resource.close();
        }
    }

    /// Returns `true` if this node has [closed](Self::close) the semaphore.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.resource().is_some_and(|resource| resource.is_closed())
    }

    /// Returns the number of units that this node has consumed and not yet refilled.
    #[must_use]
    pub fn consumed(&self) -> u64 {
        self.resource().map_or(0, |resource| resource.kept().0)
    }

    /// Returns the semaphore's total number of units, or 0 if the handle is invalid.
    #[must_use]
    pub fn units(&self) -> u64 {
        self.resource().map_or(0, |resource| resource.capital().0)
    }

    /// Returns the underlying resource's name, `name#units`, or `None` if the handle is invalid.
    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        self.lock.name()
    }

    /// Returns the underlying resource, for example to inspect its credit accounting. Returns
    /// `None` if the handle is invalid.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<SemaphoreType>> {
        self.lock.resource()
    }
}

/// The result of [`Semaphore::consume`]. It is not a guard, so dropping it does not release the
/// units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consumed {
    /// The number of units consumed.
    pub units: u64,
}

impl sealed::Sealed for Consumed {}

impl Outcome<SemaphoreType, &Resource<SemaphoreType>> for Consumed {
    fn granted(
        held: Held<SemaphoreType, &Resource<SemaphoreType>>,
        ask: Units,
    ) -> Result<Self, AcquireError> {
        if ask.0 > 0 {
            held.keep().map_err(AcquireError::SessionLost)?;
        }
        Ok(Self { units: ask.0 })
    }
}
