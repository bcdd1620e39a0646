//! Explorations of a semaphore. A request can ask for any number of units, so the amount that a
//! node needs can rise and fall in partial steps.

use rm_core::policy::Policy;
use rm_core::testing::cluster::Cluster;
use rm_core::testing::explore::{Client, Tree};
use rm_tests::exploration::{Family, scenario, some_orders};
use rm_types::{SemaphoreType, Units};

use crate::{L1, L2, L3, M, ROOT, tree};

#[test]
fn semaphores_in_a_star() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let tries = |node, units| Client::at(node).try_acquire(Units(units)).release();
    let (two, three) = (&Tree::star(2), &Tree::star(3));
    let scenarios = [
        scenario(
            "a level that falls by a local release",
            two,
            [takes(1, 1), takes(1, 2), takes(2, 1)],
        ),
        scenario(
            "parts and wholes",
            two,
            [takes(1, 2), takes(2, 2), takes(0, 3)],
        ),
        scenario(
            "local requests of every size",
            two,
            [takes(1, 1), takes(1, 2), takes(1, 3), takes(2, 1)],
        ),
        scenario(
            "a hold grows and shrinks",
            two,
            [
                Client::at(1)
                    .acquire(Units(1))
                    .convert(Units(2))
                    .reduce(Units(1))
                    .release(),
                takes(2, 2),
                takes(1, 1),
            ],
        ),
        scenario(
            "two holds grow into each other",
            two,
            [
                Client::at(1).acquire(Units(1)).convert(Units(3)).release(),
                Client::at(2).acquire(Units(1)).convert(Units(3)).release(),
            ],
        ),
        scenario(
            "tries and cancels",
            two,
            [
                tries(1, 2),
                tries(2, 2),
                Client::at(1).acquire(Units(3)).cancel(),
            ],
        ),
        scenario(
            "three leaves",
            three,
            [takes(1, 1), takes(2, 2), takes(3, 3)],
        ),
        scenario(
            "three leaves with tries",
            three,
            [tries(1, 2), takes(2, 2), tries(3, 1)],
        ),
    ];
    Family::new("semaphore of 3", &SemaphoreType::with_units(3)).explore(&scenarios);
}

#[test]
fn semaphores_in_a_tree() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let tries = |node, units| Client::at(node).try_acquire(Units(units)).release();
    let tree = &tree();
    let scenarios = [
        scenario(
            "older and younger collect in different places",
            tree,
            [takes(L1, 2), takes(L3, 3), takes(M, 1)],
        ),
        scenario(
            "a level at the relay falls",
            tree,
            [takes(L1, 1), takes(L2, 2), takes(L3, 1)],
        ),
        scenario(
            "tries below and at the sibling",
            tree,
            [tries(L1, 2), tries(L3, 3), takes(M, 1)],
        ),
    ];
    Family::new("semaphore of 3, tree", &SemaphoreType::with_units(3)).explore(&scenarios);
}

/// The explorer runs no timer, so each debtor keeps the first names of its recall.
#[test]
fn semaphores_with_postponed_recalls() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let cancels = |node| Client::at(node).acquire(Units(1)).cancel();
    let (star, tree) = (&Tree::star(2), &tree());
    let scenarios = [
        scenario(
            "a holder's node waits between two others",
            star,
            [takes(1, 1), takes(1, 1), takes(ROOT, 2), cancels(ROOT)],
        ),
        scenario(
            "two holders and a queue",
            star,
            [takes(1, 1), takes(2, 1), takes(ROOT, 1), takes(ROOT, 1)],
        ),
        scenario(
            "a holder below a relay",
            tree,
            [takes(L1, 1), takes(ROOT, 1), cancels(ROOT), takes(ROOT, 1)],
        ),
    ];
    Family::new("semaphore of 2", &SemaphoreType::with_units(2)).explore(&scenarios);
}

