//! Moving one holder from the shared fast path to its own hold, so that it can change its mode.
//!
//! All holders on the shared fast path use one hold. The departing holder takes an equal part of
//! that hold's credit. The part is smaller than the requested amount, but it has the same
//! components, so it still excludes every request that needs an entire component.

use super::HoldKey;
use crate::credit::Credit;
use crate::id::Token;
use crate::resource::ResourceType;
use crate::runtime::fast_path::Pass;
use crate::runtime::resource::{ClockPrecision, Resource, ResourceState};

impl<T: ResourceType> Resource<T> {
    /// Gives a holder on the shared fast path its own hold, and returns the token of that hold.
    /// Returns `None` if the credit cannot be divided among the holders.
    pub(in crate::runtime) fn split_from_fast_path(&self, pass: Pass) -> Option<Token> {
        let mut transition = self.enter(ClockPrecision::Exact);
        let inner = &mut *transition.inner;

        // After the split, the common hold lacks part of the amount that a new holder would expect.
        let common = inner.seal(HoldKey::FastPath(pass));
        let hold = inner.owner.hold(common);
        let credit = hold.map_or_else(T::Credit::empty, |hold| hold.credit.clone());

        let part = match self.fast_path.count() {
            1 => credit.clone(),
            holders => credit.slice(holders),
        };

        // A part that lacks a component would no longer exclude the requests for that component.
        let own = (credit.restrict(&part) == credit).then(|| inner.split(common, &part));
        if let Some(own) = own {
            inner.slots.copy_notifications(common, own);
        }
        self.leave(transition);

        // Leave only after unlocking, because the last holder to leave locks the resource again.
        own.inspect(|_| self.leave_fast_path(pass))
    }
}

impl<T: ResourceType> ResourceState<T> {
    /// Returns the token of a hold, and keeps new fast-path holders from joining that hold.
    pub(in crate::runtime::resource) fn seal(&mut self, hold_key: HoldKey) -> Token {
        self.fast_holders.is_full |= matches!(hold_key, HoldKey::FastPath(_));
        self.token(hold_key)
    }
}
