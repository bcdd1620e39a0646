//! Benchmarks failures of real servers.
//!
//! ```text
//! cargo xtask bench failover restarts memory
//! ```
//!
//! The modules of these commands describe their methods, and
//! docs/reference/performance.md has the results. The client library is always the one that this
//! program was built with.

mod many_locks;
mod memory;
mod probes;
mod restarts;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use rm_test_support::built::artifact;

/// Measure how failures affect the clients of a cluster.
#[derive(Debug, Parser)]
struct Options {
    /// The directory with the rmd to measure [default: the directory of this program]
    #[arg(long, global = true, value_name = "DIR")]
    programs: Option<PathBuf>,
    #[command(subcommand)]
    part: Part,
}

#[derive(Debug, Subcommand)]
enum Part {
    /// Kill a member while a client holds many locks
    ManyLocks(many_locks::ManyLocksOptions),
    /// Restart each member in turn while clients cache many locks
    Restarts {
        /// The number of cached locks
        #[arg(default_value_t = 300_000)]
        cached: usize,
        /// The number of restarts of each member
        #[arg(default_value_t = 3)]
        rounds: usize,
    },
    /// Measure the memory of members and of an agent, before and during a rolling restart
    Memory {
        /// The number of held locks
        #[arg(default_value_t = 200_000)]
        locks: usize,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    let rmd = options.programs.unwrap_or_else(|| artifact("")).join("rmd");
    let result = match options.part {
        Part::ManyLocks(options) => many_locks::run(&rmd, &options).await,
        Part::Restarts { cached, rounds } => restarts::run(&rmd, cached, rounds).await,
        Part::Memory { locks } => memory::run(&rmd, locks).await,
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(cause) => {
            eprintln!("error: {cause}");
            ExitCode::FAILURE
        }
    }
}
