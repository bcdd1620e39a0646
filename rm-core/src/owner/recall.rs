//! Turns the credit that a pass over the queue needs from one debtor into the steps of a recall.
//!
//! A recall has at most [`STEPS_MAX`] steps, normally one per request. Requests for different
//! [intervals](super::intervals) must not wait for each other, so a longer list of them is *merged*.
//! A merged step has the order of its newest request. It therefore never takes credit from an older
//! request at the debtor.
//!
//! Three kinds of request keep their own steps:
//!
//! * The oldest requests, which guarantees progress.
//! * `try` requests, because the debtor answers each one. Excess ones wait for a later recall.
//! * The newest requests, so that a holder's first notice usually names the right request.

use std::sync::Arc;

use smallvec::SmallVec;

use super::intervals::is_fragmented;
use super::{STEPS_MAX, sum};
use crate::credit::{Credit, interval_count};
use crate::id::{Note, Order};
use crate::message::{Step, Steps};

/// Number of the oldest requests that keep their own steps. The same number of steps is available
/// for `try` requests and the newest requests together.
const UNMERGED: usize = STEPS_MAX / 4;

/// Maximum number of intervals that merging puts into one step. A debtor that runs an older release
/// rejects much larger amounts.
const MERGED_INTERVALS_MAX: usize = 128;

/// The credit that one debtor must return for a request. The other fields are those of a [`Step`].
pub(super) struct PlannedStep<C> {
    pub(super) recalled: C,
    pub(super) order: Order,
    pub(super) try_only: bool,
    pub(super) whole: bool,
    pub(super) note: Option<Arc<Note>>,
}

/// The planned steps for one debtor, oldest first.
pub(super) type PlannedSteps<C> = SmallVec<[PlannedStep<C>; 1]>;

/// Returns the recall for a debtor. `loan` must include the grants of the current pass.
pub(super) fn recall_steps<C: Credit>(
    planned: &mut PlannedSteps<C>,
    loan: &C,
    capital: &C,
) -> Steps<C> {
    if C::INTERVALS.is_some() && planned.len() > STEPS_MAX {
        shorten(planned);
    }
    let mut keep = loan.clone();
    let mut steps = Steps::new();
    for planned in planned {
        keep = keep.less(&planned.recalled);
        steps.push(Step {
            order: planned.order,
            keep: simplified(&keep, &planned.recalled, capital),
            try_only: planned.try_only,
            whole: planned.whole,
            note: planned.note.take(),
        });
    }
    steps
}

/// Reduces a long list to at most [`STEPS_MAX`] steps.
fn shorten<C: Credit>(steps: &mut PlannedSteps<C>) {
    let (tries, mut waits): (Vec<_>, Vec<_>) = steps.drain(UNMERGED..).partition(|it| it.try_only);
    steps.extend(tries.into_iter().take(UNMERGED));
    let newest = waits.len().saturating_sub(2 * UNMERGED - steps.len());
    steps.extend(waits.drain(newest..));
    waits.dedup_by(|next, merged| {
        let size = interval_count(&merged.recalled) + interval_count(&next.recalled);
        if size <= MERGED_INTERVALS_MAX {
            merged.recalled = sum(&merged.recalled, &next.recalled);
            (merged.order, merged.whole, merged.note) = (next.order, false, None);
        }
        size <= MERGED_INTERVALS_MAX
    });
    steps.extend(waits);
    steps.truncate(STEPS_MAX);
    steps.sort_by_key(|step| step.order);
}

/// Returns a small amount that recalls the same credit as `keep` does after the older steps. The two
/// remain equivalent until the loan grows, and every grant carries a new recall.
fn simplified<C: Credit>(keep: &C, recalled: &C, capital: &C) -> C {
    let intervals = C::INTERVALS.filter(|_| is_fragmented(keep));
    let simple = intervals.map(|it| (it.simplify)(keep, recalled, capital));
    let simple = simple.filter(|it| interval_count(it) < interval_count(keep));
    simple.unwrap_or_else(|| keep.clone())
}
