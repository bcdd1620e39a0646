//! Semaphore permits. A permit holds units until the permit is dropped or lost.

use rm_core::error::LostReason;
use rm_core::runtime::{AcquireError, Handle, Held, Resource, ResourceRef};

use super::{SemaphoreType, TooFewUnits, Units};
use crate::request::{Outcome, sealed};

/// An RAII guard for a number of semaphore units. `R` determines whether the permit borrows the
/// semaphore's handle or owns one.
///
/// Dropping the permit releases its units. This is synchronous, cannot fail and needs no runtime.
/// The units stay cached on this node.
#[derive(Debug)]
#[must_use = "dropping the permit releases its units"]
pub struct Permit<R: ResourceRef<SemaphoreType>> {
    held: Held<SemaphoreType, R>,
    units: u64,
}

/// A permit that borrows the semaphore's handle.
pub type PermitRef<'a> = Permit<&'a Resource<SemaphoreType>>;
/// A permit that owns a handle to the semaphore.
pub type OwnedPermit = Permit<Handle<SemaphoreType>>;

impl<R: ResourceRef<SemaphoreType>> Permit<R> {
    pub(super) const fn new(held: Held<SemaphoreType, R>, units: u64) -> Self {
        Self { held, units }
    }

    /// Returns the number of units that the permit holds.
    #[must_use]
    pub const fn units(&self) -> u64 {
        self.units
    }

    /// Splits off `units` units into a new permit, leaving the rest in this one. Both have the same
    /// fencing token. If this permit was lost, the new one is lost too.
    ///
    /// # Errors
    ///
    /// Returns [`TooFewUnits`] if the permit has fewer than `units` units. The permit is then
    /// unchanged.
    pub fn split(&mut self, units: u64) -> Result<Self, TooFewUnits>
    where
        R: Clone,
    {
        let left = self.left(units)?;
        let held = self.held.split(&Units(units));
        self.units = left;
        Ok(Self::new(held, units))
    }

    /// Merges another permit of the same semaphore into this one.
    ///
    /// # Errors
    ///
    /// Returns `other` if it belongs to another semaphore, if either permit was lost, or if no
    /// fencing token is currently available for the merged permit. Both permits are then unchanged.
    pub fn merge(&mut self, other: Self) -> Result<(), Self> {
        let units = other.units;
        match self.held.merge(other.held) {
            Ok(()) => {
                self.units += units;
                Ok(())
            }
            Err(held) => Err(Self::new(held, units)),
        }
    }

    /// Releases `units` units and keeps the rest. To release the entire permit, drop it or call
    /// [`release_all`](Self::release_all).
    ///
    /// # Errors
    ///
    /// Returns [`TooFewUnits`] if the permit has fewer than `units` units. The permit is then
    /// unchanged.
    pub fn release(&mut self, units: u64) -> Result<(), TooFewUnits> {
        let left = self.left(units)?;
        self.held.reduce(&Units(left));
        self.units = left;
        Ok(())
    }

    /// Drops the permit without releasing its units. They count as
    /// [consumed](super::Semaphore::consume) by this node until you call
    /// [`refill`](super::Semaphore::refill).
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let slots = client.semaphore("render/slots", 4);
    /// slots.acquire(3).await?.forget()?;
    /// assert_eq!(slots.available(), 1);
    /// slots.refill(3)?;
    /// assert_eq!(slots.available(), 4);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the reason if the permit has been lost. Its units may then be held by other nodes.
    pub fn forget(self) -> Result<(), LostReason> {
        if self.units == 0 {
            return Ok(());
        }
        self.held.keep()
    }

    /// Returns the fencing token of this permit.
    ///
    /// The token is never zero, and is higher than the token of every conflicting hold that ended
    /// before this one began. Permits that can be held concurrently may have the same token.
    #[must_use]
    pub const fn fence(&self) -> u64 {
        self.held.fence()
    }

    rm_core::guard_methods!(release_all);

    const fn left(&self, units: u64) -> Result<u64, TooFewUnits> {
        match self.units.checked_sub(units) {
            Some(left) => Ok(left),
            None => Err(TooFewUnits {
                asked: units,
                there: self.units,
            }),
        }
    }
}

impl<R: ResourceRef<SemaphoreType>> rm_core::runtime::Fenced for Permit<R> {
    fn fencing(&self) -> (rm_core::id::TypeId, &rm_core::id::ResourceKey, u64) {
        self.held.fencing()
    }
}

impl<R: ResourceRef<SemaphoreType>> sealed::Sealed for Permit<R> {}

impl<R: ResourceRef<SemaphoreType>> Outcome<SemaphoreType, R> for Permit<R> {
    fn granted(held: Held<SemaphoreType, R>, ask: Units) -> Result<Self, AcquireError> {
        Ok(Self::new(held, ask.0))
    }
}
