//! The hottest resources, by moves of credit: a Space-Saving sketch of fixed size for a whole domain, for people.
//!
//! A counter in each resource would cost memory where nothing moves. This is the algorithm *Space-Saving* (Metwally,
//! Agrawal and El Abbadi, "Efficient computation of frequent and top-k elements in data streams", 2005): [`SLOTS`]
//! counters, and a resource that has none takes over the smallest one, with its count as its own uncertainty. So of the moves
//! that are counted, a resource with more than one part in `SLOTS` is in it. Its true number is at least `grants + recalls`,
//! which begin at zero with the slot, and at most `uncertain` more; both but for the moves that were not counted (see
//! *Threads*). What moves in turn with many others can lose its slot, and then begins anew.
//!
//! **Cost.** Nothing where no message is sent: what is served out of a cache is not counted. Else a look into a hash
//! table, and for a newcomer a few steps of a hand that goes round. With each of its turns the smallest count has grown, and that
//! is never more than one part in `SLOTS` of all moves.
//!
//! **Threads.** Who meets another in it does not wait, and is not counted: a count for people is not worth a wait under
//! the lock of a resource.

use std::sync::Mutex;

use hashbrown::HashTable;
use rm_process::Unpoisoned as _;

use crate::id::{ResourceKey, TypeId};
use crate::inspect::HotResource;
use crate::resource::ResourceType;

/// How many resources are counted at a time.
const SLOTS: usize = 256;

/// The moves of credit that one input caused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::runtime) struct Moved {
    /// Loans that were given or raised.
    pub(in crate::runtime) grants: u64,
    /// Recalls that were sent.
    pub(in crate::runtime) recalls: u64,
}

/// The sketch. It takes memory when something moves first.
#[derive(Debug, Default)]
pub(in crate::runtime) struct HotKeys(Mutex<Sketch>);

#[derive(Debug, Default)]
struct Sketch {
    /// The slots, by their hashes.
    index: HashTable<usize>,
    /// All moves that a slot counts, those included that were another's.
    weights: Vec<u64>,
    resources: Vec<CountedResource>,
    /// No weight is smaller.
    floor: u64,
    /// The slots before this one weigh more than the floor.
    hand: usize,
}

/// The resource in a slot.
#[derive(Debug)]
struct CountedResource {
    hash: u64,
    type_id: TypeId,
    type_name: &'static str,
    key: ResourceKey,
    /// The moves since it has the slot.
    moved: Moved,
}

impl HotKeys {
    /// Credit of that resource has moved.
    pub(in crate::runtime) fn count<T: ResourceType>(&self, key: &ResourceKey, moved: Moved) {
        if moved == Moved::default() {
            return;
        }
        if let Ok(mut sketch) = self.0.try_lock() {
            sketch.count((T::ID, T::NAME), key, moved);
        }
    }

    /// The resources that move, most first, of those whose name starts with `prefix`.
    pub(in crate::runtime) fn hottest(&self, prefix: &[u8]) -> Vec<HotResource> {
        let sketch = self.0.lock().unpoisoned();
        let slots = sketch.resources.iter().zip(&sketch.weights);
        let mut hot: Vec<_> = slots
            .filter(|(resource, _)| resource.key.as_bytes().starts_with(prefix))
            .map(|(resource, weight)| HotResource {
                type_id: resource.type_id,
                type_name: resource.type_name.into(),
                key: resource.key.clone(),
                grants: resource.moved.grants,
                recalls: resource.moved.recalls,
                uncertain: weight - resource.moved.grants - resource.moved.recalls,
            })
            .collect();
        drop(sketch);
        hot.sort_by_key(|resource| std::cmp::Reverse(resource.grants + resource.recalls));
        hot
    }
}

impl Sketch {
    fn count(
        &mut self,
        (type_id, type_name): (TypeId, &'static str),
        key: &ResourceKey,
        moved: Moved,
    ) {
        let hash = key.hash() ^ u64::from(type_id.0);
        let is_same =
            |one: &CountedResource| one.hash == hash && one.type_id == type_id && one.key == *key;
        let found = self
            .index
            .find(hash, |&slot| is_same(&self.resources[slot]));
        let slot = found.copied().unwrap_or_else(|| {
            self.take_slot(CountedResource {
                hash,
                type_id,
                type_name,
                key: key.clone(),
                moved: Moved::default(),
            })
        });
        self.weights[slot] += moved.grants + moved.recalls;
        self.resources[slot].moved.grants += moved.grants;
        self.resources[slot].moved.recalls += moved.recalls;
    }

    /// A slot for a resource that has none.
    fn take_slot(&mut self, resource: CountedResource) -> usize {
        let hash = resource.hash;
        let mut slot = self.resources.len();
        if slot < SLOTS {
            self.resources.push(resource);
            self.weights.push(0);
        } else {
            slot = self.lightest();
            let former = core::mem::replace(&mut self.resources[slot], resource);
            let entry = self.index.find_entry(former.hash, |&one| one == slot);
            entry.expect("each slot is in the index").remove();
        }
        self.index
            .insert_unique(hash, slot, |&slot| self.resources[slot].hash);
        slot
    }

    /// The first of the slots with the smallest weight.
    fn lightest(&mut self) -> usize {
        while self.weights[self.hand] > self.floor {
            self.hand = (self.hand + 1) % SLOTS;
            if self.hand == 0 {
                self.floor = *self.weights.iter().min().expect("all slots are taken");
            }
        }
        self.hand
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRANT: Moved = Moved {
        grants: 1,
        recalls: 0,
    };

    fn key(number: usize) -> ResourceKey {
        ResourceKey::new(format!("r/{number}").as_bytes()).expect("a name")
    }

    fn count(hot_keys: &HotKeys, number: usize, moved: Moved) {
        let mut sketch = hot_keys.0.lock().expect("nobody panicked");
        sketch.count((TypeId(1), "t"), &key(number), moved);
    }

    #[test]
    fn what_moves_most_is_found_among_many_more_than_there_are_slots() {
        let hot_keys = HotKeys::default();
        for round in 0..20 * SLOTS {
            count(&hot_keys, round, GRANT);
            count(&hot_keys, 3, GRANT);
        }
        let hot = hot_keys.hottest(b"r/");
        assert_eq!(hot[0].key, key(3));
        assert!(hot[0].grants + hot[0].uncertain >= 20 * SLOTS as u64);
        assert_eq!(
            hot_keys.0.lock().expect("nobody panicked").resources.len(),
            SLOTS
        );
    }

    #[test]
    fn a_newcomer_says_how_much_of_its_place_may_be_its_own() {
        let hot_keys = HotKeys::default();
        for number in 0..SLOTS {
            count(&hot_keys, number, GRANT);
            count(&hot_keys, number, GRANT);
        }
        let recall = Moved {
            grants: 0,
            recalls: 1,
        };
        count(&hot_keys, SLOTS, recall);
        let hot = hot_keys.hottest(b"");
        let newcomer = hot.iter().find(|hot| hot.key == key(SLOTS)).expect("in");
        assert_eq!(
            (newcomer.grants, newcomer.recalls, newcomer.uncertain),
            (0, 1, 2)
        );
    }

    #[test]
    fn only_names_with_the_prefix_are_told() {
        let hot_keys = HotKeys::default();
        count(&hot_keys, 1, GRANT);
        assert_eq!(hot_keys.hottest(b"x"), []);
        assert_eq!(hot_keys.hottest(b"r/1").len(), 1);
    }
}
