//! Learns for each resource type whether a client should cache credit after its first use.
//!
//! A client starts by caching. Cached credit is then either used again, or recalled or evicted
//! unused. If more than three quarters of the recent outcomes are the latter, the client returns
//! such credit on release instead. Credit without an outcome yet is no evidence for either
//! strategy. The client records the returned names, and caches a name that it requests again. If
//! about a quarter of the returned names are requested again, it resumes caching.
//!
//! Credit that expires soon after its first use is recorded as returned too, so a lock that is used
//! every minute stays cached from its second use.
//!
//! The history affects only when idle credit is returned, so a hash collision is harmless.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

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
    /// Cache the credit, and report the outcome.
    Cache,
    /// Return the credit on release.
    Return,
    /// Cache the credit, because the name was used recently.
    Repeated,
}

/// What happened to credit that was cached after its first use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) enum FirstUseOutcome {
    /// Another local request followed.
    Reused,
    /// The idle credit was recalled or evicted.
    Unused,
}

/// The histories of all types. They are only hints, so loom does not model their mutex.
#[derive(Debug, Default)]
pub(in crate::runtime) struct ReuseHistories {
    by_type: Mutex<BTreeMap<TypeId, ReuseHistory>>,
    /// Whether no credit waits to expire after its first use. Relaxed ordering suffices, because a
    /// stale value only delays a sweep.
    allows_slow_sweeps: AtomicBool,
}

impl ReuseHistories {
    /// Decides what to do with the credit of `key`, which has no state on this node.
    pub(crate) fn on_request(&self, type_id: TypeId, key: &ResourceKey) -> FirstUse {
        let mut histories = self.by_type.lock().unpoisoned();
        histories.entry(type_id).or_default().on_request(key.hash())
    }

    /// Records what happened to credit that was cached after its first use.
    pub(crate) fn on_outcome(&self, type_id: TypeId, outcome: FirstUseOutcome) {
        let mut histories = self.by_type.lock().unpoisoned();
        histories.entry(type_id).or_default().on_outcome(outcome);
    }

    /// Records that the credit of `key` has expired after its first use.
    pub(crate) fn on_returned(&self, type_id: TypeId, key: &ResourceKey) {
        let mut histories = self.by_type.lock().unpoisoned();
        let history = histories.entry(type_id).or_default();
        history.returned.insert(key.hash());
    }

    pub(crate) fn allow_slow_sweeps(&self) {
        self.allows_slow_sweeps.store(true, Ordering::Relaxed);
    }

    pub(crate) fn allows_slow_sweeps(&self) -> bool {
        self.allows_slow_sweeps.load(Ordering::Relaxed)
    }

    /// Requests the next sweep soon. Returns `true` if it may have been delayed.
    pub(crate) fn end_slow_sweeps(&self) -> bool {
        self.allows_slow_sweeps() && self.allows_slow_sweeps.swap(false, Ordering::Relaxed)
    }
}

/// The first uses of one type.
#[derive(Debug, Default)]
struct ReuseHistory {
    strategy: FirstUseStrategy,
    returned: ReturnedNames,
}

/// The strategy for first uses, with the evidence against it.
#[derive(Debug)]
enum FirstUseStrategy {
    Caching {
        /// Each unused credit adds one, and each reused credit subtracts three.
        mistakes: u32,
    },
    Returning {
        first_uses: u32,
        /// The estimated number of returned names that were requested again.
        mistakes: u32,
    },
}

impl Default for FirstUseStrategy {
    fn default() -> Self {
        Self::Caching { mistakes: 0 }
    }
}

/// The fingerprints of returned names, indexed by hash. The first insertion allocates the table.
#[derive(Debug, Default)]
struct ReturnedNames(Vec<u16>);

impl ReturnedNames {
    const fn is_sampled(hash: u64) -> bool {
        ((hash >> 32) as u32).is_multiple_of(SAMPLE)
    }

    /// Returns the index and the fingerprint of a name.
    fn slot(hash: u64) -> (usize, u16) {
        let half = RETURNED_NAMES_MAX / 2;
        let index = hash as usize % half + usize::from(Self::is_sampled(hash)) * half;

        // Zero marks an empty slot.
        let fingerprint = ((hash >> 48) as u16).max(1);
        (index, fingerprint)
    }

    fn contains(&self, hash: u64) -> bool {
        let (index, fingerprint) = Self::slot(hash);
        self.0.get(index) == Some(&fingerprint)
    }

    fn insert(&mut self, hash: u64) {
        if self.0.is_empty() {
            self.0 = vec![0; RETURNED_NAMES_MAX];
        }

        let (index, fingerprint) = Self::slot(hash);
        self.0[index] = fingerprint;
    }
}

impl ReuseHistory {
    fn on_request(&mut self, hash: u64) -> FirstUse {
        let is_repeated = self.returned.contains(hash);
        let FirstUseStrategy::Returning {
            first_uses,
            mistakes,
        } = &mut self.strategy
        else {
            return if is_repeated {
                FirstUse::Repeated
            } else {
                FirstUse::Cache
            };
        };

        if is_repeated {
            // A sampled name stands for the others, whose slots may have been overwritten.
            *mistakes += if ReturnedNames::is_sampled(hash) {
                SAMPLE
            } else {
                1
            };
            if *mistakes >= MISTAKES_MIN.max(*first_uses / 2) {
                *self = Self::default();
            }
            return FirstUse::Repeated;
        }

        self.returned.insert(hash);
        *first_uses += 1;
        if *first_uses == WINDOW {
            *first_uses /= 2;
            *mistakes /= 2;
        }
        FirstUse::Return
    }

    fn on_outcome(&mut self, outcome: FirstUseOutcome) {
        let FirstUseStrategy::Caching { mistakes } = &mut self.strategy else {
            return;
        };

        *mistakes = match outcome {
            FirstUseOutcome::Reused => mistakes.saturating_sub(3),
            FirstUseOutcome::Unused => *mistakes + 1,
        };

        if *mistakes >= MISTAKES_MIN {
            self.strategy = FirstUseStrategy::Returning {
                first_uses: 0,
                mistakes: 0,
            };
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
            history.on_outcome(if name % 10 < tenths {
                FirstUseOutcome::Unused
            } else {
                FirstUseOutcome::Reused
            });
        }
        history
    }

    #[test]
    fn credit_is_returned_only_if_most_of_it_is_never_reused() {
        assert_eq!(request(&mut after_unused(5), 0), FirstUse::Cache);
        assert_eq!(request(&mut after_unused(9), 0), FirstUse::Return);
    }

    #[test]
    fn earlier_first_uses_do_not_delay_the_change_of_strategy() {
        let mut history = after_unused(0);
        for name in 0..1_000 {
            request(&mut history, name);
        }
        for _ in 0..MISTAKES_MIN {
            history.on_outcome(FirstUseOutcome::Unused);
        }
        assert_eq!(request(&mut history, 0), FirstUse::Return);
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
            uses.filter(|&decision| decision == FirstUse::Return)
                .count()
        };
        assert!(pass() > 499_000);
        assert!(pass() < 5_000);
    }
}
