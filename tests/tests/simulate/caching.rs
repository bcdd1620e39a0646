//! Simulations of thousands of clients that share one lock and must all keep their cached credit.

use std::time::Duration;

use rm_core::resource::ResourceType;
use rm_core::testing::simulate::{Clients, DurationRange, Simulation, Tree};
use rm_dlm::{DlmType, Mode};
use rm_rwlock::{RwCredit, RwLockType};

use crate::some_seeds;

const CLIENTS: usize = 2_000;

/// The time within which every client acquires the lock once.
const ROUND: Duration = Duration::from_secs(100);

/// Asserts that, with the default policy, no leaf of `tree` sends a message for its second acquire.
fn assert_second_acquires_are_cached<T: ResourceType>(
    resource_type: &T,
    level: &T::Level,
    tree: &Tree,
) {
    let round = |name, start: Duration| {
        let level = level.clone();
        Clients::at_leaves()
            .called(name)
            .asking(move |_| level.clone())
            .starting(DurationRange::between(start, start + ROUND))
            .rounds(1)
    };

    for seed in some_seeds(1) {
        let simulation = Simulation::new(resource_type, tree.clone())
            .clients(round("first", Duration::ZERO))
            .clients(round("second", 2 * ROUND))
            .until(4 * ROUND)
            .seed(seed);
        let report = simulation
            .run()
            .unwrap_or_else(|failure| panic!("{failure}"));

        let second = report.group("second");
        assert_eq!((second.granted, second.messages), (CLIENTS as u64, 0));
    }
}

fn clients_behind_a_relay() -> Tree {
    (0..CLIENTS).fold(Tree::chain(1), |tree, _| tree.with(1))
}

#[test]
fn readers_behind_a_relay_keep_their_shares() {
    let tree = clients_behind_a_relay();
    assert_second_acquires_are_cached(&RwLockType::default(), &RwCredit::READ, &tree);
}

#[test]
fn compatible_holders_of_a_six_mode_lock_keep_their_credit() {
    let six_modes = DlmType::default();
    for tree in [Tree::star(CLIENTS), clients_behind_a_relay()] {
        for mode in [Mode::Pr, Mode::Cw] {
            assert_second_acquires_are_cached(&six_modes, &mode.level(&six_modes.shares()), &tree);
        }
    }
}
