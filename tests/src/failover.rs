//! Failover schedules for the simulator. Each is generated from a schedule kind and a seed.

use rm_core::modes::ConflictTable as _;
use rm_core::testing::failover::{Counts, Extra, Failure, Kind, Schedule};
use rm_core::testing::random::Random;
use rm_dlm::counter::CounterType;
use rm_rwlock::{RwCredit, RwLockType};
use rm_types::{SemaphoreType, Units};

use crate::chain::Chain;

/// The number of shares per lock. It is small enough that readers alone can exhaust them.
const SHARES: u64 = 6;
const UNITS: u64 = 5;

/// Runs one schedule. Every fourth seed uses semaphores, and the others use locks.
///
/// # Errors
///
/// Returns the first invariant violation.
pub fn run(kind: Kind, seed: u64, replay: &str) -> Result<Counts, Box<Failure>> {
    run_with(kind, &[], seed, replay)
}

/// Runs one schedule with additional behaviors.
///
/// # Errors
///
/// Fails in the same cases as [`run`].
pub fn run_with(
    kind: Kind,
    extras: &[Extra],
    seed: u64,
    replay: &str,
) -> Result<Counts, Box<Failure>> {
    if seed % 4 == 3 {
        let ask = |random: &mut Random| match random.below(6) {
            0 => Units(UNITS),
            _ => Units(1 + random.below(3)),
        };
        let resource_type = &SemaphoreType::with_units(UNITS);
        let schedule = Schedule {
            kind,
            seed,
            resource_type,
            ask,
            replay,
        };
        return schedule.run_with(extras);
    }
    of_locks(kind, seed, replay, |schedule| schedule.run_with(extras))
}

/// Runs one schedule with clean stops. Every fourth seed uses locks, and the others use counters.
///
/// # Errors
///
/// Fails in the same cases as [`run`].
pub fn run_with_clean_stops(kind: Kind, seed: u64, replay: &str) -> Result<Counts, Box<Failure>> {
    if seed % 4 == 3 {
        return of_locks(kind, seed, replay, |schedule| {
            schedule.run_with_clean_stops()
        });
    }
    let schedule = Schedule {
        kind,
        seed,
        resource_type: &CounterType::default(),
        ask: |_| Units(1),
        replay,
    };
    schedule.run_with_clean_stops()
}

fn of_locks<R>(
    kind: Kind,
    seed: u64,
    replay: &str,
    run: impl Fn(&Schedule<'_, RwLockType>) -> R,
) -> R {
    let ask = |random: &mut Random| match random.below(10) {
        0..=4 => RwCredit::READ,
        5 => RwCredit::UPGRADABLE,
        _ => RwLockType::with_shares(SHARES).write(),
    };
    let resource_type = &RwLockType::with_shares(SHARES);
    let schedule = Schedule {
        kind,
        seed,
        resource_type,
        ask,
        replay,
    };
    run(&schedule)
}

/// Runs one schedule with a conflict table that has several class groups.
///
/// # Errors
///
/// Fails in the same cases as [`run`].
pub fn run_with_table(kind: Kind, seed: u64, replay: &str) -> Result<Counts, Box<Failure>> {
    let schedule = Schedule {
        kind,
        seed,
        resource_type: &Chain,
        ask: |random| Chain::MODES[random.index(Chain::MODES.len())].into(),
        replay,
    };
    schedule.run_with_clean_stops()
}
