//! The errors of data that was not opened, though its lock was had.

use rm_core::error::LostReason;
use rm_core::id::{Note, Party};
use rm_core::message::{Blocker, BlockerKind};
use rm_core::runtime::{AcquireError, ResourceRef};
use thiserror::Error;

use crate::credit::RwLockType;
use crate::guard::Guard;
use crate::mode::Mode;

/// Data that was not opened, with the guard that was to open it.
#[derive(Debug, Error)]
#[error("not opened: {why}")]
#[expect(clippy::exhaustive_structs, reason = "to be taken apart")]
pub struct OpenError<M: Mode, R: ResourceRef<RwLockType>> {
    /// The guard.
    pub guard: Guard<M, R>,
    /// The reason.
    pub why: OpenRefused,
}

/// The reason why data was not opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OpenRefused {
    /// Another guard has it open: one that was lost and is still in use, or one of the same group.
    #[error(
        "another guard has the data open: one that was lost, or one of the same group; drop it first"
    )]
    InUse,
    /// The guard was lost.
    #[error("the guard was lost: {0}")]
    Lost(LostReason),
    /// The guard is of another lock.
    #[error("the guard is of another lock: take one of `Guarded::lock`")]
    OtherLock,
}

impl From<OpenRefused> for AcquireError {
    fn from(why: OpenRefused) -> Self {
        match why {
            OpenRefused::InUse => {
                let label = "a guard that was lost, and is still in use";
                let blocker = Blocker {
                    party: Party::default(),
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
                why: "the guard is of another lock: take one of `Guarded::lock`",
            },
        }
    }
}

/// Drops the guard.
impl<M: Mode, R: ResourceRef<RwLockType>> From<OpenError<M, R>> for AcquireError {
    fn from(error: OpenError<M, R>) -> Self {
        error.why.into()
    }
}
