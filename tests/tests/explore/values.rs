//! Explorations of lock values. Every holder must read the most recent write from any node.
//!
//! The scenarios interleave writers of distinct values with readers at other nodes. A written value
//! must survive recalls, voluntary returns, downgrades and relays.

use rm_core::testing::explore::{Client, Tree};
use rm_rwlock::credit::RwCredit;
use rm_tests::exploration::{Family, scenario};

use crate::rw_lock::{LOCK, READ, UPGRADABLE, WRITE, at, reads};
use crate::{L1, L2, L3, M, ROOT, deep_tree, tree};

fn writes(node: usize) -> Client<RwCredit> {
    at(node).acquire(WRITE).write_value().release()
}

fn downgrades(node: usize) -> Client<RwCredit> {
    at(node).acquire(WRITE).write_value().reduce(READ).release()
}

fn upgrades(node: usize) -> Client<RwCredit> {
    at(node)
        .acquire(UPGRADABLE)
        .convert(WRITE)
        .write_value()
        .release()
}

#[test]
fn values_in_a_star() {
    let two = &Tree::star(2);
    let scenarios = [
        scenario(
            "writers at both leaves, a reader at the root",
            two,
            [writes(1), writes(2), reads(ROOT)],
        ),
        scenario(
            "a writer at the root, readers at both leaves",
            two,
            [writes(ROOT), reads(1), reads(2)],
        ),
        scenario(
            "a downgraded writer keeps reading alongside a reader",
            two,
            [downgrades(1), reads(2), writes(2)],
        ),
        scenario(
            "two who read first and then write",
            two,
            [upgrades(1), upgrades(2), reads(2)],
        ),
        scenario(
            "a writer that changes its mind",
            two,
            [
                at(1)
                    .acquire(WRITE)
                    .write_value()
                    .write_value()
                    .release()
                    .acquire(WRITE)
                    .release(),
                reads(2),
            ],
        ),
        scenario(
            "a voluntary return crosses a recall",
            two,
            [writes(1).return_spare(), reads(2), reads(1)],
        ),
        scenario(
            "a reader that comes again after a writer",
            two,
            [reads(1).acquire(READ).release(), writes(2)],
        ),
    ];
    Family::new("values, root + 2", &LOCK).explore(&scenarios);
}

#[test]
fn values_in_a_tree() {
    let (tree, deep) = (&tree(), &deep_tree());
    let scenarios = [
        scenario(
            "writers below and at the sibling, a reader at the relay",
            tree,
            [writes(L1), writes(L3), reads(M)],
        ),
        scenario(
            "a writer at the relay, readers below and at the sibling",
            tree,
            [writes(M), reads(L1), reads(L3)],
        ),
        scenario(
            "a downgraded writer below, readers at other leaves",
            tree,
            [downgrades(L1), reads(L2), reads(L3)],
        ),
        scenario(
            "the relay returns what a leaf wrote",
            tree,
            [writes(L1).return_spare(), at(M).return_spare(), reads(L2)],
        ),
        scenario("three levels", deep, [writes(3), reads(4), reads(ROOT)]),
    ];
    Family::new("values, tree", &LOCK).explore(&scenarios);
}

#[test]
fn versions_of_values() {
    let (two, tree) = (&Tree::star(2), &tree());
    let scenarios = [
        scenario(
            "writers in turn",
            two,
            [writes(1).acquire(WRITE).write_value().release(), writes(2)],
        ),
        scenario(
            "writers in a tree",
            tree,
            [writes(L1), writes(M), reads(L3)],
        ),
    ];
    Family::new("values, fences in the state", &LOCK)
        .with_fences()
        .explore(&scenarios);
}
