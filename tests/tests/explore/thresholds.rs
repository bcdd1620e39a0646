//! Explorations with tiny thresholds, which cover cut walks, parking, full recalls and batches.

use rm_core::policy::Policy;
use rm_core::testing::explore::{Client, Tree};
use rm_tests::exploration::{Family, scenario, some_orders};
use rm_types::{SemaphoreType, Units};

use crate::rw_lock::{LOCK, reads, tries_to_write, writes};
use crate::{L1, L2, ROOT, tree};

const POLICIES: [Policy; 2] = [Policy::Exact, Policy::adaptive(4)];

#[test]
fn lock_with_tiny_thresholds() {
    let (one, two, tree) = (&Tree::star(1), &Tree::star(2), &tree());
    let scenarios = [
        scenario("a cut walk", two, [reads(1), reads(2), writes(0)]),
        scenario("a parked reader", one, [reads(1), reads(1), reads(1)]),
        scenario(
            "a try in a cut walk",
            two,
            [reads(1), tries_to_write(1), reads(2)],
        ),
        scenario(
            "a batch at a relay",
            tree,
            [reads(L1), reads(L2), writes(ROOT)],
        ),
    ];
    Family::new("RW, tiny thresholds", &LOCK)
        .with_tiny_thresholds()
        .policies(POLICIES)
        .orders(some_orders())
        .explore(&scenarios);
}

#[test]
fn semaphore_with_tiny_thresholds() {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let clients = [takes(1, 3), takes(0, 1), takes(0, 1), takes(2, 1)];
    Family::new("semaphore, tiny thresholds", &SemaphoreType::with_units(3))
        .with_tiny_thresholds()
        .policies(POLICIES)
        .orders(some_orders())
        .explore(&[scenario("a full recall", &Tree::star(2), clients)]);
}
