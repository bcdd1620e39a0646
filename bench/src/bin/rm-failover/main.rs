//! Benchmarks failures of real servers.
//!
//! ```text
//! cargo xtask bench failover                  builds this program, and runs many-locks and faults
//! rm-failover faults restart crash-loop       runs only these rows
//! rm-failover --programs DIR faults           measures the rmd and rmctl in DIR
//! rm-failover restarts                        restarts each member under many cached locks
//! ```
//!
//! The modules of these commands describe their methods, and
//! docs/reference/performance.md has the results. The client library is always the one that this
//! program was built with.

mod faults;
mod many_locks;
mod probes;
mod restarts;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use rm_test_support::built::artifact;
use tokio::runtime::Builder;

/// Measure how failures affect the clients of a cluster.
#[derive(Debug, Parser)]
struct Options {
    /// The directory with the rmd and rmctl to measure [default: the directory of this program]
    #[arg(long, global = true, value_name = "DIR")]
    programs: Option<PathBuf>,
    #[command(flatten)]
    faults: faults::FaultOptions,
    #[command(flatten)]
    many_locks: many_locks::ManyLocksOptions,
    #[command(subcommand)]
    part: Option<Part>,
}

#[derive(Debug, Subcommand)]
enum Part {
    /// Measure the stall and the lost locks after each kind of single failure; needs root
    Faults {
        /// Measure only these rows
        #[arg(value_parser = faults::row_parser(), value_name = "ROW")]
        rows: Vec<&'static faults::Row>,
    },
    /// Kill a member while a client holds many locks
    ManyLocks,
    /// Restart each member in turn while clients cache many locks
    Restarts {
        /// The number of cached locks
        #[arg(default_value_t = 2_500_000)]
        cached: usize,
        /// The number of restarts of each member
        #[arg(default_value_t = 3)]
        rounds: usize,
    },
    /// Measure one timing of one row
    #[command(hide = true)]
    Trial {
        #[arg(value_parser = faults::row_parser())]
        row: &'static faults::Row,
        number: usize,
    },
    /// Hold locks until standard input is closed
    #[command(hide = true)]
    Client { endpoints: String, count: usize },
}

fn main() -> ExitCode {
    match start(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(cause) => {
            eprintln!("error: {cause}");
            ExitCode::FAILURE
        }
    }
}

fn start(options: &Options) -> Result<(), String> {
    let programs = options.programs.clone().unwrap_or_else(|| artifact(""));
    // A trial moves its thread to another network namespace, which only later threads inherit.
    let mut runtime = match options.part {
        Some(Part::Trial { .. }) => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let runtime = runtime.enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    runtime.block_on(run(&programs, options))
}

async fn run(programs: &Path, options: &Options) -> Result<(), String> {
    let rmd = programs.join("rmd");
    match &options.part {
        None => {
            many_locks::run(&rmd, &options.many_locks).await?;
            println!();
            if let Err(missing) = faults::check_namespaces().await {
                println!("not measured: {missing}");
                return Ok(());
            }
            faults::run(programs, &options.faults, &[]).await
        }
        Some(Part::Faults { rows }) => {
            faults::check_namespaces().await?;
            faults::run(programs, &options.faults, rows).await
        }
        Some(Part::ManyLocks) => many_locks::run(&rmd, &options.many_locks).await,
        Some(Part::Restarts { cached, rounds }) => restarts::run(&rmd, *cached, *rounds).await,
        Some(Part::Trial { row, number }) => {
            faults::trial::run(programs, &options.faults, row, *number).await
        }
        Some(Part::Client { endpoints, count }) => faults::casualty::hold(endpoints, *count).await,
    }
}
