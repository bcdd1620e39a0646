//! Explorations of readers that share a want. The lock has its real number of shares.

use rm_core::policy::Policy;
use rm_core::testing::explore::{Client, Tree};
use rm_rwlock::credit::{RwCredit, RwLockType, SHARES};
use rm_tests::exploration::{Family, scenario, some_orders};

use crate::{L1, L2, L3, tree};

const LOCK: RwLockType = RwLockType::with_shares(SHARES);
const READ: RwCredit = RwCredit::READ;
const UPGRADABLE: RwCredit = RwCredit::UPGRADABLE;
const WRITE: RwCredit = LOCK.write();

/// The policies under which wants ask for blocks.
const POLICIES: [Policy; 2] = [Policy::slice(4), Policy::adaptive(4)];

fn holds(node: usize, mode: RwCredit) -> Client<RwCredit> {
    Client::at(node).acquire(mode).release()
}

fn cancels(node: usize, mode: RwCredit) -> Client<RwCredit> {
    Client::at(node).acquire(mode).cancel()
}

fn tries(node: usize, mode: RwCredit) -> Client<RwCredit> {
    Client::at(node).try_acquire(mode).release()
}

fn upgrades(node: usize) -> Client<RwCredit> {
    Client::at(node)
        .acquire(UPGRADABLE)
        .convert(WRITE)
        .release()
}

#[test]
fn readers_share_a_want_at_a_leaf() {
    let two = &Tree::star(2);
    let reads = |node| holds(node, READ);
    let scenarios = [
        scenario("a writer", two, [reads(1), reads(1), holds(2, WRITE)]),
        scenario(
            "a canceled reader",
            two,
            [cancels(1, READ), reads(1), holds(2, WRITE)],
        ),
        scenario("a try", two, [reads(1), tries(1, READ), holds(2, WRITE)]),
        scenario(
            "a try that follows others",
            two,
            [
                tries(1, READ),
                tries(1, READ),
                tries(1, READ),
                holds(2, WRITE),
            ],
        ),
        scenario("an upgrade", two, [reads(1), reads(1), upgrades(2)]),
        scenario(
            "a wait for the intent",
            two,
            [holds(1, UPGRADABLE), reads(1), holds(2, UPGRADABLE)],
        ),
        scenario(
            "upgradable readers",
            two,
            [upgrades(1), holds(1, UPGRADABLE), holds(2, WRITE)],
        ),
        scenario(
            "two writers",
            two,
            [reads(1), reads(1), holds(2, WRITE), holds(0, WRITE)],
        ),
        scenario(
            "a canceled writer",
            two,
            [reads(1), reads(1), cancels(1, WRITE), reads(2)],
        ),
    ];
    Family::new("RW, blocks", &LOCK)
        .policies(POLICIES)
        .orders(some_orders())
        .explore(&scenarios);
}

#[test]
fn readers_share_a_want_at_a_relay() {
    let tree = &tree();
    let reads = |node| holds(node, READ);
    let scenarios = [
        scenario("a writer", tree, [reads(L1), reads(L2), holds(L3, WRITE)]),
        scenario(
            "a canceled reader",
            tree,
            [cancels(L1, READ), reads(L2), holds(L3, WRITE)],
        ),
        scenario(
            "a try",
            tree,
            [reads(L1), tries(L2, READ), holds(L3, WRITE)],
        ),
        scenario(
            "a writer below",
            tree,
            [reads(L1), reads(L1), holds(L2, WRITE)],
        ),
        scenario(
            "a wait for the intent",
            tree,
            [holds(L1, UPGRADABLE), reads(L2), holds(L3, UPGRADABLE)],
        ),
    ];
    Family::new("RW, blocks, tree", &LOCK)
        .policies(POLICIES)
        .orders(some_orders())
        .explore(&scenarios);
}
