//! Benchmarks roles and groups with real processes, and compares a handover with etcd's election.
//!
//! ```text
//! cargo xtask bench roles
//! ```
//!
//! Each member, candidate and watcher has its own client. The clients are spread over several worker
//! processes, which report every event to this process. The modules describe their methods, and
//! docs/reference/performance.md has the results.

mod groups;
mod leaders;
mod worker;
mod workers;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Parser;
use rm_bench::line_socket::Measured;
use rm_bench::table::print_header;
use rm_test_support::built::artifact;
use rm_test_support::process::Listening;

/// Measure how fast roles and groups react to changes.
#[derive(Debug, Parser)]
struct Options {
    /// The number of members in the group
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(2..128))]
    members: u8,
    /// The number of shards in the group
    #[arg(long, default_value_t = 1_024)]
    shards: usize,
    /// The number of watchers behind the agent
    #[arg(long, default_value_t = 400)]
    watchers: usize,
    /// The number of samples of each repeated measurement
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Run as a worker process
    #[arg(long, hide = true)]
    worker: bool,
}

/// Starts `rmd` on `address`, with additional flags.
fn start_rmd(address: &str, flags: &[&str]) -> Measured<Listening> {
    let mut command = Command::new(rmd());
    command.args(["--json", "--log", "off", "--listen", address]);
    Ok(Listening::start(command.args(flags).stdin(Stdio::null()))?)
}

/// Starts a standalone server with the default lease.
fn start_server(address: &str, dir: &Path) -> Measured<Listening> {
    let dir = format!("--data-dir={}", dir.join("data").display());
    start_rmd(address, &["--wait-if-empty=false", &dir])
}

fn rmd() -> PathBuf {
    artifact("rmd")
}

fn main() -> Measured<()> {
    let options = Options::parse();
    if options.worker {
        return worker::run();
    }

    print_header("| Case | Result | Target | Status |");
    groups::measure_with_one_server(&options)?;
    groups::measure_failover(&options)?;
    leaders::measure_watchers(&options)?;
    leaders::compare_with_etcd(&options)
}
