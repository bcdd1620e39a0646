//! The value of a resource, as its holders read and write it.
//!
//! Both look first for what is due: a hold whose lease ran out reads and writes nothing.

use std::sync::Arc;

use super::{ClockPrecision, HoldKey, Resource};
use crate::error::LostReason;
use crate::owner::Owner;
use crate::resource::ResourceType;
use crate::value::{Value, WriteError};

impl<T: ResourceType> Resource<T> {
    /// The value, as a holder may rely on it.
    pub(in crate::runtime) fn value(
        &self,
        claim: HoldKey,
    ) -> Result<Option<Arc<Value>>, LostReason> {
        if self.is_inherited() {
            return Err(LostReason::Inherited);
        }
        let transition = self.enter(ClockPrecision::Recent);
        let token = transition.inner.token(claim);
        let value = match transition.inner.why_lost(token) {
            Some(why) => Err(why),
            None => Ok(transition.inner.owner.value().cloned()),
        };
        self.leave(transition);
        value
    }

    /// The value as this node knows it, for a holder that does not keep others from writing.
    pub(in crate::runtime) fn known_value(
        &self,
        claim: HoldKey,
    ) -> Result<Option<Arc<Value>>, LostReason> {
        if self.is_inherited() {
            return Err(LostReason::Inherited);
        }
        let transition = self.enter(ClockPrecision::Recent);
        let token = transition.inner.token(claim);
        let value = match transition.inner.why_lost(token) {
            Some(why) => Err(why),
            None => Ok(transition.inner.owner.known_value()),
        };
        self.leave(transition);
        value
    }

    /// Makes the value doubtful, for a holder who may write it.
    pub(in crate::runtime) fn doubt_value(&self, claim: HoldKey) -> Result<(), WriteError> {
        if self.is_inherited() {
            return Err(LostReason::Inherited.into());
        }
        let mut transition = self.enter(ClockPrecision::Recent);
        let token = transition.inner.token(claim);
        let doubted = match transition.inner.why_lost(token) {
            Some(why) => Err(why.into()),
            None => transition.inner.owner.doubt_value_by(token),
        };
        self.leave(transition);
        doubted
    }

    /// Writes the value for a holder of everything.
    pub(in crate::runtime) fn set_value(
        &self,
        claim: HoldKey,
        bytes: &[u8],
    ) -> Result<(), WriteError> {
        if self.is_inherited() {
            return Err(LostReason::Inherited.into());
        }
        let mut transition = self.enter(ClockPrecision::Recent);
        let token = transition.inner.token(claim);
        let written = match transition.inner.why_lost(token) {
            Some(why) => Err(why.into()),
            None => transition.inner.owner.write_value(token, bytes),
        };
        self.leave(transition);
        written
    }

    /// The number of bytes that the value has, if the creditor would doubt it without this node and can be told.
    pub(in crate::runtime) fn unreturned_bytes(&self) -> Option<usize> {
        self.with_owner(Owner::unreturned_bytes)
    }
}
