//! Counts the messages of long queues, and checks each count and each throughput against its limit.
//!
//! ```text
//! cargo xtask bench crowds
//! ```
//!
//! The counts are exact, so the tests of this module run the same check in CI.

mod rows;
mod simulation;
mod workload;

use self::rows::Row;

/// Prints the traffic of every row.
///
/// # Errors
///
/// Fails if a row misses a limit.
pub(crate) fn check() -> Result<(), String> {
    let groups = [
        rows::deployments(),
        rows::permits(),
        rows::read_write_locks(),
        rows::readers(),
        rows::fleets(),
        rows::byte_ranges(),
        rows::modes(),
        rows::numbers(),
    ];
    check_rows(groups.concat())
}

fn check_rows(rows: Vec<Row>) -> Result<(), String> {
    rm_bench::table::print_header(
        "| Workload | Messages per request | Limit | Per second | Floor |",
    );
    let mut missed = Vec::new();
    for row in rows {
        let traffic = row.workload.run();
        let limits = row.limits;
        println!(
            "| {} | {:.2} | {} | {:.0} | {} |",
            row.name, traffic.messages, limits.messages, traffic.rate, limits.rate
        );
        if traffic.messages > limits.messages || traffic.rate < limits.rate {
            missed.push(row.name);
        }
    }

    match missed[..] {
        [] => Ok(()),
        _ => Err(format!(
            "too many messages or too little throughput for: {}; \
             see bench/src/bin/rm-bench/crowds/rows.rs",
            missed.join("; ")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_semaphores_meet_their_limits() {
        assert_eq!(check_rows(rows::deployments()), Ok(()));
    }

    #[test]
    fn semaphore_queues_meet_their_limits() {
        assert_eq!(check_rows(rows::permits()), Ok(()));
    }

    #[test]
    fn read_write_locks_meet_their_limits() {
        assert_eq!(check_rows(rows::read_write_locks()), Ok(()));
    }

    #[test]
    fn queues_of_readers_meet_their_limits() {
        assert_eq!(check_rows(rows::readers()), Ok(()));
    }

    #[test]
    fn locks_with_many_clients_meet_their_limits() {
        assert_eq!(check_rows(rows::fleets()), Ok(()));
    }

    #[test]
    fn byte_ranges_meet_their_limits() {
        assert_eq!(check_rows(rows::byte_ranges()), Ok(()));
    }

    #[test]
    fn locks_with_modes_meet_their_limits() {
        assert_eq!(check_rows(rows::modes()), Ok(()));
    }

    #[test]
    fn numbers_meet_their_limits() {
        assert_eq!(check_rows(rows::numbers()), Ok(()));
    }
}
