//! The errors of a set of locks, which name the affected lock, and the limit on the set's size.

use rm_core::error::LostReason;
use rm_core::runtime::AcquireError;
use rm_process::escape_name;
use thiserror::Error;

/// Maximum number of locks that one call can acquire.
pub const LOCKS_MAX: usize = 1_024;

/// The error returned when one of several locks is lost.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("lock '{}' was lost: {why}", readable(name))]
#[expect(clippy::exhaustive_structs, reason = "callers destructure it")]
pub struct LostLock {
    /// The name of the lock.
    pub name: Vec<u8>,
    /// The reason why the lock was lost.
    pub why: LostReason,
}

/// The error returned when several locks cannot be acquired together. No lock is held afterward.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LockAllError {
    /// One of the locks could not be acquired.
    #[error("lock '{}': {why}", readable(name))]
    Lock {
        /// The name of the lock.
        name: Vec<u8>,
        /// The reason for the failure.
        why: AcquireError,
    },
    /// More than [`LOCKS_MAX`] locks were requested.
    #[error(
        "cannot acquire {names} locks together: the limit is {LOCKS_MAX}; use one lock that \
         covers several resources"
    )]
    TooMany {
        /// The number of distinct locks requested.
        names: usize,
    },
}

impl LockAllError {
    /// Returns `true` if the same request may succeed later. See [`AcquireError::is_temporary`].
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        match self {
            Self::Lock { why, .. } => why.is_temporary(),
            Self::TooMany { .. } => false,
        }
    }
}

/// Converts the error for use with `?`, without the name of the lock.
impl From<LockAllError> for AcquireError {
    fn from(error: LockAllError) -> Self {
        match error {
            LockAllError::Lock { why, .. } => why,
            LockAllError::TooMany { .. } => Self::BadRequest {
                why: "too many locks were requested together; use one lock that covers several resources",
            },
        }
    }
}

/// Converts the error for use with `?`, without the name of the lock.
impl From<LostLock> for AcquireError {
    fn from(error: LostLock) -> Self {
        error.why.into()
    }
}

/// Formats a lock name, escaped and truncated, because an invalid name can be arbitrarily long.
fn readable(name: &[u8]) -> String {
    escape_name(&name[..name.len().min(rm_core::id::NAME_BYTES_MAX)])
}
