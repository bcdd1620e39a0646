//! The internal thresholds at which an owner changes its behavior.
//!
//! Most thresholds bound the work for long queues, so a scenario with a few requests would never
//! reach their real values. The checkers therefore also run with tiny values.
//!
//! **Invariant.** A threshold limits only what this node does and sends. A node accepts messages up
//! to the limits of the wire format, so nodes with different thresholds can work together.

use super::STEPS_MAX;
use crate::credit::{Credit, interval_count};
use crate::ledger::LEDGER_WAITING_MAX;

/// The internal thresholds of a node. Only tests use other values than [`REAL`](Self::REAL).
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "tests must name every threshold")]
pub struct Thresholds {
    // The work of one input.
    /// Maximum number of requests that one walk serves, during which no other thread can use the
    /// resource. The owner then reports an expired deadline, and serves the rest in the next call.
    /// A walk that lends credit has no limit.
    pub walk_limit: usize,
    /// Maximum number of expired requests that one call handles.
    pub due_max: usize,
    /// Maximum number of locks that `lock_all` requests or prefetches before it yields.
    pub lock_batch_max: usize,

    // Long queues.
    /// Minimum length at which a queue gets an index. Only such a queue parks requests.
    pub indexed_queue_min: usize,
    /// Maximum number of requests for one amount that take part in a walk. The others are parked.
    pub unparked_max: usize,
    /// Maximum number of times that a conversion passes a new request. Two conversions without
    /// descriptions take each other for new requests, and would otherwise pass each other forever.
    pub passes_max: u8,

    // Recalls and wants.
    /// Maximum number of waiting requests that one debtor or the local holders learn of.
    pub steps_max: usize,
    /// Number of waiting requests after which a debtor may stop asking its creditor for more. This
    /// applies only if later requests would wait for the same credit.
    pub wants_max: usize,
    /// Maximum number of wants that are all lowered immediately.
    pub lowered_wants_max: usize,
    /// Maximum number of wants that can have a block. It bounds the work for many intervals.
    pub blocks_max: usize,
    /// Number of times that the missing amount is doubled to form a block.
    pub block_doublings: u32,
    /// Maximum number of `try` requests that can have followers. It bounds the work for many
    /// intervals.
    pub leaders_max: usize,

    // Credit that consists of intervals.
    /// Replaces `steps_max`, because requests for different intervals are independent.
    pub interval_steps_max: usize,
    /// Maximum number of those steps in a recall. A longer list is merged. The minimum is 4.
    pub merged_steps_max: usize,
    /// Maximum number of intervals that merging puts into one step, which keeps a recall small.
    pub merged_intervals_max: usize,
    /// Maximum number of intervals in a credit that is cheap to process as a whole.
    pub unfragmented_max: usize,
    /// Minimum number of waiting requests for blocks of intervals. Fewer rarely share a want.
    pub interval_waiters_min: usize,

    // Batches of inputs.
    /// Maximum work of a walk that is cheap enough to follow every input.
    pub unbatched_work_max: usize,
    /// The total work of consecutive expensive walks after which batching starts.
    pub work_before_batching: usize,
    /// Minimum work that a batch must save to be worth the wait for a timer.
    pub batch_saving_min: usize,

    // Many holds.
    /// Minimum number of holds with large token indexes for which an index is built.
    pub indexed_holds_min: usize,
    /// Number of updates after which those holds get their index. Building and emptying an index
    /// costs about as much as the scans until then, and a batch of readers usually ends sooner.
    pub updates_before_index: u8,

    // The ledger that a root hands over.
    /// Maximum number of waiting requests whose positions the next root keeps.
    pub ledger_waiting_max: usize,
    /// Maximum number of separate loans. Any more are merged into one loan of an unknown debtor.
    pub ledger_loans_max: usize,
}

impl Thresholds {
    /// The values of real nodes.
    pub const REAL: Self = Self {
        walk_limit: 128,
        due_max: 256,
        lock_batch_max: 32,
        indexed_queue_min: 8,
        unparked_max: 64,
        passes_max: 4,
        steps_max: STEPS_MAX,
        wants_max: 64,
        lowered_wants_max: 32,
        blocks_max: 64,
        block_doublings: 6,
        leaders_max: 64,
        interval_steps_max: 4_096,
        merged_steps_max: STEPS_MAX,
        merged_intervals_max: 128,
        unfragmented_max: 32,
        interval_waiters_min: 8,
        unbatched_work_max: 64,
        work_before_batching: 4_096,
        batch_saving_min: 1_024,
        indexed_holds_min: 16,
        updates_before_index: 8,
        ledger_waiting_max: LEDGER_WAITING_MAX,
        ledger_loans_max: 1_024,
    };

    /// Values that a few requests reach.
    pub const TINY: Self = Self {
        walk_limit: 1,
        due_max: 1,
        lock_batch_max: 1,
        indexed_queue_min: 2,
        unparked_max: 2,
        passes_max: 1,
        steps_max: 2,
        wants_max: 2,
        lowered_wants_max: 1,
        blocks_max: 1,
        block_doublings: 1,
        leaders_max: 2,
        interval_steps_max: 6,
        merged_steps_max: 4,
        merged_intervals_max: 2,
        unfragmented_max: 2,
        interval_waiters_min: 2,
        unbatched_work_max: 1,
        work_before_batching: 4,
        batch_saving_min: 2,
        indexed_holds_min: 1,
        updates_before_index: 1,
        ledger_waiting_max: 1,
        ledger_loans_max: 2,
    };

    /// Returns `true` if `credit` has too many intervals to be processed as a whole for each
    /// request.
    #[inline]
    pub(crate) fn is_fragmented<C: Credit>(&self, credit: &C) -> bool {
        C::INTERVALS.is_some() && interval_count(credit) > self.unfragmented_max
    }

    /// Returns the maximum number of waiting requests that one debtor or the local holders learn
    /// of. Without intervals, further requests usually have to wait behind those anyway.
    #[inline]
    pub(crate) const fn announced_max<C: Credit>(&self) -> usize {
        match C::INTERVALS {
            Some(_) => self.interval_steps_max,
            None => self.steps_max,
        }
    }
}
