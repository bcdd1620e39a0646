//! One shard of a table: the resources whose names hash to it, each live or compact.
//!
//! A place in the shard holds a *live* resource, which callers and messages can use, or what is left of a *compact* one:
//! its name and its [compact book](crate::runtime::resource::compact), in a fifth of the memory. The table wakes it before anybody meets it.
//!
//! A hand goes round over the places, for the reclaimer. A table that grows deals its places anew; then the hand may
//! come to some a turn early or late, which only the reclaimer's guesses notice.
//!
//! **Determinism.** The hash is a fixed function of the name, so the same names in the same sequence give the same
//! order of places in every run.

use std::sync::Arc;

use hashbrown::HashTable;
use smallvec::SmallVec;

use crate::cluster::is_pseudo_debtor;
use crate::credit::Credit;
use crate::id::{LoanId, PeerId, ResourceKey};
use crate::owner::{CompactOwner, Owner};
use crate::resource::ResourceType;
use crate::runtime::resource::Resource;
use crate::runtime::resource::compact::CompactBook;
use crate::runtime::resource::debtor_index::{Concern, DebtorIndex, ShortName};
use crate::runtime::stats::totals::Totals;
use crate::runtime::stats::visits;

/// A shard gives memory back when it has room for this many times what is in it.
const ROOMY: usize = 16;

/// Places there is always room for.
const ROOM_MIN: usize = 64;

/// One resource, and its short name. That takes no room beside the tag, and a table that grows need not read the resources.
pub(in crate::runtime) enum ShardEntry<T: ResourceType> {
    Live(Arc<Resource<T>>, ShortName),
    Compact(Box<CompactResource<T>>, ShortName),
}

/// A compact resource: a compact book under its name.
pub(in crate::runtime) struct CompactResource<T: ResourceType> {
    pub(in crate::runtime) key: ResourceKey,
    pub(in crate::runtime) book: CompactBook<T>,
}

impl<T: ResourceType> ShardEntry<T> {
    pub(in crate::runtime) fn of_live(resource: Arc<Resource<T>>) -> Self {
        let name = short_name(resource.key());
        Self::Live(resource, name)
    }

    pub(super) fn of_compact(compact: Box<CompactResource<T>>) -> Self {
        let name = short_name(&compact.key);
        Self::Compact(compact, name)
    }

    const fn name(&self) -> ShortName {
        let (Self::Live(_, name) | Self::Compact(_, name)) = self;
        *name
    }

    pub(in crate::runtime) fn key(&self) -> &ResourceKey {
        match self {
            Self::Live(resource, _) => resource.key(),
            Self::Compact(compact, _) => &compact.key,
        }
    }

    pub(in crate::runtime) fn live(&self) -> Option<Arc<Resource<T>>> {
        match self {
            Self::Live(resource, _) => Some(Arc::clone(resource)),
            Self::Compact(..) => None,
        }
    }

    /// Returns whether the resource concerns that debtor. Wakes nobody, and is no use.
    pub(in crate::runtime) fn concerns(&self, debtor: PeerId, concern: Concern) -> bool {
        match self {
            Self::Live(resource, _) => resource.concerns(debtor, concern),
            Self::Compact(compact, _) => compact.book.concerns(debtor, concern),
        }
    }

    pub(in crate::runtime) fn totals(&self) -> Totals {
        match self {
            Self::Live(resource, _) => resource.totals(),
            Self::Compact(compact, _) => compact.book.totals(),
        }
    }
}

/// The highest numbers of all resources that vanished, which must not be forgotten with them.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::runtime) struct HighWaterMarks {
    /// The fencing clock. A debtor's went home with its last credit, and comes again with the next.
    pub(in crate::runtime) fence: u64,
    /// The last loan that was opened.
    pub(in crate::runtime) loan: LoanId,
    /// A value that is not known here may have been written and lost: by a debtor of a root's resource that vanished,
    /// or in a former life. Which one is not kept, so the values of all new resources of the shard are doubtful.
    /// At a debtor it means that a receipt was evicted, so new resources start without one.
    pub(in crate::runtime) is_doubtful: bool,
}

impl HighWaterMarks {
    pub(in crate::runtime) fn of<T: ResourceType>(owner: &Owner<T>) -> Self {
        let is_root = owner.is_root();
        Self {
            fence: if is_root { owner.fence().now() } else { 0 },
            loan: owner.last_lent(),
            is_doubtful: owner.leaves_doubt(),
        }
    }

