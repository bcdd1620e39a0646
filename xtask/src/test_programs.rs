//! Runs test binaries, two at a time.
//!
//! Cargo runs test binaries sequentially. That leaves the CPUs idle, because tests that start
//! servers mostly wait.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// Number of test binaries that run concurrently. The number is small because each binary uses one
/// thread per CPU and the tests are timing-sensitive.
const LANES: usize = 2;

/// Time after which a test binary is suspected of hanging. Its partial output is then printed to
/// identify the test.
const SLOW: Duration = Duration::from_secs(180);

/// A test program that cargo has built.
#[derive(Debug, PartialEq)]
pub(crate) struct Program {
    /// The name of its cargo target.
    target: String,
    /// The folder of its package.
    folder: PathBuf,
    path: PathBuf,
}

/// Builds the test binaries of `cargo test SELECTION`. Doctests are not included.
pub(crate) fn build(workspace: &Workspace, selection: &[&str]) -> Result<Vec<Program>, String> {
    let built = Cargo::new(workspace, [&["test", "--no-run"], selection].concat()).messages()?;
    let by_source: BTreeMap<_, _> = built.iter().filter_map(Program::parse).collect();
    Ok(by_source.into_values().collect())
}

/// Runs `programs` with `args`, continuing after failures.
pub(crate) fn run(
    workspace: &Workspace,
    programs: Vec<Program>,
    args: &[&str],
    report: &mut Report,
) -> Result<(), String> {
    // A skipped test passes, and the harness hides the notice of a passed test by default.
    let args = [args, &["--show-output"]].concat();
    run_all(programs, &args, &workspace.target("test-logs"), report)
}

fn run_all(
    programs: Vec<Program>,
    args: &[&str],
    logs: &Path,
    report: &mut Report,
) -> Result<(), String> {
    fs::create_dir_all(logs)
        .map_err(|error| format!("cannot create {}: {error}", logs.display()))?;
    let before = report.tally.passed;
    let waiting = Mutex::new(programs.into_iter());
    let next = || {
        waiting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .next()
    };
    let lane = || {
        let (mut own, mut failures) = (Report::default(), Vec::new());
        while let Some(program) = next() {
            failures.extend(program.run(args, logs, &mut own).err());
        }
        (own, failures)
    };
    let mut failures = Vec::new();
    thread::scope(|scope| {
        for lane in [(); LANES].map(|()| scope.spawn(lane)) {
            let (own, more) = lane.join().expect("a lane does not panic");
            *report += own;
            failures.extend(more);
        }
    });
    match &failures[..] {
        [] if report.tally.passed == before => Err("no test ran; check the name".into()),
        [] => Ok(()),
        _ => Err(failures.join("\n")),
    }
}

impl Program {
    pub(crate) fn target(&self) -> &str {
        &self.target
    }

    /// Extracts the source path and test binary from a cargo message, if it describes one.
    fn parse(message: &Value) -> Option<(&str, Self)> {
        let program = Self {
            target: message["target"]["name"].as_str()?.into(),
            folder: Path::new(message["manifest_path"].as_str()?)
                .parent()?
                .into(),
            path: message["executable"].as_str()?.into(),
        };
        let source = message["target"]["src_path"].as_str()?;
        (message["profile"]["test"] == true).then_some((source, program))
    }

    /// Runs the binary and then prints its output.
    fn run(&self, args: &[&str], logs: &Path, report: &mut Report) -> Result<(), String> {
        let log = logs.join(self.path.file_name().unwrap_or_default());
        eprintln!("running, with output in {}", log.display());
        let output = || String::from_utf8_lossy(&fs::read(&log).unwrap_or_default()).into_owned();
        let show = || print!("{}", without_successes(&output()));
        let (is_success, own) = thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                if ended.recv_timeout(SLOW) == Err(mpsc::RecvTimeoutError::Timeout) {
                    show();
                }
            });
            Cargo::test_program(&self.folder, &self.path, args).logged(&log)
        })?;
        *report += own;
        show();
        let failed = || {
            format!(
                "tests of {} failed: {}{}",
                self.folder.display(),
                log.display(),
                failure_summary(&output())
            )
        };
        is_success.then_some(()).ok_or_else(failed)
    }
}

/// Removes the section that `--show-output` adds to the output of a test binary.
fn without_successes(output: &str) -> String {
    let Some((progress, rest)) = output.split_once("\nsuccesses:\n") else {
        return output.into();
    };
    let end = rest
        .find("\nfailures:\n")
        .or_else(|| rest.rfind("\ntest result: "));
    format!("{progress}{}", &rest[end.unwrap_or_default()..])
}

/// Returns the location and the first line of each failed test's panic, with a line for each.
///
/// A CI system may keep only the end of the output, and no log file.
fn failure_summary(output: &str) -> String {
    let (_, failures) = output.split_once("\nfailures:\n").unwrap_or_default();
    let line_pairs = failures.lines().zip(failures.lines().skip(1));
    let panics = line_pairs.filter(|(line, _)| line.contains(" panicked at "));
    let lines = panics.map(|(location, message)| format!("\n    {location} {message}"));
    lines.collect::<Vec<_>>().concat()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn outcome_of(commands: &[&str]) -> Result<(), String> {
        let logs = tempfile::tempdir().expect("a directory");
        let program = |name: &&str| Program {
            target: (*name).into(),
            folder: logs.path().into(),
            path: name.into(),
        };
        run_all(
            commands.iter().map(program).collect(),
            &[],
            logs.path(),
            &mut Report::default(),
        )
    }

    #[test]
    fn each_failing_binary_is_reported() {
        let why = outcome_of(&["false", "true", "test", "expr"]).expect_err("three fail");
        assert_eq!(why.lines().count(), 3, "{why}");
    }

    #[test]
    fn a_run_without_a_test_fails() {
        let why = outcome_of(&["true"]).expect_err("the program has no tests");
        assert!(why.contains("no test ran"), "{why}");
    }

    #[test]
    fn only_the_output_of_failed_tests_is_shown() {
        let output =
            "test a ... ok\n\nsuccesses:\nnoise\n\nfailures:\ncause\n\ntest result: FAILED\n";
        assert_eq!(
            without_successes(output),
            "test a ... ok\n\nfailures:\ncause\n\ntest result: FAILED\n"
        );
    }

    #[test]
    fn the_summary_names_only_the_panics_of_failed_tests() {
        let output = "\nsuccesses:\nthread 'a' panicked at a.rs:1:1:\nexpected\n\
                      \nfailures:\nnoise\nthread 'b' panicked at b.rs:2:1:\ncause\nbacktrace\n";
        assert_eq!(
            failure_summary(output),
            "\n    thread 'b' panicked at b.rs:2:1: cause"
        );
    }

    #[test]
    fn non_test_binaries_are_ignored() {
        let message = |is_test| {
            json!({
                "manifest_path": "/a/Cargo.toml",
                "executable": "/t/rmd",
                "target": { "name": "rmd", "src_path": "/a/rmd.rs" },
                "profile": { "test": is_test },
            })
        };
        assert!(Program::parse(&message(true)).is_some());
        assert_eq!(Program::parse(&message(false)), None);
    }
}
