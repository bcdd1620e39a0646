//! Methods for inspecting and editing operation journals, and for starting an operation in two
//! steps (locking, then writing the journal).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{ListingError, ObjectAdmin};
use crate::objects::operation::journal::{EntityTokens, OperationJournal};
use crate::objects::operation::slot::{JOURNAL_PREFIX, JournalSlot};
use crate::objects::operation::{JournalEntry, OperationId};
use crate::objects::wire::pb;
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;
use crate::objects::{BadObject, CommitError};

/// The contents of the journals at all known servers.
#[derive(Debug, Default)]
pub struct JournalListing {
    /// The journal slots, indexed by server name and then by entity. A slot is the pair of objects
    /// that stores one entity's journal entry.
    slots: BTreeMap<String, BTreeMap<Vec<u8>, JournalSlot>>,
    /// The servers whose journal could not be read completely, by name.
    pub errors: BTreeMap<String, ListingError>,
}

/// One entry of a [`JournalListing`].
#[derive(Clone, Copy, Debug)]
pub struct JournalItem<'a> {
    /// The server that stores the journal.
    pub journal: &'a str,
    /// The entity (the name of a lock) that the entry belongs to.
    pub entity: &'a [u8],
    /// The operation that wrote the entry.
    pub id: OperationId,
    /// The contents of the entry.
    pub entry: &'a JournalEntry,
    /// The time since the operation began, in milliseconds. It includes any clock skew between this
    /// machine and the client that began the operation.
    pub age_ms: u64,
}

impl JournalListing {
    /// Returns all entries, sorted by server and entity.
    pub fn items(&self) -> impl Iterator<Item = JournalItem<'_>> {
        self.slots.iter().flat_map(|(journal, slots)| {
            slots.values().flat_map(move |slot| {
                slot.entries().map(move |(id, entry)| JournalItem {
                    journal,
                    entity: &slot.entity,
                    id,
                    entry,
                    age_ms: entry.age_ms(),
                })
            })
        })
    }

    fn add(&mut self, node: &str, seen: &pb::Seen) {
        let entity = JournalSlot::entity_of(&seen.key);
        if let Some(empty) = entity.and_then(|entity| JournalSlot::empty(node, entity).ok()) {
            let slots = self.slots.entry(node.into()).or_default();
            let slot = slots.entry(empty.entity.clone()).or_insert(empty);
            slot.observe(&seen.key, seen.version, seen.value.as_deref());
        }
    }
}

/// The location of a running operation's journal entries, and the fencing tokens needed to update
/// them.
#[derive(Debug)]
pub struct OperationEntries {
    node: String,
    id: OperationId,
    slots: Vec<JournalSlot>,
    tokens: EntityTokens,
}

impl OperationEntries {
    /// Locates the entries of operation `id` in the journal at `node`. `locks` lists the
    /// operation's entities with their fencing tokens. Only entities that are held exclusively have
    /// entries.
    ///
    /// # Errors
    /// Fails if `node` and an entity do not form a valid object name.
    pub fn new(
        node: &str,
        id: OperationId,
        locks: impl IntoIterator<Item = (Vec<u8>, u64)>,
    ) -> Result<Self, BadObject> {
        let locks = locks.into_iter();
        let exclusive = locks.filter(|(_, token)| rm_txn::is_writer(*token));
        let tokens: EntityTokens = exclusive.collect();
        let slots = tokens.keys().map(|entity| JournalSlot::empty(node, entity));
        Ok(Self {
            node: node.into(),
            id,
            slots: slots.collect::<Result<_, _>>()?,
            tokens,
        })
    }
}

impl ObjectAdmin {
    /// Reads the journals of all known servers.
    ///
    /// # Errors
    /// Fails if no endpoint can be reached.
    pub async fn journals(&self) -> Result<JournalListing, CommitError> {
        let page_after = |after| {
            let prefix = JOURNAL_PREFIX.into();
            Question::Find(pb::Find { prefix, after })
        };
        let (client, mut listing) = (&self.client, JournalListing::default());
        for (node, mut answer) in client.ask_all(page_after(Bytes::new())).await? {
            while let Ok(Answer::Values(page)) = &answer
                && let Some(last) = page.values.last()
            {
                for seen in &page.values {
                    listing.add(&node, seen);
                }
                answer = client.ask_one(&node, page_after(last.key.clone())).await;
            }
            if !matches!(answer, Ok(Answer::Values(_))) {
                listing.errors.insert(node, ListingError::of(answer));
            }
        }
        Ok(listing)
    }

    /// Records `phase` in the journal entries of a running operation.
    ///
    /// # Errors
    /// Returns [`CommitError::Fenced`] if an entry is missing or another client has since locked
    /// one of the entities. Other errors come from the underlying object transaction.
    pub async fn set_phase(
        &self,
        entries: &OperationEntries,
        phase: &str,
    ) -> Result<(), CommitError> {
        let id = entries.id;
        let change = |slot: &JournalSlot| {
            let entry = slot.entry_of(id).ok_or_else(|| {
                let text = format!("the journal no longer has an entry for operation {id}");
                CommitError::Fenced { mark: 0, text }
            })?;
            slot.store(&entry.in_phase(phase))
        };
        let journal = OperationJournal::new(Arc::clone(&self.client), &entries.node, "phase");
        let OperationEntries { slots, tokens, .. } = entries;
        journal.update(slots, tokens, change).await
    }

    /// Removes the entries of operation `id` that appear in `listing`, and includes `reason` in the
    /// label of each removing transaction. Returns the number of entities that had an entry.
    ///
    /// # Errors
    /// Fails if a journal cannot be updated. Entries that were removed before then stay removed.
    pub async fn remove_operation(
        &self,
        listing: &JournalListing,
        id: OperationId,
        reason: &str,
    ) -> Result<usize, CommitError> {
        let (label, mut removed) = (format!("op end: {reason}"), 0);
        for (node, slots) in &listing.slots {
            let slots = slots.values().filter(|slot| slot.entry_of(id).is_some());
            let slots: Vec<_> = slots.cloned().collect();
            let journal = OperationJournal::new(Arc::clone(&self.client), node, &label);
            journal.remove(&slots, &EntityTokens::new(), id).await?;
            removed += slots.len();
        }
        Ok(removed)
    }
}
