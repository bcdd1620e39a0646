//! Helpers for measuring and printing pairs of alternating workloads.

use std::time::{Duration, Instant};

use rm_bench::stats;

/// Number of rounds that our lock and its baseline each run.
pub(crate) const ROUNDS: usize = 101;

/// One workload's per-round times, in nanoseconds per operation.
#[derive(Debug, Default)]
pub(crate) struct Rounds(Vec<f64>);

impl Rounds {
    pub(crate) fn add(&mut self, spent: Duration, operations: u64) {
        self.0.push(spent.as_nanos() as f64 / operations as f64);
    }

    pub(crate) fn median(self) -> f64 {
        stats::median(self.0)
    }
}

/// Returns how long `f` takes.
pub(crate) async fn timed<F: Future>(f: F) -> Duration {
    let start = Instant::now();
    f.await;
    start.elapsed()
}

/// Prints our time, the baseline and their ratio.
pub(crate) fn line(what: &str, ours: f64, baseline: f64) {
    println!(
        "{what:<50} {:>12} {:>12} {:>7.2}",
        text(ours),
        text(baseline),
        ours / baseline
    );
}

/// Formats a time given in nanoseconds.
fn text(nanos: f64) -> String {
    if nanos < 10_000.0 {
        format!("{nanos:.1} ns")
    } else {
        format!("{:.1} us", nanos / 1_000.0)
    }
}
