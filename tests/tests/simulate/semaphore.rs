//! Simulations of a semaphore. Unlike with a lock, whether two requests fit together depends on
//! their sizes.

use rm_core::testing::simulate::{Clients, DurationRange};
use rm_types::{SemaphoreType, Units};

use super::{MS, run_everywhere};

const UNITS: u64 = 8;

#[test]
fn weighted_requests_everywhere_keep_the_rules() {
    run_everywhere(
        "weighted",
        &SemaphoreType::with_units(UNITS),
        &Units(UNITS),
        |simulation| {
            simulation.clients(
                Clients::everywhere()
                    .asking(|random| Units(1 + random.below(UNITS)))
                    .thinking(DurationRange::between(MS, 30 * MS))
                    .holding(DurationRange::between(MS / 10, 5 * MS)),
            )
        },
    );
}

/// Most recalls only name other requests here, and are postponed.
#[test]
fn full_semaphore_with_small_requests_keeps_the_rules() {
    run_everywhere(
        "small_requests",
        &SemaphoreType::with_units(UNITS / 2),
        &Units(UNITS / 2),
        |simulation| {
            simulation.clients(
                Clients::everywhere()
                    .asking(|random| Units(1 + random.below(4) / 3))
                    .thinking(DurationRange::between(MS / 10, MS))
                    .holding(DurationRange::between(MS, 50 * MS))
                    .cancelling(10, DurationRange::between(MS / 10, 30 * MS)),
            )
        },
    );
}

#[test]
fn holds_that_grow_and_shrink_keep_the_rules() {
    run_everywhere(
        "holds_that_grow",
        &SemaphoreType::with_units(UNITS),
        &Units(UNITS),
        |simulation| {
            simulation.clients(
                Clients::everywhere()
                    .asking(|random| Units(1 + random.below(UNITS / 2)))
                    .thinking(DurationRange::between(MS, 30 * MS))
                    .holding(DurationRange::between(MS / 10, 5 * MS))
                    .trying(10)
                    .with_deadline(10, DurationRange::between(MS, 30 * MS))
                    .cancelling(10, DurationRange::between(MS / 10, 30 * MS))
                    .converting(50, |random, _| Units(1 + random.below(UNITS)))
                    .returning_spare(10),
            )
        },
    );
}

/// The simulator checks that a `try` request is granted if the holders leave enough units.
#[test]
fn try_requests_among_long_holds_get_the_free_units() {
    run_everywhere(
        "among_long_holds",
        &SemaphoreType::with_units(UNITS),
        &Units(UNITS),
        |simulation| {
            simulation.until(600 * MS).clients(
                Clients::everywhere()
                    .asking(|random| Units(1 + random.below(UNITS / 2)))
                    .thinking(DurationRange::between(MS, 500 * MS))
                    .holding(DurationRange::between(10 * MS, 200 * MS))
                    .trying(100),
            )
        },
    );
}
