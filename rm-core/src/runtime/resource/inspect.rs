//! Read-only access to a resource for the simulator. Unlike other operations, these methods do not
//! check the lease, so they never cause it to expire.

use super::{HoldKey, Resource};
use crate::resource::ResourceType;
use crate::time::Time;

impl<T: ResourceType> Resource<T> {
    /// Returns the time until which a hold is valid by this node's clock, or `None` if it is known
    /// to be lost.
    pub(in crate::runtime) fn valid_until(&self, hold_key: HoldKey) -> Option<Time> {
        self.locked(|inner| {
            let is_lost = inner.why_lost(inner.token(hold_key)).is_some();
            (!is_lost).then(|| inner.valid_until())
        })
    }

    /// Returns the borrowed credit and the time until which it is valid.
    #[doc(hidden)]
    pub fn trusted(&self) -> (T::Credit, Time) {
        self.locked(|inner| (inner.owner.borrowed().clone(), inner.valid_until()))
    }
}

impl<T: ResourceType> super::ResourceState<T> {
    /// Returns the lease deadline. It is zero after the lease has ended, and unlimited without one.
    fn valid_until(&self) -> Time {
        match &self.link {
            Some(link) => link.valid_until(),
            None => Time::MAX,
        }
    }
}
