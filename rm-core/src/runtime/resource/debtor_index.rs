//! An index of the resources of a shard by debtor: what happens to one session costs what that session has, however many
//! resources there are.
//!
//! Two relations are noted: in which resources a debtor is *known* (it has or wants something there), and in which it
//! *waits*. The end of a session concerns the former, its silence only the latter.
//!
//! **Invariants.** A debtor is noted under the shard's lock: as known before the resource hears of it, as waiting before the
//! next word of its session. So nothing that is true is missing here. What is noted need not be true any more: a debtor that
//! gives something back stays noted until its notes fill their room. Then they are compared with the resources, and get twice
//! the room if more than half of them are true. So a note costs a few looks at a resource at most, and a debtor's room is
//! never more than a few times the resources that the shard has had at once.
//!
//! **Cost.** Each look is a cache miss. So many notes get their room without the comparison if a sample of them is true, as long
//! as they are no more than the shard has resources.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::id::PeerId;

/// So many notes are a sample.
const SAMPLE: usize = 8;

/// The relation of a debtor to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) enum Concern {
    /// It has something of it, wants something of it, or has claimed something.
    Known,
    /// It waits for something of it.
    Waits,
}

/// The name of a resource in 32 bits: others may have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::runtime) struct ShortName(pub(in crate::runtime) u32);

/// The notes of one shard on all its debtors.
#[derive(Debug, Default)]
pub(in crate::runtime) struct DebtorIndex {
    known: BTreeMap<PeerId, DebtorResources>,
    waits: BTreeMap<PeerId, DebtorResources>,
}

/// Resources that concern one debtor, some of them twice.
#[derive(Debug, Default)]
struct DebtorResources(SmallVec<[ShortName; 5]>);

impl DebtorIndex {
    /// Notes that a debtor is concerned with one of so many resources. `is_true` is asked of earlier notes.
    pub(in crate::runtime) fn note(
        &mut self,
        debtor: PeerId,
        concern: Concern,
        name: ShortName,
        resources: usize,
        is_true: impl FnMut(ShortName) -> bool,
    ) {
        let notes = self.of(concern).entry(debtor).or_default();
        notes.add(name, resources, is_true);
    }

    /// The resources with which a debtor is concerned, as `is_true` says; the others are forgotten.
    pub(in crate::runtime) fn list(
        &mut self,
        debtor: PeerId,
        concern: Concern,
        is_true: impl FnMut(ShortName) -> bool,
    ) -> &[ShortName] {
        match self.of(concern).get_mut(&debtor) {
            Some(notes) => {
                notes.look_through(is_true);
                &notes.0
            }
            None => &[],
        }
    }

    /// Forgets a debtor. Returns the resources that may know it.
    pub(in crate::runtime) fn remove(&mut self, debtor: PeerId) -> SmallVec<[ShortName; 5]> {
        self.waits.remove(&debtor);
        let mut notes = self.known.remove(&debtor).unwrap_or_default();
        notes.drop_doubles();
        notes.0
    }

    const fn of(&mut self, concern: Concern) -> &mut BTreeMap<PeerId, DebtorResources> {
        match concern {
            Concern::Known => &mut self.known,
            Concern::Waits => &mut self.waits,
        }
    }
}

impl DebtorResources {
    fn add(
        &mut self,
        name: ShortName,
        resources: usize,
        mut is_true: impl FnMut(ShortName) -> bool,
    ) {
        if self.0.last() == Some(&name) {
            return;
        }
        if self.0.len() == self.0.capacity() {
            self.drop_doubles();
            if self.is_half_full() && !self.has_true_sample(resources, &mut is_true) {
                self.look_through(is_true);
            }
            if self.is_half_full() {
                self.0.reserve_exact(self.0.capacity());
            }
        }
        self.0.push(name);
    }

    fn is_half_full(&self) -> bool {
        2 * self.0.len() > self.0.capacity()
    }

    /// Returns whether the notes are worth a sample, and all of it is true. They are sorted by hash, which is a random order.
    fn has_true_sample(&self, resources: usize, is_true: impl FnMut(ShortName) -> bool) -> bool {
        let count = self.0.len();
        let mut sample = (0..SAMPLE).map(|part| self.0[part * count / SAMPLE]);
        (2 * SAMPLE..=resources).contains(&count) && sample.all(is_true)
    }

    /// Keeps those that are true, each once.
    fn look_through(&mut self, mut is_true: impl FnMut(ShortName) -> bool) {
        self.drop_doubles();
        self.0.retain(|name| is_true(*name));
    }

    fn drop_doubles(&mut self) {
        self.0.sort_unstable();
        self.0.dedup();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEBTOR: PeerId = PeerId(7);

    #[test]
    fn what_is_true_stays_noted_and_room_grows_with_it_alone() {
        let mut debtors = DebtorIndex::default();
        let mut looks = 0;
        for name in 0..10_000 {
            // Of ten, it keeps one.
            let is_true = |earlier: ShortName| earlier.0.is_multiple_of(10);
            debtors.note(DEBTOR, Concern::Known, ShortName(name), 10_000, |earlier| {
                looks += 1;
                is_true(earlier)
            });
        }
        let room = debtors.known[&DEBTOR].0.capacity();
        assert!(room <= 4_000, "{room}");
        assert!(looks <= 30_000, "{looks}");
        let known = debtors.list(DEBTOR, Concern::Known, |name| name.0.is_multiple_of(10));
        assert_eq!(known.len(), 1_000);
    }

    /// The number of looks that 10,000 true notes take in a shard of so many resources.
    fn looks_among(resources: usize) -> usize {
        let mut debtors = DebtorIndex::default();
        let mut looks = 0;
        for name in 0..10_000 {
            debtors.note(DEBTOR, Concern::Known, ShortName(name), resources, |_| {
                looks += 1;
                true
            });
        }
        assert_eq!(debtors.remove(DEBTOR).len(), 10_000);
        looks
    }

    #[test]
    fn a_debtor_that_keeps_everything_costs_a_sample_for_each_doubling() {
        let looks = looks_among(10_000);
        assert!(looks <= 100, "{looks}");
    }

    #[test]
    fn a_sample_does_not_vouch_for_more_notes_than_there_are_resources() {
        let looks = looks_among(1_000);
        assert!(looks >= 5_000, "{looks}");
    }

    #[test]
    fn who_asks_for_the_same_again_and_again_is_noted_once() {
        let mut debtors = DebtorIndex::default();
        for round in 0..1_000 {
            debtors.note(DEBTOR, Concern::Waits, ShortName(round % 2), 2, |_| true);
        }
        assert!(!debtors.waits[&DEBTOR].0.spilled());
        assert_eq!(debtors.list(DEBTOR, Concern::Waits, |_| true).len(), 2);
        assert!(debtors.remove(DEBTOR).is_empty());
        assert!(debtors.waits.is_empty());
    }
}
