//! Explorations of a leaf, a relay or the root shutting down gracefully while the other nodes keep
//! running.
//!
//! The shutdown is treated like a request, so it is explored at every position in the request order
//! and at every point in time.

use rm_core::testing::explore::{Client, Orders, Tree};
use rm_rwlock::credit::RwCredit;
use rm_tests::exploration::{Family, scenario, some_orders};
use rm_types::{SemaphoreType, Units};

use crate::rw_lock::{LOCK, UPGRADABLE, WRITE, at, reads, writes};
use crate::{L1, L2, L3, M, ROOT, deep_tree, tree};

fn tries_to_write(node: usize) -> Client<RwCredit> {
    at(node).try_acquire(WRITE).release()
}

fn shuts_down(node: usize) -> Client<RwCredit> {
    at(node).shut_down_gracefully()
}

#[test]
fn graceful_shutdown_of_a_leaf_and_of_the_root() {
    let two = &Tree::star(2);
    let scenarios = [
        scenario(
            "a leaf that writes, and a writer at another leaf",
            two,
            [writes(1), writes(2), shuts_down(1)],
        ),
        scenario(
            "a leaf that reads, and a writer above it",
            two,
            [reads(1), writes(ROOT), shuts_down(1)],
        ),
        scenario(
            "a leaf that tries, and a reader at another leaf",
            two,
            [tries_to_write(1), reads(2), shuts_down(1)],
        ),
        scenario(
            "a leaf that is tried against",
            two,
            [reads(1), tries_to_write(2), shuts_down(1)],
        ),
        scenario(
            "a leaf that upgrades",
            two,
            [
                at(1).acquire(UPGRADABLE).convert(WRITE).release(),
                reads(2),
                shuts_down(1),
            ],
        ),
        scenario(
            "a leaf whose write is cancelled",
            two,
            [at(1).acquire(WRITE).cancel(), reads(2), shuts_down(1)],
        ),
        scenario(
            "the root, and writers at both leaves",
            two,
            [writes(1), writes(2), shuts_down(ROOT)],
        ),
        scenario(
            "the root, a reader and an upgrade",
            two,
            [
                reads(1),
                at(2).acquire(UPGRADABLE).convert(WRITE).release(),
                shuts_down(ROOT),
            ],
        ),
        scenario(
            "the root and a leaf concurrently",
            two,
            [reads(1), tries_to_write(2), shuts_down(1), shuts_down(ROOT)],
        ),
    ];
    Family::new("RW, root + 2, shutdown", &LOCK)
        .orders(Orders::All)
        .explore(&scenarios);
}

#[test]
fn graceful_shutdown_of_a_relay() {
    let (tree, deep) = (&tree(), &deep_tree());
    let scenarios = [
        scenario(
            "a writer below and one at the sibling",
            tree,
            [writes(L1), writes(L3), shuts_down(M)],
        ),
        scenario(
            "readers below, a writer above",
            tree,
            [reads(L1), reads(L2), writes(ROOT), shuts_down(M)],
        ),
        scenario(
            "a reader at the relay, a try at the sibling",
            tree,
            [reads(M), reads(L1), tries_to_write(L3), shuts_down(M)],
        ),
        scenario(
            "a reader and a writer of one leaf below",
            tree,
            [reads(L1), writes(L1), reads(L3), shuts_down(M)],
        ),
        scenario(
            "an upgrade below, a try above",
            tree,
            [
                at(L1).acquire(UPGRADABLE).convert(WRITE).release(),
                tries_to_write(ROOT),
                shuts_down(M),
            ],
        ),
        scenario(
            "a leaf and its relay",
            tree,
            [writes(L1), reads(L2), shuts_down(L1), shuts_down(M)],
        ),
        scenario(
            "a chain, from above",
            deep,
            [reads(3), writes(4), shuts_down(1)],
        ),
    ];
    Family::new("RW, trees, shutdown", &LOCK)
        .orders(some_orders())
        .explore(&scenarios);
}

#[test]
fn tokens_keep_increasing_across_a_graceful_shutdown() {
    let scenarios = [scenario(
        "a writer leaves with its leaf, another follows",
        &Tree::star(2),
        [writes(1), writes(2), shuts_down(1)],
    )];
    Family::new("RW, shutdown, fences", &LOCK)
        .orders(Orders::All)
        .with_fences()
        .explore(&scenarios);
}

#[test]
fn graceful_shutdown_of_semaphores() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let tries = |node, units| Client::at(node).try_acquire(Units(units)).release();
    let shuts_down = |node| Client::at(node).shut_down_gracefully();
    let tree = &tree();
    let scenarios = [
        scenario(
            "part is held below, part is asked for above",
            tree,
            [takes(L1, 2), takes(ROOT, 2), shuts_down(M)],
        ),
        scenario(
            "many small holds below",
            tree,
            [takes(L1, 1), takes(L1, 1), tries(L1, 2), shuts_down(M)],
        ),
        scenario(
            "a try above for what leaves",
            tree,
            [takes(L1, 1), tries(L3, 3), takes(M, 1), shuts_down(M)],
        ),
    ];
    Family::new("semaphore of 3, shutdown", &SemaphoreType::with_units(3))
        .orders(some_orders())
        .explore(&scenarios);
}
