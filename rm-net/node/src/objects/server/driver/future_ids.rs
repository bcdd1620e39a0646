//! Limits how many transactions the server remembers whose IDs have timestamps ahead of its clock.
//!
//! When its outcome tables are full, a server discards the outcomes with the lowest timestamps and
//! then refuses all transactions up to those timestamps. If the tables held only future timestamps,
//! the server would refuse every client with a correct clock.

use std::collections::BTreeSet;

use rm_txn::TransactionId;

/// Maximum number of IDs with future timestamps. The smallest outcome table holds four times as
/// many entries.
const FUTURE_IDS_MAX: usize = 65_536;
/// The clock skew that is tolerated, in nanoseconds.
const TOLERANCE_NANOS: u64 = 100_000_000;

/// The admitted transaction IDs whose timestamps are still in the future.
#[derive(Debug, Default)]
pub(super) struct FutureIds(BTreeSet<TransactionId>);

impl FutureIds {
    /// Returns `true` if the server may accept `id` at time `now`. An ID with a future timestamp is
    /// accepted only if it was accepted before, or if the limit on such IDs has not been reached.
    pub(super) fn admit(&mut self, id: TransactionId, now: u64) -> bool {
        let present = now.saturating_add(TOLERANCE_NANOS);
        while self.0.first().is_some_and(|first| first.stamp <= present) {
            self.0.pop_first();
        }
        if id.stamp > present && self.0.len() < FUTURE_IDS_MAX {
            self.0.insert(id);
        }
        id.stamp <= present || self.0.contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn id(stamp: u64, client: u64) -> TransactionId {
        TransactionId { stamp, client }
    }

    #[test]
    fn a_flood_of_future_ids_excludes_only_other_future_ids() {
        let mut ids = FutureIds::default();
        let flood = (0..100_000).filter(|client| ids.admit(id(9 * SECOND, *client), SECOND));
        assert_eq!(flood.count(), FUTURE_IDS_MAX);
        assert!(ids.admit(id(SECOND, 0), SECOND));
        assert!(ids.admit(id(9 * SECOND, 0), SECOND), "a retry is admitted");
        assert!(
            ids.admit(id(20 * SECOND, 0), 10 * SECOND),
            "the flood has aged"
        );
    }
}
