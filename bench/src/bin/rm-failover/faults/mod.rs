//! Measures what one failure costs the clients that did not fail.
//!
//! Each row of the table is one kind of failure. A *trial* injects that failure into a new
//! deployment at one timing. Trials mostly wait, so several run concurrently, each in its own
//! process and network. The run fails if a healthy job was ended.
//!
//! | Module | Contents |
//! |---|---|
//! | `rows` | the failures and their targets |
//! | `trial` | the timing and the injection of a failure |
//! | `deployment`, `etcd` | the hosts and the servers |
//! | `casualty` | the client that fails, in the rows that have one |
//! | `jobs` | the healthy holders |
//! | `stall` | the requests for free locks |
//! | `unit` | the restart delay of the systemd unit |

pub(crate) mod casualty;
mod deployment;
mod etcd;
mod jobs;
mod rows;
mod stall;
pub(crate) mod trial;
mod unit;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use rm_bench::table;
use rm_test_support::built::workspace_root;
use rm_test_support::namespaces::Namespaces;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use self::rows::ROWS;
pub(crate) use self::rows::{Row, row_parser};
use self::trial::Outcome;

/// The default number of concurrent trials for each CPU. A trial of a debug build uses about a
/// quarter of a CPU.
const TRIALS_PER_CPU: u16 = 2;

/// The options of this benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct FaultOptions {
    /// Maximum number of concurrent trials
    #[arg(long, global = true, default_value_t = default_concurrency())]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: u16,
    /// Number of timings for each row of faults, of which 9 differ [default: depends on the row]
    #[arg(long, global = true, value_parser = clap::value_parser!(u16).range(1..))]
    trials: Option<u16>,
    /// The systemd unit that sets the restart delay
    #[arg(long, global = true, value_name = "FILE", default_value_os_t = packaged_unit())]
    unit: PathBuf,
    /// Keep the logs of each trial in this directory
    #[arg(long, global = true, value_name = "DIR")]
    logs: Option<PathBuf>,
}

fn default_concurrency() -> u16 {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    u16::try_from(cpus).map_or(u16::MAX, |cpus| cpus.saturating_mul(TRIALS_PER_CPU))
}

fn packaged_unit() -> PathBuf {
    workspace_root().join("packaging/systemd/rmd.service")
}

/// Fails if this process cannot create network namespaces.
pub(crate) async fn check_namespaces() -> Result<(), String> {
    let created = Namespaces::new(["check"]).await.map(drop);
    created.map_err(|cause| format!("the table of failures needs root and iproute2: {cause}"))
}

