//! A subscription to a resource's waiting requests, for lock managers that apply their own rules
//! for notifying holders.

use core::task::Waker;
use std::sync::Arc;

use crate::owner::effect::Conflict;
use crate::resource::ResourceType;
use crate::runtime::resource::Resource;
use crate::runtime::resource::slots::WatcherId;

/// A subscription to the waiting requests that this node knows of. Dropping it unsubscribes.
///
/// A node knows of a request on another node only while credit is recalled for that request.
#[derive(Debug)]
pub struct QueueWatch<'a, T: ResourceType> {
    resource: &'a Resource<T>,
    watch: Option<WatcherId>,
}

impl<'a, T: ResourceType> QueueWatch<'a, T> {
    /// Creates a subscription, which starts with the first call to [`waiters`](Self::waiters).
    pub const fn new(resource: &'a Resource<T>) -> Self {
        Self {
            resource,
            watch: None,
        }
    }

    /// Returns the oldest waiting requests. `waker` is woken when the list changes.
    pub fn waiters(&mut self, waker: &Waker) -> Arc<[Conflict]> {
        self.resource.watch_queue(&mut self.watch, waker)
    }
}

impl<T: ResourceType> Drop for QueueWatch<'_, T> {
    fn drop(&mut self) {
        if let Some(watch) = self.watch {
            self.resource.unwatch_queue(watch);
        }
    }
}
