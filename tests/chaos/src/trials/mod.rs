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

pub(crate) mod casualty;
mod deployment;
mod etcd;
mod jobs;
mod rows;
mod stall;
pub(crate) mod trial;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;

use rm_test_support::namespaces::Namespaces;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use self::rows::{ROWS, Row, row_parser};
use self::trial::Outcome;
use crate::process::this_program;
use crate::run::{Keep, program};

/// The default number of concurrent trials for each CPU. A trial of a debug build uses about a
/// quarter of a CPU.
const TRIALS_PER_CPU: u16 = 2;

/// The options of the trials.
#[derive(Debug, clap::Args)]
pub(crate) struct TrialArgs {
    /// Maximum number of concurrent trials
    #[arg(long, default_value_t = default_concurrency())]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: u16,
    /// Number of timings for each row of faults, of which 9 differ [default: depends on the row]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    trials: Option<u16>,
    /// Directory in which to keep the logs [default: a temporary directory, kept only on failure]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The directory with the rmd and rmctl to test [default: the directory of this program]
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Measure only these rows
    #[arg(value_parser = row_parser(), value_name = "ROW")]
    rows: Vec<&'static Row>,
}

fn default_concurrency() -> u16 {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    u16::try_from(cpus).map_or(u16::MAX, |cpus| cpus.saturating_mul(TRIALS_PER_CPU))
}

/// Measures the selected rows, or all rows if none is selected, and prints the table.
pub(crate) async fn run(options: &TrialArgs) -> Result<ExitCode, String> {
    // Report a missing requirement once, instead of once for each trial.
    program(options.programs.as_deref(), "rmctl")?;
    let programs = program(options.programs.as_deref(), "rmd")?.with_file_name("");
    let created = Namespaces::new(["check"]).await.map(drop);
    created.map_err(|cause| format!("the trials need root and iproute2: {cause}"))?;

    let logs = Keep::new(options.dir.as_deref())?;
    let is_selected = |row: &&Row| options.rows.is_empty() || options.rows.contains(row);
    let rows: Vec<&Row> = ROWS.iter().filter(is_selected).collect();
    let results = run_trials(&programs, logs.path(), options, &rows).await?;

    println!(
        "| Row | Failure | Trials | Stall | Direct jobs ended | Ended behind agents | Target |",
    );
    println!("|---|---|---|---|---|---|---|");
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
        return Ok(ExitCode::SUCCESS);
    }
    println!("logs: {}", logs.stay().display());
    problems.dedup();
    Err(problems.join("; "))
}

async fn run_trials(
    programs: &Path,
    logs: &Path,
    options: &TrialArgs,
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
            command.arg("tied").arg(this_program()?);
            command.args(["trial", row.name, &number.to_string()]);
            command.args([programs, logs]);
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
    format!("| {} | {} |", row.name, cells.join(" | "))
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
