//! Tests of `rmctl lock --file`, which locks local files without a server and interoperates with
//! `flock`.

use std::path::{Path, PathBuf};
use std::process::Command;

use rm_test_support::cli::{Daemon, RMCTL, rmctl};
use rm_test_support::process::{Running, code, finish, stderr, stdout};
use tempfile::TempDir;

/// Starts a command, and waits until it reports that it holds its lock.
fn start(command: Command) -> Running {
    let running = Running::start(command);
    assert_eq!(running.lines.next().as_deref(), Some("runs"));
    running
}

const HOLD: &str = "echo runs; read line";

fn file() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("job");
    (folder, path)
}

fn lock(flags: &[&str], path: &Path, command: &[&str]) -> Command {
    let path = path.to_str().expect("text");
    rmctl(&[&["lock", "--file", path], flags, &["--"], command].concat())
}

#[test]
fn two_scripts_and_flock_exclude_each_other_without_a_server() {
    let (_folder, path) = file();
    let mut running = start(lock(&[], &path, &["sh", "-c", HOLD]));
    let busy = finish(lock(&["-n", "-E", "42"], &path, &["true"]));
    assert_eq!(code(&busy), Some(42), "{}", stderr(&busy));
    assert!(
        stderr(&busy).contains("is locked by rmctl ("),
        "{}",
        stderr(&busy)
    );
    let flock = |flag| {
        Command::new("flock")
            .args(["-n", flag])
            .arg(&path)
            .arg("true")
            .status()
    };
    assert!(!flock("-s").expect("flock runs").success());
    running.close_stdin();
    running.end();
    assert!(flock("-x").expect("flock runs").success());
    let mut other = Command::new("flock");
    other.arg("-s").arg(&path).args(["-c", HOLD]);
    let _other = start(other);
    assert_eq!(code(&finish(lock(&["-n"], &path, &["true"]))), Some(1));
    let shared = finish(lock(
        &["-s", "-n"],
        &path,
        &["sh", "-c", "echo $RM_MODE$RM_FENCE"],
    ));
    assert_eq!(stdout(&shared), "read\n");
}

#[test]
fn file_is_unlocked_after_killed_rmctls_command_exits() {
    let (_folder, path) = file();
    let mut running = start(lock(&[], &path, &["sh", "-c", "echo runs; sleep 1000"]));
    running.child.kill().expect("killed");
    let next = finish(lock(&["-w", "20"], &path, &["true"]));
    assert_eq!(code(&next), Some(0), "{}", stderr(&next));
}

#[test]
fn exit_code_is_forwarded_and_missing_directory_is_reported() {
    let (_folder, path) = file();
    assert_eq!(
        code(&finish(lock(&[], &path, &["sh", "-c", "exit 7"]))),
        Some(7)
    );
    let failed = finish(lock(&[], &path.join("x"), &["true"]));
    assert_eq!(code(&failed), Some(71), "{}", stderr(&failed));
    assert!(stderr(&failed).contains("job/x"), "{}", stderr(&failed));
}

#[test]
fn duplicate_file_is_locked_once() {
    let (folder, path) = file();
    let again = folder.path().join(".").join("job");
    let again = again.to_str().expect("text");
    let flags = ["-w", "10", "--name", again];
    for _ in ["the file is created", "the file exists"] {
        let done = finish(lock(&flags, &path, &["true"]));
        assert_eq!(code(&done), Some(0), "{}", stderr(&done));
    }
}

#[test]
fn hard_links_are_locked_once() {
    let (folder, path) = file();
    let link = folder.path().join("link");
    std::fs::write(&path, "").expect("written");
    std::fs::hard_link(&path, &link).expect("linked");
    let flags = ["-n", "--name", link.to_str().expect("text")];
    assert_eq!(code(&finish(lock(&flags, &path, &["true"]))), Some(0));
}

#[test]
fn flags_select_which_kinds_of_lock_conflict() {
    let (_folder, path) = file();
    let name = path.to_str().expect("text");
    for (held, wanted, exit) in [
        ("-x", "-s --fcntl", 1),
        ("-s", "--fcntl", 1),
        ("-x", "--flock-only", 1),
        ("--fcntl", "-s", 1),
        ("--flock-only", "--fcntl", 0),
        ("--fcntl", "--flock-only", 0),
        ("--length=10", "--start=9", 1),
        ("--length=10", "--start=10", 0),
    ] {
        let wanted: Vec<_> = wanted.split(' ').collect();
        let inner = [
            &[RMCTL.as_str(), "lock", "--file", "-n"][..],
            &wanted,
            &[name, "--", "true"],
        ];
        let done = finish(lock(&[held], &path, &inner.concat()));
        assert_eq!(code(&done), Some(exit), "{held}, then {wanted:?}");
    }
}

#[test]
fn file_flags_are_rejected_for_distributed_locks() {
    let daemon = Daemon::start();
    for flag in ["--flock-only", "--fcntl", "--start=1", "--any-file-system"] {
        for other in ["-x", "--label=a"] {
            let done = daemon.run(&["lock", flag, other, "x", "--", "true"]);
            assert_eq!(code(&done), Some(64), "{flag} {other}");
        }
    }
}

#[test]
fn quiet_reports_an_error_that_has_the_conflict_exit_code() {
    let (_folder, path) = file();
    let failed = finish(lock(&["-q", "-E", "71"], &path.join("x"), &["true"]));
    assert!(stderr(&failed).contains("job/x"), "{}", stderr(&failed));
}

#[test]
fn quiet_also_hides_a_busy_distributed_lock() {
    let daemon = Daemon::start();
    let inner = ["lock", "-qn", "x", "--", "true"];
    let busy = daemon.run(&[&["lock", "-q", "x", "--", &RMCTL][..], &inner].concat());
    assert_eq!((code(&busy), stderr(&busy)), (Some(1), String::new()));
}

#[test]
fn a_lock_file_that_is_deleted_while_locked_is_reported() {
    let (_folder, path) = file();
    let done = finish(lock(&[], &path, &["rm", path.to_str().expect("text")]));
    assert_eq!(code(&done), Some(0));
    assert!(stderr(&done).contains("deleted or replaced"), "{done:?}");
}
