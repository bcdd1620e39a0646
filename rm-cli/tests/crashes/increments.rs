//! Tests mutual exclusion with processes that increment a number in a shared file under
//! `rmctl lock`. No increment may be lost, even if lock holders are killed.
//!
//! `RM_LONG=1` runs 1,000 increments per process instead of 125 (25 in the test that kills
//! holders).

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::thread;

use rm_test_support::built;
use rm_test_support::cli::Daemon;
use rm_test_support::process::{Running, code, finish, stderr};
use rustix::process::Signal;

const PROCESSES: u64 = 8;

/// The path of the program that increments the number.
static INCREMENT: LazyLock<String> =
    LazyLock::new(|| built::example("rm-cli", "increment").display().to_string());

/// Returns the number of increments per process: `usual`, or 1,000 if `RM_LONG` is set.
fn increments(usual: u64) -> u64 {
    match std::env::var_os("RM_LONG") {
        Some(_) => 1_000,
        None => usual,
    }
}

fn number(file: &Path) -> u64 {
    let text = std::fs::read_to_string(file).expect("a file");
    let number = text.split_whitespace().next().expect("a number");
    number.parse().expect("a number")
}

#[test]
fn eight_processes_lose_no_increment() {
    let daemon = Daemon::start();
    let file = daemon.dir.path().join("number");
    std::fs::write(&file, "0 0\n").expect("written");
    let path = file.to_str().expect("a plain path");
    let each = increments(125);
    thread::scope(|scope| {
        for _ in 0..PROCESSES {
            scope.spawn(|| {
                for _ in 0..each {
                    let output = daemon.run(&["lock", "-x", "number", "--", &INCREMENT, path]);
                    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
                }
            });
        }
    });
    assert_eq!(number(&file), PROCESSES * each);
}

/// Once the command reports that it is running, and therefore holds the lock, `rmctl` is killed at
/// an arbitrary point.
#[test]
fn eight_processes_lose_no_increment_while_holders_are_killed() {
    let daemon = Daemon::start_with_lease("1s");
    let file = daemon.dir.path().join("number");
    std::fs::write(&file, "0 0\n").expect("written");
    let path = file.to_str().expect("a plain path");
    let each = increments(25);
    thread::scope(|scope| {
        for process in 0..PROCESSES {
            let daemon = &daemon;
            scope.spawn(move || {
                for round in 0..each {
                    if round == each / 2 + process {
                        let mut holder =
                            daemon.hold(&["number"], &format!("exec {} {path}", *INCREMENT));
                        holder.signal(Signal::KILL);
                        holder.end();
                    }
                    let mut command = daemon.rmctl(&["lock", "number", "--"]);
                    command.args([&INCREMENT, path]);
                    let output = finish(command);
                    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
                }
            });
        }
    });
    // A killed holder may have completed its increment before it died.
    let done = PROCESSES * each;
    assert!(
        (done..=done + PROCESSES).contains(&number(&file)),
        "{}",
        number(&file)
    );
}

/// Verifies that the check can fail: without the lock, increments are lost or fencing tokens do not
/// increase.
#[test]
fn collision_is_detected_without_the_lock() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("number");
    std::fs::write(&file, "5 100\n").expect("written");
    let mut command = Command::new(&*INCREMENT);
    command.arg(&file).env("RM_FENCE", "100");
    let increment = Running::start(command);
    assert!(increment.errors.find("came after token 100").is_some());
}

#[test]
fn torn_file_is_detected() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("number");
    let increment = |text: &str| {
        std::fs::write(&file, text).expect("written");
        let mut command = Command::new(&*INCREMENT);
        command.arg(&file).env("RM_FENCE", "4");
        finish(command)
    };

    assert_eq!(code(&increment("7 3\n")), Some(0));
    assert_eq!(number(&file), 8);
    for torn in ["", "7", "7 3", "7 \n", "x 3\n"] {
        let output = increment(torn);
        assert!(stderr(&output).contains("the file is torn"), "{torn:?}");
    }
}
