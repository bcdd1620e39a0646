//! Compares this lock service with others. Real servers run on loopback, and each runs the same
//! workloads through its usual locking recipe.
//!
//! ```text
//! cargo xtask peers                          whatever is installed
//! cargo xtask peers --only redis --seconds 1
//! ```
//!
//! docs/reference/performance.md has the results, the recipes and their sources. The `peer` module
//! defines the client interface, which `ours`, `etcd`, `redis`, `zookeeper` and `postgres`
//! implement with one or two recipes each. `workload` defines the workloads, and `exclusion` checks
//! mutual exclusion. `server` starts the servers, `contest` combines these parts, and `results`
//! prints the results.
//!
//! The compared services (the *peers*) take turns round by round, so that background load affects
//! them equally. The median round is reported. All servers stay up throughout, so each is warm when
//! it is measured and idle otherwise.

mod contest;
mod crashes;
mod etcd;
mod exclusion;
mod machine;
mod ours;
mod peer;
mod postgres;
mod redis;
mod results;
mod server;
#[cfg(test)]
mod tests;
mod transactions;
mod workload;
mod zookeeper;

use std::alloc::System;
use std::process::ExitCode;
use std::time::Duration;

use cap::Cap;
use clap::{Parser, ValueEnum as _};
use tokio::signal::unix::{SignalKind, signal};

use crate::contest::{Contestant, Footprint, Recipe};
use crate::machine::Machine;
use crate::results::{Entry, Results, Series};
use crate::server::Product;
use crate::workload::{Round, Workload};

/// An allocator that counts the clients' allocations. Counting costs a few nanoseconds per
/// allocation, so it slows down only the clients that allocate.
#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

/// Number of unmeasured warm-up rounds per workload.
const WARM_UP: u32 = 1;

/// Compare this lock service with the other lock services installed on this machine.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask peers")]
struct Options {
    /// Compare with these peers only
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PEER")]
    only: Vec<Product>,
    /// Run these workloads only
    #[arg(long, value_enum, value_delimiter = ',', value_name = "WORKLOAD")]
    workloads: Vec<Workload>,
    /// Total seconds that each peer runs each workload, over all rounds
    #[arg(long, default_value_t = 5.0, value_name = "N", value_parser = seconds)]
    seconds: f64,
    /// Number of rounds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Number of locks to hold for the memory measurement, or 0 to skip it. PostgreSQL takes
    /// minutes for 100,000
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(..=150_000))]
    locks: u32,
    /// Measure transactions instead of locks: rmd, PostgreSQL and etcd, for `--seconds` each
    #[arg(long, conflicts_with_all = ["only", "workloads", "json"])]
    transactions: bool,
    /// Measure the wait for a lock whose holder is killed: rmd, PostgreSQL, Redis and etcd
    #[arg(long, conflicts_with_all = ["workloads", "json", "transactions"])]
    crashes: bool,
    /// Run as the holder that --crashes kills, with this JSON description
    #[arg(long, hide = true)]
    holder: Option<String>,
    /// Seed for the random workloads
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Parses a duration in seconds and checks that it is within a practical range.
fn seconds(text: &str) -> Result<f64, String> {
    let number: f64 = text.parse().map_err(|_| "expected a number of seconds")?;
    (0.01..=3_600.0)
        .contains(&number)
        .then_some(number)
        .ok_or_else(|| "expected 0.01 to 3600 seconds".into())
}

fn main() -> ExitCode {
    let options = Options::parse();
    match start(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("error: {reason}");
            ExitCode::FAILURE
        }
    }
}

fn start(options: &Options) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(peer::failed("cannot start the runtime"))?;
    // Servers are killed when the thread that started them exits, so start them on the main thread.
    runtime.block_on(async {
        let mut terminated = signal(SignalKind::terminate())
            .map_err(peer::failed("cannot install the signal handler"))?;
        tokio::select! {
            done = run(options) => done,
            _ = tokio::signal::ctrl_c() => Err("interrupted; the servers are stopped".into()),
            _ = terminated.recv() => Err("terminated; the servers are stopped".into()),
        }
    })
}

