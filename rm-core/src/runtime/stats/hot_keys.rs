//! Diagnostic tracking of the resources with the most credit transfers. Each domain keeps
//! approximate counts in a fixed amount of memory.
//!
//! A counter in each resource would waste memory on idle resources, so this uses the *Space-Saving*
//! algorithm (Metwally, Agrawal and El Abbadi, "Efficient computation of frequent and top-k
//! elements in data streams", 2005). There are [`SLOTS`] counters. A resource without a counter
//! takes over the smallest one and inherits its count as uncertainty. Every resource with more than
//! `1 / SLOTS` of the counted transfers is therefore in the sketch.
//!
//! A resource's `grants` and `recalls` start at zero when it is assigned a counter. Its true number
//! of transfers is at least their sum, and exceeds that sum by at most `uncertain`. Both bounds
//! ignore transfers that were not counted (see *Threads*). A resource whose transfers are
//! interleaved with those of many others can lose its counter, and then starts over.
//!
//! **Cost.** Cache hits send no message, are not counted and cost nothing. A credit transfer costs
//! one hash table lookup. A new resource also advances a cursor that cycles through the counters in
//! search of the smallest. That takes only a few steps, because the smallest count grows with each
//! full cycle and never exceeds `1 / SLOTS` of all transfers.
//!
//! **Threads.** If another thread has locked the counters, the credit transfer is not counted. A
//! diagnostic counter does not justify waiting while a resource's lock is held.

use std::sync::Mutex;

use hashbrown::HashTable;
use rm_process::Unpoisoned as _;

use crate::id::{ResourceKey, TypeId};
use crate::inspect::HotResource;

/// The number of resources that are tracked at a time.
const SLOTS: usize = 256;

/// The ID and the name of a resource type.
type TypeIdentity = (TypeId, &'static str);

/// The credit transfers caused by one input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::runtime) struct Moved {
    /// The number of loans that were opened or increased.
    pub(crate) grants: u64,
    /// The number of recalls sent.
    pub(crate) recalls: u64,
}

/// Approximate counts for the resources with the most credit transfers. Memory is allocated at the
/// first transfer.
#[derive(Debug, Default)]
pub(in crate::runtime) struct HotKeys(Mutex<Sketch>);

#[derive(Debug, Default)]
struct Sketch {
    /// Slot indices, keyed by resource hash.
    index: HashTable<usize>,
    /// The total count of each slot, including the transfers of resources that occupied the slot
    /// earlier.
    weights: Vec<u64>,
    resources: Vec<CountedResource>,
    /// A lower bound on the total count of every slot.
    floor: u64,
    /// The cursor that searches for the slot with the smallest total count. All earlier slots have
    /// a count above `floor`.
    cursor: usize,
}

/// A resource whose credit transfers are currently being counted.
#[derive(Debug)]
struct CountedResource {
    hash: u64,
    type_id: TypeId,
    type_name: &'static str,
    key: ResourceKey,
    /// The credit transfers counted since tracking of this resource began.
    moved: Moved,
}

impl HotKeys {
    /// Counts credit transfers for a resource.
    pub(crate) fn count(&self, identity: TypeIdentity, key: &ResourceKey, moved: Moved) {
        if moved == Moved::default() {
            return;
        }

        // The caller holds a resource's or a shard's lock, so skip the count instead of waiting.
        if let Ok(mut sketch) = self.0.try_lock() {
            sketch.count(identity, key, moved);
        }
    }

    /// Returns the tracked resources whose name starts with `prefix`, in descending order of
    /// transfers.
    pub(crate) fn hottest(&self, prefix: &[u8]) -> Vec<HotResource> {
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
    fn count(&mut self, (type_id, type_name): TypeIdentity, key: &ResourceKey, moved: Moved) {
        let hash = key.hash() ^ u64::from(type_id.0);
        let is_same = |counted: &CountedResource| {
            counted.hash == hash && counted.type_id == type_id && counted.key == *key
        };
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

    /// Assigns a slot to an untracked resource.
    fn take_slot(&mut self, resource: CountedResource) -> usize {
        let hash = resource.hash;
        let mut slot = self.resources.len();
        if slot < SLOTS {
            self.resources.push(resource);
            self.weights.push(0);
        } else {
            // The slot keeps its weight, which becomes the new resource's uncertainty.
            slot = self.lightest();
            let former = core::mem::replace(&mut self.resources[slot], resource);
            let entry = self
                .index
                .find_entry(former.hash, |&indexed| indexed == slot);
            entry.expect("each slot is in the index").remove();
        }

        self.index
            .insert_unique(hash, slot, |&slot| self.resources[slot].hash);
        slot
    }

    /// Returns the first slot with the smallest total count.
    fn lightest(&mut self) -> usize {
        while self.weights[self.cursor] > self.floor {
            self.cursor = (self.cursor + 1) % SLOTS;
            if self.cursor == 0 {
                self.floor = *self.weights.iter().min().expect("all slots are taken");
            }
        }
        self.cursor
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
        let mut sketch = hot_keys.0.lock().expect("the mutex is not poisoned");
        sketch.count((TypeId(1), "t"), &key(number), moved);
    }

    #[test]
    fn hottest_resource_is_found_when_resources_outnumber_slots() {
        let hot_keys = HotKeys::default();
        for round in 0..20 * SLOTS {
            count(&hot_keys, round, GRANT);
            count(&hot_keys, 3, GRANT);
        }
        let hot = hot_keys.hottest(b"r/");
        assert_eq!(hot[0].key, key(3));
        assert!(hot[0].grants + hot[0].uncertain >= 20 * SLOTS as u64);
        assert_eq!(
            hot_keys
                .0
                .lock()
                .expect("the mutex is not poisoned")
                .resources
                .len(),
            SLOTS
        );
    }

    #[test]
    fn new_resource_reports_inherited_count_as_uncertainty() {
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
    fn only_names_with_the_prefix_are_returned() {
        let hot_keys = HotKeys::default();
        count(&hot_keys, 1, GRANT);
        assert_eq!(hot_keys.hottest(b"x"), []);
        assert_eq!(hot_keys.hottest(b"r/1").len(), 1);
    }
}
