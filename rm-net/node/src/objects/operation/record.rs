//! Writes, updates and removes the journal entries of one operation.

use std::time::Duration;

use rm_txn::TransactionId;
use tokio::time::{Instant, sleep, timeout_at};

use super::journal::{BATCH_MAX, EntityTokens, OperationJournal};
use super::slot::JournalSlot;
use super::{JournalEntry, OperationId};
use crate::objects::CommitError;
use crate::sys::backoff::Backoff;

/// Pause before the second attempt to restore the journal. Each further pause is twice as long.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
/// Longest pause between two attempts.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The state that an operation needs to write and remove its journal entries.
#[derive(Clone, Debug)]
pub(super) struct OperationRecord {
    pub(super) journal: OperationJournal,
    pub(super) id: OperationId,
    pub(super) entry: JournalEntry,
    /// The journal slots of the exclusively held entities, as they were before the operation began.
    /// Sorted by entity.
    pub(super) former: Vec<JournalSlot>,
    /// The transaction ID of the first journal write, if the outcome of that write is unknown.
    pub(super) in_doubt: Option<TransactionId>,
}

impl OperationRecord {
    /// Writes the entries with the given phase.
    pub(super) async fn write(
        &self,
        phase: &str,
        tokens: &EntityTokens,
    ) -> Result<(), CommitError> {
        let entry = self.entry.in_phase(phase);
        let store = |slot: &JournalSlot| {
            if let Some((successor, _)) = slot.entries().find(|(id, _)| !self.may_replace(*id)) {
                let entity = String::from_utf8_lossy(&slot.entity);
                let text = format!("operation {successor} has taken over {entity}");
                return Err(CommitError::Fenced { mark: 0, text });
            }
            slot.store(&entry)
        };
        self.journal.update(&self.former, tokens, store).await
    }

    fn may_replace(&self, id: OperationId) -> bool {
        id == self.id || self.former.iter().any(|slot| slot.entry_of(id).is_some())
    }

    /// Records that the first journal write failed. Returns `true` if the write may nevertheless
    /// have created entries.
    pub(super) fn on_first_write_failed(&mut self, error: &CommitError) -> bool {
        if let CommitError::Unknown { id, .. } = error {
            self.in_doubt = Some(*id);
        }
        self.in_doubt.is_some() || self.former.len() > BATCH_MAX
    }

    pub(super) async fn remove(&self, tokens: &EntityTokens) -> Result<(), CommitError> {
        self.journal.remove(&self.former, tokens, self.id).await
    }

    /// Restores the journal's former state, and retries transient errors for up to `limit`. Must
    /// run on the client's executor.
    pub(super) async fn restore(&self, limit: Duration) -> Result<(), CommitError> {
        let deadline = Instant::now() + limit;
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        loop {
            let attempt = self.journal.restore(&self.former, self.id, self.in_doubt);
            let result = timeout_at(deadline, attempt).await.unwrap_or_else(|_| {
                let text = "the journal's server is not responding".into();
                Err(CommitError::Unavailable { text })
            });
            let pause = backoff.next_exact_pause();
            if !result.as_ref().is_err_and(is_transient) || Instant::now() + pause >= deadline {
                return result;
            }
            sleep(pause).await;
        }
    }
}

/// Returns `true` if a later attempt may succeed.
pub(super) const fn is_transient(error: &CommitError) -> bool {
    !matches!(
        error,
        CommitError::NotAllowed { .. } | CommitError::Invalid { .. } | CommitError::Inherited
    )
}
