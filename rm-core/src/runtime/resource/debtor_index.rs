//! A per-shard index from debtors to resources. With this index, handling a session event takes
//! time proportional to that session's resources, not to all resources.
//!
//! The debtor index records two relations. A debtor is *known* to a resource if it has borrowed or
//! requested credit there, and it *waits* if it has a pending request there. The end of a session
//! affects all resources that know the debtor. An unresponsive session affects only the resources
//! that the debtor is waiting for.
//!
//! **Invariants.** Entries are added under the shard's lock. A debtor is recorded as known before
//! the resource receives the debtor's message, and as waiting before the next event of its session
//! is processed. The index therefore never misses a valid entry. It may contain stale entries,
//! because a resource stays in a debtor's list after the credit is returned. When the list is full,
//! its entries are checked against the resources, and its capacity doubles if more than half are
//! valid. Each entry thus costs at most a few resource accesses, and a list's capacity never
//! exceeds a small multiple of the shard's peak resource count.
//!
//! **Cost.** Checking an index entry against its resource costs a CPU cache miss. For a debtor with
//! a long list of entries, a sample is therefore checked first. The full check is skipped if the
//! sample is valid and the list is no longer than the shard's resource count.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::id::PeerId;

/// The number of index entries that are sampled to estimate whether a debtor's list of resources is
/// still up to date.
const SAMPLE: usize = 8;

/// The relation of a debtor to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) enum DebtorRelation {
    /// The debtor has borrowed, requested or claimed some of the resource's credit.
    Known,
    /// The debtor is waiting for the resource's credit.
    Waits,
}

/// A 32-bit hash of a resource's name. Different resources may have the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::runtime) struct NameHash(pub(in crate::runtime) u32);

/// One shard's index entries for all debtors.
#[derive(Debug, Default)]
pub(in crate::runtime) struct DebtorIndex {
    known: BTreeMap<PeerId, DebtorResources>,
    waits: BTreeMap<PeerId, DebtorResources>,
}

/// The resources related to one debtor. The list may contain duplicates.
#[derive(Debug, Default)]
struct DebtorResources(SmallVec<[NameHash; 5]>);

impl DebtorIndex {
    /// Records that a debtor uses or is waiting for a resource. `resources` is the number of
    /// resources in the shard, and `is_valid` checks whether an existing entry is still valid.
    pub(crate) fn note(
        &mut self,
        debtor: PeerId,
        relation: DebtorRelation,
        name: NameHash,
        resources: usize,
        is_valid: impl FnMut(NameHash) -> bool,
    ) {
        let notes = self.of(relation).entry(debtor).or_default();
        notes.add(name, resources, is_valid);
    }

    /// Returns the debtor's entries that `is_valid` accepts, and removes the others.
    pub(crate) fn list(
        &mut self,
        debtor: PeerId,
        relation: DebtorRelation,
        is_valid: impl FnMut(NameHash) -> bool,
    ) -> &[NameHash] {
        match self.of(relation).get_mut(&debtor) {
            Some(notes) => {
                notes.compact_entries(is_valid);
                &notes.0
            }
            None => &[],
        }
    }

    /// Returns the entries, valid or not, of the resources that know a debtor.
    pub(crate) fn known(&self, debtor: PeerId) -> &[NameHash] {
        self.known.get(&debtor).map_or(&[], |notes| &notes.0)
    }

    /// Removes a debtor from the index. Returns the resources that may still refer to it.
    pub(crate) fn remove(&mut self, debtor: PeerId) -> SmallVec<[NameHash; 5]> {
        self.waits.remove(&debtor);
        let mut notes = self.known.remove(&debtor).unwrap_or_default();
        notes.remove_duplicates();
        notes.0
    }

    /// Removes the entries of resources that no longer exist, and releases their memory.
    pub(crate) fn trim(&mut self, exists: impl Fn(NameHash) -> bool) {
        for list in self.known.values_mut().chain(self.waits.values_mut()) {
            list.0.retain(|name| exists(*name));
            list.0.shrink_to_fit();
        }
    }

    /// Returns the debtors' lists for one relation.
    const fn of(&mut self, relation: DebtorRelation) -> &mut BTreeMap<PeerId, DebtorResources> {
        match relation {
            DebtorRelation::Known => &mut self.known,
            DebtorRelation::Waits => &mut self.waits,
        }
    }
}

