//! The rules that keep an owner fast if its credit consists of many
//! [intervals](crate::credit::Intervals). They do not affect other credit types.
//!
//! * A request examines only the positions that it asks for.
//! * A recall describes only the recalled positions precisely, so its size does not depend on the
//!   size of the loan.
//! * A request that overlaps many intervals makes each pass over the queue expensive. While such a
//!   request waits, releases and returns are *batched*: one pass handles many of them. Batching
//!   delays decisions by about the duration of one pass, and does not change their order.

use core::time::Duration;

use super::walk::DebtorPlan;
use super::{Owner, sum};
use crate::credit::{Credit, Level as _, interval_count};
use crate::resource::ResourceType;
use crate::time::Time;

/// Maximum number of intervals in a credit that is cheap to process as a whole.
const SMALL_MAX: usize = 32;

/// Maximum number of intervals that a waiting request can overlap before releases are batched.
const UNBATCHED_MAX: usize = 256;

/// A batch ends once it has freed this fraction of the intervals that the last pass examined.
const BATCH_DIVISOR: usize = 4;

/// Maximum duration of a batch, per interval that the last pass examined.
const DELAY_PER_INTERVAL: Duration = Duration::from_micros(2);

/// The releases and returns since an expensive pass over the queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ReleaseBatch {
    /// The number of intervals that the pass examined.
    work: usize,
    /// The number of intervals that have been freed since the pass.
    freed: usize,
    /// The time of the next pass, if any credit has been freed.
    pub(super) due: Option<Time>,
}

impl<T: ResourceType> Owner<T> {
    /// Returns the number of local holds.
    #[must_use]
    pub fn hold_count(&self) -> usize {
        self.holds.len()
    }

    /// Returns the number of waiting local requests, and how many of them are not parked.
    #[must_use]
    pub fn local_waiting(&self) -> (usize, usize) {
        let local = self.waiting.local_len();
        (
            local,
            local - (self.waiting.len() - self.waiting.unparked_len()),
        )
    }

    /// Records that the current pass has examined `work` intervals for a request that keeps
    /// waiting.
    pub(super) fn note_work(&mut self, work: usize) {
        if T::Credit::INTERVALS.is_some() && work > UNBATCHED_MAX {
            let batch = self.batch.get_or_insert_default();
            batch.work = batch.work.max(work);
        }
    }

    /// Adds `freed` intervals to the current batch. Returns `true` if `balance` can be skipped.
    pub(super) fn joins_batch(&mut self, now: Time, freed: usize) -> bool {
        let Some(batch) = &mut self.batch else {
            return false;
        };
        batch.freed += freed;
        let delay = DELAY_PER_INTERVAL.saturating_mul(batch.work as u32);
        batch.due.get_or_insert(now.after(delay));
        self.waiting.set_tail(None);
        batch.freed < batch.work / BATCH_DIVISOR
    }

    /// Returns `level`, possibly without the positions that `scope` does not include.
    pub(super) fn narrowed(level: &T::Level, scope: &T::Level) -> T::Level {
        match T::Credit::INTERVALS {
            Some(_) => level.only_where(scope),
            None => level.clone(),
        }
    }
}

/// Returns `true` if `credit` has too many intervals to be processed as a whole for each request.
pub(super) fn is_fragmented<C: Credit>(credit: &C) -> bool {
    interval_count(credit) > SMALL_MAX
}

impl<C: Credit, L> DebtorPlan<C, L> {
    /// Replaces each large amount in the recall with a small one that recalls the same credit. The
    /// two remain equivalent until the loan grows, and every grant carries a new recall.
    pub(super) fn simplify_steps(&mut self, capital: &C) {
        let Some(intervals) = C::INTERVALS else {
            return;
        };
        let mut recalled = C::empty();
        for (step, conceded) in self.steps.iter_mut().zip(&self.conceded) {
            recalled = sum(&recalled, conceded);
            if is_fragmented(&step.keep) {
                let simple = (intervals.simplify)(&step.keep, &recalled, capital);
                if interval_count(&simple) < interval_count(&step.keep) {
                    step.keep = simple;
                }
            }
        }
    }
}
