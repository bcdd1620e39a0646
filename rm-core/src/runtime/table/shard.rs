//! One shard of a table, which stores the resources whose names hash to it.
//!
//! Each entry is either a *live* resource, which callers and messages can use, or a *compact*
//! resource. A compact resource consists of its name and its [compact
//! ledger](crate::runtime::resource::compact) and takes a fifth of the memory. The table expands it
//! before any use.
//!
//! The eviction cursor cycles through a shard's entries. When the hash table grows, its entries
//! move, so the cursor may reach some of them one pass early or late. This affects only the
//! eviction heuristics.
//!
//! **Determinism.** The hash is a fixed function of the name, so inserting the same names in the
//! same sequence always gives the same entry order.

use std::sync::Arc;

use hashbrown::HashTable;
use smallvec::SmallVec;

use crate::counters::{self, VISITS};
use crate::credit::Credit;
use crate::handover::pseudo_debtors::is_pseudo_debtor;
use crate::id::{LoanId, PeerId, ResourceKey};
use crate::owner::{CompactOwner, Owner};
use crate::resource::ResourceType;
use crate::runtime::resource::Resource;
use crate::runtime::resource::compact::CompactLedger;
use crate::runtime::resource::debtor_index::{DebtorIndex, DebtorRelation, NameHash};
use crate::runtime::stats::totals::Totals;

/// A shard shrinks when its capacity is at least this multiple of its length.
const SHRINK_RATIO: usize = 16;

/// The minimum capacity, in entries, to which a shard shrinks.
const CAPACITY_MIN: usize = 64;

/// One resource and its name hash. The hash fits in the padding next to the enum tag, and lets the
/// table grow without reading the resources.
pub(in crate::runtime) enum ShardEntry<T: ResourceType> {
    Live(Arc<Resource<T>>, NameHash),
    Compact(Box<CompactResource<T>>, NameHash),
}

/// A compact resource, consisting of a name and a compact ledger.
pub(in crate::runtime) struct CompactResource<T: ResourceType> {
    pub(crate) key: ResourceKey,
    pub(crate) ledger: CompactLedger<T>,
}

impl<T: ResourceType> ShardEntry<T> {
    pub(crate) fn of_live(resource: Arc<Resource<T>>) -> Self {
        let name = name_hash(resource.key());
        Self::Live(resource, name)
    }

    pub(super) fn of_compact(compact: Box<CompactResource<T>>) -> Self {
        let name = name_hash(&compact.key);
        Self::Compact(compact, name)
    }

    const fn name(&self) -> NameHash {
        let (Self::Live(_, name) | Self::Compact(_, name)) = self;
        *name
    }

    pub(crate) fn key(&self) -> &ResourceKey {
        match self {
            Self::Live(resource, _) => resource.key(),
            Self::Compact(compact, _) => &compact.key,
        }
    }

    pub(crate) fn live(&self) -> Option<Arc<Resource<T>>> {
        match self {
            Self::Live(resource, _) => Some(Arc::clone(resource)),
            Self::Compact(..) => None,
        }
    }

    /// Returns `true` if the debtor uses the resource or is waiting for it, as selected by
    /// `relation`. This neither expands a compacted resource nor counts as a use.
    pub(crate) fn concerns(&self, debtor: PeerId, relation: DebtorRelation) -> bool {
        match self {
            Self::Live(resource, _) => resource.concerns(debtor, relation),
            Self::Compact(compact, _) => compact.ledger.concerns(debtor, relation),
        }
    }

    pub(crate) fn totals(&self) -> Totals {
        match self {
            Self::Live(resource, _) => resource.totals(),
            Self::Compact(compact, _) => compact.ledger.totals(),
        }
    }
}

/// A position in a table, for use with [`Shard::next_from`]. Insertions and removals can make a
/// cursor skip or repeat entries.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cursor {
    pub(super) shard: usize,
    pub(super) position: usize,
}

/// The highest fencing token and loan ID of a shard's evicted resources. These values must survive
/// eviction.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::runtime) struct HighWaterMarks {
    /// The fencing token counter. A debtor does not keep it, because it passes the counter to the
    /// creditor when it returns its last credit, and gets it back with the next grant.
    pub(crate) fence: u64,
    /// The ID of the last loan that was opened.
    pub(crate) loan: LoanId,
    /// At a root, whether a resource's written value may have been lost, either by a debtor of an
    /// evicted resource or in a restart. The shard does not record which resource was affected, so
    /// the values of all its new resources are possibly stale.
    ///
    /// At a debtor, whether an evicted resource had a *receipt*, which is a record of the value
    /// last sent back to the creditor. New resources then start without a receipt.
    pub(crate) is_doubtful: bool,
}

impl HighWaterMarks {
    pub(crate) fn of<T: ResourceType>(owner: &Owner<T>) -> Self {
        let is_root = owner.is_root();
        Self {
            fence: if is_root { owner.fence().now() } else { 0 },
            loan: owner.last_lent(),
            is_doubtful: owner.leaves_doubt(),
        }
    }

