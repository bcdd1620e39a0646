//! The interface through which an object server's state machine accesses storage.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::id::{Attempt, Key, PartId, ServerId, TransactionId, Version};
use crate::transaction::{Part, Seen, Value};

/// The durable storage of an object server, which holds its objects and transaction records. All
/// writes that result from one input must be atomic.
///
/// The methods of this trait do not return errors. If the disk fails, the caller must discard the
/// whole write and the [`ObjectServer`](crate::ObjectServer), and rebuild the state machine from
/// the [`Records`], as after a crash.
pub trait Storage {
    /// Returns the recorded outcome of a transaction that this server coordinated or applied.
    fn outcome(&self, transaction: TransactionId) -> Known;

    /// Returns the version of an object, or 0 if it does not exist.
    fn version(&self, key: &Key) -> Version;

    /// Returns the value of an object, or `None` if it does not exist.
    fn value(&self, key: &Key) -> Option<Value>;

    /// Returns an upper bound on the version of any transaction that deleted an object. The bound
    /// never decreases.
    fn last_deletion(&self) -> Version;

    /// Checks whether the storage can apply the changes in this server's part of a transaction. The
    /// objects are locked during the call.
    fn check(&mut self, id: PartId, attempt: Attempt, part: &Part) -> Checked;

    /// Stores a part of another server's transaction until its outcome is known.
    fn prepare(&mut self, id: PartId, attempt: Attempt, part: &Part);

    /// Discards a prepared transaction part without applying its changes.
    fn abandon(&mut self, id: PartId);

    /// Applies the changes of a prepared transaction part, and marks the part as done.
    fn apply(&mut self, id: PartId, version: Version) -> Applied;

    /// Records the commit of a transaction that this server coordinates, and applies the
    /// transaction's local changes. `sums` contains the new values produced by its `Add`
    /// operations, and must be stored with the outcome.
    fn commit(&mut self, record: &CommitRecord, own: &Part, sums: &[Seen]) -> Applied;

    /// Marks a transaction part as done, once its deferred changes ([`Applied::Later`]) have been
    /// applied.
    fn settle(&mut self, id: PartId);

    /// Records which participants have not acknowledged a commit yet. If `owed` is empty, the
    /// commit record can be deleted.
    fn strike(&mut self, attempt: Attempt, owed: &BTreeSet<ServerId>);

    /// Records that all attempts of `coordinator` before `over` have ended, and deletes their
    /// completed transaction parts.
    fn pass(&mut self, coordinator: ServerId, over: Attempt);
}

/// The result of [`Storage::outcome`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "these are all possible states")]
pub enum Known {
    /// The transaction committed. Contains its version and the results of its `Add` operations.
    Committed(Version, Vec<Seen>),
    /// The transaction is so old that its outcome may have been discarded.
    Forgotten,
    /// The transaction was refused, and the refusal was reported as permanent.
    Refused,
    /// There is no record of the transaction.
    Nothing,
}

/// The result of [`Storage::check`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "these are all possible results")]
pub enum Checked {
    /// The changes can be applied.
    Fine,
    /// The changes are rejected for this reason.
    Rejected(Arc<str>),
    /// The result will be delivered later as [`Input::Checked`](crate::Input::Checked).
    Later,
}

/// Whether committed changes were applied immediately or are deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "these are all possible results")]
pub enum Applied {
    /// The changes have been applied.
    Now,
    /// The changes are on disk but not applied yet. Their objects stay locked until
    /// [`Input::Applied`](crate::Input::Applied) is delivered.
    Later,
}

/// The record of a committed transaction that some participants have not acknowledged yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "storage must persist each field")]
pub struct CommitRecord {
    /// The attempt that was committed.
    pub attempt: Attempt,
    /// The ID of the transaction.
    pub transaction: TransactionId,
    /// The new version of all objects that the transaction changes.
    pub version: Version,
    /// The participants that have not acknowledged the commit.
    pub owed: BTreeSet<ServerId>,
}

/// The stored record of the part of a transaction that this server executes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "storage must persist each field")]
pub struct PartRecord {
    /// The ID of the transaction part.
    pub id: PartId,
    /// The commit attempt that the transaction part belongs to.
    pub attempt: Attempt,
    /// Whether the transaction part is prepared, being applied or done.
    pub state: PartState,
}

/// The stored state of one server's part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "storage must persist each state")]
pub enum PartState {
    /// This server's part of the transaction is prepared, and the outcome is unknown.
    Prepared(Arc<Part>),
    /// The transaction is committed, and the storage has not applied this server's changes yet.
    Applying(Arc<Part>),
    /// This server's changes have been applied.
    Done,
}

/// The stored records from which an object server rebuilds its state at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "storage must persist each field")]
pub struct Records {
    /// The highest version that any object at this server has ever had.
    pub version: Version,
    /// This server's committed transactions that some participants have not acknowledged yet.
    pub commits: Vec<CommitRecord>,
    /// The stored parts of transactions.
    pub parts: Vec<PartRecord>,
    /// For each coordinator, a low-water mark. All of that coordinator's commit attempts below the
    /// mark have ended at this server.
    pub over: Vec<(ServerId, Attempt)>,
}
