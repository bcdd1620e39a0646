//! The model runner.
//!
//! **One process per model.** On a deadlock, the engine (loom or shuttle) panics while the model's
//! wakers are still alive. Dropping the wakers panics again, which aborts the process. [`check`]
//! therefore runs each test in a child process, so that a failing model does not affect the others.
//!
//! **Cases.** A model can run on several cases, such as all pairs of conflicting modes. The cases
//! are explored one at a time in the model's process, and the report contains the totals.
//!
//! **Failure output.** Loom failures show the steps of the shortest failing execution, and shuttle
//! failures show the schedule. Both include a command that reproduces the failure.
//!
//! **Incomplete runs fail.** Loom stops silently when it reaches a time or execution limit. This
//! runner treats that as a failure, because a truncated run proves nothing.

mod again;
#[cfg(not(rm_shuttle))]
mod exhaustive;
#[cfg(rm_shuttle)]
mod random;
#[cfg(not(rm_shuttle))]
mod steps;

use core::fmt;
use core::time::Duration;
use std::env;
use std::process::{Command, ExitStatus};
use std::time::Instant;

#[cfg(not(rm_shuttle))]
pub use self::exhaustive::{Limits, explore};
#[cfg(rm_shuttle)]
pub use self::random::{Limits, explore, replay};

/// The environment variable that tells a child process which model to run.
const MODEL_VARIABLE: &str = "RM_LOOM_MODEL";

/// The bound on the interleavings that loom explores. Shuttle uses random schedules and ignores the
/// bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// All interleavings. Suitable for two threads, or for three that do little work.
    Full,
    /// Only interleavings with at most `LOOM_MAX_PREEMPTIONS` preemptions (3 by default).
    Given,
}

/// The report of a complete run of a model.
#[derive(Clone, Debug)]
pub struct Report {
    /// The model's name.
    pub name: String,
    /// The number of cases that were run.
    pub cases: usize,
    /// The total number of executions across all cases.
    pub executions: u64,
    /// The duration of the run.
    pub duration: Duration,
    /// A human-readable description of the search, such as its bound or seed.
    pub search: String,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            cases,
            executions,
            duration,
            search,
        } = self;
        let millis = duration.as_millis();
        write!(f, "model {name}: ")?;
        if *cases != 1 {
            write!(f, "{cases} cases, ")?;
        }
        write!(f, "{executions} executions, {millis} ms, {search}")
    }
}

/// Checks `model` in a child process and prints its [`Report`].
///
/// Call this function once, from the test named `name`, because the child process reruns that test.
/// If the test is in a module, include the module path, as in `train::exclusion_of_two`.
///
/// # Panics
///
/// Panics if an execution fails, the run is incomplete, or there is no test named `name`.
pub fn check(name: &str, bound: Bound, model: impl Fn() + Clone + Send + Sync + 'static) {
    check_each(name, bound, &[()], move |()| model());
}

/// Checks `model` on each of `cases`, like [`check`]. If `cases` is empty, prints a note and
/// returns.
///
/// # Panics
///
/// Panics if an execution of any case fails, the run is incomplete, or there is no test named
/// `name`.
pub fn check_each<C>(
    name: &str,
    bound: Bound,
    cases: &[C],
    model: impl Fn(C) + Clone + Send + Sync + 'static,
) where
    C: Clone + fmt::Debug + Send + Sync + 'static,
{
    if cases.is_empty() {
        println!("model {name}: no cases; the scenario does not apply to this type's modes");
    } else if env::var(MODEL_VARIABLE).as_deref() == Ok(name) {
        let erased = |case: &C| {
            let (case, model) = (case.clone(), model.clone());
            ErasedCase {
                words: format!("{case:?}"),
                model: Box::new(move || model(case.clone())),
            }
        };
        let report = explore_each(name, bound, &mut cases.iter().map(erased));
        eprintln!("{report}");
    } else {
        run_in_child_process(name);
    }
}

/// A model combined with one of its cases. The type is erased so that the model checker's generic
/// code is compiled once, instead of once for each of hundreds of models.
struct ErasedCase {
    words: String,
    model: Box<dyn Fn() + Send + Sync>,
}

