//! Simulations of the read-write lock.

use rm_core::credit::Credit;
use rm_core::testing::random::Random;
use rm_core::testing::simulate::{Clients, DurationRange, Simulation, Tree};
use rm_core::testing::thresholds_for;
use rm_rwlock::{RwCredit, RwLockType};

use super::{MS, run_everywhere, some_seeds};

pub(super) const LOCK: RwLockType = RwLockType::with_shares(rm_rwlock::credit::SHARES);

pub(super) fn modes(random: &mut Random) -> RwCredit {
    match random.below(10) {
        0..7 => RwCredit::READ,
        7 => RwCredit::UPGRADABLE,
        _ => LOCK.write(),
    }
}

/// Converts an upgradable reader to a writer, and a writer to a reader.
pub(super) fn up_or_down(_: &mut Random, holds: &RwCredit) -> RwCredit {
    if *holds == RwCredit::UPGRADABLE {
        LOCK.write()
    } else if *holds == LOCK.write() {
        RwCredit::READ
    } else {
        *holds
    }
}

#[test]
fn readers_and_writers_everywhere_keep_the_rules() {
    run_everywhere("readers_and_writers", &LOCK, &LOCK.write(), |simulation| {
        simulation.clients(
            Clients::everywhere()
                .asking(modes)
                .thinking(DurationRange::between(MS, 30 * MS))
                .holding(DurationRange::between(MS / 10, 5 * MS)),
        )
    });
}

#[test]
fn tries_deadlines_cancels_and_conversions_keep_the_rules() {
    run_everywhere("tries_deadlines", &LOCK, &LOCK.write(), |simulation| {
        simulation.clients(
            Clients::everywhere()
                .each(2)
                .asking(modes)
                .starting(DurationRange::between(MS, 20 * MS))
                .thinking(DurationRange::heavy_tail(MS, 100 * MS))
                .holding(DurationRange::between(MS / 10, 5 * MS))
                .stuck(3, 60 * MS)
                .trying(15)
                .with_deadline(15, DurationRange::between(MS, 30 * MS))
                .cancelling(15, DurationRange::between(MS / 10, 30 * MS))
                .converting(40, up_or_down)
                .returning_spare(10),
        )
    });
}

#[test]
fn inquiries_behind_local_waiters_keep_the_rules() {
    run_everywhere("inquiries", &LOCK, &LOCK.write(), |simulation| {
        simulation.clients(
            Clients::everywhere()
                .each(3)
                .asking(modes)
                .thinking(DurationRange::between(MS, 40 * MS))
                .holding(DurationRange::between(MS / 10, 5 * MS))
                .stuck(3, 60 * MS)
                .trying(40)
                .with_deadline(20, DurationRange::between(MS, 30 * MS))
                .cancelling(15, DurationRange::between(MS / 10, 30 * MS))
                .converting(20, up_or_down),
        )
    });
}

#[test]
fn few_shares_for_many_readers_keep_the_rules() {
    let lock = RwLockType::with_shares(3);
    let write = lock.write();
    run_everywhere("few_shares", &lock, &write, |simulation| {
        simulation.clients(
            Clients::at_leaves()
                .each(2)
                .asking(move |random| {
                    if random.percent(80) {
                        RwCredit::READ
                    } else {
                        write
                    }
                })
                .thinking(DurationRange::between(MS, 10 * MS))
                .holding(DurationRange::between(MS, 5 * MS))
                .cancelling(10, 5 * MS),
        )
    });
}

#[test]
fn the_lock_under_test_has_more_shares_than_any_slice_takes_away() {
    assert!(!LOCK.write().slice(4).is_empty());
}

/// The root parks wants once more than 128 of them wait.
#[test]
fn crowd_of_upgradable_readers_keeps_the_rules() {
    for seed in some_seeds(2) {
        let clients = Clients::at_leaves()
            .each(2)
            .asking(|random| match random.percent(95) {
                true => RwCredit::UPGRADABLE,
                false => modes(random),
            })
            .holding(DurationRange::between(MS / 10, MS))
            .trying(5)
            .with_deadline(10, DurationRange::between(MS, 500 * MS))
            .cancelling(10, DurationRange::between(MS, 500 * MS))
            .converting(3, up_or_down);
        let simulation = Simulation::new(&LOCK, Tree::star(200).with(1).with(1))
            .delay(DurationRange::between(MS / 10, MS))
            .skew(20 * MS)
            .until(500 * MS)
            .seed(seed);
        let report = simulation.clients(clients).run();
        assert!(
            report
                .unwrap_or_else(|failure| panic!("{failure}"))
                .granted()
                > 200
        );
    }
}

#[test]
fn crowds_of_tries_keep_the_rules() {
    let mostly_reads = |random: &mut Random| match random.below(12) {
        0 => LOCK.write(),
        _ => RwCredit::READ,
    };
    for seed in some_seeds(6) {
        let clients = Clients::everywhere()
            .each(12)
            .asking(mostly_reads)
            .thinking(DurationRange::between(MS / 10, 3 * MS))
            .holding(DurationRange::between(MS / 10, 5 * MS))
            .trying(85)
            .cancelling(5, DurationRange::between(MS / 10, 3 * MS));
        let simulation = Simulation::new(&LOCK, Tree::uniform(7, 2))
            .policy(rm_core::policy::Policy::default())
            .delay(DurationRange::between(MS / 10, 2 * MS))
            .thresholds(thresholds_for(seed))
            .clients(clients)
            .until(60 * MS)
            .seed(seed)
            .replay("cargo test -p rm-tests --test simulate crowds_of_tries");
        let report = simulation
            .run()
            .unwrap_or_else(|failure| panic!("{failure}"));
        assert!(report.granted() > 0);
    }
}
