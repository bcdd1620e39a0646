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
mod conversions;
mod deadlocks;
mod random_conversions;
mod random_modes;
mod rw_lock;
mod rw_variants;
mod semaphore;
mod shutdown;
mod six_mode;
mod tables;
mod values;
mod verified;

use rm_core::testing::explore::Tree;

// Node indices in the trees.
const ROOT: usize = 0;
/// The relay in `tree()`. In a star, this index is the first leaf.
const M: usize = 1;
const L1: usize = 2;
const L2: usize = 3;
const L3: usize = 4;

/// Returns a tree in which the root has one leaf and one relay, and the relay has two leaves.
fn tree() -> Tree {
    Tree::root()
        .with("M", ROOT)
        .with("L1", M)
        .with("L2", M)
        .with("L3", ROOT)
}

/// Returns a chain of two relays with two leaves at the end.
fn deep_tree() -> Tree {
    Tree::root()
        .with("M", ROOT)
        .with("N", 1)
        .with("L1", 2)
        .with("L2", 2)
}
