//! Journal slots. A slot is the pair of objects that stores one entity's journal entry.
//!
//! An entry is normally stored under the *primary* key, `op/ENTITY`, but a user may have stored an
//! ordinary object under that key. The *reserve* key is a fallback for that case. It is the primary
//! key followed by [`RESERVE_SUFFIX`], so the same access rules apply to both keys.
//!
//! | Primary | Reserve | Location of the entity's entry |
//! |---|---|---|
//! | entry | copy, or nothing | the primary, even if the copy differs |
//! | user's object | entry | the reserve, because the user's object existed first |
//! | user's object | copy | the reserve, because a user has overwritten the primary |
//! | nothing | entry | the reserve, because the user's object was deleted |
//! | nothing | copy | none, because the entry was removed from the primary |
//!
//! This module only decides what to write. Every [`CellWrite`] is conditional on the object's
//! current version, so it never overwrites a user's concurrent write.
//!
//! A copy without its entry becomes an entry again if a user later creates an object at the primary
//! key. `rmctl op end` removes that entry.

use rm_txn::Version;

use super::{JournalEntry, OperationId};
use crate::objects::{BadObject, CommitError, Object};

/// Prefix of all journal keys.
pub(crate) const JOURNAL_PREFIX: &[u8] = b"op/";

/// Suffix that turns a primary key into its reserve key.
pub(super) const RESERVE_SUFFIX: &[u8] = b"\0entry";

/// Prefix that marks a value as a backup copy of an entry.
const COPY_PREFIX: &[u8] = b"copy ";

/// The two journal objects of one entity, in the state in which they were last read.
#[derive(Clone, Debug)]
pub(crate) struct JournalSlot {
    pub(crate) entity: Vec<u8>,
    primary: JournalCell,
    /// `None` if the reserve key would be too long.
    reserve: Option<JournalCell>,
}

#[derive(Clone, Debug)]
struct JournalCell {
    object: Object,
    version: Version,
    content: CellContent,
}

#[derive(Clone, Debug)]
enum CellContent {
    Absent,
    Entry(OperationId, JournalEntry),
    Copy(OperationId, JournalEntry),
    UserObject,
}

/// A conditional change to one journal object.
#[derive(Debug)]
pub(crate) struct CellWrite {
    pub(super) object: Object,
    pub(super) expected: Version,
    /// `None` deletes the object.
    pub(super) value: Option<Vec<u8>>,
}

impl JournalSlot {
    /// Creates the slot of an entity, with both objects absent.
    pub(crate) fn empty(node: &str, entity: &[u8]) -> Result<Self, BadObject> {
        let cell = |suffix: &[u8]| {
            let object = Object::new(node, &[JOURNAL_PREFIX, entity, suffix].concat())?;
            Ok::<_, BadObject>(JournalCell {
                object,
                version: 0,
                content: CellContent::Absent,
            })
        };
        Ok(Self {
            entity: entity.to_vec(),
            primary: cell(b"")?,
            reserve: cell(RESERVE_SUFFIX).ok(),
        })
    }

    /// Returns the entity that a journal key belongs to.
    pub(crate) fn entity_of(key: &[u8]) -> Option<&[u8]> {
        let rest = key.strip_prefix(JOURNAL_PREFIX)?;
        Some(rest.strip_suffix(RESERVE_SUFFIX).unwrap_or(rest))
    }

    fn cells(&self) -> impl Iterator<Item = &JournalCell> {
        std::iter::once(&self.primary).chain(&self.reserve)
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.cells().map(|cell| &cell.object)
    }

    /// Records the state of one of the slot's objects.
    pub(crate) fn observe(&mut self, key: &[u8], version: Version, value: Option<&[u8]>) {
        let (cell, may_be_copy) = match &mut self.reserve {
            Some(reserve) if reserve.object.key() == key => (reserve, true),
            _ => (&mut self.primary, false),
        };
        cell.version = version;
        cell.content = value.map_or(CellContent::Absent, |value| {
            let copy = value.strip_prefix(COPY_PREFIX).filter(|_| may_be_copy);
            match JournalEntry::recognize(copy.unwrap_or(value)) {
                Some((id, entry)) if copy.is_some() => CellContent::Copy(id, entry),
                Some((id, entry)) => CellContent::Entry(id, entry),
                None => CellContent::UserObject,
            }
        });
    }

    /// Returns the entity's entries. There is normally at most one. There are two if the primary
    /// key was written while the reserve key held an entry.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (OperationId, &JournalEntry)> {
        self.cells().filter_map(|cell| match &cell.content {
            CellContent::Entry(id, entry) => Some((*id, entry)),
            CellContent::Copy(id, entry) if !self.primary.is_writable() => Some((*id, entry)),
            CellContent::Absent | CellContent::Copy(..) | CellContent::UserObject => None,
        })
    }

    /// Returns the entry of the operation `id`.
    pub(crate) fn entry_of(&self, id: OperationId) -> Option<&JournalEntry> {
        let mut entries = self.entries();
        entries.find_map(|(owner, entry)| (owner == id).then_some(entry))
    }

    /// Returns the writes that store `entry`, or an error if user objects occupy all of the slot's
    /// keys.
    pub(crate) fn store(&self, entry: &JournalEntry) -> Result<Vec<CellWrite>, CommitError> {
        let mut writable = self.cells().filter(|cell| cell.is_writable());
        let Some(first) = writable.next() else {
            let text = format!(
                "{} is not a journal entry, and no other key is available for the entry: \
                 move that object, or use a shorter entity name",
                self.primary.object
            );
            return Err(CommitError::Rejected { text });
        };
        let value = entry.to_bytes();
        let copy = writable.map(|cell| cell.write(Some([COPY_PREFIX, &value].concat())));
        let mut writes: Vec<_> = copy.collect();
        writes.push(first.write(Some(value)));
        Ok(writes)
    }

    /// Returns the writes that remove the entry of operation `id`. `former` is an earlier state of
    /// this slot. If it held an entry, the writes restore that entry.
    pub(super) fn remove(&self, id: OperationId, former: Option<&Self>) -> Vec<CellWrite> {
        let mut former = former.into_iter().flat_map(Self::cells);
        let undo = |cell: &JournalCell| {
            let value = former.next().and_then(JournalCell::journal_value);
            (cell.owner() == Some(id)).then(|| cell.write(value))
        };
        self.cells().filter_map(undo).collect()
    }
}

impl JournalCell {
    const fn is_writable(&self) -> bool {
        !matches!(self.content, CellContent::UserObject)
    }

    const fn owner(&self) -> Option<OperationId> {
        match &self.content {
            CellContent::Entry(id, _) | CellContent::Copy(id, _) => Some(*id),
            CellContent::Absent | CellContent::UserObject => None,
        }
    }

    fn journal_value(&self) -> Option<Vec<u8>> {
        match &self.content {
            CellContent::Entry(_, entry) => Some(entry.to_bytes()),
            CellContent::Copy(_, entry) => Some([COPY_PREFIX, &entry.to_bytes()].concat()),
            CellContent::Absent | CellContent::UserObject => None,
        }
    }

    fn write(&self, value: Option<Vec<u8>>) -> CellWrite {
        CellWrite {
            object: self.object.clone(),
            expected: self.version,
            value,
        }
    }
}
