//! The per-resource operations of the periodic eviction sweep.

use std::sync::Arc;

use super::{ClockPrecision, Resource, ResourceState};
use crate::owner::Owner;
use crate::resource::ResourceType;
use crate::runtime::context::eviction::{Age, Occupancy, Use};
use crate::runtime::routing::routes::CreditorLink;
use crate::sync::Ordering;

impl<T: ResourceType> Resource<T> {
    /// Restores the state of a resource that is being expanded from its compact form. Its borrowed
    /// credit stays valid until the lease of the session `link` ends.
    pub(in crate::runtime) fn go_on(&self, link: Option<Arc<CreditorLink>>, age: Age, seen: u32) {
        let mut inner = self.wake();
        inner.link = link;
        inner.age = age;
        inner.seen = seen;
    }

    /// Inspects the resource for the eviction sweep. This does not count as a use of the resource.
    pub(in crate::runtime) fn visit<R>(
        &self,
        f: impl FnOnce(Occupancy, &mut Age, &Owner<T>) -> R,
    ) -> R {
        let mut inner = self.lock();
        // Keep the fast path closed, so that the next use is detected.
        let was_open = inner.leave_closed();
        let from_cache = inner.cached_acquires != inner.visited_at;
        inner.visited_at = inner.cached_acquires;
        // Relaxed: the `used` flag is only set while the mutex is held.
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

    /// Queues the messages that return unused credit to the creditor. The caller flushes the send
    /// queue once for many resources.
    pub(in crate::runtime) fn return_unused(&self) {
        let mut transition = self.enter(ClockPrecision::Exact);
        let (inner, now) = (&mut *transition.inner, transition.now);
        inner.owner.return_spare(now, &mut inner.fx);
        self.apply(&mut transition);
        transition.after.flush.clear();
        // Relaxed: see `visit`. Returning credit does not count as a use.
        self.used.store(false, Ordering::Relaxed);
        self.leave(transition);
    }
}
