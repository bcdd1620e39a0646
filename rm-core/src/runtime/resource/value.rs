//! Reading and writing a resource's value.
//!
//! Reads and writes first check the lease, so a hold whose lease has expired can neither read nor
//! write the value.

use std::sync::Arc;

use super::{HoldKey, Resource};
use crate::error::LostReason;
use crate::id::Token;
use crate::owner::Owner;
use crate::resource::ResourceType;
use crate::value::{Value, WriteError};

impl<T: ResourceType> Resource<T> {
    /// Returns the resource's value for a holder that excludes writers.
    pub(in crate::runtime) fn value(
        &self,
        hold_key: HoldKey,
    ) -> Result<Option<Arc<Value>>, LostReason> {
        self.with_valid_hold(hold_key, |owner, _| Ok(owner.value().cloned()))
    }

    /// Returns this node's copy of the value, for a holder that does not exclude writers.
    pub(in crate::runtime) fn known_value(
        &self,
        hold_key: HoldKey,
    ) -> Result<Option<Arc<Value>>, LostReason> {
        self.with_valid_hold(hold_key, |owner, _| Ok(owner.known_value()))
    }

    /// Marks the value as possibly stale. The holder must be allowed to write it.
    pub(in crate::runtime) fn doubt_value(&self, hold_key: HoldKey) -> Result<(), WriteError> {
        self.with_valid_hold(hold_key, |owner, token| owner.doubt_value_by(token))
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
        self.with_valid_hold(hold_key, |owner, token| owner.write_value(token, bytes))
    }

    /// Returns the size in bytes of the resource's value if it has yet to be sent back to the
    /// creditor. Returns `None` otherwise, or if it cannot be sent back. An unsent value becomes
    /// possibly stale if this node disconnects.
    pub(in crate::runtime) fn unreturned_bytes(&self) -> Option<usize> {
        self.with_owner(Owner::unreturned_bytes)
    }

    /// Calls `f` with the state machine and the token of a hold, unless the hold is lost.
    fn with_valid_hold<R, E: From<LostReason>>(
        &self,
        hold_key: HoldKey,
        f: impl FnOnce(&mut Owner<T>, Token) -> Result<R, E>,
    ) -> Result<R, E> {
        let result = self.try_input(|inner| {
            let token = inner.token(hold_key);
            match inner.why_lost(token) {
                Some(why) => Err(why.into()),
                None => f(&mut inner.owner, token),
            }
        });
        result.unwrap_or_else(|| Err(LostReason::Inherited.into()))
    }
}
