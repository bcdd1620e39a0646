//! Exhaustive exploration of small clusters. It covers every interleaving of scripted clients, for
//! many request orders and under every policy.
//!
//! Each test explores a family of scenarios. Most scenarios are the smallest case that would fail
//! if one protocol rule were simplified (docs/internals/protocol.md lists them).
//!
//! `RM_EXPLORE=long` tries more orders and larger scenarios. `RM_REDUCTION=none` disables the
//! partial-order reduction and visits every interleaving. Run with `--nocapture` to see the results
//! table. A violation prints the request order and the shortest trace that leads to it.
//!
//! Each scenario also runs with and without message merging, in which a newer want or recall
//! replaces an older one that is still queued, and with and without fencing counters in the
//! explored state.

mod adaptive;
mod blocks;
mod conversions;
mod deadlocks;
mod idle_recalls;
mod paths;
mod rw_lock;
mod rw_variants;
mod semaphore;
mod shutdown;
mod six_mode;
mod tables;
mod thresholds;
mod timeouts;
mod values;
mod verified;

use rm_tests::trees::{L1, L2, L3, M, ROOT, deep_tree, tree};
