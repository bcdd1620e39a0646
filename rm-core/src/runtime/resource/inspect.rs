//! A simulator's view of a resource, without an input: nothing becomes due by it.

use super::{HoldKey, Resource};
use crate::resource::ResourceType;
use crate::time::Time;

impl<T: ResourceType> Resource<T> {
    /// The time until which a hold may be used, by this node's clock; `None` where its loss is known.
    pub(in crate::runtime) fn valid_until(&self, claim: HoldKey) -> Option<Time> {
        let inner = self.lock();
        let is_lost = inner.why_lost(inner.token(claim)).is_some();
        let until = inner.trusted_until();
        self.unlock(inner);
        (!is_lost).then_some(until)
    }

    /// The credit that is borrowed, and the time until which it may be used.
    pub(crate) fn trusted(&self) -> (T::Credit, Time) {
        let inner = self.lock();
        let trusted = (inner.owner.borrowed().clone(), inner.trusted_until());
        self.unlock(inner);
        trusted
    }
}

impl<T: ResourceType> super::ResourceState<T> {
    fn trusted_until(&self) -> Time {
        match &self.link {
            Some(link) => link.lease.deadline().unwrap_or(Time::ZERO),
            None => Time::MAX,
        }
    }
}
