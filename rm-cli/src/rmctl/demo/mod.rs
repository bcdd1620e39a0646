//! `rmctl demo`: runs a local server and several client processes that work under locks, then
//! checks the results.
//!
//! ```text
//! this process   spawns the others from its own executable and checks their results
//!  server        listens on an ephemeral port and keeps its data in a temporary directory
//!  client ..     each runs tasks on shared files, under locks from the server
//!    ledger      transfers money between accounts in one file; the total must not change
//!    volumes     snapshots volumes under read locks and deletes them under write locks
//!    private     acquires an uncontended lock, which is cached and needs no messages
//! ```
//!
//! **Checks.** Tasks read and write in several steps with pauses in between, so only mutual
//! exclusion keeps the files consistent. Every reader validates what it reads. Every writer checks
//! that the fencing token in the file is lower than its own. At the end, no update may be lost, and
//! all credit must be back at the server. `--sabotage` skips the locks to show that the checks
//! detect violations.
//!
//! **Cleanup.** The child processes exit when their standard input closes, so they never outlive
//! this process. The temporary directory is removed when this process exits normally or on a
//! handled signal.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use rm_node::Client;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::args::DemoArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output};
use crate::io::signals::{ENDING, Signals};
use crate::remote::connect::connect_as;
use crate::remote::pages::Pages;

pub(crate) mod client;
mod ledger;
mod process;
pub(crate) mod server;
mod tally;
pub(crate) mod verdict;
mod volumes;

use self::process::{ClientProcesses, ServerProcess};
use self::tally::{DemoCounts, DemoFault};
use self::verdict::Verdict;

/// How long a phase of the demo may overrun before it is considered stuck.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval for the final checks of the server's ledgers and for directory removal.
const RECHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The first line that the server process prints.
#[derive(Debug, Deserialize, Serialize)]
struct ServerReady {
    address: String,
}

pub(crate) async fn run(args: &DemoArgs, output: Output) -> Result<Exit, Failure> {
    let output = Output::new("demo", output.is_json());
    let mut signals = Signals::listen(&ENDING)?;
    let dir = tempfile::Builder::new().prefix("rmctl-demo-").tempdir();
    let dir = dir.map_err(|error| {
        Failure::system("cannot create a temporary directory", &error)
            .hint("check that the directory named by TMPDIR is writable and has free space")
    })?;
    let verdict = tokio::select! {
        verdict = perform(args, dir.path(), output) => Ok(verdict),
        signal = signals.next() => Err(signal),
    };
    remove(dir).await;

    let verdict = match verdict {
        Ok(verdict) => verdict?,
        Err(signal) => return Ok(Exit::signaled(signal.as_raw())),
    };
    output.print(&verdict, || verdict.describe())?;
    Ok(Exit::VIOLATED.unless(verdict.is_ok()))
}

/// Removes the directory, retrying because processes that were just killed may still write to it
/// briefly.
async fn remove(dir: TempDir) {
    let path = dir.keep();
    let start = Instant::now();
    while path.exists() && start.elapsed() < TIMEOUT {
        if fs::remove_dir_all(&path).is_err() {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    }
}

/// Runs the whole demo and returns its verdict.
async fn perform(args: &DemoArgs, dir: &Path, output: Output) -> Result<Verdict, Failure> {
    let files = dir.join("files");
    let prepared = fs::create_dir(&files)
        .and_then(|()| ledger::found(&files))
        .and_then(|()| volumes::found(&files));
    prepared.map_err(|error| Failure::system("cannot write to the temporary directory", &error))?;

    let mut server = ServerProcess::start(&dir.join("server")).await?;
    let judge = connect_as(std::slice::from_ref(&server.address), "demo-judge".into()).await?;
    let mut clients = ClientProcesses::start(args, &server.address, &files)?;
    explain(args, &server.address, output);
    follow(&mut clients, args, output).await?;

    let counts = clients.counts();
    let ledgers = settle(&judge).await?;
    judge.close().await;
    server.stop().await?;
    let mut verdict = Verdict::new(&counts, &ledgers);
    verdict.judge_ledger(&ledger::read(&files), counts.transfers);
    Ok(verdict)
}

fn explain(args: &DemoArgs, address: &str, output: Output) {
    let text = format!(
        "started a server at {address} and {} client processes; running for {}{}",
        args.clients,
        output::duration(args.seconds),
        if args.sabotage {
            ", WITHOUT the locks"
        } else {
            ""
        },
    );
    output.notice(&text);
}

/// Prints the counters once per second until every client has finished.
async fn follow(
    clients: &mut ClientProcesses,
    args: &DemoArgs,
    output: Output,
) -> Result<(), Failure> {
    let start = Instant::now();
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    let mut before = DemoCounts::default();
    let work = async {
        loop {
            tokio::select! {
                is_over = clients.next() => if is_over? {
                    return Ok(());
                },
                _ = ticks.tick() => {
                    let now = clients.counts();
                    output.notice(&tally::live(start.elapsed(), &before, &now));
                    before = now;
                }
            }
        }
    };
    let stuck = || {
        let error = format!("the clients did not finish within {TIMEOUT:?} of their deadline");
        Failure::new(Exit::SYSTEM, error)
    };
    let limit = args.seconds.saturating_add(TIMEOUT);
    timeout(limit, work).await.unwrap_or_else(|_| Err(stuck()))
}

/// Totals from the server's credit accounts after all clients have disconnected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Ledgers {
    loans: u64,
    holds: u64,
    waiting: u64,
}

impl Ledgers {
    fn is_balanced(&self) -> bool {
        *self == Self::default()
    }
}

/// Polls the server until it has no loans, holds or waiters, or until the timeout expires. Returns
/// the last totals.
async fn settle(judge: &Client) -> Result<Ledgers, Failure> {
    let start = Instant::now();
    loop {
        let mut ledgers = Ledgers::default();
        let mut pages = Pages::new(Vec::new());
        let mut judge = judge;
        while let Some(page) = pages.next(&mut judge).await? {
            for summary in page {
                ledgers.loans += u64::from(summary.debtors);
                ledgers.holds += u64::from(summary.holds);
                ledgers.waiting += u64::from(summary.waiting);
            }
        }
        if ledgers.is_balanced() || start.elapsed() > TIMEOUT {
            return Ok(ledgers);
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}

/// Sleeps briefly so that other tasks can run between and during operations.
async fn pause() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// Writes a file in two halves with a pause between them, so that a concurrent reader would see a
/// torn file.
async fn write_in_steps(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let mut file = fs::File::create(path)?;
    file.write_all(first)?;
    pause().await;
    file.write_all(second)
}

/// Checks that a holder's fencing token is higher than the token that `what` was `written` with.
fn check_fence(what: &str, written: u64, fence: Option<u64>) -> Result<(), DemoFault> {
    match fence {
        Some(fence) if fence <= written => Err(DemoFault::Violation(format!(
            "{what} was written with token {written}, and a later lock has {fence}"
        ))),
        _ => Ok(()),
    }
}
