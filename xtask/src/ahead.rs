//! Prepares later steps of the test suite in the background, using the CPU time that earlier steps
//! leave idle.
//!
//! Models, simulations and the fuzzer each need a separate build that takes minutes, and their
//! tests are CPU-bound. Tests with real servers mostly wait. The CPU-bound work therefore runs
//! concurrently with the steps, at the lowest priority. A step still runs its own build, which is
//! instant if the background build has finished and otherwise waits for cargo's lock. The results
//! of background tests are reported when their step is reached.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use crate::cargo::Cargo;
use crate::report::Report;

/// Polling interval for the running job.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A background job.
#[derive(Debug)]
pub(crate) enum Job {
    /// A build. If it fails, the step that needs the build reports the error.
    Build(Cargo),
    /// The tests of the named step.
    Tests(String, Cargo),
}

/// The pending, running and finished background jobs. Dropping this value cancels them.
#[derive(Debug, Default)]
pub(crate) struct Ahead(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<Job>,
    child: Option<Child>,
    /// The step whose tests are running.
    running: Option<String>,
    done: BTreeMap<String, Outcome>,
    is_over: bool,
}

/// The outcome of tests that ran in the background.
#[derive(Debug)]
pub(crate) struct Outcome {
    line: String,
    log: PathBuf,
    is_success: bool,
}

impl Ahead {
    /// Starts running `jobs` sequentially. Test output is saved in `folder`.
    pub(crate) fn start(jobs: Vec<Job>, folder: PathBuf) -> Self {
        let state = State {
            waiting: jobs.into(),
            ..State::default()
        };
        let ahead = Self(Arc::new(Mutex::new(state)));
        let state = Arc::clone(&ahead.0);
        thread::spawn(move || while next(&state, &folder) {});
        ahead
    }

    /// Returns the outcome of a step's background tests, waiting for them if they are running. If
    /// the tests have not started, cancels them and returns `None`.
    pub(crate) fn outcome(&self, step: &str) -> Option<Outcome> {
        loop {
            let mut state = lock(&self.0);
            if let Some(done) = state.done.remove(step) {
                return Some(done);
            }
            if state.running.as_deref() != Some(step) {
                let is_other = |job: &Job| !matches!(job, Job::Tests(name, _) if name == step);
                state.waiting.retain(is_other);
                return None;
            }
            drop(state);
            thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Ahead {
    fn drop(&mut self) {
        let mut state = lock(&self.0);
        state.is_over = true;
        if let Some(mut child) = state.child.take() {
            // Kill cargo's children too, or they would keep running. Any of them may have exited
            // already.
            let parent = child.id().to_string();
            let _ = Command::new("pkill")
                .args(["-KILL", "-P", &parent])
                .status();
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the next job. Returns `true` if more jobs may follow.
fn next(state: &Mutex<State>, folder: &Path) -> bool {
    let tests = {
        let mut state = lock(state);
        if state.is_over {
            return false;
        }
        let (cargo, tests) = match state.waiting.pop_front() {
            None => return false,
            Some(Job::Build(cargo)) => (cargo, None),
            Some(Job::Tests(step, cargo)) => {
                let log = folder.join(format!("{step}.log"));
                let _ = fs::create_dir_all(folder);
                // If the log cannot be created, skip this job. The step will run the tests itself.
                let Ok(file) = File::create(&log) else {
                    return true;
                };
                let outcome = Outcome {
                    line: cargo.line().to_owned(),
                    log,
                    is_success: false,
                };
                (cargo, Some((step, outcome, file)))
            }
        };
        let (tests, log) = tests.map_or((None, None), |(step, outcome, log)| {
            (Some((step, outcome)), Some(log))
        });
        // If `nice` is unavailable, run nothing in the background.
        state.child = cargo.spawn_at_idle_priority(log).ok();
        if state.child.is_none() {
            return false;
        }
        state.running = tests.as_ref().map(|(step, _)| step.clone());
        tests
    };
    let ended = loop {
        thread::sleep(POLL_INTERVAL);
        let mut state = lock(state);
        match &mut state.child {
            None => return false,
            Some(child) => match child.try_wait() {
                Ok(None) => {}
                Ok(Some(status)) => break Some(status),
                Err(_) => break None,
            },
        }
    };
    let mut state = lock(state);
    state.child = None;
    state.running = None;
    if let Some((step, outcome)) = tests {
        let is_success = ended.is_some_and(|status| status.success());
        let outcome = Outcome {
            is_success,
            ..outcome
        };
        state.done.insert(step, outcome);
    }
    true
}

impl Outcome {
    /// Prints the tests' output and adds their counts to the report.
    ///
    /// # Errors
    ///
    /// Fails if a test failed or no test ran.
    pub(crate) fn tell(self, report: &mut Report) -> Result<(), String> {
        let Self {
            line,
            log,
            is_success,
        } = self;
        let printed = fs::read(&log).map_err(|error| format!("{}: {error}", log.display()))?;
        let own = Report::of_output(&printed);
        let printed = String::from_utf8_lossy(&printed);
        println!("$ {line}    # ran in the background\n{printed}");

        let passed = own.tally.passed;
        *report += own;
        match (is_success, passed) {
            (false, _) => Err(format!("`{line}` failed")),
            (true, 0) => Err(format!("`{line}` ran no tests; check the name")),
            (true, _) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::Workspace;

    fn cargo(arg: &str) -> Cargo {
        let workspace = Workspace::locate().expect("the tests run inside the workspace");
        Cargo::new(&workspace, [arg])
    }

    #[test]
    fn drop_cancels_running_jobs() {
        let folder = tempfile::tempdir().expect("a directory");
        let ahead = Ahead::start(vec![Job::Build(cargo("--version"))], folder.path().into());
        let state = Arc::clone(&ahead.0);
        drop(ahead);
        let state = state.lock().expect("the mutex is not poisoned");
        assert!(state.is_over && state.child.is_none());
    }

    #[test]
    fn background_outcome_is_reported_once() {
        let folder = tempfile::tempdir().expect("a directory");
        let jobs = vec![Job::Tests("first".into(), cargo("--version"))];
        let ahead = Ahead::start(jobs, folder.path().into());
        let state = || lock(&ahead.0);
        while state().done.is_empty() {
            thread::yield_now();
        }
        let told = ahead.outcome("first").expect("the job has finished");
        let why = told
            .tell(&mut Report::default())
            .expect_err("the job runs no tests");
        assert!(why.contains("ran no test"), "{why}");
        assert!(
            ahead.outcome("first").is_none(),
            "the outcome was already taken"
        );
    }
}
