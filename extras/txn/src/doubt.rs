//! Tracking of in-doubt commits, where the disk write reported a failure but may have succeeded.

use std::collections::BTreeSet;

use crate::id::TransactionId;
use crate::message::Say;

/// The transactions that a failed write would have committed.
///
/// After a failed write, storage shows the old state, but the server may find the new state after a
/// restart. The outcome of the transactions in that write is unknown until the process restarts, or
/// until a later write is synced and overwrites the failed one. Until then, the server reports no
/// outcome for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct InDoubt(BTreeSet<TransactionId>);

impl InDoubt {
    /// Records that the write committing these transactions reported a failure, so their outcome is
    /// unknown.
    pub fn on_failed_write(&mut self, committed: impl IntoIterator<Item = TransactionId>) {
        self.0.extend(committed);
    }

    /// Records that a write was synced after an earlier write failed. The new write overwrites the
    /// failed one, so none of the in-doubt transactions is committed.
    pub fn on_synced_write(&mut self) {
        self.0.clear();
    }

    /// Returns `true` if the outcome of `transaction` is unknown.
    #[must_use]
    pub fn contains(&self, transaction: TransactionId) -> bool {
        self.0.contains(&transaction)
    }

    /// Returns `true` if a server that cannot write to its disk may still answer the given message
    /// from its stored state.
    ///
    /// Answering a participant's query for an outcome needs no write. However, no query is answered
    /// while any outcome is unknown, because each answer also implies that all of this
    /// coordinator's earlier commit attempts have finished.
    #[must_use]
    pub fn may_answer(&self, say: &Say) -> bool {
        matches!(say, Say::Ask | Say::Locked { .. }) && self.0.is_empty()
    }
}
