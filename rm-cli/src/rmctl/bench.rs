//! `rmctl bench`: measures lock latency against a server in three scenarios.
//!
//! * *uncached*: acquires and releases an unused lock, which takes one round trip to the server.
//! * *cached*: acquires and releases a lock that this client has cached, which sends no message.
//! * *hand-over*: acquires a lock that another client has cached, so the server must recall it.
//!
//! Each benchmark scenario gets a third of the total time. Every invocation uses new lock names and
//! returns all credit at the end.

use std::time::Duration;

use hdrhistogram::Histogram;
use rm_node::Client;
use rm_rwlock::{AcquireError, RwLock};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use crate::args::BenchArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output};
use crate::remote::connect::connect_as;

/// Maximum number of locks that the uncached scenario creates. They stay on the server until the
/// run ends.
const FRESH_MAX: u32 = 100_000;
/// Number of cached acquisitions per sample. A single one is too fast to time accurately.
const BATCH: u32 = 1_000;
/// Upper bound of the histogram. Longer latencies are recorded as this value.
const LONGEST: Duration = Duration::from_secs(60);

/// The output of `bench`.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Report")]
pub(crate) struct BenchReport {
    /// Latency of a write lock that no node has cached, which needs a request to the server.
    uncached_write: Measurement,
    /// Latency of a read lock whose credit is cached.
    cached_read: Measurement,
    /// Latency of a write lock whose credit is cached.
    cached_write: Measurement,
    /// Latency of a write lock that another client has cached.
    hand_over: Measurement,
}

/// Latency statistics for one scenario. For cached locks, each sample is the mean of 1,000
/// acquisitions.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Line")]
struct Measurement {
    /// The number of samples.
    samples: u64,
    /// The median, in nanoseconds.
    p50_ns: u64,
    /// The 99th percentile, in nanoseconds.
    p99_ns: u64,
    /// The maximum, in nanoseconds.
    max_ns: u64,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &BenchArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let name = |which| format!("bench-{which}-{}", std::process::id());
    let first = connect_as(endpoints, name(1)).await?;
    let second = connect_as(endpoints, name(2)).await?;
    let report = measure(&first, &second, args.seconds / 3).await;
    first.close().await;
    second.close().await;
    let failed = |error| Failure::acquire("bench", &error, Exit::UNAVAILABLE);
    let report = report.map_err(failed)?;
    output.print(&report, || report.describe())?;
    Ok(Exit::OK)
}

async fn measure(
    first: &Client,
    second: &Client,
    each: Duration,
) -> Result<BenchReport, AcquireError> {
    let run = format!("bench/{:016x}", fastrand::u64(..));
    let uncached_write = uncached(first, &run, each).await?;
    let lock = first.rw_lock(format!("{run}/cached"));
    let cached_read = batches(each / 2, async || lock.read().await.map(drop)).await?;
    let cached_write = batches(each / 2, async || lock.write().await.map(drop)).await?;
    let name = format!("{run}/hand-over");
    let hand_over = hand_over(&first.rw_lock(&name), &second.rw_lock(&name), each).await?;
    Ok(BenchReport {
        uncached_write: Measurement::new(&uncached_write),
        cached_read: Measurement::new(&cached_read),
        cached_write: Measurement::new(&cached_write),
        hand_over: Measurement::new(&hand_over),
    })
}

async fn uncached(client: &Client, run: &str, each: Duration) -> Result<Latencies, AcquireError> {
    let mut samples = Latencies::new();
    let until = Instant::now() + each;
    for index in 0..FRESH_MAX {
        let lock = client.rw_lock(format!("{run}/{index}"));
        let asked = Instant::now();
        drop(lock.write().await?);
        samples.add(asked.elapsed());
        if Instant::now() >= until {
            break;
        }
    }
    Ok(samples)
}

async fn batches(
    each: Duration,
    take: impl AsyncFn() -> Result<(), AcquireError>,
) -> Result<Latencies, AcquireError> {
    let mut samples = Latencies::new();
    let until = Instant::now() + each;
    // Warm up, because the first acquisition is not cached.
    take().await?;
    while Instant::now() < until {
        let asked = Instant::now();
        for _ in 0..BATCH {
            take().await?;
        }
        samples.add(asked.elapsed() / BATCH);
        // Cached acquisitions never yield, so yield here to let the client renew its lease.
        tokio::task::yield_now().await;
    }
    Ok(samples)
}

async fn hand_over(
    one: &RwLock,
    other: &RwLock,
    each: Duration,
) -> Result<Latencies, AcquireError> {
    let mut samples = Latencies::new();
    let until = Instant::now() + each;
    drop(one.write().await?);
    while Instant::now() < until {
        for lock in [other, one] {
            let asked = Instant::now();
            drop(lock.write().await?);
            samples.add(asked.elapsed());
        }
    }
    Ok(samples)
}

/// The latencies of one kind of operation.
struct Latencies(Histogram<u64>);

impl Latencies {
    fn new() -> Self {
        let longest = LONGEST.as_nanos() as u64;
        Self(Histogram::new_with_max(longest, 3).expect("the histogram bounds are valid"))
    }

    fn add(&mut self, took: Duration) {
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.0.saturating_record(took);
    }
}

impl Measurement {
    fn new(Latencies(samples): &Latencies) -> Self {
        Self {
            samples: samples.len(),
            p50_ns: samples.value_at_quantile(0.5),
            p99_ns: samples.value_at_quantile(0.99),
            max_ns: samples.max(),
        }
    }
}

impl BenchReport {
    fn describe(&self) -> String {
        let rows = [
            ("uncached write", &self.uncached_write),
            ("cached read", &self.cached_read),
            ("cached write", &self.cached_write),
            ("hand-over", &self.hand_over),
        ];
        let rows = rows.map(|(name, line)| {
            let time = |nanos: u64| match nanos {
                0..10_000 => format!("{nanos} ns"),
                10_000..10_000_000 => format!("{} us", nanos / 1_000),
                _ => format!("{} ms", nanos / 1_000_000),
            };
            let (p50, p99, max) = (time(line.p50_ns), time(line.p99_ns), time(line.max_ns));
            vec![name.into(), p50, p99, max, line.samples.to_string()]
        });
        output::table_with_header(&["ACQUIRE + RELEASE", "P50", "P99", "MAX", "SAMPLES"], rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_above_the_histogram_range_saturates() {
        let mut samples = Latencies::new();
        samples.add(Duration::from_nanos(20));
        samples.add(Duration::MAX);
        let line = Measurement::new(&samples);
        assert_eq!((line.samples, line.p50_ns), (2, 20));
        assert!(line.max_ns >= LONGEST.as_nanos() as u64);
    }
}
