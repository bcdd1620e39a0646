//! Reports how long the lease that covers a resource remains valid.

use core::time::Duration;

use super::Resource;
use super::transition::ClockPrecision;
use crate::resource::ResourceType;
use crate::time::Time;

impl<T: ResourceType> Resource<T> {
    /// Returns how long this node's holds on the resource stay valid if no lease is renewed, or
    /// `None` if no lease limits them.
    ///
    /// This is for code that supervises guards but has no reference to them. The result does not
    /// apply to a hold that is already lost.
    #[doc(hidden)]
    #[must_use]
    pub fn lease_valid_for(&self) -> Option<Duration> {
        let transition = self.enter(ClockPrecision::Exact);
        let link = transition.inner.link.as_ref();
        let deadline = link.map(|link| link.lease.deadline().unwrap_or(Time::ZERO));
        let valid_for = deadline.map(|deadline| deadline.since(transition.now));
        self.leave(transition);
        valid_for
    }
}
