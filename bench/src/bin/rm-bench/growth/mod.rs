//! Checks how instruction counts scale with the number of waiters, ranges or lent locks. Each
//! workload runs at sizes n and 4n, and the result is the exponent of n.

mod client;
mod fake_host;
mod row;

use rm_bench::callgrind;

use self::row::Row;

/// The argument that makes this program run the workload of a single table row.
pub(crate) const GROW: &str = "grow";

/// A pattern of function names. Callgrind counts instructions only inside matching functions.
const COUNTED: &str = "*growth*measured*";

/// Multiples of the base size.
const SIZES: [usize; 2] = [1, 4];

/// Checks that no cost grows faster than its limit.
///
/// # Errors
///
/// Fails if a row exceeds its limit, or if valgrind fails.
pub(crate) fn check() -> Result<(), String> {
    let mut too_fast = Vec::new();
    for row in Row::ALL {
        let mut costs = [0.0; SIZES.len()];
        for (cost, times) in costs.iter_mut().zip(SIZES) {
            let size = (times * row.size()).to_string();
            let counts = callgrind::count(&[GROW, row.name(), &size], Some(COUNTED))?;
            *cost = counts.instructions as f64;
        }
        let exponent = exponent(costs);
        println!(
            "{}: exponent {exponent:.2} (limit {})",
            row.name(),
            row.ceiling()
        );
        if !exponent.is_finite() || exponent > row.ceiling() {
            too_fast.push(row.name());
        }
    }
    match too_fast[..] {
        [] => Ok(()),
        _ => Err(format!(
            "cost grows faster than allowed for: {}; see bench/src/bin/rm-bench/growth/row.rs",
            too_fast.join("; ")
        )),
    }
}

/// Runs the workload of one table row. This is the entry point under valgrind.
///
/// # Errors
///
/// Fails if `row` or `size` is invalid.
pub(crate) fn grow(row: &str, size: &str) -> Result<(), String> {
    let found = Row::ALL.into_iter().find(|one| one.name() == row);
    let found = found.ok_or(format!("unknown row {row}"))?;
    let size = size.parse().map_err(|error| format!("{size}: {error}"))?;
    found.run(size);
    Ok(())
}

/// Returns the growth exponent of a cost between sizes n and 4n.
fn exponent([first, last]: [f64; SIZES.len()]) -> f64 {
    (last / first).log2() / 2.0
}

/// Runs `work` in a function that matches [`COUNTED`].
#[inline(never)]
fn measured(work: impl FnOnce()) {
    work();
    // Prevent a tail call, which would leave this function before the work.
    core::hint::black_box(());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exponent_matches_polynomial_degree() {
        assert!((exponent([1.0, 4.0]) - 1.0).abs() < 1e-9);
        assert!((exponent([1.0, 16.0]) - 2.0).abs() < 1e-9);
        assert!(exponent([7.0, 7.0]).abs() < 1e-9);
    }

    #[test]
    fn every_row_runs() {
        for row in Row::ALL {
            row.run(row.size() / 10);
        }
    }
}
