//! Compares this lock service with others. Real servers run on loopback, and each runs the same
//! workloads through its usual locking recipe.
//!
//! ```text
//! cargo xtask peers                          whatever is installed
//! cargo xtask peers --only redis --seconds 1
//! cargo xtask peers --runs 5 --chart peers.svg
//! cargo xtask peers --cluster                the recommended deployment
//! cargo xtask peers --semaphore              a full semaphore
//! ```
//!
//! docs/reference/performance.md has the results. The `peer` module defines the client interface,
//! which `ours`, `etcd`, `redis`, `distkit` and `postgres` implement with one or two recipes
//! each. `workload` defines the workloads, and `exclusion` checks mutual exclusion. `server` starts
//! the servers, `contest` combines these parts, and `results` prints the results. `setting` adds
//! CPU load or network latency, and `ratios` summarizes several runs.
//!
//! The compared services (the *peers*) take turns round by round, so that background load affects
//! them equally. The median round is reported. All servers stay up throughout, so each is warm when
//! it is measured and idle otherwise.
//!
//! # Requirements
//!
//! On Debian, run `apt-get install etcd-server redis-server postgresql`. Each service is
//! optional. The benchmark needs Linux and `setpriv`, which makes the servers exit with it. If you
//! are root, PostgreSQL runs as an unprivileged user. To measure the `rmd` of a release, set
//! `RM_RMD` to its path.
//!
//! # Method
//!
//! * Each client keeps its connections and its session open, with `TCP_NODELAY` if its library
//!   allows that.
//! * Each service gets a warm-up round. In the Zipf workload, rm warms up for ten rounds to fill its
//!   cache.
//! * `acquire p50` and `acquire p99` exclude the release, and have a resolution of 1%. For
//!   alternating writers, only an acquire that changes the holder counts. A client sends its next
//!   request when the previous one is complete, so a stall counts once.
//! * CPU time is that of the server and the client together.
//! * For memory, one client of a new server holds 20,000 write locks (`--locks`). Server memory is
//!   the growth in proportional set size, and client memory is the bytes allocated. Released locks
//!   are measured a few seconds after the release.
//! * A `×` value is the other service's time divided by rm's. With `--runs`, every run has new
//!   servers, and each ratio is rm's figure divided by the other service's.

mod clients;
mod cluster;
mod contest;
mod distkit;
mod etcd;
mod exclusion;
mod helper;
mod machine;
mod ours;
mod peer;
mod postgres;
#[cfg(test)]
mod postgres_fencing;
mod ratios;
mod redis;
mod results;
mod semaphore;
mod server;
mod setting;
#[cfg(test)]
mod tests;
mod workload;

use std::alloc::System;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use cap::Cap;
use clap::{Parser, ValueEnum};
use tokio::signal::unix::{SignalKind, signal};

use crate::contest::{Contestant, Footprint, Recipe};
use crate::machine::Machine;
use crate::ratios::{Summary, rivals};
use crate::results::{Entry, Results, Series};
use crate::server::Product;
use crate::setting::{Link, Setting};
use crate::workload::{Round, Workload};

/// An allocator that counts the clients' allocations. Counting costs a few nanoseconds per
/// allocation, so it slows down only the clients that allocate.
#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

