//! The error type of roles and groups, and the checks of their arguments.

use rm_core::runtime::AcquireError;
use thiserror::Error;

use super::names::SEPARATOR;

/// Maximum length of a name, in bytes. The longest auxiliary lock name adds 38 bytes.
const NAME_BYTES_MAX: usize = 200;
/// Maximum length of a label, in bytes. An announcement adds 26 bytes, and must fit into 128.
const LABEL_BYTES_MAX: usize = 100;
/// Maximum number of shards in a group.
pub(super) const SHARDS_MAX: usize = 4_096;

/// The error returned by a role or a group. Retrying does not help, because temporary failures are
/// retried internally.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RoleError {
    /// The name is empty, is longer than 200 bytes, or contains `/@`.
    #[error(
        "invalid name for a role or group: use 1 to {NAME_BYTES_MAX} bytes without '{SEPARATOR}'"
    )]
    BadName,
    /// The label is longer than 100 bytes.
    #[error("the label has {bytes} bytes: use at most {LABEL_BYTES_MAX}")]
    LabelTooLong {
        /// The length of the label in bytes.
        bytes: usize,
    },
    /// More than 4,096 shards were requested.
    #[error("cannot join with {shards} shards: a group has at most {SHARDS_MAX}")]
    TooManyShards {
        /// The requested number of shards.
        shards: usize,
    },
    /// The other members of the group use a different number of shards.
    #[error(
        "cannot join with {own} shards, because the group has {group}: to change the number, stop \
         all members first"
    )]
    ShardMismatch {
        /// The number that was passed to `join`.
        own: usize,
        /// The number that the other members use.
        group: usize,
    },
    /// A lock request failed permanently, for example because an access rule forbids it.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
}

impl RoleError {
    /// The internal result of every operation after the client has shut down.
    pub(super) const CLOSED: Self = Self::Acquire(AcquireError::ShuttingDown);
}

/// Checks the name of a role or group.
///
/// # Errors
///
/// Fails with [`RoleError::BadName`].
pub fn check_name(name: &str) -> Result<(), RoleError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(SEPARATOR) {
        return Err(RoleError::BadName);
    }
    Ok(())
}

/// Checks the label of a candidate or member.
///
/// # Errors
///
/// Fails with [`RoleError::LabelTooLong`].
pub const fn check_label(label: &str) -> Result<(), RoleError> {
    match label.len() {
        0..=LABEL_BYTES_MAX => Ok(()),
        bytes => Err(RoleError::LabelTooLong { bytes }),
    }
}

/// Checks a group's number of shards.
///
/// # Errors
///
/// Fails with [`RoleError::TooManyShards`].
pub const fn check_shard_count(shards: usize) -> Result<(), RoleError> {
    match shards {
        0..=SHARDS_MAX => Ok(()),
        shards => Err(RoleError::TooManyShards { shards }),
    }
}

/// Converts the client's shutdown to `None`, which ends the caller's loop.
pub(super) fn none_if_closed<T>(result: Result<T, RoleError>) -> Result<Option<T>, RoleError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error == RoleError::CLOSED => Ok(None),
        Err(error) => Err(error),
    }
}
