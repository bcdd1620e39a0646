//! The messages that object servers exchange, and the effects that the state machine returns for
//! its caller to execute.

#![expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "a server must handle every message, and a driver every effect"
)]

use std::sync::Arc;

use crate::id::{Attempt, ServerId, TransactionId, Version};
use crate::server::Reminder;
use crate::transaction::{Outcome, Part, Refusal, Seen};

/// A message between two object servers. It may be lost, duplicated or reordered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The ID of the transaction.
    pub transaction: TransactionId,
    /// The attempt that the message belongs to.
    pub attempt: Attempt,
    /// A low-water mark for commit attempts. In a message from a coordinator, it means that all of
    /// that coordinator's attempts below this one have ended at the recipient.
    pub over: Attempt,
    /// The message body.
    pub say: Say,
}

/// The body of a message between object servers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Say {
    /// The coordinator asks a participant to lock the objects in its part of the transaction, and
    /// to hold the locks until the participant learns the outcome.
    Lock {
        /// The participant's part of the transaction.
        part: Arc<Part>,
        /// Whether this attempt locks one server at a time in ID order, and may therefore wait in
        /// the lock queues.
        is_in_order: bool,
    },
    /// The participant has locked the objects and stored its part of the transaction on disk.
    Locked {
        /// An upper bound on the current versions of the objects that the participant locked.
        version: Version,
        /// The results of the participant's `Read` and `Add` operations.
        seen: Vec<Seen>,
    },
    /// The participant reports that its part of the transaction is waiting in a lock queue.
    Queued {
        /// The blocking transaction, or `None` if the blocker is a reader.
        by: Option<TransactionId>,
    },
    /// The participant locked nothing, because its part of the transaction is blocked and is not
    /// allowed to wait.
    Busy {
        /// The blocking transaction, or `None` if the blocker is a reader.
        by: Option<TransactionId>,
    },
    /// The participant refuses its part of the transaction.
    Refused(Refusal),
    /// The coordinator has committed the transaction, and the participant must apply its part.
    Commit {
        /// The version that the transaction assigns to the objects that it changes.
        version: Version,
    },
    /// The participant acknowledges that the commit is on its disk.
    Done,
    /// The coordinator tells a participant to release the locks of this attempt and all earlier
    /// ones, without applying any changes.
    Unlock,
    /// The participant queries the outcome of the attempt.
    Ask,
}

/// An action that the state machine's caller must execute. Effects must be executed in order, and
/// only after all preceding writes are on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Send a message to another object server.
    Send {
        /// The recipient.
        to: ServerId,
        /// The message.
        message: Message,
    },
    /// Report a transaction's outcome to its client.
    Tell {
        /// The ID of the transaction.
        transaction: TransactionId,
        /// The outcome.
        outcome: Outcome,
    },
    /// Respond to [`Input::Read`](crate::Input::Read).
    Values {
        /// The token of the read request.
        token: u64,
        /// The requested objects, or a refusal if their values are too large.
        seen: Result<Vec<Seen>, Refusal>,
        /// The version of the server's [last deletion](crate::Storage::last_deletion) at the time
        /// of the read.
        last_deletion: Version,
    },
    /// Ask the client to confirm that the transaction may commit, now that all of its objects are
    /// locked.
    AskClient {
        /// The transaction.
        transaction: TransactionId,
        /// The attempt.
        attempt: Attempt,
    },
    /// Call [`ObjectServer::remind`](crate::ObjectServer::remind) after a delay, and repeat for as
    /// long as it returns `true`.
    Remind(Reminder),
}
