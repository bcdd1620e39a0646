//! Reading and writing a resource's value.
//!
//! Reads and writes first check the lease, so a hold whose lease has expired can neither read nor
//! write the value.

use std::sync::Arc;

use super::{ClockPrecision, HoldKey, Resource};
use crate::error::LostReason;
use crate::owner::Owner;
use crate::resource::ResourceType;
use crate::value::{Value, WriteError};

impl<T: ResourceType> Resource<T> {
    /// Returns the resource's value for a holder that excludes writers.
    pub(in crate::runtime) fn value(
        &self,
        hold_key: HoldKey,
    ) -> Result<Option<Arc<Value>>, LostReason> {
        if self.is_inherited() {
            return Err(LostReason::Inherited);
        }

        let transition = self.enter(ClockPrecision::Recent);
        let token = transition.inner.token(hold_key);

        let value = match transition.inner.why_lost(token) {
            Some(why) => Err(why),
            None => Ok(transition.inner.owner.value().cloned()),
        };

        self.leave(transition);
        value
    }

    /// Returns this node's copy of the value, for a holder that does not exclude writers.
    pub(in crate::runtime) fn known_value(
        &self,
        hold_key: HoldKey,
    ) -> Result<Option<Arc<Value>>, LostReason> {
        if self.is_inherited() {
            return Err(LostReason::Inherited);
        }

        let transition = self.enter(ClockPrecision::Recent);
        let token = transition.inner.token(hold_key);

        let value = match transition.inner.why_lost(token) {
            Some(why) => Err(why),
            None => Ok(transition.inner.owner.known_value()),
        };

        self.leave(transition);
        value
    }

    /// Marks the value as possibly stale. The holder must be allowed to write it.
    pub(in crate::runtime) fn doubt_value(&self, hold_key: HoldKey) -> Result<(), WriteError> {
        if self.is_inherited() {
            return Err(LostReason::Inherited.into());
        }

        let mut transition = self.enter(ClockPrecision::Recent);
        let token = transition.inner.token(hold_key);

        let doubted = match transition.inner.why_lost(token) {
            Some(why) => Err(why.into()),
            None => transition.inner.owner.doubt_value_by(token),
        };

        self.leave(transition);
        doubted
    }

    /// Marks the value as possibly stale if a panic ends a hold that may write it, because the
    /// holder may have changed the protected data without updating the value.
    #[inline(always)]
    pub(in crate::runtime) fn doubt_value_if_panicking(&self, hold_key: HoldKey) {
        // A type that protects its value, such as a counter, runs no application code in a hold.
        if !T::PROTECTS_VALUE && std::thread::panicking() {
            self.doubt_written_value(hold_key);
        }
    }

    /// Marks the value as possibly stale, if there is a value and the holder may write it.
    #[cold]
    #[inline(never)]
    fn doubt_written_value(&self, hold_key: HoldKey) {
        if let Ok(Some(_)) = self.value(hold_key) {
            // The call fails for a reader, which cannot have changed anything.
            let _ = self.doubt_value(hold_key);
        }
    }

    /// Writes the value on behalf of an exclusive holder.
    pub(in crate::runtime) fn set_value(
        &self,
        hold_key: HoldKey,
        bytes: &[u8],
    ) -> Result<(), WriteError> {
        if self.is_inherited() {
            return Err(LostReason::Inherited.into());
        }

        let mut transition = self.enter(ClockPrecision::Recent);
        let token = transition.inner.token(hold_key);

        let written = match transition.inner.why_lost(token) {
            Some(why) => Err(why.into()),
            None => transition.inner.owner.write_value(token, bytes),
        };

        self.leave(transition);
        written
    }

    /// Returns the size in bytes of the resource's value if it has yet to be sent back to the
    /// creditor. Returns `None` otherwise, or if it cannot be sent back. An unsent value becomes
    /// possibly stale if this node disconnects.
    pub(in crate::runtime) fn unreturned_bytes(&self) -> Option<usize> {
        self.with_owner(Owner::unreturned_bytes)
    }
}
