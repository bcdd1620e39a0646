//! `rm-chaos` runs real server and client processes, injects faults, and checks what the clients
//! observed.
//!
//! ```text
//! cargo xtask chaos --minutes 5 --seed 7
//!
//! run      this process: sets up the network, starts the rest, injects faults, checks the results
//!  rmd     the servers, and an etcd if they use one as their coordinator
//!  agent   an `rmd --agent`, which some clients use
//!  client  processes that acquire locks, access the guarded registers, and record the results
//! ```
//!
//! | Module | Contents |
//! |---|---|
//! | `run` | a whole run, from setup to the report |
//! | `faults`, `single_faults`, `schedule` | the kinds of fault, and the schedules derived from the seed |
//! | `cluster`, `process`, `etcd` | process management |
//! | `network` | namespaces or proxies, and link faults |
//! | `disk` | disk faults |
//! | `client`, `locks` | the clients and their locks |
//! | `record`, `heartbeat`, `register` | the files that clients write |
//! | `history`, `register_checks` | the invariants over all records and registers |
//! | `notifications` | the rules for notifications and exit codes |
//! | `survival`, `starvation` | the rule that a single fault costs no healthy holder its lock |
//! | `trials` | `cargo xtask bench faults`, which times one fault in each new deployment |
//! | `report` | the report |
//!
//! **A run** has a phase of single faults, a phase of overlapping faults, and a healed phase. The
//! lock guarantees must hold in all three, and in the healed phase every client must acquire locks
//! again. The seed determines the fault schedule and the clients' requests, but not how processes
//! and packets interleave. Reproducing a failure may therefore take several runs. All records of a
//! failed run are kept.
//!
//! # Clients
//!
//! | Client | Count | Behavior |
//! |---|---|---|
//! | worker | 10 (`--clients`), every fifth behind the agent | Polls its guards, writes to registers that reject stale fencing tokens, and waits for locks that other clients hold. |
//! | listener | 2, one behind the agent | Holds locks for several leases and awaits only `lost()` or `wanted()`. |
//! | shell | 2, one behind the agent | Runs `rmctl hold` and `rmctl lock`. Each command is a short-lived client with a new session. |
//!
//! # Faults
//!
//! | Target | Faults |
//! |---|---|
//! | processes | Servers, clients and the agent are killed, restarted or paused. etcd is killed or paused. |
//! | links | A server, a client or the agent is isolated from all hosts. Alternatively, one pair is partitioned: client and server, agent and server, two servers, or server and etcd. A partition affects one or both directions. |
//! | disks | A data directory returns I/O errors or becomes read-only, or a sync reports failure although the data was written. Each fault also occurs during a server restart. A preloaded library, `tests/chaos/src/disk_faults.c`, injects them. |
//! | combinations | Two servers are partitioned and a third is killed. Holders are partitioned from one server and another is killed. A client connects while the disk is read-only, and the server then crashes. |
//!
//! In a cluster, the only individual link that proxies can cut is the one between a server and
//! etcd. A server may exit with code 73 after a disk fault. Any other unexpected exit fails the
//! run.

mod client;
mod cluster;
mod disk;
mod etcd;
mod faults;
mod heartbeat;
mod history;
mod locks;
mod network;
mod notifications;
mod participant;
mod process;
mod record;
mod register;
mod register_checks;
mod report;
mod run;
mod schedule;
mod single_faults;
mod starvation;
mod survival;
mod trials;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tokio::runtime::Builder;

/// Test real processes under injected faults
#[derive(Debug, Parser)]
#[command(disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    part: Part,
}

#[derive(Debug, Subcommand)]
enum Part {
    /// Start servers and clients, inject faults, and check the results
    Run(run::RunArgs),
    /// Measure the stall and the lost locks after each kind of single fault; needs root
    Trials(trials::TrialArgs),
    /// Measure one timing of one row
    #[command(hide = true)]
    Trial(trials::trial::Plan),
    /// Hold locks until the process is killed
    #[command(hide = true)]
    Casualty { endpoints: String, count: usize },
    /// Check the records of an earlier run again
    Judge {
        /// The directory with the records
        dir: PathBuf,
    },
    /// Acquire locks and record the results until standard input is closed
    #[command(hide = true)]
    Client(client::ClientArgs),
    /// Run as the command under `rmctl lock`, and record how long it runs
    #[command(hide = true)]
    Command(client::shell::CommandArgs),
    /// Execute a program that is killed when its parent exits
    #[command(hide = true)]
    Tied {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<OsString>,
    },
}

fn main() -> ExitCode {
    match start(Cli::parse().part) {
        Ok(code) => code,
        Err(what) => {
            eprintln!("error: {what}");
            ExitCode::FAILURE
        }
    }
}

fn start(part: Part) -> Result<ExitCode, String> {
    // Use a single thread, because the kernel kills each child when the thread that started it
    // exits.
    let runtime = || {
        let runtime = Builder::new_current_thread().enable_all().build();
        runtime.map_err(|error| format!("cannot start: {error}"))
    };
    match part {
        Part::Run(args) => runtime()?.block_on(run::run(args)),
        Part::Trials(args) => runtime()?.block_on(trials::run(&args)),
        Part::Trial(plan) => runtime()?.block_on(trials::trial::run(plan)),
        Part::Casualty { endpoints, count } => {
            runtime()?.block_on(trials::casualty::hold(&endpoints, count))
        }
        Part::Judge { dir } => run::check_records_again(&dir),
        Part::Client(args) => {
            runtime()?.block_on(client::run(args))?;
            Ok(ExitCode::SUCCESS)
        }
        Part::Command(args) => runtime()?.block_on(client::shell::run_command(args)),
        Part::Tied { words } => match process::tied(&words)? {},
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn cli_definition_is_valid() {
        Cli::command().debug_assert();
    }
}
