//! Explorations of the recall with which a node near a limit asks for an idle loan.
//!
//! The ledger does not record this recall. The explorer checks that it notifies no holder, delays
//! no request and leaves no step behind.

use rm_core::testing::explore::{Client, Tree};
use rm_rwlock::credit::RwCredit;
use rm_tests::exploration::{Family, scenario, some_orders};
use rm_types::{SemaphoreType, Units};

use crate::rw_lock::{LOCK, at, reads, tries_to_write, upgrades, writes};
use crate::{L1, L2, L3, M, ROOT, deep_tree, tree};

fn recalls<C>(creditor: usize, debtor: usize) -> Client<C> {
    Client::at(creditor).recall_if_idle(debtor)
}

fn shuts_down(node: usize) -> Client<RwCredit> {
    at(node).shut_down_gracefully()
}

#[test]
fn idle_recalls_of_a_lock() {
    let (two, tree) = (&Tree::star(2), &tree());
    let scenarios = [
        scenario("two writers", two, [writes(1), writes(2), recalls(ROOT, 1)]),
        scenario("an upgrade", two, [upgrades(1), reads(2), recalls(ROOT, 1)]),
        scenario(
            "tries on both sides",
            two,
            [tries_to_write(1), tries_to_write(2), recalls(ROOT, 1)],
        ),
        scenario(
            "through a relay",
            tree,
            [reads(L1), writes(L2), recalls(ROOT, M)],
        ),
        scenario(
            "from a relay and from the root",
            tree,
            [
                writes(L1),
                tries_to_write(L3),
                recalls(M, L1),
                recalls(ROOT, M),
            ],
        ),
    ];
    Family::new("RW, idle recalls", &LOCK)
        .orders(some_orders())
        .explore(&scenarios);
}

#[test]
fn repeated_idle_recalls_with_merged_messages() {
    let twice = |creditor, debtor| recalls(creditor, debtor).recall_if_idle(debtor);
    let scenarios = [
        scenario("a holder", &Tree::star(1), [writes(1), twice(ROOT, 1)]),
        scenario(
            "a holder behind a relay",
            &tree(),
            [reads(L1), twice(ROOT, M)],
        ),
    ];
    Family::new("RW, idle recalls, merged", &LOCK)
        .with_merged_registers()
        .explore(&scenarios);
}

#[test]
fn idle_recalls_and_tries_during_the_shutdown_of_a_relay() {
    let (tree, deep) = (&tree(), &deep_tree());
    let scenarios = [
        scenario(
            "an idle recall",
            tree,
            [writes(L1), shuts_down(M), recalls(ROOT, M)],
        ),
        scenario(
            "a try",
            tree,
            [reads(L1), tries_to_write(L3), shuts_down(M)],
        ),
        scenario(
            "a try and an idle recall through two relays",
            deep,
            [
                reads(3),
                tries_to_write(ROOT),
                shuts_down(1),
                recalls(ROOT, 1),
            ],
        ),
    ];
    Family::new("RW, idle recalls, shutdown", &LOCK)
        .orders(some_orders())
        .explore(&scenarios);
}

#[test]
fn idle_recalls_of_a_semaphore() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let tries = |node, units| Client::at(node).try_acquire(Units(units)).release();
    let (two, tree) = (&Tree::star(2), &tree());
    let scenarios = [
        scenario(
            "a queue that uses increments",
            two,
            [takes(1, 1), takes(1, 2), takes(2, 2), recalls(ROOT, 1)],
        ),
        scenario("a try", two, [takes(1, 1), tries(2, 2), recalls(ROOT, 1)]),
        scenario(
            "a queue at a relay",
            tree,
            [takes(L1, 2), takes(L2, 2), recalls(ROOT, M)],
        ),
    ];
    Family::new(
        "semaphore of 3, idle recalls",
        &SemaphoreType::with_units(3),
    )
    .orders(some_orders())
    .explore(&scenarios);
}
