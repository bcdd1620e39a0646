//! Reads and conditionally updates the operation journal at one object server.
//!
//! Journal writes are not checked with the lock service, so a finished operation can remove its
//! entries during a failover. A delayed write still cannot harm a later operation: each write
//! checks object versions and fencing tokens, and never replaces a later operation's entry.
//!
//! An update is atomic for up to [`BATCH_MAX`] entities. A crash during a larger update can leave
//! entries on only some of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use rm_process::escape_text;
use rm_txn::TransactionId;

use super::OperationId;
use super::slot::{CellWrite, JournalSlot};
use crate::objects::{CommitError, ObjectClient, ObjectTransaction, Snapshot, TransactionOutcome};

const LOG_TARGET: &str = "rm_net::objects::operation::journal";

/// Maximum number of entities in one read or transaction. Each entity needs up to five transaction
/// steps.
pub(super) const BATCH_MAX: usize = 128;

/// Maximum number of times to attempt an update when concurrent changes conflict with it.
const ATTEMPTS_MAX: usize = 16;

/// Fencing tokens by entity.
pub(crate) type EntityTokens = BTreeMap<Vec<u8>, u64>;

/// The journal at one object server.
#[derive(Clone, Debug)]
pub(crate) struct OperationJournal {
    client: Arc<ObjectClient>,
    node: String,
    /// The label attached to transactions that update the journal.
    label: String,
}

impl OperationJournal {
    pub(crate) fn new(client: Arc<ObjectClient>, node: &str, label: &str) -> Self {
        Self {
            client,
            node: node.into(),
            label: label.into(),
        }
    }

    /// Returns the current state of `slots`.
    pub(super) async fn read(
        &self,
        slots: &[JournalSlot],
    ) -> Result<Vec<JournalSlot>, CommitError> {
        let mut slots = slots.to_vec();
        for batch in slots.chunks_mut(BATCH_MAX) {
            let objects = batch.iter().flat_map(JournalSlot::objects).cloned();
            let seen = Snapshot::new(Arc::clone(&self.client), objects.collect()).await?;
            let mut seen = seen.iter();
            for slot in batch {
                for seen in seen.by_ref().take(slot.objects().count()) {
                    slot.observe(seen.object.key(), seen.version, seen.value.as_deref());
                }
            }
        }
        Ok(slots)
    }

    /// Like [`read`](Self::read), but skips the slots that the access rules hide from this client.
    pub(super) async fn read_permitted(
        &self,
        slots: &[JournalSlot],
    ) -> Result<Vec<JournalSlot>, CommitError> {
        match self.read(slots).await {
            Err(CommitError::NotAllowed { .. }) => {}
            result => return result,
        }
        let mut permitted = Vec::new();
        for slot in slots.chunks(1) {
            match self.read(slot).await {
                Err(CommitError::NotAllowed { text }) => {
                    tracing::warn!(target: LOG_TARGET, "cannot check the journal entry of a shared entity: {}", escape_text(&text));
                }
                result => permitted.extend(result?),
            }
        }
        Ok(permitted)
    }

    /// Reads `slots`, and applies the writes that `change` returns for each slot. If `tokens` has a
    /// token for an entity, that token fences the entity's writes. Each batch of [`BATCH_MAX`]
    /// slots is updated atomically.
    pub(crate) async fn update(
        &self,
        slots: &[JournalSlot],
        tokens: &EntityTokens,
        change: impl Fn(&JournalSlot) -> Result<Vec<CellWrite>, CommitError> + Sync,
    ) -> Result<(), CommitError> {
        for batch in slots.chunks(BATCH_MAX) {
            for attempt in 1.. {
                match self.update_once(batch, tokens, &change).await {
                    Err(CommitError::Changed { .. }) if attempt < ATTEMPTS_MAX => {}
                    Err(error) => return Err(error),
                    Ok(()) => break,
                }
            }
        }
        Ok(())
    }

    async fn update_once(
        &self,
        batch: &[JournalSlot],
        tokens: &EntityTokens,
        change: &(impl Fn(&JournalSlot) -> Result<Vec<CellWrite>, CommitError> + Sync),
    ) -> Result<(), CommitError> {
        let mut transaction = ObjectTransaction::new(Arc::clone(&self.client)).label(&self.label);
        let mut is_empty = true;
        for slot in self.read(batch).await? {
            for write in change(&slot)? {
                is_empty = false;
                transaction = transaction.expect(&write.object, write.expected);
                transaction = match write.value {
                    Some(value) => transaction.put(&write.object, value),
                    None => transaction.delete(&write.object),
                };
            }
            if let Some(token) = tokens.get(&slot.entity) {
                transaction = transaction.under(&slot.entity, *token);
            }
        }
        if !is_empty {
            transaction.await?;
        }
        Ok(())
    }

    /// Removes the entries of the operation `id` from `slots`.
    pub(crate) async fn remove(
        &self,
        slots: &[JournalSlot],
        tokens: &EntityTokens,
        id: OperationId,
    ) -> Result<(), CommitError> {
        self.update(slots, tokens, |slot| Ok(slot.remove(id, None)))
            .await
    }

    /// Replaces the entries of operation `id` with the entries in `former`. `former` must be sorted
    /// by entity.
    ///
    /// `in_doubt` identifies one of the operation's journal writes if the outcome of that write is
    /// unknown. This method succeeds only once that write has committed or can never commit. No
    /// lock is needed, because the method changes only objects that still hold the operation's own
    /// entry.
    pub(super) async fn restore(
        &self,
        former: &[JournalSlot],
        id: OperationId,
        in_doubt: Option<TransactionId>,
    ) -> Result<(), CommitError> {
        let mut result = Ok(());
        if let Some(write) = in_doubt {
            let outcome = self.client.outcome(write, Some(&self.node)).await;
            if !matches!(
                outcome,
                Ok(TransactionOutcome::Committed(_) | TransactionOutcome::NotDone)
            ) {
                let node = self.node.clone();
                result = Err(CommitError::Unknown { id: write, node });
            }
        }
        let undo = |slot: &JournalSlot| {
            let index = former.binary_search_by(|other| other.entity.cmp(&slot.entity));
            Ok(slot.remove(id, index.ok().map(|index| &former[index])))
        };
        self.update(former, &EntityTokens::new(), undo).await?;
        result
    }
}