/// Explores each case. Runs in the model's child process.
fn explore_each(name: &str, bound: Bound, cases: &mut dyn Iterator<Item = ErasedCase>) -> Report {
    let started = Instant::now();
    let limits = Limits::new(bound);
    let mut total: Option<Report> = None;
    for (index, ErasedCase { words, model }) in cases.enumerate() {
        // Announce the case. After a failure, the last announcement identifies the failing case.
        eprintln!("{CASE}{index}: {words}");
        #[cfg(rm_shuttle)]
        if let Some(schedule) = random::asked_for(name) {
            if schedule.case == index {
                replay(&schedule.text, model);
            }
            continue;
        }
        let spent = started.elapsed();
        #[cfg(not(rm_shuttle))]
        steps::begin_case(index);
        let report = explore(name, limits.less(spent), model);
        match &mut total {
            Some(total) => {
                total.cases += 1;
                total.executions += report.executions;
                total.duration += report.duration;
            }
            None => total = Some(report),
        }
    }
    total.unwrap_or_else(|| Report {
        name: name.into(),
        cases: 1,
        executions: 1,
        duration: started.elapsed(),
        search: "replay passed".into(),
    })
}

/// The prefix of the output line that announces a case.
const CASE: &str = "case ";

/// The exit status and standard error output of a model's process.
struct Ended {
    status: ExitStatus,
    stderr: String,
}

/// Runs one model in a child process.
fn run(name: &str, variables: &[(&str, String)]) -> Ended {
    let program = env::current_exe().expect("cannot determine the path of the test executable");
    let output = Command::new(program)
        .args([name, "--exact", "--nocapture"])
        .env(MODEL_VARIABLE, name)
        .envs(variables.iter().map(|(variable, value)| (variable, value)))
        .output()
        .expect("cannot run the test executable in a child process");
    Ended {
        status: output.status,
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn run_in_child_process(name: &str) {
    let Ended { status, stderr } = run(name, &[]);
    let report = stderr
        .lines()
        .find(|line| line.starts_with(&format!("model {name}: ")));
    match report {
        Some(report) if status.success() => println!("{report}"),
        _ => panic!(
            "model {name} failed, {status}:\n{}{}",
            quoted(&stderr),
            again(name, &stderr)
        ),
    }
}

/// Formats a child process's output as an indented quotation.
///
/// Omits backtraces unless `RUST_BACKTRACE` requests them. A deadlock causes a double panic, which
/// always prints an irrelevant backtrace of about a hundred lines.
fn quoted(text: &str) -> String {
    let is_asked_for = env::var("RUST_BACKTRACE").is_ok_and(|it| it != "0");
    let mut is_trace = false;
    let is_told = |line: &&str| {
        is_trace = *line == "stack backtrace:" || is_trace && line.starts_with(' ');
        is_asked_for || !is_trace
    };
    let lines = text.lines().filter(is_told);
    lines.map(|line| format!("  | {line}\n")).collect()
}

/// Returns the steps that led to the failure and the command that reproduces it.
fn again(name: &str, stderr: &str) -> String {
    #[cfg(not(rm_shuttle))]
    {
        let steps = steps::shortest(name, stderr).unwrap_or_default();
        let command = again::command("loom", name);
        let hint = if stderr.contains("deadlock; threads") {
            "timeouts and deadlock detection do not run in this kind of model; to check \
             application code, use `rm_loom::app::Model`\n"
        } else {
            ""
        };
        format!("{steps}{hint}the search is deterministic; to reproduce, run: {command}\n")
    }
    #[cfg(rm_shuttle)]
    random::again(name, stderr)
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn unrequested_backtrace_is_omitted() {
        let stderr = "deadlock\nstack backtrace:\n   0: 0x1 - f\n      at f.rs:1\naborting";
        if std::env::var_os("RUST_BACKTRACE").is_none() {
            assert_eq!(quoted(stderr), "  | deadlock\n  | aborting\n");
        }
    }
}
