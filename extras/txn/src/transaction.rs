//! Transaction requests, their operations at each object server, and their possible outcomes.

#![expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "each field and variant is part of the wire format"
)]

use std::collections::BTreeMap;
use std::sync::Arc;

use rm_process::escape_text;
use thiserror::Error;

use crate::id::{Key, ServerId, TransactionId, Version};
use crate::locks::{ObjectMode, Wanted};

/// The value of an object, which is an arbitrary byte string.
pub type Value = Arc<[u8]>;

/// A read, a condition or a change that a transaction applies to one object.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Reads the object. The value is returned only if the transaction is read-only.
    Read,
    /// Requires the object to have this version. Version 0 requires it not to exist.
    Expect(Version),
    /// Sets the object's value.
    Put(Value),
    /// Deletes the object.
    Delete,
    /// Requires this fencing token to be at least the lock's high-water mark, which is stored under
    /// the key that this operation applies to. An odd token belongs to a writer and becomes the new
    /// high-water mark. An even token belongs to a reader and is only compared.
    Fence(u64),
    /// Adds to the object's value, which is a decimal `i64`. An absent object counts as 0. Once the
    /// object is locked, the operation becomes a [`Put`](Self::Put) of the result, so storage never
    /// sees an `Add`.
    Add(i64),
}

/// Returns `true` if a fencing token belongs to a writer, which means that it is odd.
#[must_use]
pub const fn is_writer(token: u64) -> bool {
    token % 2 == 1
}

impl Operation {
    /// Returns `true` if the operation may change the object.
    #[must_use]
    pub const fn is_write(&self) -> bool {
        match self {
            Self::Read | Self::Expect(_) => false,
            Self::Put(_) | Self::Delete | Self::Add(_) => true,
            Self::Fence(token) => is_writer(*token),
        }
    }
}

/// An operation on one object.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Step {
    /// The key of the object.
    pub key: Key,
    /// The operation.
    pub operation: Operation,
}

/// The part of a transaction at one object server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Part {
    /// The transaction's operations at this server. All conditions are checked before any change is
    /// applied.
    pub steps: Vec<Step>,
    /// A human-readable label that helps operators identify a blocking transaction.
    pub label: Arc<str>,
}

