//! Batching, which lets one expensive pass over the queue handle many inputs.
//!
//! Requests for different [intervals](crate::owner::features::intervals) are independent, so a pass
//! must visit all of them. One request can also overlap many intervals. If every input caused such
//! a pass, a burst of inputs would take quadratic time and delay the node's lease renewals. The same
//! holds for `try` requests, and for a lock's wants at a relay, which rarely form a tail.
//!
//! A batched input updates the ledger immediately, but leaves the decisions to a later pass. This
//! delays them by about the duration of one pass, and does not change the order of requests. Inputs
//! that arrive one at a time gain nothing, so batching pauses after a batch that saved little work.
//!
//! *Work* is measured in the requests, intervals, holds and recall steps that a pass examines.

use core::time::Duration;

use crate::credit::{Credit, interval_count};
use crate::owner::effect::Effects;
use crate::owner::walk::Walk;
use crate::owner::{Owner, Spare};
use crate::resource::ResourceType;
use crate::time::Time;

/// Duration of a batch, per unit of work.
const DELAY_PER_WORK: Duration = Duration::from_micros(4);

/// Number of debtors that a pass can check for one request with one unit of work.
const DEBTORS_PER_WORK: usize = 16;

/// The work of one step in a recall for `try` requests, which is a question and its answer.
const WORK_PER_STEP: usize = 2;

/// The cost of recent passes over the queue, and the inputs since the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::owner) struct InputBatch {
    /// The work of the last pass.
    work: usize,
    /// The work of earlier passes since batching last paused.
    earlier_work: usize,
    inputs: usize,
    /// The time of the next pass, if there are any inputs.
    due: Option<Time>,
}

impl<T: ResourceType> Owner<T> {
    /// Runs `balance` for an input, unless the input can wait for a later pass.
    pub(in crate::owner) fn balance_soon(&mut self, now: Time, fx: &mut Effects<T>) {
        if self.batch.is_none() || !self.joins_batch(now) {
            self.balance(now, Spare::Keep, fx);
        }
    }

    fn joins_batch(&mut self, now: Time) -> bool {
        let is_contended = !self.waiting.is_empty() || !self.recall.is_empty();
        let is_blocked =
            !self.holds.is_empty() || self.debtors.has_recalls() || !self.wants.is_empty();
        let Some(batch) = self.batch.as_mut().filter(|_| is_contended && is_blocked) else {
            return false;
        };
        if batch.earlier_work + batch.work < self.settings.thresholds.work_before_batching {
            return false;
        }

        // The tail was computed before this input, so it may no longer be correct.
        batch.inputs += 1;
        let delay = DELAY_PER_WORK.saturating_mul(batch.work as u32);
        batch.due.get_or_insert(now.after(delay));
        self.waiting.set_tail(None);
        true
    }

    /// Returns the time of the pass for the batched inputs, if there are any.
    pub(crate) fn batch_due(&self) -> Option<Time> {
        self.batch.as_ref()?.due
    }

    /// Ends the current batch at the start of a pass.
    pub(in crate::owner) fn end_batch(&mut self) {
        self.batch.take_if(|batch| batch.work == 0);

        if let Some(batch) = &mut self.batch {
            // A batch that saved little work only added latency, so batching pauses.
            let saved_passes = batch.inputs.checked_sub(1);
            let saving = saved_passes.map(|passes| passes.saturating_mul(batch.work));
            let thresholds = &self.settings.thresholds;
            let earlier_work = match saving {
                Some(saving) if saving < thresholds.batch_saving_min => 0,
                _ => (thresholds.work_before_batching).min(batch.earlier_work + batch.work),
            };
            **batch = InputBatch {
                earlier_work,
                ..InputBatch::default()
            };
        }
    }

    /// Records the work that the next pass would have to repeat.
    pub(in crate::owner) fn note_walk(&mut self, walk: &Walk<T>) {
        let has_debtors = || self.debtors.has_requesters() || !self.credit.lent().is_empty();
        let may_be_long = || walk.tries > 0 || (!self.is_root() && has_debtors());
        let passes_try_on = || self.recall_steps().any(|step| step.try_only);
        if T::Credit::INTERVALS.is_some() || (may_be_long() && self.has_spare_shares()) {
            let waits = if walk.is_cut {
                self.waiting.unparked_len()
            } else {
                walk.waits
            };
            let per_request = 1 + self.debtors.loan_holders().len() / DEBTORS_PER_WORK;
            let steps = self.recall_steps().map(|step| interval_count(&step.keep));
            self.note_work(walk.intervals + waits * per_request + steps.sum::<usize>());
        } else if walk.gathering.is_some() || (self.counts_units() && passes_try_on()) {
            let steps = walk.plans.iter().map(|(_, plan)| plan.steps.len());
            self.note_work(walk.tries + WORK_PER_STEP * steps.sum::<usize>());
        }
    }

    /// Records that the current pass has done at least `work` for requests that keep waiting.
    pub(in crate::owner) fn note_work(&mut self, work: usize) {
        if work > self.thresholds().unbatched_work_max {
            let batch = self.batch.get_or_insert_default();
            batch.work = batch.work.max(work);
        }
    }
}