/// Length of our client's Zipf warm-up, in rounds. The cache needs several thousand operations per
/// client to reach its steady state.
const CACHE_WARM_UP: u32 = 10;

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
    /// Run in these settings [default: idle, or all with --runs]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SETTING")]
    settings: Vec<Setting>,
    /// Run N times with new servers, and print one table of ratios to Redis and PostgreSQL
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=25))]
    #[arg(conflicts_with = "locks")]
    runs: Option<u32>,
    /// Write an SVG chart of the ratios to this file
    #[arg(long, value_name = "FILE", requires = "runs")]
    chart: Option<PathBuf>,
    /// Total seconds that each peer runs each workload in a run [default: 5, or 1 with --runs]
    #[arg(long, value_name = "N", value_parser = seconds)]
    seconds: Option<f64>,
    /// Number of rounds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Number of locks to hold for the memory measurement, or 0 to skip it. PostgreSQL takes
    /// minutes for 100,000
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(..=150_000))]
    locks: u32,
    /// Measure three members with TLS, directly and through agents, three etcd servers and Redis
    #[arg(long, conflicts_with_all = ["only", "workloads", "settings", "runs"])]
    cluster: bool,
    /// Measure a full semaphore with 240 tasks in three processes, and a Redis list
    #[arg(long, conflicts_with_all = ["only", "workloads", "settings", "runs", "cluster"])]
    semaphore: bool,
    /// Run as a helper process, with this role in JSON
    #[arg(long, hide = true)]
    helper: Option<String>,
    /// Seed for the random workloads
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl Options {
    fn seconds(&self) -> f64 {
        self.seconds
            .unwrap_or(if self.runs.is_some() { 1.0 } else { 5.0 })
    }

    fn settings(&self) -> Vec<Setting> {
        match self.runs {
            Some(_) => selected(&self.settings, Setting::value_variants()),
            None => selected(&self.settings, &[Setting::Idle]),
        }
    }

    fn workloads(&self) -> Vec<Workload> {
        match self.runs {
            Some(_) => selected(&self.workloads, &ratios::WORKLOADS),
            None => selected(&self.workloads, Workload::value_variants()),
        }
    }

    /// Returns `true` if the output needs the figures of `recipe` for `workload`.
    fn needs(&self, recipe: Recipe, workload: Workload) -> bool {
        match self.runs {
            Some(_) => recipe == Recipe::Ours || rivals(workload).contains(&recipe),
            None => recipe.supports(workload),
        }
    }

    fn round(&self, number: u64) -> Round {
        Round {
            duration: Duration::from_secs_f64(self.seconds() / f64::from(self.rounds)),
            number,
            seed: self.seed,
        }
    }
}

/// Returns the chosen values, or the defaults if there are none, in the order of their declaration.
fn selected<T: ValueEnum + PartialEq>(chosen: &[T], defaults: &[T]) -> Vec<T> {
    let chosen = if chosen.is_empty() { defaults } else { chosen };
    let all = T::value_variants().iter();
    all.filter(|it| chosen.contains(it)).cloned().collect()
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
    if let Some(role) = &options.helper {
        return runtime.block_on(helper::run(role));
    }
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
    if options.cluster {
        return cluster::run(options.rounds, |number| options.round(number)).await;
    }
    if options.semaphore {
        return semaphore::run(options.rounds, |number| options.round(number)).await;
    }
    let recipes = recipes(options);
    if let Some(runs) = options.runs {
        return summarize(&recipes, runs, options).await;
    }
    for setting in options.settings() {
        report(&recipes, setting, options).await?;
    }
    Ok(())
}

/// Runs every setting `runs` times, and prints the ratios.
async fn summarize(recipes: &[Recipe], runs: u32, options: &Options) -> Result<(), String> {
    for workload in options.workloads() {
        if !rivals(workload).iter().any(|it| recipes.contains(it)) {
            let (title, rival) = (workload.title(), rivals(workload)[0].title());
            return Err(format!(
                "cannot compare \"{title}\" without {rival}; install and select that service, \
                 or choose other --workloads"
            ));
        }
    }
    let mut machine = Machine::inspect()?;
    let settings = options.settings().into_iter().map(|it| (it, Vec::new()));
    let mut summary = Summary {
        settings: settings.collect(),
    };
    let mut entrants = String::new();
    for run in 1..=runs {
        for (setting, all) in &mut summary.settings {
            eprintln!("run {run} of {runs}: {}", setting.title());
            let results = measure(recipes, *setting, options, &mut machine).await?;
            entrants = results.entrants();
            all.push(results);
        }
    }
    machine.recheck()?;
    println!("{machine}\n{entrants}\n");
    println!("Ours divided by the peer: median (range) over {runs} run(s), then both medians.\n");
    println!("{}", summary.table());
    if let Some(path) = &options.chart {
        std::fs::write(path, summary.chart())
            .map_err(|why| format!("cannot write the chart to {}: {why}", path.display()))?;
    }
    Ok(())
}

