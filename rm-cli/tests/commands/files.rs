//! Tests of `rmctl lock --file`, which locks local files without a server and interoperates with
//! `flock`.

use std::path::{Path, PathBuf};
use std::process::Command;

use rm_test_support::cli::rmctl;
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
    rmctl(&[&["lock", "--file"], flags, &[path, "--"], command].concat())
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
    let flags = ["-w", "10", again];
    for _ in ["the file is created", "the file exists"] {
        let done = finish(lock(&flags, &path, &["true"]));
        assert_eq!(code(&done), Some(0), "{}", stderr(&done));
    }
}
