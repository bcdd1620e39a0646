//! Carries out the decisions about the [limits](crate::semaphore_limits) of a table's semaphores.

use super::Table;
use crate::id::ResourceKey;
use crate::resource::ResourceType;
use crate::runtime::context::timers::Due;
use crate::runtime::table::erased::AnyLimits;
use crate::runtime::trace::TARGET;
use crate::runtime::unwind::shielded;
use crate::semaphore_limits::{CloseRequest, Limits, Verdict};
use crate::time::Time;

impl<T: ResourceType> AnyLimits for Table<T> {
    fn on_close_request(&self, request: &CloseRequest) -> Verdict {
        // Only a resource can tell whether a missing ledger may hide loans.
        let key = &request.key;
        let open = || self.resource_ignoring_limit(key, &[]);
        let Some(resource) = (T::IS_POOL && self.is_mine(key)).then(open).flatten() else {
            return Verdict::Undecided;
        };

        let verdict = resource.on_close_request(request);
        self.compact_again(self.shard(key), [resource].into());
        verdict
    }

    #[inline]
    fn run_due_limits(&self) {
        if T::IS_POOL && self.context.limits.has_work() {
            self.run_limits(self.context.host.now());
        }
    }
}

impl<T: ResourceType> Due for Table<T> {
    fn on_due(&self, now: Time) {
        if T::IS_POOL {
            self.context.limits.on_due(&self.context);
            self.run_limits(now);
        }
    }
}

impl<T: ResourceType> Table<T> {
    /// Applies the changed permissions, and answers the close requests for this root's own
    /// semaphores. The caller must hold no lock of the table.
    #[cold]
    fn run_limits(&self, now: Time) {
        let context = &self.context;
        loop {
            if let Some(key) = context.with_limits(Limits::next_changed) {
                self.find(&key).inspect(|it| it.refresh_permission());
            } else if let Some((ticket, request)) =
                context.with_limits(|limits| limits.take_request(now, None))
            {
                let verdict = self.on_close_request(&request);
                context.with_limits(|limits| limits.on_verdict(now, ticket, verdict));
            } else {
                break;
            }
        }

        for conflict in context.with_limits(Limits::take_warnings) {
            shielded(|| tracing::warn!(target: TARGET, "{conflict}"));
        }
    }

    /// Returns `true` if this root may lend `key`, which has no resource. The caller must hold the
    /// shard's lock.
    #[inline]
    pub(super) fn admits_first_loan(&self, key: &ResourceKey) -> bool {
        !T::IS_POOL || (self.context).with_limits(|limits| limits.admits_first_loan(key))
    }

    /// Records that this root has no resource for `key`. The caller must hold the shard's lock.
    #[inline]
    pub(super) fn on_evicted(&self, key: &ResourceKey) {
        if T::IS_POOL {
            self.context.with_limits(|limits| limits.on_evicted(key));
        }
    }
}
