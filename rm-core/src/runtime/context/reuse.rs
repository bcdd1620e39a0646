//! Learns for each resource type whether a client should cache credit after its first use.
//!
//! A client starts by caching. If three quarters of its first uses end in a recall or an eviction
//! without a second use, the client returns such credit on release instead. It records the returned
//! names, and caches a name that it requests again. If about a quarter of the returned names are
//! requested again, it resumes caching.
//!
//! The history affects only when idle credit is returned, so a hash collision is harmless.

use std::collections::BTreeMap;
use std::sync::Mutex;

use rm_process::Unpoisoned as _;

use crate::id::{ResourceKey, TypeId};

/// Minimum number of wrong decisions before the strategy changes.
const MISTAKES_MIN: u32 = 32;
/// The number of first uses at which the counts are halved, so that old observations fade.
const WINDOW: u32 = 1_024;
/// Number of returned names that the history of one type has room for.
const RETURNED_NAMES_MAX: usize = 65_536;
/// One name in this many is sampled. Sampled names have their own half of the table, where they
/// stay long enough to reveal a working set that exceeds the table.
const SAMPLE: u32 = 64;

/// What to do with the credit of a resource that has no state on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) enum FirstUse {
    /// Cache the credit, and report whether that was useless.
    Cache,
    /// Return the credit on release.
    Return,
    /// Cache the credit, because the name was used recently.
    Repeated,
}

/// The histories of all types. They are only hints, so loom does not model their mutex.
#[derive(Debug, Default)]
pub(in crate::runtime) struct ReuseHistories(Mutex<BTreeMap<TypeId, ReuseHistory>>);

impl ReuseHistories {
    pub(in crate::runtime) fn on_request(&self, type_id: TypeId, key: &ResourceKey) -> FirstUse {
        let mut histories = self.0.lock().unpoisoned();
        histories.entry(type_id).or_default().on_request(key.hash())
    }

    /// Records that credit was recalled or evicted after a single use.
    pub(in crate::runtime) fn on_unused(&self, type_id: TypeId) {
        let mut histories = self.0.lock().unpoisoned();
        histories.entry(type_id).or_default().on_unused();
    }
}

#[derive(Debug, Default)]
struct ReuseHistory {
    first_uses: u32,
    /// The number of first uses for which the current strategy proved wrong.
    mistakes: u32,
    /// The fingerprints of returned names, indexed by hash. `None` while the strategy is to cache.
    returned: Option<Box<[u16]>>,
}

impl ReuseHistory {
    fn on_request(&mut self, hash: u64) -> FirstUse {
        if let Some(returned) = &mut self.returned {
            let half = RETURNED_NAMES_MAX / 2;
            let is_sampled = ((hash >> 32) as u32).is_multiple_of(SAMPLE);
            let index = hash as usize % half + usize::from(is_sampled) * half;
            let fingerprint = ((hash >> 48) as u16).max(1);
            if core::mem::replace(&mut returned[index], fingerprint) == fingerprint {
                self.mistakes += if is_sampled { SAMPLE } else { 1 };
                if self.mistakes >= MISTAKES_MIN.max(self.first_uses / 2) {
                    *self = Self::default();
                }
                return FirstUse::Repeated;
            }
        }
        self.first_uses += 1;
        if self.first_uses == WINDOW {
            self.first_uses /= 2;
            self.mistakes /= 2;
        }
        match self.returned {
            Some(_) => FirstUse::Return,
            None => FirstUse::Cache,
        }
    }

    fn on_unused(&mut self) {
        if self.returned.is_none() {
            self.mistakes += 1;
            if self.mistakes >= MISTAKES_MIN.max(self.first_uses / 4 * 3) {
                let returned = Some(vec![0; RETURNED_NAMES_MAX].into());
                *self = Self {
                    returned,
                    ..Self::default()
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(history: &mut ReuseHistory, name: u32) -> FirstUse {
        history.on_request(xxhash_rust::xxh3::xxh3_64(&name.to_le_bytes()))
    }

    /// Returns the history of 1,000 first uses, of which `tenths` tenths were never reused.
    fn after_unused(tenths: u32) -> ReuseHistory {
        let mut history = ReuseHistory::default();
        for name in 0..1_000 {
            request(&mut history, u32::MAX - name);
            if name % 10 < tenths {
                history.on_unused();
            }
        }
        history
    }

    #[test]
    fn credit_is_returned_only_if_most_of_it_is_never_reused() {
        assert_eq!(request(&mut after_unused(5), 0), FirstUse::Cache);
        assert_eq!(request(&mut after_unused(9), 0), FirstUse::Return);
    }

    #[test]
    fn second_use_of_a_returned_name_is_cached() {
        let mut history = after_unused(10);
        request(&mut history, 0);
        assert_eq!(request(&mut history, 0), FirstUse::Repeated);
    }

    #[test]
    fn working_set_that_exceeds_the_table_is_cached_in_its_second_pass() {
        let mut history = after_unused(10);
        let mut pass = || {
            let uses = (0..500_000).map(|name| request(&mut history, name));
            uses.filter(|&it| it == FirstUse::Return).count()
        };
        assert!(pass() > 499_000);
        assert!(pass() < 5_000);
    }
}
