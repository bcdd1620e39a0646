//! Counts machine instructions per operation with valgrind's callgrind. The counts do not depend on
//! machine load.
//!
//! This program runs itself under callgrind with two loop lengths. Subtracting the counts cancels
//! out setup and teardown. Callgrind also counts bus-locking instructions (atomic exchanges), which
//! cost many times more than others.

use rm_bench::callgrind::{self, Counts};
use rm_bench::table;

use crate::subject::{NAMES, TABLE, WATCHED, named};
use crate::workload::Workload;

/// The argument that makes this program run only one loop.
pub(crate) const REPEAT: &str = "repeat";

/// The lengths of the short and the long loop. The short loop's count includes any lazy
/// initialization, so the subtraction removes that cost.
const SHORT: u64 = 1_000;
const LONG: u64 = 11_000;

const WORKLOADS: [Workload; 8] = [
    Workload::Read,
    Workload::Write,
    Workload::ReadByMutex,
    Workload::Labeled,
    Workload::Upgrade,
    Workload::Contended,
    Workload::FullSemaphore,
    Workload::RivalModes,
];

/// Maximum cost of our operations. Each limit is just above a count with rustc 1.95 on x86-64,
/// tight enough to detect one extra copy of a request. Another compiler may need different limits.
const CEILINGS: [(Workload, Cost); 8] = [
    (Workload::Read, Cost::new(152.0, 2.0)),
    (Workload::Write, Cost::new(155.0, 2.0)),
    (Workload::ReadByMutex, Cost::new(902.0, 4.0)),
    (Workload::Labeled, Cost::new(1_402.0, 6.0)),
    (Workload::Upgrade, Cost::new(1_574.0, 6.0)),
    (Workload::Contended, Cost::new(7_850.0, 33.0)),
    (Workload::FullSemaphore, Cost::new(12_500.0, 38.0)),
    (Workload::RivalModes, Cost::new(19_300.0, 41.0)),
];

/// Maximum instruction count of a conflict table's fast path, relative to the read-write lock's.
const TABLE_RATIO_MAX: f64 = 1.5;

/// The cost of one operation, on average.
#[derive(Clone, Copy, Debug)]
struct Cost {
    instructions: f64,
    /// Number of instructions that are atomic exchanges.
    exchanges: f64,
}

impl Cost {
    const fn new(instructions: f64, exchanges: f64) -> Self {
        Self {
            instructions,
            exchanges,
        }
    }
}

/// Prints the table.
///
/// # Errors
///
/// Fails if valgrind fails.
pub(crate) fn run() -> Result<(), String> {
    let columns = || NAMES.into_iter().chain([WATCHED, TABLE]);
    let title = "instructions (of these, atomic exchanges)";
    table::print_header(&table::row(title, columns()));
    for workload in WORKLOADS {
        let mut row = format!("| {} |", workload.name());
        for name in columns() {
            if named(name).is_some_and(|lock| lock.can(workload)) {
                let cost = weigh(name, workload)?;
                row += &format!(" {:.0} ({:.0}) |", cost.instructions, cost.exchanges);
            } else {
                row += " – |";
            }
        }
        println!("{row}");
    }
    Ok(())
}

/// Checks that none of our operations exceeds its cost limit.
///
/// # Errors
///
/// Fails if a row exceeds its limit, or if valgrind fails.
pub(crate) fn check() -> Result<(), String> {
    for (workload, ceiling) in CEILINGS {
        let cost = weigh("ours", workload)?;
        let what = workload.name();
        println!(
            "a cached {what}: {:.1} instructions (at most {}), {:.1} atomic exchanges (at most {})",
            cost.instructions, ceiling.instructions, cost.exchanges, ceiling.exchanges
        );
        // The lock occasionally disables and re-enables its fast path, so the average number of
        // exchanges is slightly above an integer.
        if cost.instructions > ceiling.instructions || cost.exchanges > ceiling.exchanges + 0.5 {
            return Err(format!(
                "a cached {what} exceeds its cost limit; optimize it, or raise the limit in \
                 bench/src/bin/rm-bench/instructions.rs and explain why"
            ));
        }
        if !matches!(workload, Workload::Read | Workload::Write) {
            continue;
        }
        let table = weigh(TABLE, workload)?.instructions;
        let ratio = table / cost.instructions;
        println!(
            "  from a conflict table: {table:.1}, ratio {ratio:.2} (at most {TABLE_RATIO_MAX})"
        );
        if ratio > TABLE_RATIO_MAX {
            return Err(format!(
                "a cached {what} of a lock from a conflict table exceeds its cost limit"
            ));
        }
    }
    Ok(())
}

/// Runs one loop. This is the entry point under valgrind.
///
/// # Errors
///
/// Fails if an argument is invalid. [`weigh`] passes only valid ones.
pub(crate) fn repeat(subject: &str, workload: &str, count: &str) -> Result<(), String> {
    let lock = named(subject).ok_or(format!("unknown lock {subject}"))?;
    let workload = Workload::named(workload).ok_or(format!("unknown workload {workload}"))?;
    let count = count.parse().map_err(|error| format!("{count}: {error}"))?;
    lock.repeat(workload, count);
    Ok(())
}

/// Returns the cost of one operation of `workload` on the lock `name`.
fn weigh(name: &str, workload: Workload) -> Result<Cost, String> {
    let count = |length: u64| {
        let length = length.to_string();
        callgrind::count(&[REPEAT, name, workload.name(), &length], None)
    };
    let (short, long) = (count(SHORT)?, count(LONG)?);

    let each = |all: fn(&Counts) -> u64| {
        all(&long).saturating_sub(all(&short)) as f64 / (LONG - SHORT) as f64
    };
    Ok(Cost {
        instructions: each(|counts| counts.instructions),
        exchanges: each(|counts| counts.exchanges),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_lock_and_workload_can_be_looked_up_by_name() {
        for workload in WORKLOADS {
            assert_eq!(Workload::named(workload.name()), Some(workload));
        }
        for name in NAMES {
            assert!(named(name).is_some());
        }
    }
}
