//! A transaction: what it does at each home, and what becomes of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use thiserror::Error;

use crate::id::{HomeId, Key, TransactionId, Version};
use crate::locks::{ObjectMode, Wanted};

/// The value of an object: any bytes.
pub type Value = Arc<[u8]>;

/// One thing that a transaction does to an object, or wants of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a home must handle every operation"
)]
pub enum Operation {
    /// Tell its value. Only where nothing is changed.
    Read,
    /// It must have this version; 0: it must not exist.
    Expect(Version),
    /// It has this value from now on.
    Put(Value),
    /// It does not exist from now on.
    Delete,
    /// It is the mark of a lock, and no later holder may have been here. An odd token is that of a writer, and becomes the mark;
    /// an even one is that of a reader, and is only compared.
    Fence(u64),
    /// Adds to the value, which is a decimal `i64`. An absent object counts as 0. Once the object
    /// is locked, the step becomes a [`Put`](Self::Put) of the sum, so storage never sees it.
    Add(i64),
}

/// Returns whether a fencing token is that of a writer.
#[must_use]
pub const fn is_writer(token: u64) -> bool {
    token % 2 == 1
}

impl Operation {
    /// Returns whether the operation may change the object.
    #[must_use]
    pub const fn is_write(&self) -> bool {
        match self {
            Self::Read | Self::Expect(_) => false,
            Self::Put(_) | Self::Delete | Self::Add(_) => true,
            Self::Fence(token) => is_writer(*token),
        }
    }

    /// Returns whether the operation changes the object, which has `version` now.
    const fn changes(&self, version: Version) -> bool {
        match self {
            Self::Read | Self::Expect(_) => false,
            Self::Put(_) | Self::Delete | Self::Add(_) => true,
            // A mark that stands there already is only looked at, so that who shares a lock need not wait for each other.
            Self::Fence(token) => version < *token && is_writer(*token),
        }
    }
}

/// An operation, and its object.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct Step {
    /// The object.
    pub key: Key,
    /// The operation.
    pub operation: Operation,
}

/// The part of a transaction at one home.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct Part {
    /// Its operations. What they expect is compared before anything is changed.
    pub steps: Vec<Step>,
    /// For people who look for whoever is in the way.
    pub label: Arc<str>,
}

impl Part {
    /// Returns whether anything is to be written for it.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.steps.iter().any(|step| step.operation.is_write())
    }

    /// The locks for it: each key once.
    pub(crate) fn wanted(&self, version: impl Fn(&Key) -> Version) -> Wanted {
        let mut modes = BTreeMap::new();
        for Step { key, operation } in &self.steps {
            let is_write = match operation {
                Operation::Fence(_) => operation.changes(version(key)),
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

    /// Compares what it expects with what there is, under the locks that it has.
    pub(crate) fn check(
        &self,
        home: HomeId,
        locks: &Wanted,
        version: impl Fn(&Key) -> Version,
    ) -> Result<(), Refusal> {
        for Step { key, operation } in &self.steps {
            let now = version(key);
            let key = key.clone();
            match operation {
                Operation::Expect(expected) if *expected != now => {
                    return Err(Refusal::Changed {
                        home,
                        key,
                        version: now,
                    });
                }
                Operation::Fence(token) if *token < now => {
                    return Err(Refusal::Fenced {
                        home,
                        key,
                        mark: now,
                    });
                }
                // The mark stood when it asked for the lock, and was deleted since: it would write what others read.
                Operation::Fence(token) if is_writer(*token) && *token > now => {
                    let lock = (key, ObjectMode::Exclusive);
                    if locks.binary_search(&lock).is_err() {
                        let (key, version) = (lock.0, now);
                        return Err(Refusal::Changed { home, key, version });
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// A transaction as its client brings it to the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct Request {
    /// Its identity.
    pub id: TransactionId,
    /// Its part at each home.
    pub parts: BTreeMap<HomeId, Arc<Part>>,
    /// Whether it is refused as soon as somebody is in its way.
    pub is_impatient: bool,
    /// Whether it commits only after [`Input::Confirm`](crate::Input::Confirm).
    pub needs_confirmation: bool,
}

/// An object as a read found it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct Seen {
    /// Its home.
    pub home: HomeId,
    /// Its key.
    pub key: Key,
    /// Its version; 0: there is no such object.
    pub version: Version,
    /// Its value.
    pub value: Option<Value>,
}

impl Seen {
    /// Returns the size of the value.
    pub(crate) fn bytes(&self) -> usize {
        self.value.as_deref().map_or(0, <[u8]>::len)
    }
}

/// The end of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "the wire carries it")]
pub enum Outcome {
    /// Every object that the transaction changed has this version. The list contains the new
    /// value of each object with an [`Operation::Add`].
    Committed(Version, Vec<Seen>),
    /// It changes nothing: this is what it read, all at one moment.
    Read(Vec<Seen>),
    /// Nothing was done.
    Refused(Refusal),
    /// It is so old that the coordinator does not know what became of it. It is not carried out now.
    Forgotten,
}

/// The reason why nothing was done.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
#[expect(clippy::exhaustive_enums, reason = "the wire carries it")]
pub enum Refusal {
    /// An object has another version than expected.
    #[error("{key} was changed: it has version {version} now")]
    Changed {
        /// The home of the object.
        home: HomeId,
        /// The object.
        key: Key,
        /// The version that it has.
        version: Version,
    },
    /// Somebody else has the lock by now.
    #[error("the lock of {key} has been taken since, with token {mark}")]
    Fenced {
        /// The home that refuses.
        home: HomeId,
        /// The mark of the lock.
        key: Key,
        /// The highest token that was seen.
        mark: u64,
    },
    /// Somebody is in its way, and it does not wait.
    #[error("{} is in the way", whoever(.by))]
    Busy {
        /// The transaction in the way; `None`: somebody reads.
        by: Option<TransactionId>,
    },
    /// Its time was over, or its client gave it up, before it had all of its objects.
    #[error("there was no time left{}", behind(.by))]
    Withdrawn {
        /// Whoever was in its way, as far as that is known.
        by: Option<TransactionId>,
    },
    /// A home has as many transactions under way as it may.
    #[error("a home has too many transactions under way: try again later")]
    TooMany,
    /// A home cannot write to its disk.
    #[error("{why}")]
    Unavailable {
        /// Its name, and the reason.
        why: Arc<str>,
    },
    /// A participant with storage of its own refuses.
    #[error("refused: {why}")]
    Rejected {
        /// Its reason.
        why: Arc<str>,
    },
}

fn behind(by: &Option<TransactionId>) -> String {
    by.map_or_else(String::new, |by| {
        format!(": transaction {by} is in the way")
    })
}

fn whoever(by: &Option<TransactionId>) -> String {
    by.map_or_else(|| "a reader".into(), |by| format!("transaction {by}"))
}
