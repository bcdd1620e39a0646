//! Read-only access to a resource for the simulator. Unlike other operations, these methods do not
//! check the lease, so they never cause it to expire.

use super::{HoldKey, Resource};
use crate::resource::ResourceType;
use crate::time::Time;

impl<T: ResourceType> Resource<T> {
    /// Returns the time until which a hold is valid by this node's clock, or `None` if it is known
    /// to be lost.
    pub(in crate::runtime) fn valid_until(&self, hold_key: HoldKey) -> Option<Time> {
        let inner = self.lock();
        let is_lost = inner.why_lost(inner.token(hold_key)).is_some();
        let until = inner.valid_until();
        self.unlock(inner);

        (!is_lost).then_some(until)
    }

    /// Returns the borrowed credit and the time until which it is valid.
    #[doc(hidden)]
    pub fn trusted(&self) -> (T::Credit, Time) {
        let inner = self.lock();
        let borrowed = inner.owner.borrowed().clone();
        let until = inner.valid_until();
        self.unlock(inner);

        (borrowed, until)
    }
}

impl<T: ResourceType> super::ResourceState<T> {
    /// Returns the lease deadline. It is zero after the lease has ended, and unlimited without one.
    fn valid_until(&self) -> Time {
        match &self.link {
            Some(link) => link.lease.deadline().unwrap_or(Time::ZERO),
            None => Time::MAX,
        }
    }
}