    /// Returns the counter values that must be preserved when a compact resource is dropped.
    pub(super) fn of_compact<C: Credit>(owner: &CompactOwner<C>) -> Self {
        Self {
            fence: owner.creditor().map_or(owner.fence, |_| 0),
            loan: owner.last_loan(),
            is_doubtful: false,
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.fence = self.fence.max(other.fence);
        self.loan = self.loan.max(other.loan);
        self.is_doubtful |= other.is_doubtful;
    }
}

pub(in crate::runtime) struct Shard<T: ResourceType> {
    entries: HashTable<ShardEntry<T>>,
    /// The index from debtors to their resources.
    debtors: DebtorIndex,
    /// The position of the eviction cursor, which is the hash bucket that it examined last.
    cursor: usize,
    /// The epoch of the view that the compact resources use.
    pub(crate) seen: u32,
    /// The highest fencing token and loan ID of the shard's evicted resources.
    pub(crate) numbers: HighWaterMarks,
    /// The accumulated counters of evicted and compacted resources, and the counts of credit
    /// returns.
    pub(crate) totals: Totals,
}

impl<T: ResourceType> Default for Shard<T> {
    fn default() -> Self {
        Self {
            entries: HashTable::new(),
            debtors: DebtorIndex::default(),
            cursor: 0,
            seen: 0,
            numbers: HighWaterMarks::default(),
            totals: Totals::default(),
        }
    }
}

impl<T: ResourceType> Shard<T> {
    pub(crate) fn find(&mut self, key: &ResourceKey) -> Option<&mut ShardEntry<T>> {
        let name = name_hash(key);
        self.entries.find_mut(spread(name), |entry| {
            entry.name() == name && entry.key() == key
        })
    }

    /// Inserts a resource, which must not already be in the shard.
    pub(crate) fn insert(&mut self, entry: ShardEntry<T>) {
        let hash = spread(entry.name());
        self.entries.insert_unique(hash, entry, rehash);
    }

    pub(crate) fn remove(&mut self, key: &ResourceKey) -> Option<ShardEntry<T>> {
        let hash = spread(name_hash(key));
        let found = self.entries.find_entry(hash, |entry| entry.key() == key);
        let (entry, _) = found.ok()?.remove();
        Some(entry)
    }

    /// Records in the debtor index that these debtors are about to borrow or request the resource
    /// `key`.
    pub(crate) fn note_known(&mut self, key: &ResourceKey, debtors: &[PeerId]) {
        for &debtor in debtors {
            self.note(debtor, DebtorRelation::Known, key);
        }
    }

    /// Records in the debtor index that a debtor uses or is waiting for a resource. `Known` must be
    /// recorded before the resource receives the debtor's message, and `Waits` afterwards.
    pub(crate) fn note(&mut self, debtor: PeerId, relation: DebtorRelation, key: &ResourceKey) {
        let name = name_hash(key);
        let entries = &self.entries;

        // The closure decides which existing index entries to keep if the debtor's list is full.
        self.debtors
            .note(debtor, relation, name, entries.len(), |other| {
                // Keep a pseudo debtor's index entries until that debtor is removed. Several
                // threads add the entries, so some may not be valid yet.
                other == name
                    || is_pseudo_debtor(debtor)
                    || named(entries, other).any(|entry| entry.concerns(debtor, relation))
            });
    }

    /// Removes a debtor from the index. Returns the name hashes of all resources that may refer to
    /// the debtor, for use with [`named`](Self::named).
    pub(crate) fn forget(&mut self, debtor: PeerId) -> SmallVec<[NameHash; 5]> {
        self.debtors.remove(debtor)
    }

    /// Returns the resources with the given name hash. There is more than one only in a rare hash
    /// collision.
    pub(crate) fn named(&mut self, name: NameHash) -> impl Iterator<Item = &mut ShardEntry<T>> {
        let entries = self.entries.iter_hash_mut(spread(name));
        entries.filter(move |entry| is_named(entry, name))
    }

    /// Returns the resources that a debtor is waiting for.
    pub(super) fn awaited_by(&mut self, debtor: PeerId) -> Vec<Arc<Resource<T>>> {
        let mut awaited = Vec::new();
        let entries = &self.entries;

        self.debtors.list(debtor, DebtorRelation::Waits, |name| {
            let before = awaited.len();
            let is_awaited = |entry: &&ShardEntry<T>| entry.concerns(debtor, DebtorRelation::Waits);
            awaited.extend(
                named(entries, name)
                    .filter(is_awaited)
                    .filter_map(ShardEntry::live),
            );

            // The index drops the name if the debtor no longer waits for it.
            awaited.len() > before
        });
        awaited
    }

    /// Calls `f` for each entry that may refer to `debtor`.
    pub(crate) fn each_known_to(&mut self, debtor: PeerId, mut f: impl FnMut(&ShardEntry<T>)) {
        let entries = &self.entries;
        self.debtors.list(debtor, DebtorRelation::Known, |name| {
            named(entries, name).for_each(&mut f);
            true
        });
    }