/// Runs the benchmark. Dropping this future stops the servers.
async fn run(options: &Options) -> Result<(), String> {
    if let Some(holder) = &options.holder {
        return crashes::hold(holder).await;
    }
    if options.crashes {
        return crashes::run(&options.only, options.rounds).await;
    }
    if options.transactions {
        return transactions::run(options.seconds, options.rounds).await;
    }
    let mut machine = Machine::inspect()?;
    let contestants = gather(options).await?;
    let mut results = Results::default();
    for contestant in &contestants {
        let server = contestant.server();
        results.recipes.push(contestant.recipe());
        results.entries.push(Entry {
            name: contestant.recipe().title(),
            version: server.version()?,
            settings: server.settings(),
        });
    }
    let redis = contestants
        .iter()
        .find(|it| it.recipe().product() == Product::Redis);
    if let Some(redis) = redis {
        machine.measure_redis(&redis.server().address())?;
    }
    warm_up(&contestants, options).await?;
    let is_asked =
        |workload: &&Workload| options.workloads.is_empty() || options.workloads.contains(workload);
    for &workload in Workload::value_variants().iter().filter(is_asked) {
        eprintln!("{}", workload.title());
        let series = rounds(&contestants, workload, options).await?;
        results.series.extend(series);
    }
    if options.locks > 0 {
        eprintln!("memory of {} locks held", options.locks);
        drop(contestants);
        for &recipe in &results.recipes {
            match footprint(recipe, options.locks as usize).await {
                Ok(footprint) => results.footprints.push((recipe, footprint)),
                // Continue, so that the other results, which are already complete, are still
                // printed.
                Err(why) => eprintln!("cannot measure the memory of {}: {why}", recipe.title()),
            }
        }
    }
    machine.recheck()?;
    if options.json {
        println!("{}", results.json(&machine.json()));
    } else {
        println!("{machine}\n{}\n\n{}", results.entrants(), results.table());
    }
    Ok(())
}

/// Measures memory use on a fresh server. A server that has held many locks before would reuse
/// memory that it already allocated.
async fn footprint(recipe: Recipe, locks: usize) -> Result<Footprint, String> {
    recipe.enter().await?.hold(locks).await
}

/// Starts every selected service that is installed, and prints installation hints for the missing
/// ones.
async fn gather(options: &Options) -> Result<Vec<Box<dyn Contestant>>, String> {
    let is_asked = |product: Product| {
        product == Product::Rmd || options.only.is_empty() || options.only.contains(&product)
    };
    for &product in Product::value_variants() {
        if is_asked(product) && !product.is_installed() {
            let name = format!("{product:?}").to_lowercase();
            eprintln!("not installed: {name}. {}", product.install());
        }
    }
    let takes_part = |recipe: &Recipe| {
        let product = recipe.product();
        product == Product::Rmd || (is_asked(product) && product.is_installed())
    };
    let mut contestants = Vec::new();
    for recipe in Recipe::ALL.into_iter().filter(takes_part) {
        eprintln!("starting {}", recipe.title());
        let contestant = recipe.enter().await;
        contestants.push(contestant.map_err(|why| format!("{}: {why}", recipe.title()))?);
    }
    Ok(contestants)
}

/// Runs a large number of lock operations once, so that ZooKeeper's JVM finishes JIT compilation.
async fn warm_up(contestants: &[Box<dyn Contestant>], options: &Options) -> Result<(), String> {
    let round = Round {
        duration: Duration::from_secs_f64(options.seconds),
        number: u64::MAX,
        seed: options.seed,
    };
    for contestant in contestants {
        let title = contestant.recipe().title();
        let warm = contestant.run(Workload::FirstUseMany, round).await;
        warm.map_err(|why| format!("{title}: warm-up: {why}"))?;
    }
    Ok(())
}

/// Runs all rounds of a workload, alternating between the contestants that support it.
async fn rounds(
    contestants: &[Box<dyn Contestant>],
    workload: Workload,
    options: &Options,
) -> Result<Vec<Series>, String> {
    let suited = contestants.iter().map(Box::as_ref);
    let suited = suited.filter(|it| workload.suits(it.recipe().modes()));
    let suited: Vec<&dyn Contestant> = suited.collect();
    let new = |contestant: &&dyn Contestant| Series {
        recipe: contestant.recipe(),
        workload,
        samples: Vec::new(),
    };
    let mut all: Vec<Series> = suited.iter().map(new).collect();
    for number in 0..WARM_UP + options.rounds {
        let round = Round {
            duration: Duration::from_secs_f64(options.seconds / f64::from(options.rounds)),
            number: number.into(),
            seed: options.seed,
        };
        for (contestant, series) in suited.iter().zip(&mut all) {
            let sample = contestant.run(workload, round).await;
            let title = contestant.recipe().title();
            let sample = sample.map_err(|why| format!("{title}: {}: {why}", workload.title()))?;
            if number >= WARM_UP {
                series.samples.push(sample);
            }
        }
    }
    Ok(all)
}
