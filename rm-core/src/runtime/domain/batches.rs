//! Batch jobs, which process a large number of resources incrementally.
//!
//! A session's send window is limited, and locking a million resources in one pass would delay
//! other work. Every operation on all resources, or on all resources of one session, is therefore a
//! [`BatchJob`]. A job processes about [`batch`](crate::runtime::DomainSettings::batch) resources
//! at a time. The domain's timer starts the next batch after a [`PAUSE`].
//!
//! **Invariant.** A resource that a batch job has not reached yet is still in a consistent state.
//! It just has not been notified of the change.

use core::time::Duration;
use std::sync::{Arc, Weak};

use super::{Domain, Driver, WeakDomain};
use crate::id::TypeId;
use crate::runtime::context::DomainContext;
use crate::runtime::context::timers::Due;
use crate::runtime::table::erased::AnyTable;
use crate::sync::Mutex;
use crate::time::Time;

/// The delay between two batches.
const PAUSE: Duration = Duration::from_millis(10);

/// A function that runs the next batch of a job. Only one thread runs a given job at a time.
type BatchJob = dyn Fn(&Domain) -> BatchProgress + Send + Sync;

/// The progress of a batch job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchProgress {
    Done,
    /// Work remains, or the job is waiting for capacity.
    More,
}

/// A job that is waiting for the timer to start its next batch.
struct Scheduled {
    job: Box<BatchJob>,
    domain: WeakDomain,
    own: Weak<Self>,
}

impl Domain {
    /// Runs the first batch of a job immediately and schedules the rest on the timer.
    pub(super) fn run_job(&self, job: Box<BatchJob>) {
        if job(self) == BatchProgress::More {
            self.schedule(job, PAUSE);
        }
    }

    /// Schedules a job that calls `visit` for each shard. `visit` returns the number of resources
    /// affected. Even the first batch runs on the timer, so the caller may hold a contended lock.
    pub(super) fn run_by_shard(
        &self,
        visit: impl Fn(&dyn AnyTable, usize) -> usize + Send + Sync + 'static,
    ) {
        let remaining = Mutex::new(Driver::of(self).shards());
        let job = move |domain: &Self| {
            let mut affected = 0;
            while affected < domain.context().batch {
                let Some((type_id, shard)) = remaining.lock().pop() else {
                    return BatchProgress::Done;
                };

                let table = domain.table(type_id);
                affected += table.map_or(0, |table| visit(table, shard));
            }
            BatchProgress::More
        };
        self.schedule(Box::new(job), Duration::ZERO);
    }

    fn schedule(&self, job: Box<BatchJob>, pause: Duration) {
        let scheduled = Arc::new_cyclic(|own| Scheduled {
            job,
            domain: self.downgrade(),
            own: own.clone(),
        });

        // The timer holds only a weak reference, so the domain must keep the job alive.
        let context = self.context();
        let jobs = &self.types().jobs;
        jobs.add(Arc::clone(&scheduled) as Arc<dyn Due>);
        scheduled.arm(pause, context);
    }
}

impl Driver<'_> {
    /// Returns all shards of all types.
    pub fn shards(self) -> Vec<(TypeId, usize)> {
        let mut all = Vec::new();
        for type_id in self.type_ids() {
            let shards = self.table(type_id).map_or(0, |table| table.shards());
            all.extend((0..shards).map(|shard| (type_id, shard)));
        }
        all
    }
}

impl Scheduled {
    /// Sets the timer to start the next batch after `pause`.
    fn arm(&self, pause: Duration, context: &DomainContext) {
        let at = context.host.now().after(pause);
        let due: Weak<Self> = self.own.clone();
        let (_, is_first) = context.timers.set(None, at, due);
        if is_first {
            context.host.rearm();
        }
    }
}

impl Due for Scheduled {
    fn on_due(&self, _: Time) {
        let Some(domain) = self.domain.upgrade() else {
            return;
        };

        let context = domain.context();
        match (self.job)(&domain) {
            BatchProgress::More => self.arm(PAUSE, context),
            BatchProgress::Done => domain.types().jobs.remove(self),
        }
    }
}