impl Part {
    /// Returns `true` if any operation may change an object.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.steps.iter().any(|step| step.operation.is_write())
    }

    /// Returns the object locks that this part of the transaction needs, with one entry per key.
    pub(crate) fn wanted(&self, version: impl Fn(&Key) -> Version) -> Wanted {
        let mut modes = BTreeMap::new();
        for Step { key, operation } in &self.steps {
            let is_write = match operation {
                // If the lock's high-water mark already equals this fencing token, the operation
                // only reads the mark. Transactions with the same token therefore do not wait for
                // each other.
                Operation::Fence(token) => version(key) < *token && is_writer(*token),
                operation => operation.is_write(),
            };
            let mode = if is_write {
                ObjectMode::Exclusive
            } else {
                ObjectMode::Shared
            };
            let known = modes.entry(key.clone()).or_insert(mode);
            *known = mode.max(*known);
        }
        modes.into_iter().collect()
    }

    /// Checks the conditions in this part of the transaction against the current object versions.
    /// `locks` lists the object locks that the part holds.
    pub(crate) fn check(
        &self,
        server: ServerId,
        locks: &Wanted,
        version: impl Fn(&Key) -> Version,
    ) -> Result<(), Refusal> {
        for Step { key, operation } in &self.steps {
            let now = version(key);
            let key = key.clone();
            match operation {
                Operation::Expect(expected) if *expected != now => {
                    return Err(Refusal::Changed {
                        home: server,
                        key,
                        version: now,
                    });
                }
                Operation::Fence(token) if *token < now => {
                    return Err(Refusal::Fenced {
                        home: server,
                        key,
                        mark: now,
                    });
                }
                // The transaction took only a shared lock on the fencing high-water mark, and the
                // mark has since been deleted. Writing the mark now would conflict with other
                // readers.
                Operation::Fence(token) if is_writer(*token) && *token > now => {
                    let lock = (key, ObjectMode::Exclusive);
                    if locks.binary_search(&lock).is_err() {
                        let (key, version) = (lock.0, now);
                        return Err(Refusal::Changed {
                            home: server,
                            key,
                            version,
                        });
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// A transaction as the client submits it to the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The ID of the transaction.
    pub id: TransactionId,
    /// The transaction's changes, grouped by object server.
    pub parts: BTreeMap<ServerId, Arc<Part>>,
    /// Whether the transaction is refused instead of waiting if one of its objects is locked.
    pub is_impatient: bool,
    /// Whether the transaction commits only after [`Input::Confirm`](crate::Input::Confirm).
    pub needs_confirmation: bool,
}

/// The state of an object as returned by a read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Seen {
    /// The object server that stores the object.
    pub home: ServerId,
    /// The object's key.
    pub key: Key,
    /// The object's version, or 0 if it does not exist.
    pub version: Version,
    /// The object's value, or `None` if it does not exist.
    pub value: Option<Value>,
}

impl Seen {
    /// Returns the size of the value.
    pub(crate) fn bytes(&self) -> usize {
        self.value.as_deref().map_or(0, <[u8]>::len)
    }
}

/// The outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The transaction committed, and every object that it changed has this version. The list
    /// contains the new value of each object with an [`Operation::Add`].
    Committed(Version, Vec<Seen>),
    /// The transaction was read-only, and read these objects at a single point in time.
    Read(Vec<Seen>),
    /// The transaction was refused and changed nothing.
    Refused(Refusal),
    /// The transaction is so old that the coordinator no longer knows its outcome. It will not be
    /// executed now.
    Forgotten,
}

/// The reason why a transaction was refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
pub enum Refusal {
    /// An object does not have the expected version.
    #[error("{key:?} was changed: it has version {version} now")]
    Changed {
        /// The object server that stores the object.
        home: ServerId,
        /// The object's key.
        key: Key,
        /// The object's current version.
        version: Version,
    },
    /// The transaction's fencing token is stale, because another holder has since acquired the
    /// distributed lock.
    #[error("the lock of {key:?} has been taken since, with token {mark}")]
    Fenced {
        /// The object server that refused the transaction.
        home: ServerId,
        /// The key of the lock's high-water mark.
        key: Key,
        /// The highest token that the server has seen.
        mark: u64,
    },
    /// An object is locked, and the transaction was configured not to wait.
    #[error("{} is blocking one of the objects", describe_transaction(.by))]
    Busy {
        /// The blocking transaction, or `None` if the blocker is a reader.
        by: Option<TransactionId>,
    },
    /// The transaction timed out or was withdrawn before it had locked all of its objects.
    #[error("the transaction timed out{}", behind(.by))]
    Withdrawn {
        /// The blocking transaction, if it is known.
        by: Option<TransactionId>,
    },
    /// An object server has reached its limit of transactions in flight.
    #[error("an object server has too many transactions in flight: try again later")]
    TooMany,
    /// An object server cannot write to its disk.
    #[error("{}", escape_text(why))]
    Unavailable {
        /// The server's name and the cause.
        why: Arc<str>,
    },
    /// An object server or its application storage rejected the transaction.
    #[error("refused: {}", escape_text(why))]
    Rejected {
        /// The reason for the rejection.
        why: Arc<str>,
    },
}

fn behind(by: &Option<TransactionId>) -> String {
    by.map_or_else(String::new, |by| {
        format!(": transaction {by} is blocking one of the objects")
    })
}

fn describe_transaction(by: &Option<TransactionId>) -> String {
    by.map_or_else(|| "a reader".into(), |by| format!("transaction {by}"))
}
