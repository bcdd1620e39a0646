//! Lock guards. A guard represents a held lock until the guard is dropped or the lock is lost.

use core::fmt;
use core::marker::PhantomData;
use std::sync::Arc;

use rm_core::error::LostReason;
use rm_core::monitor;
use rm_core::runtime::{Handle, Held, Lost, Resource, ResourceRef};
use rm_core::value::{Value, WriteError};

use crate::credit::RwLockType;
use crate::mode::{Mode, Read, SharedMode, Upgradable, Write};
use crate::nesting::Reader;

/// An RAII guard for a lock held in mode `M`.
///
/// `R` determines whether the guard borrows the lock's handle or owns one. You will usually name
/// this type through an alias such as [`ReadGuard`] or [`OwnedWriteGuard`].
///
/// A guard can be *lost*, for example when the node's lease expires. Check
/// [`is_valid`](Self::is_valid) or wait for [`lost`](Self::lost), and pass [`fence`](Self::fence)
/// to the storage that you write to.
///
/// # Examples
///
/// ```
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let lock = client.rw_lock("volumes/42");
/// let guard = lock.write().await?;
/// assert!(guard.is_valid());
/// println!("fencing token: {}", guard.fence());
///
/// drop(guard); // releases the lock
/// assert!(lock.try_read().await.is_ok());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
///
/// # Releasing the lock
///
/// Dropping the guard releases the lock. This is synchronous, cannot fail and needs no runtime. The
/// credit stays cached on this node.
#[must_use = "dropping the guard releases the lock"]
pub struct Guard<M: Mode, R: ResourceRef<RwLockType>> {
    /// This guard's entry in the table that detects nested read locks. It is declared first, so
    /// that it is dropped before the lock is released.
    reader: Reader,
    pub(crate) held: Held<RwLockType, R>,
    mode: PhantomData<M>,
}

/// A future that completes when a guard is lost.
pub(crate) type Loss<'a, R> = Lost<'a, RwLockType, R>;

/// Lists the methods of a guard, because the page of an alias does not always show them.
macro_rules! methods {
    ($more:literal) => {
        concat!(
            "\n\nThe main methods are [`fence`](Guard::fence), [`is_valid`](Guard::is_valid), ",
            "[`valid_for`](Guard::valid_for), [`lost`](Guard::lost), [`wanted`](Guard::wanted), ",
            "[`release`](Guard::release), [`value`](Guard::value), ",
            $more,
            ". [`Guard`] lists them all.",
        )
    };
    (read) => {
        methods!("and [`read_recursive`](Guard::read_recursive)")
    };
    (upgradable) => {
        methods!("[`upgrade`](Guard::upgrade) and [`downgrade`](Guard::downgrade)")
    };
    (write) => {
        methods!("[`set_value`](Guard::set_value) and [`downgrade`](Guard::downgrade)")
    };
}

/// A read guard that borrows the lock's handle.
#[doc = methods!(read)]
pub type ReadGuard<'a> = Guard<Read, &'a Resource<RwLockType>>;
/// An upgradable read guard that borrows the lock's handle.
#[doc = methods!(upgradable)]
pub type UpgradableGuard<'a> = Guard<Upgradable, &'a Resource<RwLockType>>;
/// A write guard that borrows the lock's handle.
#[doc = methods!(write)]
pub type WriteGuard<'a> = Guard<Write, &'a Resource<RwLockType>>;
/// A read guard that owns a handle to the lock.
#[doc = methods!(read)]
pub type OwnedReadGuard = Guard<Read, Handle<RwLockType>>;
/// An upgradable read guard that owns a handle to the lock.
#[doc = methods!(upgradable)]
pub type OwnedUpgradableGuard = Guard<Upgradable, Handle<RwLockType>>;
/// A write guard that owns a handle to the lock.
#[doc = methods!(write)]
pub type OwnedWriteGuard = Guard<Write, Handle<RwLockType>>;

impl<M: Mode, R: ResourceRef<RwLockType>> Guard<M, R> {
    #[inline]
    pub(crate) fn new(held: Held<RwLockType, R>) -> Self {
        Self::of_reader(held, Reader::NONE)
    }

    /// Creates a guard that owns `reader`, its entry in the table that detects nested read locks.
    #[inline]
    pub(crate) const fn of_reader(held: Held<RwLockType, R>, reader: Reader) -> Self {
        Self {
            reader,
            held,
            mode: PhantomData,
        }
    }

    pub(crate) fn into_held(self) -> Held<RwLockType, R> {
        self.held
    }

    /// Releases the guard and reports whether it was still valid, like a synchronous `release`.
    pub(crate) fn release_now(self) -> Result<(), LostReason> {
        self.why_lost().map_or(Ok(()), Err)
    }

