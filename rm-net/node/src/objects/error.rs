//! The reasons why a transaction or a read of objects was not carried out.

use rm_txn::TransactionId;
use thiserror::Error;

use super::wire::pb;
use super::{Object, marks};
use crate::error::INHERITED;
use crate::sys::executor::Executor;

/// The reason why a transaction did nothing; or, for [`Unknown`](Self::Unknown) alone, that nobody knows whether it did.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CommitError {
    /// An object has another version than expected: somebody has changed it.
    #[error("{object} was changed since it was read: it has version {version} now")]
    Changed {
        /// The object.
        object: Object,
        /// The version that it has.
        version: u64,
    },
    /// A lock that fences the transaction is no longer held.
    #[error("{text}")]
    Fenced {
        /// A later token or clock value of the lock, or 0 if none is known.
        mark: u64,
        /// In words.
        text: String,
    },
    /// Somebody has one of the objects, and the transaction does not wait.
    #[error("{text}")]
    Busy {
        /// The transaction that is in the way; `None`: a reader.
        by: Option<TransactionId>,
        /// In words.
        text: String,
    },
    /// There was no time left.
    #[error("{text}")]
    Timeout {
        /// The transaction that was in the way last, as far as that is known.
        by: Option<TransactionId>,
        /// In words.
        text: String,
    },
    /// Whoever keeps the objects refuses.
    #[error("{text}")]
    Rejected {
        /// Why.
        text: String,
    },
    /// A rule forbids it.
    #[error("{text}")]
    NotAllowed {
        /// Which one.
        text: String,
    },
    /// A home cannot be reached, or cannot write to its disk.
    #[error("{text}")]
    Unavailable {
        /// Which one, and why.
        text: String,
    },
    /// It makes no sense, or is larger than a transaction may be.
    #[error("{text}")]
    Invalid {
        /// Why.
        text: String,
    },
    /// The client was inherited through `fork` and belongs to the parent process.
    #[error("{INHERITED}")]
    Inherited,
    /// Its coordinator cannot be reached any more, and may have carried it out.
    #[error(
        "whether transaction {id} was carried out is not known: ask 'rmctl txn show {id} --at {node}' when that server is back"
    )]
    Unknown {
        /// The transaction.
        id: TransactionId,
        /// The home that knows.
        node: String,
    },
}

impl CommitError {
    /// Converts the error of [`Executor::run`].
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

    /// Returns what a home says of a transaction of which it did nothing.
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
                let name = String::from_utf8_lossy(name);
                let text = format!(
                    "the lock '{name}' has had another holder since: '{}' has seen token {mark} (see 'rmctl txn mark ls')",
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
