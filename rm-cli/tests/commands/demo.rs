//! Tests of `rmctl demo` with real processes. The verdict is `ok` with locks and `violated` without
//! them, and the demo leaves no files or processes behind.

use rm_test_support::cli::{objects, rmctl};
use rm_test_support::process::{Running, code, finish, stderr};
use rustix::process::Signal;
use serde_json::Value;

#[test]
fn verdict_is_ok_and_ledgers_balance_with_locks() {
    let output = finish(rmctl(&["demo", "--seconds", "2", "--json"]));
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    let verdicts = objects(&output);
    let [verdict] = &verdicts[..] else {
        panic!("expected one JSON object on standard output: {verdicts:?}")
    };
    assert_eq!(verdict["verdict"], "ok");
    for none in ["violations", "failures", "books"] {
        assert_eq!(verdict[none], 0, "{none} in {verdict}");
    }
    for some in ["reads", "writes", "remote_acquires", "cached_acquires"] {
        assert!(verdict[some].as_u64() > Some(0), "{some} in {verdict}");
    }
    assert!(verdict["writer_wait_ms_max"].is_u64());
}

#[test]
fn without_the_locks_the_verdict_is_violated() {
    let output = finish(rmctl(&["demo", "--seconds", "1", "--json", "--sabotage"]));
    assert_eq!(code(&output), Some(1), "{}", stderr(&output));
    let verdict: &Value = &objects(&output)[0];
    assert_eq!(verdict["verdict"], "violated");
    assert!(verdict["violations"].as_u64() > Some(0), "{verdict}");
}

#[test]
fn signal_stops_demo_and_removes_its_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = rmctl(&["demo", "--seconds", "60"]);
    command.env("TMPDIR", dir.path());
    let mut demo = Running::start(command);
    // Wait for the first progress line, which appears after one second. By then all processes are
    // writing.
    assert!(demo.errors.find(" reads ").is_some());
    demo.signal(Signal::INT);
    // The output reaches EOF when the demo's last process has exited.
    assert_eq!(demo.end().code(), Some(128 + 2));
    let left = std::fs::read_dir(dir.path()).expect("a directory").count();
    assert_eq!(left, 0);
}

#[test]
fn killing_demo_stops_its_child_processes() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = rmctl(&["demo", "--seconds", "60"]);
    command.env("TMPDIR", dir.path());
    let mut demo = Running::start(command);
    assert!(demo.errors.find(" reads ").is_some());
    demo.signal(Signal::KILL);
    // The child processes inherit the demo's standard error, so EOF means that they have exited.
    assert_eq!(demo.end().code(), None);
}
