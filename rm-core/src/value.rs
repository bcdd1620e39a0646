//! The value of a resource: a few bytes that travel with its credit.
//!
//! Whoever holds *all* credit of a resource may write its value, and every holder reads it without a message. It goes
//! down with every grant and up with the first return of one who wrote it, so each write is seen by
//! every hold that begins after the writer's has ended.
//!
//! A value says how far it can be relied on. Where a node was lost that may have written, the last value that anybody
//! else knows of is *doubtful*: it is still there, and it says so. The next write makes it sure again.
//!
//! Values live in memory, at the root of their resource. A root that stops cleanly saves them or
//! hands them over. After a crash the root knows no values, and reports them as doubtful.

use core::fmt;
use std::sync::Arc;

use thiserror::Error;

use crate::error::LostReason;

/// The most bytes of a value that any node may allow.
pub const VALUE_BYTES_MAX: usize = 64 * 1024;

/// The label of a request that only reads the value of a type that
/// [protects it](crate::resource::ResourceType::PROTECTS_VALUE).
///
/// The request waits like any other. A creditor that could grant it denies it as busy instead, and
/// the denial's holder carries the value. The reader borrows nothing, so its loss causes no doubt.
/// The request is granted if its own node has the credit, or if the creditor is an older version.
pub const READ_ONLY_LABEL: &str = "read-only";

/// A value, as one holder of everything wrote it.
#[derive(Clone, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct Value {
    /// The fencing token of the hold that wrote the bytes, so what a later hold writes has a larger version. 0: no write
    /// is known.
    pub version: u64,
    /// Whether a later write may have been lost.
    pub state: ValueState,
    /// The bytes that were written. Empty where nothing is known.
    pub bytes: Box<[u8]>,
}

/// The reliability of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_enums, reason = "the wire carries it")]
pub enum ValueState {
    /// It is what was written last.
    Sure,
    /// One who may have written later was lost, or the root knows nothing of the time before it started.
    Doubtful,
}

impl Value {
    /// A stand-in for a value of which nothing is known but that there may have been one.
    #[must_use]
    pub fn unknown() -> Self {
        Self {
            version: 0,
            state: ValueState::Doubtful,
            bytes: Box::default(),
        }
    }

    /// A stand-in for the value of a resource of which surely nobody wrote one.
    #[must_use]
    pub fn not_written() -> Self {
        Self {
            state: ValueState::Sure,
            ..Self::unknown()
        }
    }

    /// Returns whether a later write may have been lost.
    #[must_use]
    pub fn is_doubtful(&self) -> bool {
        self.state == ValueState::Doubtful
    }

    /// The same bytes, of which it is no longer known whether they were written last.
    #[must_use]
    pub fn doubted(&self) -> Self {
        Self {
            state: ValueState::Doubtful,
            ..self.clone()
        }
    }

    /// Returns whether this tells more than `other`: it is of a later write, or of the same one and a loss since.
    #[must_use]
    pub fn is_after(&self, other: Option<&Arc<Self>>) -> bool {
        let news = |value: &Self| (value.version, value.state);
        other.is_none_or(|other| news(self) > news(other))
    }

    /// Returns whether this may be later than `other`: one hold may write several times, all in one version.
    #[must_use]
    pub fn may_be_after(&self, other: Option<&Arc<Self>>) -> bool {
        let news = |value: &Self| (value.version, value.state);
        other.is_none_or(|other| news(self) >= news(other))
    }
}

impl fmt::Debug for Value {
    /// Not the bytes: there may be many, and they are the application's.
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
    /// Others may hold at the same time.
    #[error(
        "not written: only who holds the whole resource, such as a writer of a lock, may write its value"
    )]
    NotExclusive,
    /// More bytes than this node allows.
    #[error(
        "not written: the value has {bytes} bytes, and {max} are allowed; raise value_bytes_max at all nodes, or \
         keep the bytes elsewhere"
    )]
    TooLarge {
        /// The number of bytes that there are.
        bytes: usize,
        /// The number of bytes that there may be.
        max: usize,
    },
}