    /// The marks of a compact debtor whose session is over.
    pub(super) fn of_compact<C: Credit>(owner: &CompactOwner<C>) -> Self {
        Self {
            loan: owner.last_loan(),
            ..Self::default()
        }
    }

    pub(in crate::runtime) fn add(&mut self, other: Self) {
        self.fence = self.fence.max(other.fence);
        self.loan = self.loan.max(other.loan);
        self.is_doubtful |= other.is_doubtful;
    }
}

pub(in crate::runtime) struct Shard<T: ResourceType> {
    places: HashTable<ShardEntry<T>>,
    /// Which of them concern which debtor.
    debtors: DebtorIndex,
    /// The place that was visited last.
    hand: usize,
    /// The view by which the compact ones go.
    pub(in crate::runtime) seen: u32,
    /// Of resources that vanished.
    pub(in crate::runtime) numbers: HighWaterMarks,
    /// What resources that vanished or are compact had counted, and how often credit was sent home.
    pub(in crate::runtime) totals: Totals,
}

impl<T: ResourceType> Default for Shard<T> {
    fn default() -> Self {
        Self {
            places: HashTable::new(),
            debtors: DebtorIndex::default(),
            hand: 0,
            seen: 0,
            numbers: HighWaterMarks::default(),
            totals: Totals::default(),
        }
    }
}

impl<T: ResourceType> Shard<T> {
    pub(in crate::runtime) fn find(&mut self, key: &ResourceKey) -> Option<&mut ShardEntry<T>> {
        let name = short_name(key);
        self.places.find_mut(spread(name), |place| {
            place.name() == name && place.key() == key
        })
    }

    /// Adds a resource that is not in it.
    pub(in crate::runtime) fn insert(&mut self, place: ShardEntry<T>) {
        let hash = spread(place.name());
        self.places.insert_unique(hash, place, rehash);
    }

    pub(in crate::runtime) fn remove(&mut self, key: &ResourceKey) -> Option<ShardEntry<T>> {
        let found = self
            .places
            .find_entry(place_of(key), |place| place.key() == key);
        Some(found.ok()?.remove().0)
    }

    /// Notes that these debtors are about to be known in a resource.
    pub(in crate::runtime) fn note_known(&mut self, key: &ResourceKey, debtors: &[PeerId]) {
        for &debtor in debtors {
            self.note(debtor, Concern::Known, key);
        }
    }

    /// Notes how a debtor is concerned with a resource. As known it is noted first, and told to the resource then; as
    /// waiting, the other way round.
    pub(in crate::runtime) fn note(&mut self, debtor: PeerId, concern: Concern, key: &ResourceKey) {
        let name = short_name(key);
        let places = &self.places;
        self.debtors
            .note(debtor, concern, name, places.len(), |other| {
                // What is noted of a pseudo debtor comes from several threads, and is not true yet everywhere. It goes with it.
                other == name
                    || is_pseudo_debtor(debtor)
                    || named(places, other).any(|place| place.concerns(debtor, concern))
            });
    }

    /// Forgets a debtor. The resources that know it are among those that are [so named](Self::named).
    pub(in crate::runtime) fn forget(&mut self, debtor: PeerId) -> SmallVec<[ShortName; 5]> {
        self.debtors.remove(debtor)
    }

    /// The resources of that name: one, but for a rare chance.
    pub(in crate::runtime) fn named(
        &mut self,
        name: ShortName,
    ) -> impl Iterator<Item = &mut ShardEntry<T>> {
        let places = self.places.iter_hash_mut(spread(name));
        places.filter(move |place| is_named(place, name))
    }

    /// The resources in which a debtor waits.
    pub(super) fn awaited_by(&mut self, debtor: PeerId) -> Vec<Arc<Resource<T>>> {
        let mut awaited = Vec::new();
        let places = &self.places;
        self.debtors.list(debtor, Concern::Waits, |name| {
            let before = awaited.len();
            let waits = |place: &&ShardEntry<T>| place.concerns(debtor, Concern::Waits);
            awaited.extend(
                named(places, name)
                    .filter(waits)
                    .filter_map(ShardEntry::live),
            );
            awaited.len() > before
        });
        awaited
    }

