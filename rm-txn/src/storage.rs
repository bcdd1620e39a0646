//! The disk of a home, as its state machine sees it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::id::{Attempt, HomeId, Key, PartId, TransactionId, Version};
use crate::transaction::{Part, Seen, Value};

/// The disk of a home, and its objects. What one input of the home writes is one write.
///
/// No method reports an error. Where the disk fails, the driver notices, drops the [`Home`](crate::Home) with the whole write, and makes it
/// anew from the [`Records`], as after a crash.
pub trait Storage {
    /// Returns what is known of a transaction that this server coordinated or applied.
    fn outcome(&self, transaction: TransactionId) -> Known;

    /// The version of an object; 0: there is none.
    fn version(&self, key: &Key) -> Version;

    /// The value of an object.
    fn value(&self, key: &Key) -> Option<Value>;

    /// Returns an upper bound for the versions of all deletions. The bound never decreases.
    fn last_deletion(&self) -> Version;

    /// Asks whoever keeps the objects whether the changes can be made. The objects are locked.
    fn check(&mut self, id: PartId, attempt: Attempt, part: &Part) -> Checked;

    /// Keeps the part of another home's transaction until its outcome is known.
    fn prepare(&mut self, id: PartId, attempt: Attempt, part: &Part);

    /// Forgets a part that was prepared: nothing is done.
    fn abandon(&mut self, id: PartId);

    /// Makes the changes of a part that was prepared, and notes that it is done.
    fn apply(&mut self, id: PartId, version: Version) -> Applied;

    /// Notes that a transaction of this home is committed, and makes the changes of its own part.
    /// `sums` belongs to the outcome.
    fn commit(&mut self, record: &CommitRecord, own: &Part, sums: &[Seen]) -> Applied;

    /// Notes that the changes of a part are made for which [`Applied::Later`] was said.
    fn settle(&mut self, id: PartId);

    /// Notes which participants still owe an answer; none: the record is of no more use.
    fn strike(&mut self, attempt: Attempt, owed: &BTreeSet<HomeId>);

    /// Forgets the parts of that coordinator that are done and below this attempt, and notes that these are over.
    fn pass(&mut self, coordinator: HomeId, over: Attempt);
}

/// The answer to [`Storage::outcome`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there is nothing else to know")]
pub enum Known {
    /// It was committed, with that version and those sums.
    Committed(Version, Vec<Seen>),
    /// It may have been, so long ago that this was forgotten.
    Forgotten,
    /// It was refused, and whoever asked was told that for good.
    Refused,
    /// It was not committed, as far as is known.
    Nothing,
}

/// The answer to [`Storage::check`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there is nothing else to say")]
pub enum Checked {
    /// They can be made.
    Fine,
    /// They can't.
    Rejected(Arc<str>),
    /// [`Input::Checked`](crate::Input::Checked) will tell.
    Later,
}

/// The state of changes after they were committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there is nothing else to say")]
pub enum Applied {
    /// They are.
    Now,
    /// They are on disk, and whoever keeps the objects has yet to make them: [`Input::Applied`](crate::Input::Applied) will tell.
    /// Their objects stay locked.
    Later,
}

/// The record of a committed transaction whose participants have not all said that they are done.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a disk keeps each field")]
pub struct CommitRecord {
    /// The attempt that was committed.
    pub attempt: Attempt,
    /// The transaction.
    pub transaction: TransactionId,
    /// The version of all that it changes.
    pub version: Version,
    /// The participants that owe an answer.
    pub owed: BTreeSet<HomeId>,
}

/// The record of a part.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a disk keeps each field")]
pub struct PartRecord {
    /// Its name.
    pub id: PartId,
    /// The attempt that it belongs to.
    pub attempt: Attempt,
    /// Its progress.
    pub state: PartState,
}

/// The state of a part on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "a disk keeps each state")]
pub enum PartState {
    /// Its outcome is not known.
    Prepared(Arc<Part>),
    /// It is committed, and whoever keeps the objects has yet to make its changes.
    Applying(Arc<Part>),
    /// It is done.
    Done,
}

/// All that a home needs to know when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a disk keeps each field")]
pub struct Records {
    /// The highest version that an object here ever had.
    pub version: Version,
    /// Its own transactions that are committed and not done everywhere.
    pub commits: Vec<CommitRecord>,
    /// The parts of transactions.
    pub parts: Vec<PartRecord>,
    /// For each coordinator, the attempt below which all are over here.
    pub over: Vec<(HomeId, Attempt)>,
}
