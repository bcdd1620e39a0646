//! The model of the cluster coordinator's store: its records and the transactions that change them.
//!
//! The coordinator is a linearizable key-value store, such as etcd. Each commit that changes the
//! store has a *revision*, which is an increasing number. Each key has a creation revision and a
//! modification revision. A cluster stores two kinds of values: one [`View`], and one [`Record`]
//! for each registration of a node.
//!
//! # Invariants
//!
//! * A key that is deleted and created again has a new creation revision. A creation revision
//!   therefore identifies one registration, and a comparison with it always fails once the record
//!   is deleted.
//! * The store changes only through a [`Transaction`], which is atomic. If all its comparisons
//!   hold, all its changes are applied. Otherwise none are.

#![expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "a store must implement every field and variant"
)]

use core::time::Duration;
use std::collections::BTreeMap;

use rm_core::id::BadName;
use rm_core::lease::LeaseTerms;
use rm_core::view::{ADDRESS_BYTES_MAX, Member, MemberState, View, WEIGHT_MAX};
use thiserror::Error;

/// The key of one registration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordKey {
    /// The node's configured name.
    pub name: Vec<u8>,
    /// The node's incarnation, which is a random number chosen by the process.
    pub run: u64,
    /// The number of this registration attempt by the process, starting at 1.
    pub attempt: u32,
}

/// The information that a registered node publishes about itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    /// The address at which other nodes reach this node, such as `10.0.0.1:7600`.
    pub address: String,
    /// The node's share of the resources, relative to the weights of the other nodes.
    pub weight: u32,
    /// The node's configured lease. A node cannot become a member if its lease differs from the
    /// cluster's.
    pub lease: LeaseTerms,
    /// Whether the node is staying or leaving.
    pub state: RecordState,
    /// Whether the node is configured to exchange membership promises.
    pub wants_promises: bool,
    /// Whether this registration is still waiting for its first session from another machine.
    pub is_uncontacted: bool,
    /// The `run` of an earlier process with the same name, which this node has proved dead.
    pub succeeds: Option<u64>,
    /// For each name that this node has recently seen fail, the number of failures in a row.
    pub failures: BTreeMap<Vec<u8>, u32>,
}

/// The state of a registered node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum RecordState {
    /// The node may be the root of resources.
    #[default]
    Full,
    /// The node is handing over its resources.
    Leaving,
    /// The node has already given up its membership, so any node may evict it immediately.
    Left,
}

impl Record {
    /// Creates the record of a starting node that has a weight of 1 and wants no promises.
    #[must_use]
    pub const fn new(address: String, lease: LeaseTerms) -> Self {
        Self {
            address,
            weight: 1,
            lease,
            state: RecordState::Full,
            wants_promises: false,
            is_uncontacted: false,
            succeeds: None,
            failures: BTreeMap::new(),
        }
    }

    /// Builds the view's member entry for the node that published this record.
    #[must_use]
    pub fn member(&self, name: &[u8], reg: u64) -> Member {
        let state = match self.state {
            RecordState::Full => MemberState::Full,
            RecordState::Leaving | RecordState::Left => MemberState::Leaving,
        };
        Member {
            name: name.to_vec(),
            reg,
            address: self.address.clone(),
            state,
            weight: self.weight,
        }
    }

    /// Checks whether a node called `name` may register with this record.
    ///
    /// # Errors
    ///
    /// Returns [`BadRecord`] if the name, the weight or the address is invalid.
    pub fn check(&self, name: &[u8]) -> Result<(), BadRecord> {
        BadName::check(name)?;
        if !(1..=WEIGHT_MAX).contains(&self.weight) {
            return Err(BadRecord::Weight(self.weight));
        }
        if !(1..=ADDRESS_BYTES_MAX).contains(&self.address.len()) {
            return Err(BadRecord::Address(self.address.len()));
        }
        Ok(())
    }
}

/// The reason why a node's registration record is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadRecord {
    /// The address is empty or too long. Contains its length in bytes.
    #[error("the address has {0} bytes: use 1 to {ADDRESS_BYTES_MAX} bytes")]
    Address(usize),
    /// The name is invalid.
    #[error(transparent)]
    Name(#[from] BadName),
    /// The weight is out of range.
    #[error("the weight is {0}: use a value from 1 to {WEIGHT_MAX}")]
    Weight(u32),
}

/// A stored value with its creation and modification revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<T> {
    /// The revision that created the key.
    pub created: u64,
    /// The revision that last modified the key.
    pub modified: u64,
    /// The stored value.
    pub value: T,
}

/// The contents of the cluster coordinator at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The revision at which the snapshot was taken.
    pub revision: u64,
    /// The view, if one has been written.
    pub view: Option<Stored<View>>,
    /// The registration records. Each record's creation revision is its registration number.
    pub records: BTreeMap<RecordKey, Stored<Record>>,
    /// The revision at which an operator last confirmed that all unreachable members have stopped.
    /// The confirmation applies until the next view is written.
    pub confirmed_stopped: Option<u64>,
    /// How much of the confirmation's time limit remained when the driver first reported it. Zero
    /// if the driver cannot verify the confirmation's age.
    pub confirmed_for: Duration,
}

/// A key in the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// The key of the view.
    View,
    /// The key of a registration.
    Record(RecordKey),
}

/// A precondition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    /// The key does not exist.
    Absent(Key),
    /// The key has the given creation revision.
    Created(Key, u64),
    /// The key has the given modification revision.
    Modified(Key, u64),
}

/// A change that a transaction makes to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Writes a registration.
    PutRecord(RecordKey, Record),
    /// Writes the view.
    PutView(View),
    /// Deletes a registration.
    Delete(RecordKey),
}

/// A store transaction, whose changes are applied only if all its comparisons hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The preconditions.
    pub compares: Vec<Compare>,
    /// The changes, which are applied atomically.
    pub changes: Vec<Change>,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// The transaction was committed.
    Done {
        /// The revision of the commit.
        revision: u64,
    },
    /// A comparison failed, and no changes were applied.
    Refused,
    /// The request timed out or failed. The transaction may have been committed, may be committed
    /// later, or may never be committed.
    Unknown,
}