impl DebtorResources {
    /// Appends `name`. If the list is full, first tries to make space by removing entries.
    fn add(
        &mut self,
        name: NameHash,
        resources: usize,
        mut is_valid: impl FnMut(NameHash) -> bool,
    ) {
        if self.0.last() == Some(&name) {
            return;
        }

        if self.0.len() == self.0.capacity() {
            // Duplicates go first, because finding them needs no access to the resources.
            self.remove_duplicates();
            if self.is_half_full() && !self.has_valid_sample(resources, &mut is_valid) {
                self.compact_entries(is_valid);
            }

            // Without enough free space, the next few entries would trigger another check.
            if self.is_half_full() {
                self.0.reserve_exact(self.0.capacity());
            }
        }

        self.0.push(name);
    }

    fn is_half_full(&self) -> bool {
        2 * self.0.len() > self.0.capacity()
    }

    /// Returns `true` if the debtor's list is of a suitable length for sampling and all sampled
    /// entries are valid. The entries are sorted by hash, so the sample is effectively random.
    fn has_valid_sample(&self, resources: usize, is_valid: impl FnMut(NameHash) -> bool) -> bool {
        let count = self.0.len();
        let mut sample = (0..SAMPLE).map(|part| self.0[part * count / SAMPLE]);
        (2 * SAMPLE..=resources).contains(&count) && sample.all(is_valid)
    }

    /// Removes stale and duplicate entries.
    fn compact_entries(&mut self, mut is_valid: impl FnMut(NameHash) -> bool) {
        self.remove_duplicates();
        self.0.retain(|name| is_valid(*name));
    }

    fn remove_duplicates(&mut self) {
        self.0.sort_unstable();
        self.0.dedup();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEBTOR: PeerId = PeerId(7);

    #[test]
    fn valid_entries_are_kept_and_only_they_increase_capacity() {
        let mut debtors = DebtorIndex::default();
        let mut checks = 0;
        for name in 0..10_000 {
            // The debtor keeps its loan on only one resource in ten.
            let is_true = |earlier: NameHash| earlier.0.is_multiple_of(10);
            debtors.note(
                DEBTOR,
                DebtorRelation::Known,
                NameHash(name),
                10_000,
                |earlier| {
                    checks += 1;
                    is_true(earlier)
                },
            );
        }
        let room = debtors.known[&DEBTOR].0.capacity();
        assert!(room <= 4_000, "{room}");
        assert!(checks <= 30_000, "{checks}");
        let known = debtors.list(DEBTOR, DebtorRelation::Known, |name| {
            name.0.is_multiple_of(10)
        });
        assert_eq!(known.len(), 1_000);
    }

    /// Returns how many validity checks the debtor index makes while 10,000 valid entries are added
    /// to a shard with `resources` resources.
    fn checks_among(resources: usize) -> usize {
        let mut debtors = DebtorIndex::default();
        let mut checks = 0;
        for name in 0..10_000 {
            debtors.note(
                DEBTOR,
                DebtorRelation::Known,
                NameHash(name),
                resources,
                |_| {
                    checks += 1;
                    true
                },
            );
        }
        assert_eq!(debtors.remove(DEBTOR).len(), 10_000);
        checks
    }

    #[test]
    fn all_valid_entries_cost_one_sample_per_doubling() {
        let checks = checks_among(10_000);
        assert!(checks <= 100, "{checks}");
    }

    #[test]
    fn sampling_is_skipped_when_entries_outnumber_resources() {
        let checks = checks_among(1_000);
        assert!(checks >= 5_000, "{checks}");
    }

    #[test]
    fn repeated_requests_for_one_resource_are_recorded_once() {
        let mut debtors = DebtorIndex::default();
        for round in 0..1_000 {
            debtors.note(
                DEBTOR,
                DebtorRelation::Waits,
                NameHash(round % 2),
                2,
                |_| true,
            );
        }
        assert!(!debtors.waits[&DEBTOR].0.spilled());
        assert_eq!(
            debtors.list(DEBTOR, DebtorRelation::Waits, |_| true).len(),
            2
        );
        assert!(debtors.remove(DEBTOR).is_empty());
        assert!(debtors.waits.is_empty());
    }
}
