//! Simulations of lock values, and of nodes that shut down gracefully while the others keep
//! running.

use rm_core::testing::random::Random;
use rm_core::testing::simulate::{Clients, DurationRange};
use rm_rwlock::{RwCredit, RwLockType};

use super::{MS, run_everywhere};

const LOCK: RwLockType = RwLockType::with_shares(rm_rwlock::credit::SHARES);

fn ask(random: &mut Random) -> RwCredit {
    match random.below(4) {
        0 => LOCK.write(),
        _ => RwCredit::READ,
    }
}

/// Returns clients for every node. They read, write, make non-blocking attempts, time out, cancel,
/// convert holds and return spare credit.
fn busy_clients() -> Clients<RwLockType> {
    Clients::everywhere()
        .asking(ask)
        .thinking(DurationRange::between(MS, 20 * MS))
        .holding(DurationRange::between(MS / 10, 4 * MS))
        .trying(10)
        .with_deadline(10, DurationRange::between(MS, 30 * MS))
        .cancelling(10, DurationRange::between(MS / 10, 20 * MS))
        .converting(20, |random, _| ask(random))
        .returning_spare(10)
}

#[test]
fn every_holder_reads_the_latest_value() {
    run_everywhere("every_holder_reads", &LOCK, &LOCK.write(), |simulation| {
        simulation.clients(busy_clients().writing(50))
    });
}

/// Node 1 is a relay in every tree except the flat one.
#[test]
fn node_shuts_down_gracefully_while_others_continue() {
    run_everywhere(
        "node_shuts_down_gracefully",
        &LOCK,
        &LOCK.write(),
        |simulation| {
            simulation
                .clients(busy_clients().writing(50))
                .shutting_down(1, 60 * MS)
        },
    );
}

#[test]
fn two_nodes_and_then_the_root_shut_down_gracefully() {
    run_everywhere("two_nodes_and", &LOCK, &LOCK.write(), |simulation| {
        simulation
            .clients(busy_clients().writing(50))
            .shutting_down(2, 40 * MS)
            .shutting_down(1, 41 * MS)
            .shutting_down(0, 90 * MS)
    });
}
