//! Byte-range read-write locks, for example on the regions of a file.
//!
//! A reader has one share of each byte in its range, and a writer has all shares of those bytes.
//! Ranges that do not overlap are independent, so their requests never wait for each other.
//!
//! **Fairness.** Read and write requests for the same bytes are served in a single order across the
//! whole cluster. An upgrade overtakes the requests that wait for its guard.
//!
//! **Guards.** A guard covers a contiguous range and holds each byte for reading or writing. You
//! can split a guard, merge it with an adjacent one, and downgrade or upgrade a part of it. Acquire
//! ranges that you need together as one guard. If two upgrades would wait for each other, one of
//! them fails immediately with [`AcquireError::WouldDeadlock`]. That check considers *all* bytes of
//! the upgrading guards, but not the bytes that you hold through other guards.
//!
//! **Cancellation.** A request is its own future, and dropping it withdraws the request. Dropping
//! an upgrade leaves the guard unchanged.
//!
//! **Limits.** A node can have at most [`GUARDS_MAX`] guards and waiting requests per lock. At most
//! [`WAITING_MAX`] requests for different ranges can wait. [`CACHED_PIECES_MAX`] limits the unused
//! ranges that a node keeps.
//!
//! **Cost.** Acquiring or releasing a range takes time logarithmic in the number of held ranges.
//! While requests wait, a decision also takes time linear in the number of different waiting ranges
//! and of the held ranges that they overlap. A burst of requests or releases shares one decision.

mod credit;
mod guard;
mod pieces;
mod runs;

use core::ops::RangeBounds;

use rm_core::runtime::{AcquireError, Domain, Handle, Resource, WaitMode};

pub use self::credit::{
    ByteRangeType, CACHED_PIECES_MAX, GUARDS_MAX, PIECES_MAX, RangeCredit, SHARES, WAITING_MAX,
};
pub use self::guard::{BadRange, Guard, GuardRef, Mode, OwnedGuard};
use crate::lock::Lock;
use crate::request::Request;

/// A handle to a named byte-range lock. Handles are cheap to clone, and all handles with the same
/// name refer to the same lock.
///
/// # Examples
/// ```
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let file = client.byte_range("volumes/42");
/// let mut header = file.write(0..512).await?;
/// let rest = file.read(512..).await?;
/// assert!(file.try_write(0..1).await.is_err(), "the header is held");
///
/// // The first half is done: others may read it.
/// header.downgrade(0..256)?;
/// assert!(file.try_read(0..256).await.is_ok());
/// let second = header.split_at(256)?;
/// drop(header);
/// assert_eq!(second.range(), 256..=511);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct ByteRange {
    lock: Lock<ByteRangeType>,
}

type RangeRequest<'a> = Request<ByteRangeType, &'a Resource<ByteRangeType>, GuardRef<'a>>;
type OwnedRangeRequest = Request<ByteRangeType, Handle<ByteRangeType>, OwnedGuard>;

