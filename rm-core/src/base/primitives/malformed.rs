//! The error of every decoder of credit.

use thiserror::Error;

/// The error returned when bytes are not a valid encoding of the expected credit type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Error)]
#[error("invalid credit encoding for this resource type")]
pub struct Malformed;