    /// Returns the number of resources for which a debtor has borrowed or requested credit.
    pub(super) fn count_of(&mut self, debtor: PeerId) -> usize {
        let entries = &self.entries;
        let is_known = |entry: &ShardEntry<T>| entry.concerns(debtor, DebtorRelation::Known);

        let known = self.debtors.list(debtor, DebtorRelation::Known, |name| {
            named(entries, name).any(is_known)
        });
        known.len()
    }

    /// Advances the eviction cursor to the next occupied bucket. Returns `None` after `steps` empty
    /// buckets.
    pub(crate) fn next(&mut self, steps: usize) -> Option<&mut ShardEntry<T>> {
        let buckets = self.entries.num_buckets();
        for _ in 0..steps.min(buckets) {
            self.cursor = if self.cursor + 1 < buckets {
                self.cursor + 1
            } else {
                0
            };
            if self.entries.get_bucket(self.cursor).is_some() {
                break;
            }
        }

        self.at(self.cursor)
    }

    /// Returns the position of the eviction cursor, which is valid for [`at`](Self::at) until the
    /// next insertion.
    pub(crate) const fn cursor(&self) -> usize {
        self.cursor
    }

    /// Returns the entry at `position`, if it still exists.
    pub(crate) fn at(&mut self, position: usize) -> Option<&mut ShardEntry<T>> {
        self.entries.get_bucket_mut(position)
    }

    /// Returns the first entry at or after `position`, and moves `position` past it. With `debtor`,
    /// positions refer to that debtor's index, whose entries may be stale.
    pub(super) fn next_from(
        &mut self,
        position: &mut usize,
        debtor: Option<PeerId>,
    ) -> Option<&mut ShardEntry<T>> {
        let entries = &self.entries;
        let Some(debtor) = debtor else {
            let is_occupied = |&bucket: &usize| entries.get_bucket(bucket).is_some();
            let bucket = (*position..entries.num_buckets()).find(is_occupied)?;
            *position = bucket + 1;
            return self.at(bucket);
        };

        let known = self.debtors.known(debtor);
        let mut names = known.iter().enumerate().skip(*position);
        let (index, &name) = names.find(|(_, name)| named(entries, **name).next().is_some())?;
        *position = index + 1;
        self.named(name).next()
    }

    /// Removes the entry that [`next`](Self::next) returned last.
    pub(super) fn remove_at_cursor(&mut self) -> Option<ShardEntry<T>> {
        let found = self.entries.get_bucket_entry(self.cursor);
        let (entry, _) = found.ok()?.remove();
        Some(entry)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &ShardEntry<T>> {
        counters::count(&VISITS, self.entries.len());
        self.entries.iter()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &ResourceKey> {
        self.entries().map(ShardEntry::key)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut ShardEntry<T>> {
        counters::count(&VISITS, self.entries.len());
        self.entries.iter_mut()
    }

    /// Returns references to all live resources.
    pub(crate) fn live(&self) -> Vec<Arc<Resource<T>>> {
        self.entries().filter_map(ShardEntry::live).collect()
    }

    /// Removes and returns the entries for which `is_selected` returns `true`.
    pub(crate) fn extract(
        &mut self,
        is_selected: impl Fn(&ShardEntry<T>) -> bool,
    ) -> Vec<ShardEntry<T>> {
        counters::count(&VISITS, self.entries.len());
        let selected = self.entries.extract_if(|entry| is_selected(entry));
        selected.collect()
    }

    /// Releases excess capacity.
    pub(crate) fn trim(&mut self) {
        let needed = self.entries.len().max(CAPACITY_MIN);

        // Count the buckets, because `capacity` omits those that hold the marker of a removed
        // entry.
        if self.entries.num_buckets() / SHRINK_RATIO > needed {
            self.entries.shrink_to(2 * needed, rehash);

            let entries = &self.entries;
            self.debtors
                .trim(|name| named(entries, name).next().is_some());
        }
    }
}

/// Returns the entries with the given name hash. Unlike [`Shard::named`], this borrows only the
/// entries, so the debtor index can change at the same time.
fn named<T: ResourceType>(
    entries: &HashTable<ShardEntry<T>>,
    name: NameHash,
) -> impl Iterator<Item = &ShardEntry<T>> {
    let entries = entries.iter_hash(spread(name));
    entries.filter(move |entry| is_named(entry, name))
}

fn is_named<T: ResourceType>(entry: &ShardEntry<T>, name: NameHash) -> bool {
    counters::count(&VISITS, 1);
    entry.name() == name
}

fn rehash<T: ResourceType>(entry: &ShardEntry<T>) -> u64 {
    spread(entry.name())
}

fn name_hash(key: &ResourceKey) -> NameHash {
    NameHash(key.hash() as u32)
}

/// Spreads a name hash over 64 bits, because the hash table uses both the lowest and the highest
/// bits.
const fn spread(name: NameHash) -> u64 {
    (name.0 as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}
