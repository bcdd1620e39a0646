//! Identifiers that are unique across the whole cluster and are never reused.
//!
//! A node borrows a batch of identifiers and hands them out locally, so a new identifier costs
//! nanoseconds and only occasionally a message. **Identifiers are unique but not ordered,** because
//! each node has a different batch. If order matters, use a [`Sequence`](crate::Sequence).
//!
//! **Uniqueness** does not depend on leases. The root node issues different identifiers in each
//! epoch, and identifiers lent to a lost node are never lent again. A crash or restart can leave
//! gaps, but never duplicates. A disconnected node keeps handing out its cached identifiers.
//! Uniqueness does depend on the epoch number, which the root stores in its data directory. On a
//! node without a data directory ([`Node::in_process`]), identifiers are unique only within the
//! process.
//!
//! **Fairness.** As with every type, requests are served in a single order across the whole
//! cluster.
//!
//! **Cancellation.** A request is its own future, and dropping it withdraws the request. Any
//! identifiers that were already granted to the request are skipped, which leaves a gap.
//!
//! [`Node::in_process`]: https://docs.rs/rm-net

mod credit;

#[doc(inline)]
pub use rm_core::credit::count::Count;
use rm_core::error::LostReason;
use rm_core::runtime::{AcquireError, Domain, Handle, Held, Resource, ResourceRef, WaitMode};

pub use self::credit::{IdRangeType, Ids, RANGES_MAX};
use crate::lock::Lock;
use crate::request::{Outcome, Request, sealed};

/// Maximum number of identifiers per request (16,777,216).
pub const TAKE_MAX: u64 = 1 << 24;

/// A handle to a named source of unique identifiers. Handles are cheap to clone, and all handles
/// with the same name draw from the same range.
///
/// # Examples
/// ```
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let orders = client.id_range("orders");
/// let first = orders.next().await?;
/// let more = orders.take(3).await?;
/// assert_eq!(more.len(), 3);
/// assert!(more.iter().all(|id| id != first));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct IdRange {
    lock: Lock<IdRangeType>,
}

impl IdRange {
    /// Returns a handle to the identifier range called `name`. A name consists of 1 to 255
    /// arbitrary bytes.
    ///
    /// If the name is invalid, or the node has reached its resource limit, every request on this
    /// handle fails with that error.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        Self {
            lock: Lock::new(domain, name),
        }
    }

    /// Takes `count` unused identifiers, which are never handed out again. `count` must be between
    /// 1 and [`TAKE_MAX`].
    ///
    /// Awaiting the request yields [`Ids`]. You can first set a [`timeout`](Request::timeout) or a
    /// [`label`](Request::label). The request is cancel safe, and dropping it withdraws it.
    ///
    /// # Errors
    ///
    /// The request fails with an [`AcquireError`] if it cannot be granted, for example after a
    /// timeout.
    #[track_caller]
    pub fn take(&self, count: u64) -> Request<IdRangeType, &Resource<IdRangeType>, Ids> {
        self.lock.request(WaitMode::Forever, |_| checked(count))
    }

    /// Takes one identifier. See [`take`](Self::take).
    ///
    /// # Errors
    ///
    /// Returns an [`AcquireError`] if no identifier can be acquired.
    #[track_caller]
    pub fn next(&self) -> Request<IdRangeType, &Resource<IdRangeType>, u64> {
        self.lock.request(WaitMode::Forever, |_| Ok(Count(1)))
    }

    /// Takes `count` identifiers if this node has enough of them cached. It never sends a message
    /// or waits.
    #[must_use]
    pub fn try_take_cached(&self, count: u64) -> Option<Ids> {
        self.lock.cached(|_| checked(count))
    }

    /// Returns the number of unused identifiers cached on this node.
    #[must_use]
    pub fn in_stock(&self) -> u64 {
        self.resource().map_or(0, |resource| {
            resource.with_owner(|owner| owner.cached().len())
        })
    }

    /// Returns the range's name, or `None` if the handle is invalid (see [`new`](Self::new)).
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        self.lock.name()
    }

    /// Returns the underlying resource, for example to inspect its credit accounting. Returns
    /// `None` if the handle is invalid.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<IdRangeType>> {
        self.lock.resource()
    }
}

fn checked(count: u64) -> Result<Count, AcquireError> {
    if !(1..=TAKE_MAX).contains(&count) {
        return Err(AcquireError::BadRequest {
            why: "the number of identifiers must be between 1 and 16,777,216",
        });
    }
    Ok(Count(count))
}

impl<R: ResourceRef<IdRangeType>> Outcome<IdRangeType, R> for u64 {
    fn granted(held: Held<IdRangeType, R>, count: Count) -> Result<Self, AcquireError> {
        let ids = Ids::granted(held, count)?;
        Ok(ids.iter().next().expect("one identifier was requested"))
    }
}

impl sealed::Sealed for Ids {}

impl<R: ResourceRef<IdRangeType>> Outcome<IdRangeType, R> for Ids {
    /// Returns the granted identifiers and drops the hold, which marks them as consumed.
    fn granted(held: Held<IdRangeType, R>, _: Count) -> Result<Self, AcquireError> {
        let ids = held.credit();
        if ids.is_empty() {
            return Err(AcquireError::SessionLost(LostReason::SessionEnded));
        }
        Ok(ids)
    }
}
