//! Resource types as plain data, which nodes exchange to learn and compare conflict tables.

#![expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]

use super::table::{MODES_MAX, ModeRow, contains};
use crate::credit::{Malformed, take_element};
use crate::id::TypeId;

/// Maximum number of resource types that a node lists.
pub const TYPES_MAX: usize = 256;

/// A resource type that a node has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeDescription {
    /// The ID of the type.
    pub id: TypeId,
    /// The name of the type.
    pub name: String,
    /// The digest of the type's default capital.
    pub capital_digest: u128,
    /// The conflict table. Empty if the type is not defined by one.
    pub table: ModeTable,
}

/// A conflict table, which may be invalid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ModeTable(pub Vec<ModeDescription>);

/// One row of a [`ModeTable`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModeDescription {
    /// The name of the mode.
    pub name: String,
    /// Whether identities with read-only permission may use the mode.
    pub is_read_only: bool,
    /// One bit for each mode that this mode conflicts with.
    pub conflicts: u16,
}

impl ModeDescription {
    /// Returns `read` or `write`.
    #[must_use]
    pub const fn access(&self) -> &'static str {
        if self.is_read_only { "read" } else { "write" }
    }

    /// Returns `true` if this mode conflicts with the mode at index `other`.
    #[must_use]
    pub const fn conflicts_with(&self, other: usize) -> bool {
        other < MODES_MAX && contains(self.conflicts, other)
    }

    pub(crate) const fn row<'a>(&self, name: &'a str) -> ModeRow<'a> {
        ModeRow {
            name,
            conflicts: self.conflicts,
            is_read_only: self.is_read_only,
        }
    }
}

impl ModeTable {
    pub(crate) fn of(rows: &[ModeRow<'_>]) -> Self {
        let describe = |row: &ModeRow<'_>| ModeDescription {
            name: row.name.into(),
            is_read_only: row.is_read_only,
            conflicts: row.conflicts,
        };
        Self(rows.iter().map(describe).collect())
    }

    /// Returns the names of the modes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|mode| &*mode.name)
    }

    /// Encodes each mode as its conflicts, its access, the length of its name, and the name.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for mode in &self.0 {
            let name = mode.name.as_bytes();
            bytes.extend(mode.conflicts.to_le_bytes());
            bytes.push(mode.is_read_only.into());
            crate::number::encode(name.len() as u64, &mut bytes);
            bytes.extend(name);
        }
        bytes
    }

    /// Decodes the result of [`encode`](Self::encode).
    ///
    /// # Errors
    ///
    /// Fails for any other bytes, and for more than [`MODES_MAX`] modes.
    pub fn decode(mut bytes: &[u8]) -> Result<Self, Malformed> {
        let mut modes = Vec::new();
        while let [low, high, access @ (0 | 1), rest @ ..] = bytes
            && modes.len() < MODES_MAX
        {
            bytes = rest;
            let name = take_element(&mut bytes)?;
            modes.push(ModeDescription {
                name: str::from_utf8(name).map_err(|_| Malformed)?.into(),
                is_read_only: *access == 1,
                conflicts: u16::from_le_bytes([*low, *high]),
            });
        }
        bytes.is_empty().then_some(Self(modes)).ok_or(Malformed)
    }

    /// Describes the first difference from `other`, or returns `None` if the tables are equal.
    /// `here` and `there` say where the two tables are, such as `on the server`.
    #[must_use]
    pub fn difference(&self, other: &Self, here: &str, there: &str) -> Option<String> {
        let name = |index: usize| self.0[index].name.escape_debug();
        for (has, lacks, here, there) in [(self, other, here, there), (other, self, there, here)] {
            if let Some(mode) = has.names().find(|it| lacks.names().all(|name| name != *it)) {
                let mode = mode.escape_debug();
                return Some(format!("the mode `{mode}` exists {here} but not {there}"));
            }
        }
        if self.names().ne(other.names()) {
            return Some(format!(
                "the modes have one order {here} and another {there}"
            ));
        }
        let mut rows = self.0.iter().zip(&other.0).enumerate();
        let (index, (ours, theirs)) = rows.find(|(_, (ours, theirs))| ours != theirs)?;
        let differs = |&it: &usize| ours.conflicts_with(it) != theirs.conflicts_with(it);
        Some(match (0..self.0.len()).find(differs) {
            Some(rival) => {
                let (yes, no) = match ours.conflicts_with(rival) {
                    true => (here, there),
                    false => (there, here),
                };
                let (mode, rival) = (name(index), name(rival));
                format!("`{mode}` conflicts with `{rival}` {yes} but not {no}")
            }
            None => {
                let (mode, ours, theirs) = (name(index), ours.access(), theirs.access());
                format!("`{mode}` is a {ours} mode {here} but a {theirs} mode {there}")
            }
        })
    }
}
