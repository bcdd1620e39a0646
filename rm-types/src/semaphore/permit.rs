//! Permits: the right to so many units, until dropped or lost.

use rm_core::error::LostReason;
use rm_core::runtime::{AcquireError, Handle, Held, Resource, ResourceRef};

use super::{SemaphoreType, TooFewUnits, Units};
use crate::request::{Outcome, sealed};

/// The right to so many units; `R` is how it refers to the semaphore.
///
/// Dropping it gives them back: synchronously, without fail, without a runtime. They stay cached here.
#[derive(Debug)]
#[must_use = "dropping the permit gives its units back"]
pub struct Permit<R: ResourceRef<SemaphoreType>> {
    held: Held<SemaphoreType, R>,
    units: u64,
}

/// A permit that borrows the semaphore's handle.
pub type PermitRef<'a> = Permit<&'a Resource<SemaphoreType>>;
/// A permit with a handle of its own.
pub type OwnedPermit = Permit<Handle<SemaphoreType>>;

impl<R: ResourceRef<SemaphoreType>> Permit<R> {
    pub(super) const fn new(held: Held<SemaphoreType, R>, units: u64) -> Self {
        Self { held, units }
    }

    /// The number of units.
    #[must_use]
    pub const fn units(&self) -> u64 {
        self.units
    }

    /// Makes a permit of its own of some of the units; this one has the rest. Both have the same fencing token,
    /// and if this one was lost, so is the new one.
    ///
    /// # Errors
    /// If it has fewer. Then it is as it was.
    pub fn split(&mut self, units: u64) -> Result<Self, TooFewUnits>
    where
        R: Clone,
    {
        let left = self.left(units)?;
        let held = self.held.split(&Units(units));
        self.units = left;
        Ok(Self::new(held, units))
    }

    /// Takes in another permit of the same semaphore.
    ///
    /// # Errors
    /// The other permit, where it is of another semaphore, where one of the two was lost, or where there is no
    /// fencing number for both together at the moment. Then both are as they were.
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

    /// Gives some of the units back and keeps the rest.
    ///
    /// # Errors
    /// If it has fewer. Then it is as it was.
    pub fn release(&mut self, units: u64) -> Result<(), TooFewUnits> {
        let left = self.left(units)?;
        self.held.reduce(&Units(left));
        self.units = left;
        Ok(())
    }

    /// Ends the permit without giving its units back: they count as [consumed](super::Semaphore::consume) by this node, until
    /// [`refill`](super::Semaphore::refill) adds them again.
    ///
    /// ```
    /// # use rm_types::doc::{block_on, domain};
    /// # use rm_types::Semaphore;
    /// # block_on(async {
    /// # let domain = domain();
    /// let slots = Semaphore::new(&domain, "render/slots", 4);
    /// slots.acquire(3).await?.forget()?;
    /// assert_eq!(slots.available(), 1);
    /// slots.refill(3)?;
    /// assert_eq!(slots.available(), 4);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Why it was lost, if it was: others may have its units.
    pub fn forget(self) -> Result<(), LostReason> {
        if self.units == 0 {
            return Ok(());
        }
        self.held.keep()
    }

    /// The fencing token, never zero: larger than that of every conflicting hold that ended before this one
    /// began. Permits that fit beside each other may share one.
    #[must_use]
    pub const fn fence(&self) -> u64 {
        self.held.fence()
    }

    rm_core::guard_methods!();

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
