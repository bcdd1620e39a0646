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
use rm_core::runtime::{Acquire, Resource};
use rm_core::runtime::{AcquireError, Ask, Domain, Handle, Held, WaitMode};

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
/// # use rm_types::doc::{block_on, domain};
/// use rm_types::Sequence;
///
/// # block_on(async {
/// # let domain = domain();
/// let log = Sequence::new(&domain, "log");
/// let first = log.next().await?;
/// assert!(log.next().await? > first);
/// # Ok::<(), rm_types::AcquireError>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Sequence {
    // Creating a handle cannot fail, so an error is stored and reported by each request.
    resource: Result<Handle<SequenceType>, AcquireError>,
}

impl Sequence {
    /// Returns a handle to the sequence called `name`. A name consists of 1 to 255 arbitrary bytes.
    ///
    /// If the name is invalid, or the node has reached its resource limit, every request on this
    /// handle fails with that error.
    ///
    /// # Panics
    ///
    /// Panics if the sequence type is not registered with the domain.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        let key = ResourceKey::new(name.as_ref()).map_err(AcquireError::from);
        Self {
            resource: key.and_then(|key| domain.resource(&key)),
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
    pub async fn next(&self) -> Result<u64, AcquireError> {
        self.number(WaitMode::Forever).await
    }

    /// Returns the next number, but fails instead of waiting for another node that is currently
    /// taking one.
    ///
    /// # Errors
    ///
    /// Returns [`AcquireError::Busy`] if another request is using the sequence. Other
    /// [`AcquireError`]s are also possible.
    pub async fn try_next(&self) -> Result<u64, AcquireError> {
        self.number(WaitMode::Try).await
    }

    /// Returns the next number if the sequence is cached on this node. It never sends a message or
    /// waits.
    #[must_use]
    pub fn try_next_cached(&self) -> Option<u64> {
        let resource: &Resource<SequenceType> = self.resource.as_deref().ok()?;
        let held = Held::try_cached(resource, &Units(1), None, None)?;
        held.is_valid().then(|| held.fence())
    }

    /// Returns the sequence's name, or `None` if the handle is invalid (see [`new`](Self::new)).
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        let resource = self.resource.as_ref().ok();
        resource.map(|resource| resource.key().as_bytes())
    }

    /// Returns the underlying resource, for example to inspect its credit accounting. Returns
    /// `None` if the handle is invalid.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<SequenceType>> {
        self.resource.as_ref().ok()
    }

    async fn number(&self, wait_mode: WaitMode) -> Result<u64, AcquireError> {
        let resource: &Resource<SequenceType> = self.resource.as_deref().map_err(Clone::clone)?;
        let ask = Ask {
            patience: wait_mode,
            ..Ask::new(Units(1))
        };
        Ok(Acquire::new(resource, ask).await?.fence())
    }
}
