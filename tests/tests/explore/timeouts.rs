//! Explorations of requests with deadlines, which cover overtime and inquiries.

use rm_core::policy::Policy;
use rm_core::testing::explore::{Client, Tree};
use rm_rwlock::credit::RwCredit;
use rm_tests::exploration::{Family, scenario, some_orders};
use rm_types::{SemaphoreType, Units};

use crate::rw_lock::{LOCK, READ, UPGRADABLE, WRITE, at, reads, writes};
use crate::{L1, L2, M, ROOT, tree};

const POLICIES: [Policy; 2] = [Policy::Exact, Policy::adaptive(4)];

fn timed<C>(node: usize, ask: C) -> Client<C> {
    Client::at(node).acquire(ask).with_deadline().release()
}

fn timed_upgrade(node: usize, from: RwCredit) -> Client<RwCredit> {
    (at(node).acquire(from).convert(WRITE).with_deadline()).release()
}

#[test]
fn timeouts_in_a_star() {
    let (one, two) = (&Tree::star(1), &Tree::star(2));
    let canceled = at(1).acquire(WRITE).with_deadline().cancel();
    let scenarios = [
        scenario(
            "a timeout behind a holder",
            two,
            [timed(1, WRITE), writes(2)],
        ),
        scenario(
            "a reader passes an expired writer",
            one,
            [timed(1, WRITE), reads(1), reads(0)],
        ),
        scenario("an inquiry", one, [writes(1), timed(1, READ), writes(0)]),
        scenario(
            "a shared inquiry",
            one,
            [writes(1), timed(1, WRITE), timed(1, WRITE)],
        ),
        scenario(
            "the sender of a shared inquiry cancels",
            one,
            [writes(1), canceled, timed(1, READ)],
        ),
    ];
    Family::new("RW, timeouts", &LOCK)
        .policies(POLICIES)
        .orders(some_orders())
        .explore(&scenarios);
}

#[test]
fn timeouts_behind_a_relay() {
    let tree = &tree();
    let scenarios = [
        scenario(
            "a timeout behind a holder",
            tree,
            [timed(L1, WRITE), reads(ROOT)],
        ),
        scenario(
            "an inquiry of the relay",
            tree,
            [writes(M), timed(L1, READ)],
        ),
        scenario(
            "an inquiry through the relay",
            tree,
            [writes(L1), timed(L1, WRITE)],
        ),
        scenario("a neighbor's reader", tree, [timed(L1, WRITE), reads(L2)]),
    ];
    Family::new("RW, timeouts, tree", &LOCK)
        .policies(POLICIES)
        .explore(&scenarios);
}

#[test]
fn timeouts_of_conversions() {
    let (two, tree) = (&Tree::star(2), &tree());
    let upgrades = |node| at(node).acquire(READ).convert(WRITE).release();
    let scenarios = [
        scenario(
            "an upgrade behind a reader",
            two,
            [timed_upgrade(1, UPGRADABLE), reads(2)],
        ),
        scenario(
            "an upgrade and an expired writer",
            two,
            [upgrades(1), timed(2, WRITE)],
        ),
        scenario(
            "two upgrades behind a relay",
            tree,
            [timed_upgrade(L1, READ), upgrades(L1)],
        ),
    ];
    Family::new("RW, timeouts, conversions", &LOCK)
        .policies(POLICIES)
        .orders(some_orders())
        .explore(&scenarios);
}

#[test]
fn timeouts_of_permits() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let clients = [timed(1, Units(2)), takes(1, 1), takes(0, 2)];
    Family::new("semaphore, timeouts", &SemaphoreType::with_units(3))
        .policies(POLICIES)
        .explore(&[scenario(
            "a smaller request passes",
            &Tree::star(1),
            clients,
        )]);
}
