//! Commit decisions whose write failed and may nevertheless have reached the disk.

use std::collections::BTreeSet;

use crate::id::TransactionId;
use crate::message::Say;

/// The transactions that a failed write would have committed.
///
/// After a failed write, storage shows the old state, but the next start may find the new one. The
/// outcome of these transactions is unknown until a later write is synced, which overwrites the
/// failed one, or until the process restarts. Meanwhile the driver reports no outcome for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct InDoubt(BTreeSet<TransactionId>);

impl InDoubt {
    /// Records that a write which commits these transactions failed with an unknown result.
    pub fn on_failed_write(&mut self, committed: impl IntoIterator<Item = TransactionId>) {
        self.0.extend(committed);
    }

    /// Records that a later write was synced, so none of the transactions is committed.
    pub fn on_synced_write(&mut self) {
        self.0.clear();
    }

    /// Returns `true` if the outcome of `transaction` is unknown.
    #[must_use]
    pub fn contains(&self, transaction: TransactionId) -> bool {
        self.0.contains(&transaction)
    }

    /// Returns `true` if a server that cannot write may answer `say` from what storage shows.
    ///
    /// A participant's query needs no write. No query is answered while any outcome is unknown,
    /// because each answer also declares all earlier attempts finished.
    #[must_use]
    pub fn may_answer(&self, say: &Say) -> bool {
        matches!(say, Say::Ask | Say::Locked { .. }) && self.0.is_empty()
    }
}