    /// Returns a future that completes when the guard is lost.
    pub(crate) const fn loss(&self) -> Loss<'_, R> {
        self.held.lost()
    }

    pub(crate) fn resource(&self) -> &Resource<RwLockType> {
        self.held.resource()
    }

    /// Returns the fencing token of this hold.
    ///
    /// The token is never zero, and is higher than the token of every conflicting hold that ended
    /// before this one began. A writer's token is odd, and a reader's is even. An upgradable guard
    /// only reads, but its token is also odd, because only one such guard exists at a time.
    /// Upgrading it yields a higher token.
    ///
    /// Pass the token to the store with every write, and with every read that feeds a write or a
    /// cache. The store then rejects the writes of earlier holders. See
    /// [`fencing`](crate::fencing) for the full rule and for ready-made implementations.
    #[must_use]
    pub const fn fence(&self) -> u64 {
        self.held.fence()
    }

    rm_core::guard_methods!(release);

    /// Returns the value that the last writer stored in the lock, or `None` if no value was
    /// written. The value arrives with the grant, so this sends no message and never waits.
    ///
    /// The value is flagged as possibly stale if a writer was lost or panicked, or if the server
    /// restarted.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// let writer = lock.write().await.unwrap();
    /// writer.set_value(b"size=10").unwrap();
    /// drop(writer);
    /// let reader = lock.read().await.unwrap();
    /// match reader.value().unwrap() {
    ///     Some(value) if !value.may_be_stale() => assert_eq!(&*value.bytes, b"size=10"),
    ///     Some(_) | None => println!("read the size from the volume instead"),
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the reason if the guard has been lost, because another writer may have changed the
    /// value since.
    #[track_caller]
    pub fn value(&self) -> Result<Option<Arc<Value>>, LostReason> {
        monitor::on_call(Some(self.resource().key()));
        self.held.value()
    }
}

impl<M: SharedMode, R: ResourceRef<RwLockType> + Clone> Guard<M, R> {
    /// Returns another read guard that shares this guard's hold. This needs no additional credit
    /// and never waits, even if a writer is queued.
    ///
    /// Use this method for nested reads. A second [`read`](crate::RwLock::read) would queue behind
    /// a waiting writer, which in turn waits for this guard, causing a deadlock.
    ///
    /// The read lock is released when the original guard and all guards made from it have been
    /// dropped. These guards have the same fencing token and are lost together. Upgrading an
    /// upgradable guard while it shares its hold with another guard fails with
    /// [`BadRequest`](rm_core::runtime::AcquireError::BadRequest).
    ///
    /// # Examples
    ///
    /// ```
    /// use rm_net::ReadGuard;
    ///
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// fn size(reader: &ReadGuard<'_>) -> usize {
    ///     let own = reader.read_recursive();
    ///     own.value().ok().flatten().map_or(0, |value| value.bytes.len())
    /// }
    /// let reader = lock.read().await.unwrap();
    /// assert_eq!(size(&reader), 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// A write guard cannot share its hold:
    ///
    /// ```compile_fail,E0599
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let lock = client.rw_lock("volumes/42");
    /// let writer = lock.write().await.unwrap();
    /// let reader = writer.read_recursive();
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn read_recursive(&self) -> Guard<Read, R> {
        Guard::of_reader(self.held.share(), self.reader.duplicate())
    }
}

impl<R: ResourceRef<RwLockType>> Guard<Write, R> {
    /// Sets the lock's value, which all later guards can read. The size limit is 1,024 bytes,
    /// unless the nodes are configured otherwise.
    ///
    /// Setting the value sends no message, because the value is transferred together with the
    /// credit. If the guard or its node is lost before that transfer, other nodes see the previous
    /// value, flagged as possibly stale. The server keeps the value in memory and does not evict a
    /// lock that has one. Set an empty value to allow eviction again.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`] if the value cannot be set. The previous value is then unchanged.
    #[track_caller]
    pub fn set_value(&self, bytes: impl AsRef<[u8]>) -> Result<(), WriteError> {
        monitor::on_call(Some(self.resource().key()));
        self.held.set_value(bytes)
    }
}

impl<M: Mode, R: ResourceRef<RwLockType>> rm_core::runtime::Fenced for Guard<M, R> {
    fn fencing(&self) -> (rm_core::id::TypeId, &rm_core::id::ResourceKey, u64) {
        self.held.fencing()
    }
}

impl<M: Mode, R: ResourceRef<RwLockType>> fmt::Debug for Guard<M, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("mode", &M::MODE)
            .field("held", &self.held)
            .finish_non_exhaustive()
    }
}