    /// In how many resources a debtor has anything.
    pub(super) fn count_of(&mut self, debtor: PeerId) -> usize {
        let places = &self.places;
        let knows = |place: &ShardEntry<T>| place.concerns(debtor, Concern::Known);
        let known = self.debtors.list(debtor, Concern::Known, |name| {
            named(places, name).any(knows)
        });
        known.len()
    }

    /// Moves the hand on to the next place with a resource; `None` after `steps` places without one.
    pub(in crate::runtime) fn next(&mut self, steps: usize) -> Option<&mut ShardEntry<T>> {
        let buckets = self.places.num_buckets();
        for _ in 0..steps.min(buckets) {
            self.hand = if self.hand + 1 < buckets {
                self.hand + 1
            } else {
                0
            };
            if self.places.get_bucket(self.hand).is_some() {
                break;
            }
        }
        self.at(self.hand)
    }

    /// The place of the hand: good for [`at`](Self::at) until something is inserted.
    pub(in crate::runtime) const fn hand(&self) -> usize {
        self.hand
    }

    /// The resource there, if there still is one.
    pub(in crate::runtime) fn at(&mut self, hand: usize) -> Option<&mut ShardEntry<T>> {
        self.places.get_bucket_mut(hand)
    }

    pub(super) fn remove_at_hand(&mut self) -> Option<ShardEntry<T>> {
        let found = self.places.get_bucket_entry(self.hand);
        Some(found.ok()?.remove().0)
    }

    pub(in crate::runtime) fn len(&self) -> usize {
        self.places.len()
    }

    pub(super) fn places(&self) -> impl Iterator<Item = &ShardEntry<T>> {
        visits::count(self.places.len());
        self.places.iter()
    }

    pub(in crate::runtime) fn compact(&self) -> impl Iterator<Item = &ShardEntry<T>> {
        let is_compact = |place: &&ShardEntry<T>| matches!(place, ShardEntry::Compact(..));
        self.places().filter(is_compact)
    }

    pub(in crate::runtime) fn keys(&self) -> impl Iterator<Item = &ResourceKey> {
        self.places().map(ShardEntry::key)
    }

    pub(in crate::runtime) fn iter_mut(&mut self) -> impl Iterator<Item = &mut ShardEntry<T>> {
        visits::count(self.places.len());
        self.places.iter_mut()
    }

    /// Clones of all that are live.
    pub(in crate::runtime) fn live(&self) -> Vec<Arc<Resource<T>>> {
        self.places().filter_map(ShardEntry::live).collect()
    }

    /// Takes out the compact ones for which `is_over` holds.
    pub(super) fn take_compact(
        &mut self,
        is_over: impl Fn(&CompactResource<T>) -> bool,
    ) -> Vec<Box<CompactResource<T>>> {
        let is_taken =
            |place: &mut ShardEntry<T>| matches!(place, ShardEntry::Compact(r, _) if is_over(r));
        visits::count(self.places.len());
        let taken = self.places.extract_if(is_taken);
        taken
            .filter_map(|place| match place {
                ShardEntry::Live(..) => None,
                ShardEntry::Compact(compact, _) => Some(compact),
            })
            .collect()
    }

    /// Gives memory back that it no longer needs.
    pub(in crate::runtime) fn trim(&mut self) {
        let needed = self.places.len().max(ROOM_MIN);
        if self.places.capacity() / ROOMY >= needed {
            self.places.shrink_to(2 * needed, rehash);
        }
    }
}

fn named<T: ResourceType>(
    places: &HashTable<ShardEntry<T>>,
    name: ShortName,
) -> impl Iterator<Item = &ShardEntry<T>> {
    let places = places.iter_hash(spread(name));
    places.filter(move |place| is_named(place, name))
}

fn is_named<T: ResourceType>(place: &ShardEntry<T>, name: ShortName) -> bool {
    visits::count(1);
    place.name() == name
}

fn rehash<T: ResourceType>(place: &ShardEntry<T>) -> u64 {
    spread(place.name())
}

fn short_name(key: &ResourceKey) -> ShortName {
    ShortName(key.hash() as u32)
}

/// The hash by which the table of a shard finds its place.
fn place_of(key: &ResourceKey) -> u64 {
    spread(short_name(key))
}

/// The table takes the low and the highest bits.
const fn spread(name: ShortName) -> u64 {
    (name.0 as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}