/// Starts new servers, and runs the selected workloads in one setting.
async fn measure(
    recipes: &[Recipe],
    setting: Setting,
    options: &Options,
    machine: &mut Machine,
) -> Result<Results, String> {
    let link = setting.link()?;
    let mut results = Results::default();
    let mut contestants = Vec::new();
    for &recipe in recipes {
        let name = recipe.title();
        eprintln!("starting {name}");
        let contestant = recipe.enter(link).await.map_err(peer::failed(name))?;
        warm_up(&contestant, options)
            .await
            .map_err(peer::failed(name))?;
        let server = &contestant.server;
        if recipe == Recipe::Redis {
            machine.measure_redis(&server.address())?;
        }
        results.recipes.push(recipe);
        results.entries.push(Entry {
            name,
            version: server.version()?,
            settings: server.settings(),
        });
        contestants.push(contestant);
    }
    let _busy_loops = setting.load()?;
    results.round_trip = link.round_trip()?;
    for workload in options.workloads() {
        eprintln!("{}", workload.title());
        let series = rounds(&contestants, workload, options).await?;
        results.series.extend(series);
    }
    Ok(results)
}

/// Runs one setting once, and prints the figures of every recipe.
async fn report(recipes: &[Recipe], setting: Setting, options: &Options) -> Result<(), String> {
    let mut machine = Machine::inspect()?;
    let mut results = measure(recipes, setting, options, &mut machine).await?;
    if options.locks > 0 && setting == Setting::Idle {
        eprintln!("memory of {} locks held", options.locks);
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
    println!(
        "{}: bare round trip {:.1?}",
        setting.title(),
        results.round_trip
    );
    println!("{machine}\n{}\n\n{}\n", results.entrants(), results.table());
    Ok(())
}

/// Measures memory use on a fresh server. A server that has held many locks before would reuse
/// memory that it already allocated.
async fn footprint(recipe: Recipe, locks: usize) -> Result<Footprint, String> {
    recipe.enter(Link::Direct).await?.hold(locks).await
}

/// Returns the selected recipes whose service is installed, and prints installation hints for the
/// missing services.
fn recipes(options: &Options) -> Vec<Recipe> {
    let workloads = options.workloads();
    let mut recipes = Vec::from(Recipe::ALL);
    if options.runs.is_some() {
        recipes.retain(|&recipe| workloads.iter().any(|&it| options.needs(recipe, it)));
    }
    let mut products = selected(&options.only, Product::value_variants());
    products.retain(|&product| recipes.iter().any(|it| it.product() == product));
    for product in products.extract_if(.., |it| !it.is_installed()) {
        let name = format!("{product:?}").to_lowercase();
        eprintln!("not installed: {name}. {}", product.install());
    }
    recipes.retain(|it| it.product() == Product::Rmd || products.contains(&it.product()));
    recipes
}

/// Runs a large number of lock operations once.
async fn warm_up(contestant: &Contestant, options: &Options) -> Result<(), String> {
    let round = options.round(u64::MAX);
    let warm = contestant.run(Workload::FirstUseMany, round).await;
    warm.map(drop).map_err(peer::failed("warm-up"))
}

/// Runs all rounds of a workload, alternating between the contestants. Round 0 is a warm-up.
async fn rounds(
    contestants: &[Contestant],
    workload: Workload,
    options: &Options,
) -> Result<Vec<Series>, String> {
    let suited = contestants
        .iter()
        .filter(|it| options.needs(it.recipe, workload));
    let new = |contestant: &Contestant| Series {
        recipe: contestant.recipe,
        workload,
        samples: Vec::new(),
    };
    let mut all: Vec<Series> = suited.clone().map(new).collect();
    for number in 0..=options.rounds {
        for (contestant, series) in suited.clone().zip(&mut all) {
            let mut round = options.round(number.into());
            if (number, workload, series.recipe.product()) == (0, Workload::Zipf, Product::Rmd) {
                round.duration *= CACHE_WARM_UP;
            }
            let sample = contestant.run(workload, round).await;
            let title = series.recipe.title();
            let sample = sample.map_err(|why| format!("{title}: {}: {why}", workload.title()))?;
            if number > 0 {
                series.samples.push(sample);
            }
        }
    }
    Ok(all)
}
