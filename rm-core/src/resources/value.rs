//! A resource's value, which is a small byte string that travels with its credit.
//!
//! By default, writing a resource's value requires holding *all* of its credit. Every holder can
//! read the value without sending a message. The value is sent with every grant, and with the first
//! return after a write. Each write is therefore visible to every hold that begins after the
//! writer's hold has ended.
//!
//! A value records whether it is current. If a node that may have written the value fails, the last
//! value known to other nodes is marked as *possibly stale*. It can still be read. The next write
//! makes the value current again.
//!
//! Values are stored in memory at the root of their resource. A root that shuts down gracefully
//! saves them or hands them over. After a crash, the root knows no values and reports them as
//! possibly stale.

use core::fmt;
use std::sync::Arc;

use thiserror::Error;

use crate::primitives::LostReason;

/// The upper bound, in bytes, on a node's configurable limit for the size of a resource's value.
pub const VALUE_BYTES_MAX: usize = 64 * 1024;

/// The label that marks a request as only reading the resource's value. It applies to resource
/// types that set [`PROTECTS_VALUE`](crate::resource::ResourceType::PROTECTS_VALUE).
///
/// A request labeled as read-only waits like any other. When a creditor could grant the request, it
/// instead denies it as busy and includes the resource's value in the denial. The reader borrows
/// nothing, so a crash of the reader cannot make the value possibly stale. The request is granted
/// normally if its own node has the credit.
pub const READ_ONLY_LABEL: &str = "read-only";

/// The value of a resource, with its version and state.
#[derive(Clone, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct Value {
    /// The fencing token of the hold that wrote the bytes, so writes by later holds have higher
    /// versions. This is 0 if no write is known.
    pub version: u64,
    /// Whether a later write may have been lost.
    pub state: ValueState,
    /// The written bytes. Empty if the value is unknown.
    pub bytes: Box<[u8]>,
}

/// Whether a value is current or possibly stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_enums, reason = "the wire format encodes it")]
pub enum ValueState {
    /// The value is the most recently written one.
    Sure,
    /// The value is possibly stale. A node that may have written a later value has failed, or the
    /// root does not know what was written before it started.
    Doubtful,
}

impl Value {
    /// Returns a placeholder for a value that may have existed but is unknown.
    #[must_use]
    pub fn unknown() -> Self {
        Self {
            version: 0,
            state: ValueState::Doubtful,
            bytes: Box::default(),
        }
    }

    /// Returns a placeholder for a value that has certainly never been written.
    #[must_use]
    pub fn not_written() -> Self {
        Self {
            state: ValueState::Sure,
            ..Self::unknown()
        }
    }

    /// Returns `true` if a later write may have been lost.
    #[must_use]
    pub fn may_be_stale(&self) -> bool {
        self.state == ValueState::Doubtful
    }

    /// Returns a copy of this value that is marked as possibly stale.
    #[must_use]
    pub fn doubted(&self) -> Self {
        Self {
            state: ValueState::Doubtful,
            ..self.clone()
        }
    }

    /// Returns `true` if this value supersedes `other`. It does so if it has a higher version, or
    /// if it has the same version and has since been marked as possibly stale.
    #[must_use]
    pub fn is_after(&self, other: Option<&Arc<Self>>) -> bool {
        let news = |value: &Self| (value.version, value.state);
        other.is_none_or(|other| news(self) > news(other))
    }

    /// Returns `true` if this value may be newer than `other`. This includes equal versions,
    /// because one hold may write several times with the same version.
    #[must_use]
    pub fn may_be_after(&self, other: Option<&Arc<Self>>) -> bool {
        let news = |value: &Self| (value.version, value.state);
        other.is_none_or(|other| news(self) >= news(other))
    }
}

impl fmt::Debug for Value {
    /// Omits the bytes, which may be large and belong to the application.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Value")
            .field("version", &self.version)
            .field("state", &self.state)
            .field("len", &self.bytes.len())
            .finish()
    }
}

/// The reason why a value was not written.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The hold was lost.
    #[error("not written: {0}")]
    Lost(#[from] LostReason),
    /// The hold is not exclusive, so other holders may exist.
    #[error(
        "not written: only a holder of the whole resource, such as a writer of a lock, may \
         write its value"
    )]
    NotExclusive,
    /// The value exceeds this node's size limit.
    #[error(
        "not written: the value has {bytes} bytes, and {max} are allowed; raise value_bytes_max \
         (rmd --value-bytes-max) at all nodes, or keep the bytes elsewhere"
    )]
    TooLarge {
        /// The size of the value in bytes.
        bytes: usize,
        /// The size limit in bytes.
        max: usize,
    },
}