/// The explorer checks that a `try` request is granted if the holders leave enough units.
#[test]
fn try_collects_units_that_no_client_holds() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let tries = |node, units| Client::at(node).try_acquire(Units(units)).release();
    let keeps_one = |node| {
        let holder = Client::at(node).acquire(Units(2));
        holder.reduce(Units(1)).release()
    };
    let tree = &tree();
    let scenarios = [
        scenario(
            "cached below the relay, and free at the root",
            tree,
            [takes(L3, 1), takes(L1, 1), tries(L2, 2)],
        ),
        scenario(
            "cached below the relay, and at a holder above it",
            tree,
            [keeps_one(L3), takes(L1, 1), tries(L2, 2)],
        ),
        scenario(
            "held and cached below the relay, and cached above it",
            tree,
            [takes(L1, 1), takes(L2, 1), takes(L3, 1), tries(ROOT, 2)],
        ),
    ];
    Family::new("semaphore of 3, tries", &SemaphoreType::with_units(3))
        .policies([Policy::Exact])
        .orders(some_orders())
        .explore(&scenarios);
}

/// The waiter recalls both permits. Every placement of the four requests is checked.
#[test]
fn try_gets_a_permit_that_an_older_request_recalled_unless_it_is_held() {
    for case in 0..2 * 5_usize.pow(4) {
        let is_held = case % 2 == 1;
        let nodes = [0, 1, 2, 3].map(|digit| case / 2 / 5_usize.pow(digit) % 5);
        let mut cluster = Cluster::new(&SemaphoreType::with_units(2), tree(), Policy::Exact);
        let holds = [nodes[0], nodes[1]].map(|node| cluster.acquire(node, Units(1)));
        cluster.settle();
        if !is_held {
            holds.into_iter().for_each(|hold| cluster.release(hold));
        }

        cluster.acquire(nodes[2], Units(1));
        let tried = cluster.try_acquire(nodes[3], Units(1));
        cluster.settle();

        // A relay that asks both sides for the waiter can send a `Busy` that crosses a grant.
        let [first, second, waiter, _] = nodes.map(|node| [M, L1, L2].contains(&node));
        let may_cross = waiter && first != second && !is_held;
        let is_right = !cluster.waits(tried) && (cluster.holds(tried) != is_held || may_cross);
        assert!(is_right, "nodes {nodes:?}, held: {is_held}\n{cluster}");
    }
}

#[test]
fn semaphores_with_merged_registers() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let tries = |node, units| Client::at(node).try_acquire(Units(units)).release();
    let (two, tree) = (&Tree::star(2), &tree());
    let scenarios = [
        scenario(
            "a level that falls by a local release",
            two,
            [takes(1, 1), takes(1, 2), takes(2, 1)],
        ),
        scenario(
            "levels of two requests",
            two,
            [takes(1, 2), takes(1, 1), takes(2, 3), takes(2, 1)],
        ),
        scenario(
            "tries and cancels",
            two,
            [
                tries(1, 2),
                tries(2, 2),
                Client::at(1).acquire(Units(3)).cancel(),
            ],
        ),
        scenario(
            "older and younger collect in different places",
            tree,
            [takes(L1, 2), takes(L3, 3), takes(M, 1)],
        ),
    ];
    Family::new(
        "semaphore of 3, merged registers",
        &SemaphoreType::with_units(3),
    )
    .with_merged_registers()
    .explore(&scenarios);
}

#[test]
fn semaphores_with_fences() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let scenarios = [
        scenario(
            "parts and wholes",
            &Tree::star(2),
            [takes(1, 2), takes(2, 2), takes(0, 3)],
        ),
        scenario(
            "all units in turn, and a request for one",
            &Tree::star(2),
            [takes(1, 3), takes(2, 3), takes(1, 1)],
        ),
        scenario(
            "below, at the relay and at the sibling",
            &tree(),
            [takes(L1, 2), takes(M, 3), takes(L3, 2)],
        ),
    ];
    Family::new(
        "semaphore of 3, fences in the state",
        &SemaphoreType::with_units(3),
    )
    .with_fences()
    .explore(&scenarios);
}

/// The third `try` at an owner asks no other node, and the fourth asks for both.
#[test]
fn four_tries_gather_units_together() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let tries = |node| Client::at(node).try_acquire(Units(1)).release();
    let one = &Tree::star(1);
    let scenarios = [
        scenario(
            "at a debtor",
            one,
            [takes(0, 2), tries(1), tries(1), tries(1), tries(1)],
        ),
        scenario(
            "at the root",
            one,
            [takes(1, 2), tries(0), tries(0), tries(0), tries(0)],
        ),
    ];
    Family::new("semaphore of 4", &SemaphoreType::with_units(4))
        .policies([Policy::Exact, Policy::adaptive(4)])
        .orders(some_orders())
        .explore(&scenarios);
}
