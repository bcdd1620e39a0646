//! Borrower lists, and a member's copies of the other members' lists.
//!
//! When a member dies, its ledgers are lost. The members that take over would have to withhold all
//! of its resources until every lease has expired. Each member therefore sends the others a list of
//! the processes that may have credit from it ([`OwnList`](crate::driver::OwnList)). Each entry has
//! a [summary](super::summary) of the resource names. A successor withholds only the names of the
//! processes that have not claimed their loans yet.
//!
//! # Invariants
//!
//! * A member announces its list only while it has no outstanding loans from a previous root.
//!   Otherwise the list would miss some debtors.
//! * A member starts announcing once it can reach another member, over a session in which it is the
//!   creditor.
//! * A list belongs to one view. Successors use the lists of the immediately preceding view, and
//!   only if exactly one member has left and all others have reported their copies. The member that
//!   acknowledged an entry is then among those that reported.
//! * Successors take the union of their copies.

#![expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]

use std::collections::BTreeMap;
use std::sync::Arc;

use super::report::PART_BYTES;
use super::summary::NameSummary;
use crate::id::Incarnation;
use crate::view::RootId;

/// Maximum number of borrower list changes in one message. Also limits the number of process
/// incarnations in one part of a report.
pub const RUNS_MAX: usize = 4_096;

/// What a borrower list records about one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BorrowerEntry {
    /// The node's name, for diagnostics. Empty if the name is unknown.
    pub node_name: Arc<str>,
    /// The resources for which the process may have credit.
    pub names: NameSummary,
}

impl Default for BorrowerEntry {
    /// Returns the entry of a process about which nothing is known.
    fn default() -> Self {
        Self {
            node_name: Arc::default(),
            names: NameSummary::everything(),
        }
    }
}

/// A change to a borrower list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BorrowerChange {
    /// The process incarnation whose entry changes.
    pub party: Incarnation,
    /// The new entry, or `None` if the process no longer has any loans.
    pub entry: Option<BorrowerEntry>,
    /// Whether the names of `entry` are added to the existing entry, instead of replacing it.
    pub is_addition: bool,
}

/// A batch of changes to the sender's borrower list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BorrowerChanges {
    /// The sequence number of the first change. The other changes are numbered consecutively.
    /// Numbering starts at 0 in each view.
    pub first: u64,
    /// The number of changes that make up the initial borrower list. A receiver's copy of the list
    /// is complete once it includes these changes.
    pub initial: u64,
    /// The changes.
    pub changes: Vec<BorrowerChange>,
}

/// A member's copy of the borrower list of a departed member, or the processes that the member
/// itself awaits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptBorrowers {
    /// The departed member whose borrowers are listed. If this is the reporter, the list has the
    /// possible holders of the loans that the report marks as listed.
    pub of: RootId,
    /// Whether this copy of the borrower list is complete.
    pub is_complete: bool,
    /// The entries of the borrower list, or a subset of them.
    pub parties: Vec<(Incarnation, BorrowerEntry)>,
}

/// The entries of a borrower list.
pub type BorrowerEntries = BTreeMap<Incarnation, BorrowerEntry>;

/// This member's copies of the other members' borrower lists.
#[derive(Clone, Debug, Default)]
pub struct ListCopies {
    kept: BTreeMap<RootId, ListReplica>,
    /// The copies from the previous view.
    former: BTreeMap<RootId, ListReplica>,
}

/// A copy of another member's borrower list.
#[derive(Clone, Debug, Default)]
struct ListReplica {
    /// The sequence number of the next expected change. `None` if no changes have arrived.
    next: Option<u64>,
    initial: u64,
    entries: BorrowerEntries,
}

impl ListReplica {
    fn is_complete(&self) -> bool {
        self.next.is_some_and(|next| next >= self.initial)
    }

    fn apply(&mut self, change: BorrowerChange) {
        match change.entry {
            Some(added) if change.is_addition => {
                // A missing entry becomes one that covers every name.
                let names = &mut self.entries.entry(change.party).or_default().names;
                *names = NameSummary::union([&*names, &added.names]).bounded();
            }
            Some(entry) => drop(self.entries.insert(change.party, entry)),
            None => drop(self.entries.remove(&change.party)),
        }
    }
}

impl ListCopies {
    /// Starts a new view. `is_next` is `true` if the new view immediately follows the previous one.
    pub fn adopt(&mut self, is_next: bool) {
        let kept = core::mem::take(&mut self.kept);
        self.former = if is_next { kept } else { BTreeMap::new() };
    }

    /// Applies changes to the local copy of another member's borrower list. Returns the sequence
    /// number of the next expected change.
    pub fn on_changes(&mut self, from: RootId, batch: BorrowerChanges) -> u64 {
        let kept = self.kept.entry(from).or_default();
        let expected = kept.next.unwrap_or(0);
        if batch.first > expected {
            return expected;
        }

        // A retransmitted change must not undo a later one.
        let next = expected.max(batch.first + batch.changes.len() as u64);
        let known = (expected - batch.first) as usize;
        for change in batch.changes.into_iter().skip(known) {
            kept.apply(change);
        }

        kept.initial = batch.initial;
        kept.next = Some(next);
        next
    }

    /// Returns the sequence number of the next change expected from `member`, or `None` if it has
    /// sent no changes in this view.
    pub fn next_of(&self, member: RootId) -> Option<u64> {
        self.kept.get(&member)?.next
    }

    /// Returns the local copies of the borrower lists of members that have left since the previous
    /// view.
    pub fn of_gone(&self, is_member: impl Fn(RootId) -> bool) -> Vec<KeptBorrowers> {
        let gone = self.former.iter().filter(|(of, _)| !is_member(**of));
        let lists = gone.map(|(&of, kept)| KeptBorrowers {
            of,
            is_complete: kept.is_complete(),
            parties: kept.entries.clone().into_iter().collect(),
        });
        lists.collect()
    }
}

/// Merges all copies of the borrower list of the departed member `of`. The result covers every loan
/// from that member. Returns `None` if no copy is complete.
pub fn union<'a>(
    of: RootId,
    lists: impl Iterator<Item = &'a KeptBorrowers>,
) -> Option<BorrowerEntries> {
    let lists: Vec<_> = lists.filter(|list| list.of == of).collect();
    if !lists.iter().any(|list| list.is_complete) {
        return None;
    }

    // One acknowledgment releases a grant, so any single copy may lack a loan.
    let mut merged = BorrowerEntries::new();
    for (party, entry) in lists.iter().flat_map(|list| &list.parties) {
        merge(&mut merged, *party, entry);
    }
    Some(merged)
}

/// Makes `entries` cover the names of `entry` for the process `party`.
pub fn merge(entries: &mut BorrowerEntries, party: Incarnation, entry: &BorrowerEntry) {
    let known = entries.entry(party).or_insert_with(|| entry.clone());
    if !known.names.includes(&entry.names) {
        known.names = NameSummary::union([&known.names, &entry.names]);
    }
    if known.node_name.is_empty() {
        known.node_name = Arc::clone(&entry.node_name);
    }
}

/// Returns how many of the leading `entries` fit in one message. `None` stands for a removal.
pub fn batch_len<'a>(entries: impl Iterator<Item = Option<&'a BorrowerEntry>>) -> usize {
    let mut bytes = 0;
    let fits = |entry: &Option<&BorrowerEntry>| {
        bytes += entry.map_or(0, |entry| {
            entry.node_name.len() + entry.names.encoded_bytes()
        });
        bytes <= PART_BYTES / 2
    };
    entries.take(RUNS_MAX).take_while(fits).count()
}
