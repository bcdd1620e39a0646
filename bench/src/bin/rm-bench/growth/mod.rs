//! A measurement of growth: the cost of many waiting, lent or joining at once, at n, 2n and 4n, as the exponent of a power of n.
//!
//! ```text
//! cargo xtask bench growth      by processor time, at the sizes that users have
//! ```
//!
//! CI holds the exponents by machine instructions, at smaller sizes ([`check`]): they are the same on a busy machine.

mod fake_host;
mod row;

use core::time::Duration;

use rm_bench::baseline::thread_cpu_time;
use rm_bench::table;

use self::row::Row;
use crate::instructions::Scale;

/// The argument by which this program does the work of one row and nothing else.
pub(crate) const GROW: &str = "grow";

/// What callgrind counts: only what happens in here.
const COUNTED: &str = "*growth*measured*";

/// How many times the smallest size.
const SIZES: [usize; 3] = [1, 2, 4];

/// Prints the table.
pub(crate) fn run() {
    table::print_header("| | n | 2n | 4n | n to the |");
    for row in Row::ALL {
        let costs = SIZES.map(|times| row.cost(times * row.size()));
        let shown = costs.map(|cost| format!("{:.2} ms", cost.as_secs_f64() * 1e3));
        println!(
            "| {}, n = {} | {} | {:.2} |",
            row.name(),
            row.size(),
            shown.join(" | "),
            exponent(costs.map(|cost| cost.as_secs_f64()))
        );
    }
}

/// Fails where a cost grows faster than it may.
///
/// # Errors
/// Which one does, or when valgrind does not do its work.
pub(crate) fn check() -> Result<(), String> {
    let scale = Scale::new()?;
    let mut too_fast = Vec::new();
    for row in Row::ALL {
        let mut costs = [0.0; SIZES.len()];
        for (cost, times) in costs.iter_mut().zip(SIZES) {
            let size = (times * row.size() / row.reduced()).to_string();
            let counts = scale.count(&[GROW, row.name(), &size], Some(COUNTED))?;
            *cost = counts.instructions as f64;
        }
        let exponent = exponent(costs);
        println!(
            "{}: n to the {exponent:.2} (at most {})",
            row.name(),
            row.ceiling()
        );
        if exponent > row.ceiling() {
            too_fast.push(row.name());
        }
    }
    match too_fast[..] {
        [] => Ok(()),
        _ => Err(format!(
            "this costs more the more there are: {}; see docs/BENCHMARKS.md, Growth",
            too_fast.join("; ")
        )),
    }
}

/// Does the work of one row: what valgrind looks at.
///
/// # Errors
/// When an argument is none of those that [`check`] gives.
pub(crate) fn grow(row: &str, size: &str) -> Result<(), String> {
    let found = Row::ALL.into_iter().find(|one| one.name() == row);
    let found = found.ok_or(format!("no row is called {row}"))?;
    let size = size.parse().map_err(|error| format!("{size}: {error}"))?;
    found.cost(size);
    Ok(())
}

/// The power of n by which a cost grows, from n to 4n.
fn exponent([first, _, last]: [f64; SIZES.len()]) -> f64 {
    (last / first).log2() / 2.0
}

/// Does what is to be measured, and says what it cost this thread.
#[inline(never)]
fn measured(work: impl FnOnce()) -> Duration {
    let began = thread_cpu_time();
    work();
    thread_cpu_time().saturating_sub(began)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_doubles_with_n_grows_by_its_first_power() {
        assert!((exponent([1.0, 2.0, 4.0]) - 1.0).abs() < 1e-9);
        assert!((exponent([1.0, 4.0, 16.0]) - 2.0).abs() < 1e-9);
        assert!(exponent([7.0, 7.0, 7.0]).abs() < 1e-9);
    }

    #[test]
    fn each_row_does_its_work() {
        for row in Row::ALL {
            assert!(
                row.cost(row.size() / 100) > Duration::ZERO,
                "{}",
                row.name()
            );
        }
    }
}
