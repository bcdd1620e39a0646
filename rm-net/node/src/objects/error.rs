//! Error types for object transactions and reads.

use rm_process::{escape_name, escape_text};
use rm_txn::TransactionId;
use thiserror::Error;

use super::wire::pb;
use super::{Object, marks};
use crate::error::INHERITED;
use crate::sys::executor::Executor;

/// The reason why an object transaction or a read failed.
///
/// Every variant except [`Unknown`](Self::Unknown) guarantees that the transaction changed nothing.
/// `Unknown` means that the transaction may or may not have committed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CommitError {
    /// An object does not have the expected version, because another transaction changed it.
    #[error("{object:?} was changed since it was read: it has version {version} now")]
    Changed {
        /// The object that changed.
        object: Object,
        /// The object's current version.
        version: u64,
    },
    /// A lock that fences the transaction is no longer held.
    #[error("{}", escape_text(text))]
    Fenced {
        /// The lock's more recent fencing token or fencing counter value, or 0 if none is known.
        mark: u64,
        /// A human-readable description.
        text: String,
    },
    /// One of the objects is locked, and the transaction was configured not to wait.
    #[error("{}", escape_text(text))]
    Busy {
        /// The blocking transaction, or `None` if the blocker is a reader.
        by: Option<TransactionId>,
        /// A human-readable description.
        text: String,
    },
    /// The transaction's timeout expired.
    #[error("{}", escape_text(text))]
    Timeout {
        /// The most recent blocking transaction, if it is known.
        by: Option<TransactionId>,
        /// A human-readable description.
        text: String,
    },
    /// An object server, or an application that is embedded in it, rejected the transaction.
    #[error("{}", escape_text(text))]
    Rejected {
        /// The reason for the rejection.
        text: String,
    },
    /// An access rule forbids the transaction.
    #[error("{}", escape_text(text))]
    NotAllowed {
        /// A description of the missing permission.
        text: String,
    },
    /// An object server is unreachable or cannot write to its disk.
    #[error("{}", escape_text(text))]
    Unavailable {
        /// The affected server and the cause.
        text: String,
    },
    /// The transaction is malformed or exceeds a size limit.
    #[error("{}", escape_text(text))]
    Invalid {
        /// A description of the problem.
        text: String,
    },
    /// The client was inherited through `fork` and belongs to the parent process.
    #[error("{INHERITED}")]
    Inherited,
    /// The transaction coordinator became unreachable, and the transaction may have committed.
    #[error(
        "the outcome of transaction {id} is not known: run 'rmctl txn show {id} --at {}' \
         when that server is back",
        escape_text(node)
    )]
    Unknown {
        /// The ID of the transaction.
        id: TransactionId,
        /// The name of the transaction coordinator, which knows the outcome.
        node: String,
    },
}

impl CommitError {
    /// Converts an error returned by [`Executor::run`].
    pub(crate) fn not_run(executor: &Executor, error: &std::io::Error) -> Self {
        if executor.process().is_current() {
            let text = error.to_string();
            Self::Unavailable { text }
        } else {
            Self::Inherited
        }
    }

    pub(crate) fn unexpected_answer() -> Self {
        let text = "an object server sent an answer that does not match the request".into();
        Self::Invalid { text }
    }

    /// Converts an object server's failure response into an error. The transaction must be known to
    /// have changed nothing.
    pub(crate) fn of(failure: pb::Failure) -> Self {
        use pb::failure::Code;
        let by = failure.by.as_ref().map(super::wire::id_in);
        let text = failure.text.clone();
        match failure.code() {
            Code::Changed => match Object::new(&failure.node, &failure.key) {
                Ok(object) => Self::Changed {
                    object,
                    version: failure.number,
                },
                Err(_) => Self::Rejected { text },
            },
            Code::Fenced => {
                let mark = failure.number;
                let name = marks::lock_of(&failure.key).map_or(&*failure.key, |(_, name)| name);
                let name = escape_name(name);
                let text = format!(
                    "the lock '{name}' has since been acquired by another holder: '{}' has seen token {mark} (see 'rmctl txn mark ls')",
                    failure.node
                );
                Self::Fenced { mark, text }
            }
            Code::Busy => Self::Busy { by, text },
            Code::Withdrawn => Self::Timeout { by, text },
            Code::NotAllowed => Self::NotAllowed { text },
            Code::Unavailable | Code::TooMany => Self::Unavailable { text },
            Code::Invalid => Self::Invalid { text },
            Code::Refused | Code::Rejected | Code::Forgotten | Code::Running | Code::Nothing => {
                Self::Rejected { text }
            }
        }
    }
}
