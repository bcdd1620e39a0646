//! Strictly increasing numbers across the whole cluster.
//!
//! Each number is larger than every number that was returned before it was requested. This holds
//! across nodes, crashes and restarts. The identifiers of an [`IdRange`](crate::IdRange) are
//! cheaper, but they are only unique and not ordered, because each node has its own batch.
//!
//! A sequence is an exclusive lock that is held only briefly, and its numbers are the fencing
//! tokens of those holds. Conflicting holds never share a token. Repeated requests from one node
//! therefore cost nanoseconds and send no message, while alternating nodes pay for a lock transfer
//! each time. **The numbers have gaps.**
//!
//! **Cancellation.** If a request is dropped after its number was granted, that number is skipped.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_core::runtime::{AcquireError, Domain, Handle, Held, Resource, ResourceRef, WaitMode};

use crate::lock::Lock;
use crate::request::{Outcome, Request};
use crate::semaphore::Units;

/// The resource type of sequences. A sequence has a single unit of credit, so only one holder
/// exists at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct SequenceType;

impl SequenceType {
    /// Registers the default configuration of this resource type with a domain.
    ///
    /// This function is not generic, so the engine for this type is compiled once in this crate
    /// instead of in every crate that registers it.
    #[must_use]
    pub fn register(domain: Domain) -> Domain {
        domain.with_type(Self::default())
    }
}

impl ResourceType for SequenceType {
    type Credit = Units;
    type Level = Units;
    const ID: TypeId = TypeId(5);
    const IS_BUILT_IN: bool = true;
    const NAME: &'static str = "sequence";

    fn capital(&self, _key: &ResourceKey) -> Units {
        Units(1)
    }

    fn mode_name(_ask: &Units, _capital: &Units) -> &'static str {
        "next"
    }
}

/// A handle to a named sequence of increasing numbers. Handles are cheap to clone, and all handles
/// with the same name refer to the same sequence.
///
/// # Examples
/// ```
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let log = client.sequence("log");
/// let first = log.next().await?;
/// assert!(log.next().await? > first);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Sequence {
    lock: Lock<SequenceType>,
}

impl Sequence {
    /// Returns a handle to the sequence called `name`. A name consists of 1 to 255 arbitrary bytes.
    ///
    /// If the name is invalid, or the node has reached its resource limit, every request on this
    /// handle fails with that error.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        Self {
            lock: Lock::new(domain, name),
        }
    }

    /// Returns the next number. It is never zero, and is larger than every number returned before
    /// this call.
    ///
    /// This method is cancel safe. Dropping the future at most leaves a gap in the sequence.
    ///
    /// # Errors
    ///
    /// Returns an [`AcquireError`] if the sequence cannot be acquired.
    #[track_caller]
    pub fn next(&self) -> Request<SequenceType, &Resource<SequenceType>, u64> {
        self.lock.request(WaitMode::Forever, |_| Ok(Units(1)))
    }

    /// Returns the next number, but fails instead of waiting for another node that is currently
    /// taking one.
    ///
    /// # Errors
    ///
    /// Returns [`AcquireError::Busy`] if another request is using the sequence. Other
    /// [`AcquireError`]s are also possible.
    #[track_caller]
    pub fn try_next(&self) -> Request<SequenceType, &Resource<SequenceType>, u64> {
        self.lock.request(WaitMode::Try, |_| Ok(Units(1)))
    }

    /// Returns the next number if the sequence is cached on this node. It never sends a message or
    /// waits.
    #[must_use]
    pub fn try_next_cached(&self) -> Option<u64> {
        let guard = self.lock.try_acquire_cached(Units(1))?;
        guard.is_valid().then(|| guard.fence())
    }

    /// Returns the sequence's name, or `None` if the handle is invalid (see [`new`](Self::new)).
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        self.lock.name()
    }

    /// Returns the underlying resource, for example to inspect its credit accounting. Returns
    /// `None` if the handle is invalid.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<SequenceType>> {
        self.lock.resource()
    }
}

impl<R: ResourceRef<SequenceType>> Outcome<SequenceType, R> for u64 {
    fn granted(held: Held<SequenceType, R>, _: Units) -> Result<Self, AcquireError> {
        Ok(held.fence())
    }
}
