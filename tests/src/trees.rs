//! The trees of nodes that the explorations use.

use rm_core::testing::explore::Tree;

/// The index of the root in every tree.
pub const ROOT: usize = 0;
/// The relay in `tree()`. In a star, this index is the first leaf.
pub const M: usize = 1;
/// The first leaf of the relay in `tree()`.
pub const L1: usize = 2;
/// The second leaf of the relay in `tree()`.
pub const L2: usize = 3;
/// The leaf of the root in `tree()`.
pub const L3: usize = 4;

/// Returns a tree in which the root has one leaf and one relay, and the relay has two leaves.
pub fn tree() -> Tree {
    Tree::root()
        .with("M", ROOT)
        .with("L1", M)
        .with("L2", M)
        .with("L3", ROOT)
}

/// Returns a chain of two relays with two leaves at the end.
pub fn deep_tree() -> Tree {
    Tree::root()
        .with("M", ROOT)
        .with("N", 1)
        .with("L1", 2)
        .with("L2", 2)
}
