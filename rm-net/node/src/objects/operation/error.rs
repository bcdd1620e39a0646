//! Error types for operations.

use rm_core::runtime::AcquireError;
use rm_process::escape_text;
use thiserror::Error;

use super::OperationId;
use crate::objects::CommitError;

/// The reason why an operation did not begin.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BeginError {
    /// An entity is held by another operation or by an ordinary lock holder.
    #[error("{} is in use by {}", escape_text(entity), escape_text(by))]
    Busy {
        /// The entity.
        entity: String,
        /// A description of the holder. It includes the operation name, operation ID, client and
        /// phase, as far as they are known.
        by: String,
    },
    /// An earlier operation on an entity did not finish. Inspect the state that it left behind,
    /// then begin the new operation with [`after`](super::OperationRequest::after).
    #[error(
        "the earlier operation '{}' on {} did not finish: it stopped in phase \
         '{}'. Make sure that it is no longer running and check the entity's state, then \
         retry with the `after` option set to {id}",
        escape_text(name),
        escape_text(entity),
        escape_text(phase)
    )]
    LeftBehind {
        /// The entity.
        entity: String,
        /// The earlier operation's ID.
        id: OperationId,
        /// The earlier operation's name.
        name: String,
        /// The last phase that the earlier operation reported.
        phase: String,
    },
    /// An entity cannot be locked at the moment, although no client is known to hold it. This can
    /// last for up to one lease period after a server has failed or restarted.
    #[error("{} is not available yet: {}", escape_text(entity), escape_text(why))]
    Unavailable {
        /// The entity.
        entity: String,
        /// A description of the cause.
        why: String,
    },
    /// An entity could not be locked for another reason.
    #[error("{}: {why}", escape_text(entity))]
    Lock {
        /// The entity.
        entity: String,
        /// The reason.
        why: AcquireError,
    },
    /// The journal cannot be used. If the error is [`CommitError::Unknown`], the journal's server
    /// stopped responding during the first write, so the journal may hold an entry for the
    /// operation.
    #[error("cannot access the journal: {0}")]
    Journal(#[from] CommitError),
    /// The operation has no entities, too many entities, or an entity with an invalid name.
    #[error("{}", escape_text(text))]
    Invalid {
        /// A description of the problem.
        text: String,
    },
}

/// An error from an operation that has already begun.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OperationError {
    /// The time limit was reached or a lock was lost. Other operations may hold the entities.
    #[error("the operation is over: its time has run out, or a lock was lost")]
    Over,
    /// The journal could not be written.
    #[error("cannot access the journal: {0}")]
    Journal(#[from] CommitError),
}
