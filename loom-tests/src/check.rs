//! The runner of models: it takes one through its executions.
//!
//! **One process per model.** A deadlock makes the engine panic while the model's wakers are alive; dropping them then
//! panics again and aborts the process. So [`check`] starts the test program anew for its one test, and a
//! model takes no other down.
//!
//! **Cases.** A model can be tried on several cases, such as all pairs of modes that conflict. Each is searched by
//! itself, one after the other in the process of the model, and the report adds them up.
//!
//! **What failed.** Under loom, the steps of the shortest run that fails; under shuttle, the schedule. And the command that
//! runs it again.
//!
//! **Complete or failed.** Loom stops without a word when a limit on time or on executions is reached. Here that is
//! a failure: a model that was cut short has shown nothing.

mod again;
#[cfg(rm_loom)]
mod exhaustive;
#[cfg(all(rm_shuttle, not(rm_loom)))]
mod random;
#[cfg(rm_loom)]
mod steps;

use core::fmt;
use core::time::Duration;
use std::env;
use std::process::{Command, ExitStatus};
use std::time::Instant;

#[cfg(rm_loom)]
pub use self::exhaustive::{Limits, explore};
#[cfg(all(rm_shuttle, not(rm_loom)))]
pub use self::random::{Limits, explore, replay};

/// Tells the process that runs one model which one.
const MODEL_VARIABLE: &str = "RM_LOOM_MODEL";

/// The part of what can happen that loom explores. Shuttle draws its schedules at random, and has no bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// Every order. For two threads, and three that do little.
    Full,
    /// Up to as many preemptions per execution as `LOOM_MAX_PREEMPTIONS` says, 3 if it says nothing.
    Given,
}

/// The report of a complete run of a model.
#[derive(Clone, Debug)]
pub struct Report {
    /// The model's name.
    pub name: String,
    /// The number of cases that it was tried on.
    pub cases: usize,
    /// The number of executions that all of them had.
    pub executions: u64,
    /// The time that it took.
    pub duration: Duration,
    /// The kind of these executions, in words.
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

/// Checks `model` in a process of its own, and prints its [`Report`].
///
/// To be called once, by the test called `name`: the new process runs that test. The name of a test in a module has
/// the module's in front, as in `train::exclusion_of_two`.
///
/// # Panics
/// If an execution fails, the run is incomplete, or there is no test of that name.
pub fn check(name: &str, bound: Bound, model: impl Fn() + Clone + Send + Sync + 'static) {
    check_each(name, bound, &[()], move |()| model());
}

/// As [`check`], on each of several cases. Without any there is nothing to show, and the report says so.
///
/// # Panics
/// If an execution of any case fails, the run is incomplete, or there is no test of that name.
pub fn check_each<C>(
    name: &str,
    bound: Bound,
    cases: &[C],
    model: impl Fn(C) + Clone + Send + Sync + 'static,
) where
    C: Clone + fmt::Debug + Send + Sync + 'static,
{
    if cases.is_empty() {
        println!("model {name}: no case, as no modes of this type can meet so");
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
        run_apart(name);
    }
}

/// A model on one case, without its type: so the engine is compiled once, and not for each of hundreds of models.
struct ErasedCase {
    words: String,
    model: Box<dyn Fn() + Send + Sync>,
}

/// Explores each case, in the process of one model.
fn explore_each(name: &str, bound: Bound, cases: &mut dyn Iterator<Item = ErasedCase>) -> Report {
    let started = Instant::now();
    let limits = Limits::new(bound);
    let mut total: Option<Report> = None;
    for (index, ErasedCase { words, model }) in cases.enumerate() {
        // The last of these lines tells which case failed.
        eprintln!("{CASE}{index}: {words}");
        #[cfg(all(rm_shuttle, not(rm_loom)))]
        if let Some(schedule) = random::asked_for(name) {
            if schedule.case == index {
                replay(&schedule.text, model);
            }
            continue;
        }
        let spent = started.elapsed();
        #[cfg(rm_loom)]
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
        search: "replayed, and it passes".into(),
    })
}

/// The start of the line that announces a case.
const CASE: &str = "case ";

/// The end of a model's process.
struct Ended {
    status: ExitStatus,
    said: String,
}

/// Runs one model in a process of its own.
fn run(name: &str, variables: &[(&str, String)]) -> Ended {
    let program = env::current_exe().expect("a test knows its program");
    let output = Command::new(program)
        .args([name, "--exact", "--nocapture"])
        .env(MODEL_VARIABLE, name)
        .envs(variables.iter().map(|(variable, value)| (variable, value)))
        .output()
        .expect("a test program can be started again");
    Ended {
        status: output.status,
        said: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn run_apart(name: &str) {
    let Ended { status, said } = run(name, &[]);
    let report = said
        .lines()
        .find(|line| line.starts_with(&format!("model {name}: ")));
    match report {
        Some(report) if status.success() => println!("{report}"),
        _ => panic!(
            "model {name} failed, {status}:\n{}{}",
            quoted(&said),
            again(name, &said)
        ),
    }
}

/// The output of another process, set off from our own.
///
/// A panic during another one prints a backtrace, whether that was asked for or not. A deadlock has one, a hundred lines long,
/// which says nothing of the model.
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

/// The steps that led to the failure, and the command that runs the model again, as it failed.
fn again(name: &str, said: &str) -> String {
    #[cfg(rm_loom)]
    {
        let steps = steps::shortest(name, said).unwrap_or_default();
        let command = again::command("loom", name);
        format!("{steps}the search is the same every time: {command}\n")
    }
    #[cfg(all(rm_shuttle, not(rm_loom)))]
    random::again(name, said)
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn a_backtrace_that_nobody_asked_for_is_left_out() {
        let said = "deadlock\nstack backtrace:\n   0: 0x1 - f\n      at f.rs:1\naborting";
        if std::env::var_os("RUST_BACKTRACE").is_none() {
            assert_eq!(quoted(said), "  | deadlock\n  | aborting\n");
        }
    }
}