/// Measures the `selected` rows, or all rows if none is selected, and prints the table.
pub(crate) async fn run(
    programs: &Path,
    options: &FaultOptions,
    selected: &[&Row],
) -> Result<(), String> {
    for program in ["rmd", "rmctl"].map(|name| programs.join(name)) {
        if !program.is_file() {
            let program = program.display();
            return Err(format!(
                "{program} does not exist; build it, or pass --programs"
            ));
        }
    }
    let restart_delay = unit::restart_delay(&options.unit)?;

    let is_selected = |row: &&Row| selected.is_empty() || selected.contains(row);
    let rows: Vec<&Row> = ROWS.iter().filter(is_selected).collect();
    let results = run_trials(programs, options, &rows).await?;

    println!("The restart delay is {restart_delay:?}.\n");
    table::print_header(
        "| Row | Failure | Trials | Stall | Direct jobs ended | Ended behind agents | Target |",
    );
    let mut problems = Vec::new();
    for row in rows {
        let mut outcomes = Vec::new();
        for (_, result) in results.iter().filter(|(measured, _)| *measured == row) {
            match result {
                Ok(outcome) => outcomes.push(*outcome),
                Err(cause) => problems.push(format!("{}: {cause}", row.name)),
            }
        }
        println!("{}", format_row(row, &outcomes));
        if row.must_keep_locks() && outcomes.iter().any(Outcome::has_ended_jobs) {
            problems.push(format!("{}: healthy jobs were ended", row.name));
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    problems.dedup();
    Err(problems.join("; "))
}

async fn run_trials(
    programs: &Path,
    options: &FaultOptions,
    rows: &[&'static Row],
) -> Result<Vec<(&'static Row, Result<Outcome, String>)>, String> {
    // Starting the long trials first keeps all slots in use until the end.
    let mut rows = rows.to_vec();
    rows.sort_by_key(|row| std::cmp::Reverse((row.runs_alone(), row.duration())));

    let running = Arc::new(Semaphore::new(options.concurrency.into()));
    // Starting the servers is a burst of work, so only one trial does it at a time.
    let starting = Arc::new(Semaphore::new(1));
    let mut trials = JoinSet::new();
    for row in rows {
        for number in 0..options.trials.unwrap_or(row.trials) {
            let slots = if row.runs_alone() {
                options.concurrency
            } else {
                1
            };
            let slots = Arc::clone(&running).acquire_many_owned(slots.into()).await;
            let setup = Arc::clone(&starting).acquire_owned().await;
            let setup = setup.expect("the semaphore is never closed");

            let mut command = Command::new(this_program()?);
            command.args(["trial", row.name, &number.to_string()]);
            command.arg("--programs").arg(programs);
            command.arg("--unit").arg(&options.unit);
            if let Some(logs) = &options.logs {
                command.arg("--logs").arg(logs);
            }
            trials.spawn(async move {
                let outcome = await_outcome(command, setup).await;
                drop(slots);
                (row, outcome)
            });
        }
    }
    Ok(trials.join_all().await)
}

/// Runs a trial's process, and releases `setup` when the trial has started its servers.
async fn await_outcome(
    mut command: Command,
    setup: OwnedSemaphorePermit,
) -> Result<Outcome, String> {
    let child = command.stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(failed("start a trial"))?;
    let mut lines = lines_of(&mut child);
    next_line(&mut lines).await;
    drop(setup);

    let outcome = next_line(&mut lines).await;
    let status = child.wait().await.map_err(failed("wait for a trial"))?;
    let outcome = outcome.as_deref().and_then(Outcome::decode);
    outcome.ok_or_else(|| format!("a trial ended without a result ({status})"))
}

fn format_row(row: &Row, outcomes: &[Outcome]) -> String {
    let stalls = || outcomes.iter().map(|outcome| outcome.stall);
    let stall = match stalls().min().zip(stalls().max()) {
        Some((only, _)) if outcomes.len() == 1 => format!("{:.1} s", only.as_secs_f64()),
        Some((least, most)) => format!("{:.1} to {:.1} s", least.as_secs_f64(), most.as_secs_f64()),
        None => "not measured".to_owned(),
    };
    let ended = |count: fn(&Outcome) -> usize| {
        let ended: usize = outcomes.iter().map(count).sum();
        format!(
            "{ended} of {}",
            outcomes.len() * jobs::RENEWAL_OFFSETS.len()
        )
    };
    let cells = [
        row.failure.to_owned(),
        outcomes.len().to_string(),
        stall,
        ended(|outcome| outcome.ended_directly),
        ended(|outcome| outcome.ended_behind_agents),
        row.target.to_owned(),
    ];
    table::row(row.name, cells)
}

fn this_program() -> Result<PathBuf, String> {
    std::env::current_exe().map_err(failed("find this program"))
}

/// The lines that a process writes to its standard output.
type Output = Lines<BufReader<ChildStdout>>;

fn lines_of(child: &mut Child) -> Output {
    BufReader::new(child.stdout.take().expect("standard output is piped")).lines()
}

/// Returns the next line, or `None` if the output has ended.
async fn next_line(output: &mut Output) -> Option<String> {
    output.next_line().await.ok().flatten()
}

/// Returns a function that describes the failure of `operation`.
fn failed<E: Display>(operation: &str) -> impl Fn(E) -> String {
    move |error| format!("cannot {operation}: {error}")
}
