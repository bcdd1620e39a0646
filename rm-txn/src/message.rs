//! The messages between homes, and the effects that a home wants carried out.

use std::sync::Arc;

use crate::home::Reminder;
use crate::id::{Attempt, HomeId, TransactionId, Version};
use crate::transaction::{Outcome, Part, Refusal, Seen};

/// A message between two homes. It may be lost, come twice, and overtake others.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct Message {
    /// The transaction.
    pub transaction: TransactionId,
    /// The attempt to carry it out.
    pub attempt: Attempt,
    /// From a coordinator: all of its attempts below this one are over at the home that hears it.
    pub over: Attempt,
    /// The contents.
    pub say: Say,
}

/// The contents of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "a home must handle every message")]
pub enum Say {
    /// Coordinator: lock what is needed for this part, and keep it until I say what became of it.
    Lock {
        /// The part.
        part: Arc<Part>,
        /// Whether to wait in the queues.
        is_in_order: bool,
    },
    /// Participant: locked, and on disk.
    Locked {
        /// No object of the part has a higher version.
        version: Version,
        /// The objects that were to be read, and the sums of `Add` steps.
        seen: Vec<Seen>,
    },
    /// Participant: it waits in a queue.
    Queued {
        /// Whoever is in its way; `None`: a reader.
        by: Option<TransactionId>,
    },
    /// Participant: nothing was locked, since somebody is in the way.
    Busy {
        /// The transaction in the way; `None`: a reader.
        by: Option<TransactionId>,
    },
    /// Participant: this can't be done.
    Refused(Refusal),
    /// Coordinator: do it.
    Commit {
        /// The version that the changed objects get.
        version: Version,
    },
    /// Participant: done, and on disk.
    Done,
    /// Coordinator: nothing is done, in this attempt and in all before it.
    Unlock,
    /// Participant: what became of it?
    Ask,
}

/// Something that a home wants done, in their order, after all that was written is on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a driver must carry out every effect"
)]
pub enum Effect {
    /// Send a message to another home.
    Send {
        /// The home.
        to: HomeId,
        /// The message.
        message: Message,
    },
    /// Tell the client of a transaction how it ended.
    Tell {
        /// The transaction.
        transaction: TransactionId,
        /// Its end.
        outcome: Outcome,
    },
    /// Answer [`Input::Read`](crate::Input::Read).
    Values {
        /// The token of the question.
        token: u64,
        /// The objects that were asked for, unless they are too large.
        seen: Result<Vec<Seen>, Refusal>,
        /// The server's [last deletion](crate::Storage::last_deletion) at the time of the read.
        last_deletion: Version,
    },
    /// Ask the client to confirm an attempt that has locked all of its objects.
    AskClient {
        /// The transaction.
        transaction: TransactionId,
        /// The attempt.
        attempt: Attempt,
    },
    /// Call [`Home::remind`](crate::Home::remind) after a while, and again as long as it says so.
    Remind(Reminder),
}