impl ByteRange {
    /// Returns a handle to the byte-range lock called `name`. A name consists of 1 to 255 arbitrary
    /// bytes.
    ///
    /// If the name is invalid, or the node has reached its resource limit, every request on this
    /// handle fails with that error.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        Self {
            lock: Lock::new(domain, name),
        }
    }

    /// Acquires a range of bytes for reading, such as `0..4096`, `512..` or `..`.
    ///
    /// Awaiting the request yields a [`GuardRef`]. You can first set a
    /// [`timeout`](Request::timeout) or a [`label`](Request::label). The request is cancel safe,
    /// and dropping it withdraws it.
    ///
    /// # Errors
    ///
    /// The request fails with an [`AcquireError`] if the range cannot be acquired. An empty range
    /// yields [`AcquireError::BadRequest`].
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let file = client.byte_range("volumes/42");
    /// let guard = file.read(0..512).await?;
    /// assert!(file.try_write(500..600).await.is_err());
    /// assert!(file.try_write(512..).await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn read(&self, range: impl RangeBounds<u64>) -> RangeRequest<'_> {
        self.lock
            .request(WaitMode::Forever, credit_for(&range, Mode::Read))
    }

    /// Acquires a range of bytes for writing. See [`read`](Self::read) for options and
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
    /// let file = client.byte_range("volumes/42");
    /// let guard = file.write(0..512).await?;
    /// assert!(file.try_write(500..600).await.is_err());
    /// assert!(file.try_write(512..).await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn write(&self, range: impl RangeBounds<u64>) -> RangeRequest<'_> {
        self.lock
            .request(WaitMode::Forever, credit_for(&range, Mode::Write))
    }

    /// Tries to acquire the lock for reading, without waiting for a holder or an older request.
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
    /// let file = client.byte_range("volumes/42");
    /// let blocker = file.write(500..600).await?;
    /// assert!(file.try_read(0..512).await.is_err());
    ///
    /// drop(blocker);
    /// let guard = file.try_read(0..512).await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_read(&self, range: impl RangeBounds<u64>) -> RangeRequest<'_> {
        self.lock
            .request(WaitMode::Try, credit_for(&range, Mode::Read))
    }

    /// Tries to acquire a range for writing, without waiting for a holder or an older request. See
    /// [`try_read`](Self::try_read).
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
    /// let file = client.byte_range("volumes/42");
    /// let blocker = file.write(500..600).await?;
    /// assert!(file.try_write(0..512).await.is_err());
    ///
    /// drop(blocker);
    /// let guard = file.try_write(0..512).await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_write(&self, range: impl RangeBounds<u64>) -> RangeRequest<'_> {
        self.lock
            .request(WaitMode::Try, credit_for(&range, Mode::Write))
    }

    /// Acquires a range for reading if it is available from this node's cache. It never sends a
    /// message or waits.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let file = client.byte_range("volumes/42");
    /// drop(file.read(0..512).await?); // fills the cache
    ///
    /// let guard = file.try_read_cached(0..512).expect("the credit is cached");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_read_cached(&self, range: impl RangeBounds<u64>) -> Option<GuardRef<'_>> {
        self.lock.cached(credit_for(&range, Mode::Read))
    }

    /// Acquires a range for writing if it is available from this node's cache. It never sends a
    /// message or waits.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let file = client.byte_range("volumes/42");
    /// drop(file.write(0..512).await?); // fills the cache
    ///
    /// let guard = file.try_write_cached(0..512).expect("the credit is cached");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn try_write_cached(&self, range: impl RangeBounds<u64>) -> Option<GuardRef<'_>> {
        self.lock.cached(credit_for(&range, Mode::Write))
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
    /// let file = client.byte_range("volumes/42");
    /// let guard = file.read_owned(0..512).await?;
    /// drop(file); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn read_owned(&self, range: impl RangeBounds<u64>) -> OwnedRangeRequest {
        self.lock
            .request_owned(WaitMode::Forever, credit_for(&range, Mode::Read))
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
    /// let file = client.byte_range("volumes/42");
    /// let guard = file.write_owned(0..512).await?;
    /// drop(file); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn write_owned(&self, range: impl RangeBounds<u64>) -> OwnedRangeRequest {
        self.lock
            .request_owned(WaitMode::Forever, credit_for(&range, Mode::Write))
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
    /// let file = client.byte_range("volumes/42");
    /// let blocker = file.write(500..600).await?;
    /// assert!(file.try_read_owned(0..512).await.is_err());
    ///
    /// drop(blocker);
    /// let guard = file.try_read_owned(0..512).await?;
    /// drop(file); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_read_owned(&self, range: impl RangeBounds<u64>) -> OwnedRangeRequest {
        self.lock
            .request_owned(WaitMode::Try, credit_for(&range, Mode::Read))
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
    /// let file = client.byte_range("volumes/42");
    /// let blocker = file.write(500..600).await?;
    /// assert!(file.try_write_owned(0..512).await.is_err());
    ///
    /// drop(blocker);
    /// let guard = file.try_write_owned(0..512).await?;
    /// drop(file); // the guard does not borrow the handle
    /// assert!(guard.is_valid());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[track_caller]
    pub fn try_write_owned(&self, range: impl RangeBounds<u64>) -> OwnedRangeRequest {
        self.lock
            .request_owned(WaitMode::Try, credit_for(&range, Mode::Write))
    }

    /// Returns the lock's name, or `None` if the handle is invalid (see [`new`](Self::new)).
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        self.lock.name()
    }

    /// Returns the underlying resource, for example to inspect its credit accounting. Returns
    /// `None` if the handle is invalid.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<ByteRangeType>> {
        self.lock.resource()
    }
}

/// Returns a function that computes the credit for a request from the lock's capital.
fn credit_for(
    range: &impl RangeBounds<u64>,
    mode: Mode,
) -> impl FnOnce(&RangeCredit) -> Result<RangeCredit, AcquireError> {
    move |capital| {
        let span = runs::span(range).ok_or(AcquireError::BadRequest {
            why: "the range is empty: its end must be after its start",
        })?;
        Ok(RangeCredit::of(span, mode.shares(capital)))
    }
}
