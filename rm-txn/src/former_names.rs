//! Hidden aliases for renamed methods.

use crate::{CommitState, ObjectServer, Storage, TransactionId};

impl ObjectServer {
    #[doc(hidden)]
    pub fn standing(&self, transaction: TransactionId, storage: &impl Storage) -> CommitState {
        self.commit_state(transaction, storage)
    }
}
