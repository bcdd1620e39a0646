//! The reclaimer's visit to one resource.

use std::sync::Arc;

use super::{ClockPrecision, Resource, ResourceState};
use crate::owner::Owner;
use crate::resource::ResourceType;
use crate::runtime::context::eviction::{Age, Occupancy, Use};
use crate::runtime::routing::routes::CreditorLink;
use crate::sync::Ordering;

impl<T: ResourceType> Resource<T> {
    /// A resource that was compact goes on: what it had borrowed is good for as long as `link` is trusted.
    pub(in crate::runtime) fn go_on(&self, link: Option<Arc<CreditorLink>>, age: Age, seen: u32) {
        let mut inner = self.wake();
        inner.link = link;
        inner.age = age;
        inner.seen = seen;
    }

    /// A look of the reclaimer, which is no use.
    pub(in crate::runtime) fn visit<R>(
        &self,
        f: impl FnOnce(Occupancy, &mut Age, &Owner<T>) -> R,
    ) -> R {
        let mut inner = self.lock();
        // It stays closed, so that the next use shows.
        let was_open = inner.leave_closed();
        let from_cache = inner.cached_acquires != inner.visited_at;
        inner.visited_at = inner.cached_acquires;
        // Relaxed: the mutex is held by whoever sets it.
        let was_used = self.used.swap(false, Ordering::Relaxed) || was_open;
        let is_only_held = !was_used && !inner.slots.is_empty() && inner.compacted().is_some();
        let ResourceState {
            owner, slots, age, ..
        } = &mut *inner;
        let used = if !slots.is_empty() {
            Use::Now
        } else if was_used {
            Use::Lately
        } else {
            Use::No
        };
        f(
            Occupancy {
                used,
                from_cache,
                is_only_held,
            },
            age,
            owner,
        )
    }

    /// Queues what sends its spare credit home. The caller flushes, once for many.
    pub(in crate::runtime) fn send_home(&self) {
        let mut transition = self.enter(ClockPrecision::Exact);
        let (inner, now) = (&mut *transition.inner, transition.now);
        inner.owner.return_spare(now, &mut inner.fx);
        self.apply(&mut transition);
        transition.after.flush.clear();
        // Relaxed: as in `visit`. To be sent home is no use.
        self.used.store(false, Ordering::Relaxed);
        self.leave(transition);
    }
}
