//! Encoding and decoding errors.

use core::time::Duration;

use thiserror::Error;

/// An error from decoding invalid bytes, or from encoding a packet that violates the protocol's
/// limits. Field names are those of the protobuf schema.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WireError {
    /// A repeated field has too many elements, or a singular field appears more than once.
    #[error("{field} appears more than {max} times")]
    Count {
        /// The name of the field.
        field: &'static str,
        /// The maximum number of elements.
        max: usize,
    },
    /// A name, text or credit has an invalid length.
    #[error("{field} has {bytes} bytes, but must have {min} to {max}")]
    Length {
        /// The name of the field.
        field: &'static str,
        /// The actual length in bytes.
        bytes: usize,
        /// The minimum length in bytes.
        min: usize,
        /// The maximum length in bytes.
        max: usize,
    },
    /// The bytes are not valid protobuf, or do not match the schema.
    #[error("malformed packet: {detail}")]
    Malformed {
        /// A human-readable description of the problem.
        detail: String,
    },
    /// A required field is missing. For a `oneof`, it may instead have a variant that this version
    /// does not know.
    #[error("{field} is missing, or of a kind that this version does not know")]
    Missing {
        /// The name of the field.
        field: &'static str,
    },
    /// The sequence numbers of a packet's items would overflow.
    #[error("sequence numbers overflow: {items} items starting at {first}")]
    Sequence {
        /// The sequence number of the first item.
        first: u64,
        /// The number of items.
        items: usize,
    },
    /// A duration is out of range.
    #[error("{field} is {span:?}, but must be between {min:?} and {max:?}")]
    Span {
        /// The name of the field.
        field: &'static str,
        /// The actual duration.
        span: Duration,
        /// The minimum duration.
        min: Duration,
        /// The maximum duration.
        max: Duration,
    },
    /// The packet is of a kind that a newer version introduced. The receiver may skip it.
    #[error("the packet is of an unknown kind from a newer version (field {field})")]
    UnknownBody {
        /// The field number of the packet's body in the schema.
        field: u32,
    },
    /// An enum field has an unknown value.
    #[error("{field} has the unknown value {value}")]
    UnknownValue {
        /// The name of the field.
        field: &'static str,
        /// The unknown value.
        value: i32,
    },
}

impl WireError {
    pub(crate) fn malformed(detail: impl ToString) -> Self {
        let detail = detail.to_string();
        Self::Malformed { detail }
    }
}
