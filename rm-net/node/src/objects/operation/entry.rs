//! Journal entries and their stored form.

use serde::{Deserialize, Serialize};

use super::{NAME_BYTES_MAX, OperationId};
use crate::objects::wire::cut;

/// A journal's record of an operation that is running or did not finish.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JournalEntry {
    /// The operation's ID.
    pub id: String,
    /// The operation's name.
    pub name: String,
    /// The last phase that the operation reported.
    pub phase: String,
    /// The name of the client that began the operation.
    pub node: String,
    /// The start time, in milliseconds since 1970.
    pub since_ms: u64,
}

/// Number of fields in a stored entry. A JSON object with more fields is user data, not a journal
/// entry.
const FIELDS: usize = 5;

impl JournalEntry {
    /// Creates the first entry of an operation.
    pub(super) fn begun(id: OperationId, name: &str, client: &str) -> Self {
        Self {
            id: id.to_string(),
            name: name.into(),
            phase: "begun".into(),
            node: client.into(),
            since_ms: id.stamp / 1_000_000,
        }
    }

    /// Returns a copy of this entry with the given phase.
    pub(crate) fn in_phase(&self, phase: &str) -> Self {
        Self {
            phase: cut(phase, NAME_BYTES_MAX).into(),
            ..self.clone()
        }
    }

    /// Parses the value of a journal object. Returns `None` if the value is not an entry.
    #[must_use]
    pub fn read(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    /// Like [`read`](Self::read), but accepts only values in the exact form that operations write.
    pub(super) fn recognize(value: &[u8]) -> Option<(OperationId, Self)> {
        let entry = Self::read(value)?;
        let fields: serde_json::Map<_, _> = serde_json::from_slice(value).ok()?;
        let id: OperationId = entry.id.parse().ok()?;
        (fields.len() == FIELDS && id.to_string() == entry.id).then_some((id, entry))
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all fields are strings or numbers")
    }

    /// Returns the time since the operation began. The result includes any clock skew between this
    /// machine and the client that began the operation.
    pub(crate) fn age_ms(&self) -> u64 {
        let now_ms = crate::sys::clock::stamp_now().as_nanos() / 1_000_000;
        now_ms.saturating_sub(self.since_ms)
    }

    /// Describes the operation in one line, for an error message.
    #[must_use]
    pub fn describe(&self) -> String {
        let (name, id, node, phase) = (&self.name, &self.id, &self.node, &self.phase);
        let seconds = self.age_ms() / 1_000;
        format!("'{name}' (operation {id} of {node}, phase {phase}, for {seconds} s)")
    }
}
