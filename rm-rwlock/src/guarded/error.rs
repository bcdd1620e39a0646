//! Errors for lock-protected data that cannot be borrowed even though its lock was acquired.

use rm_core::error::LostReason;
use rm_core::id::{Incarnation, Note};
use rm_core::message::{Blocker, BlockerKind};
use rm_core::runtime::{AcquireError, ResourceRef};
use thiserror::Error;

use crate::credit::RwLockType;
use crate::guard::Guard;
use crate::mode::Mode;

/// The error returned when lock-protected data cannot be borrowed. It contains the lock guard that
/// was passed in.
#[derive(Debug, Error)]
#[error("cannot open the guarded data: {why}")]
#[expect(clippy::exhaustive_structs, reason = "callers destructure it")]
pub struct OpenError<M: Mode, R: ResourceRef<RwLockType>> {
    /// The guard that was passed in.
    pub guard: Guard<M, R>,
    /// The reason for the failure.
    pub why: OpenRefused,
}

/// The reason why lock-protected data could not be borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OpenRefused {
    /// Another guard is still borrowing the data. That guard either has lost the lock but is still
    /// in use, or shares the lock with this guard because both were requested with the same group
    /// ID.
    #[error("a lost guard or a guard of the same group still has the data open; drop it first")]
    InUse,
    /// The guard was lost.
    #[error("the guard was lost: {0}")]
    Lost(LostReason),
    /// The guard belongs to a different lock.
    #[error("the guard belongs to another lock; acquire one from `Guarded::lock`")]
    OtherLock,
}

impl From<OpenRefused> for AcquireError {
    fn from(why: OpenRefused) -> Self {
        match why {
            OpenRefused::InUse => {
                // `Busy` lists the blocking holders, so describe the local borrow as one.
                let label = "a lost guard that is still in use";
                let blocker = Blocker {
                    party: Incarnation::default(),
                    kind: BlockerKind::Holder,
                    note: Some(Note::new("", label, "this process")),
                    value: None,
                };
                Self::Busy {
                    holders: vec![blocker.into()],
                }
            }
            OpenRefused::Lost(why) => Self::SessionLost(why),
            OpenRefused::OtherLock => Self::BadRequest {
                why: "the guard belongs to another lock; acquire one from `Guarded::lock`",
            },
        }
    }
}

/// Converts the error, dropping the guard and releasing the lock.
impl<M: Mode, R: ResourceRef<RwLockType>> From<OpenError<M, R>> for AcquireError {
    fn from(error: OpenError<M, R>) -> Self {
        error.why.into()
    }
}
