//! Tests of conditions that arise in scripts, systemd units and containers: environment variables,
//! moved files, resource limits and a log that is never read.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};

use rm_test_support::cli::{Daemon, RMCTL, RMD, rmctl, rmd};
use rm_test_support::pki::SelfSigned;
use rm_test_support::process::{Listening, Running, code, finish, pid, stderr};
use rustix::process::{Signal, test_kill_process};
use serde_json::Value;

#[test]
fn empty_variables_count_as_unset() {
    let daemon = Daemon::start();
    let mut command = daemon.rmctl(&["status"]);
    for name in [
        "RM_TLS_CA",
        "RM_TLS_CERT",
        "RM_TLS_KEY",
        "RM_TLS_SERVER_NAME",
    ] {
        command.env(name, "");
    }
    let output = finish(command);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    let mut command = rmd(daemon.dir.path());
    command.arg("--check-config");
    for name in [
        "RM_CONFIG",
        "RM_LEASE",
        "RM_CREDITOR",
        "RM_COORDINATOR",
        "RM_WEIGHT",
        "RM_LOG_FORMAT",
    ] {
        command.env(name, "");
    }
    let output = finish(command);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn whitespace_around_addresses_is_ignored() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = rmd(dir.path());
    command
        .args(["--listen", "127.0.0.1:0, [::1]:0", "--check-config"])
        .env("RM_HTTP", "127.0.0.1:0\r");
    let output = finish(command);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn check_config_rejects_settings_that_prevent_startup() {
    let dir = tempfile::tempdir().expect("a directory");
    let many = vec!["127.0.0.1:0"; 17].join(",");
    for settings in [
        &["--lease", "500ms"][..],
        &["--name", ""],
        &["--creditor", "127.0.0.1"],
        &["--listen", &many],
        #[cfg(feature = "http")]
        &["--listen", "127.0.0.1:7", "--http", "127.0.0.1:7"],
    ] {
        let mut command = rmd(dir.path());
        command.args(settings).arg("--check-config");
        let checked = finish(command);
        let mut command = rmd(dir.path());
        command.args(settings);
        let started = finish(command);
        assert_eq!(code(&started), Some(78), "{settings:?}");
        assert_eq!(
            code(&checked),
            Some(78),
            "{settings:?}: {}",
            stderr(&checked)
        );
    }
}

#[test]
fn non_utf_8_config_error_advises_saving_as_utf_8() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("rmd.toml");
    let text: Vec<u8> = "\u{feff}name = \"a\"\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    std::fs::write(&path, text).expect("written");
    let mut command = rmd(dir.path());
    command.arg("--config").arg(&path).arg("--check-config");
    let output = finish(command);
    assert_eq!(code(&output), Some(78));
    assert!(
        stderr(&output).contains("save the file as UTF-8"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn command_runs_although_ca_file_moved_during_the_wait() {
    let dir = tempfile::tempdir().expect("a directory");
    let (rules, gone) = (dir.path().join("ca.pem"), dir.path().join("gone.pem"));
    let certificate = SelfSigned::new(&["localhost"], Some("localhost"));
    std::fs::write(&rules, certificate.pem).expect("written");
    let socket = format!("unix:{}", dir.path().join("s").display());
    let mut server = Daemon::start_with(&["--listen", &socket]);
    server.address = socket;
    let mut holder = server.hold(&["x"], "read line");
    let mut command = server.rmctl(&["lock", "x", "--", "echo", "ran"]);
    command.env("RM_TLS_CA", &rules);
    let waiter = Running::start(command);
    until_a_request_waits(&server, "x");
    std::fs::rename(&rules, &gone).expect("moved");
    holder.close_stdin();
    assert_eq!(waiter.lines.next().as_deref(), Some("ran"));
}

fn until_a_request_waits(server: &Daemon, name: &str) {
    let shown = Running::start(server.rmctl(&["--json", "watch", name]));
    let is_wanted = |line: String| {
        let line: Value = serde_json::from_str(&line).expect("an object");
        line["state"] == "wanted"
    };
    while !is_wanted(shown.lines.next().expect("watch prints an event")) {}
}

#[test]
fn server_keeps_serving_when_its_log_is_not_read() {
    // Nearly fill the pipe, and make the server log more than the pipe can hold.
    let (unread, log) = rustix::pipe::pipe().expect("a pipe");
    let mut log = File::from(log);
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(&*RMD);
    command
        .args([
            "--json",
            "--log",
            "trace",
            "--listen",
            "127.0.0.1:0",
            "--data-dir",
        ])
        .arg(dir.path())
        .stderr(log.try_clone().expect("a copy"));
    log.write_all(&vec![b'.'; 60_000])
        .expect("the pipe has capacity");
    drop(log);
    let mut server = Listening::start(&mut command).expect("the server is listening");
    for turn in 0..20 {
        let mut command = rmctl(&["lock", "x", "--", "true"]);
        command.env("RM_ENDPOINTS", &server.address);
        let output = finish(command);
        assert_eq!(code(&output), Some(0), "{turn}: {}", stderr(&output));
    }
    server.child.kill_and_wait();
    drop::<OwnedFd>(unread);
}

#[test]
fn descendants_of_the_command_die_with_rmctl() {
    let server = Daemon::start();
    let mut running = server.hold(&["x"], "sleep 1000 & echo $!; wait");
    let started = running.lines.next().expect("the process ID");
    let started = rustix::process::Pid::from_raw(started.parse().expect("a number")).expect("one");
    assert!(test_kill_process(started).is_ok());
    running.signal(Signal::KILL);
    // The output reaches EOF when the last process that could write to it has exited.
    running.end();
    assert_ne!(pid(&running.child), started);
}

#[test]
fn without_proc_the_command_runs() {
    let can = Command::new("unshare")
        .args(["-m", "true"])
        .stderr(Stdio::null())
        .status();
    if !can.is_ok_and(|status| status.success()) {
        eprintln!("skipped: this user cannot create a mount namespace without /proc");
        return;
    }
    let server = Daemon::start();
    let mut command = Command::new("unshare");
    command
        .args([
            "-m",
            "sh",
            "-c",
            "mount -t tmpfs none /proc && exec \"$0\" lock a -- echo ran",
        ])
        .arg(&*RMCTL)
        .env("RM_ENDPOINTS", &server.address);
    let output = finish(command);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn rmctl_as_pid_1_forwards_signals_and_exit_code() {
    let isolated = ["--pid", "--fork", "--kill-child"];
    let mut can = Command::new("unshare");
    let can = can.args(isolated).arg("true").stderr(Stdio::null());
    let can = can.status();
    if !can.is_ok_and(|status| status.success()) {
        eprintln!("skipped: this user cannot create a PID namespace");
        return;
    }
    let server = Daemon::start();
    let mut command = Command::new("unshare");
    command
        .args(isolated)
        .arg(&*RMCTL)
        .args(["lock", "a", "--"]);
    // In the namespace, the command's parent has PID 1 and receives the signal.
    let script = "trap 'exit 5' TERM; kill -TERM $PPID; while :; do sleep 0.1; done";
    command.args(["sh", "-c", script]);
    command.env("RM_ENDPOINTS", &server.address);
    let output = finish(command);
    assert_eq!(code(&output), Some(5), "{}", stderr(&output));
}

#[test]
fn rmctl_as_pid_1_reaps_orphans() {
    let isolated = ["--pid", "--fork", "--kill-child"];
    let can = Command::new("unshare").args(isolated).arg("true").output();
    if !can.is_ok_and(|output| output.status.success()) {
        eprintln!("skipped: this user cannot create a PID namespace");
        return;
    }
    let server = Daemon::start();
    // A zombie can be signaled until it is reaped.
    let script = "orphan=$(sleep 600 >&- & echo $!); while kill $orphan; do sleep 0.01; done";
    for args in [
        &["lock", "a"][..],
        &["op", "run", "--exclusive", "a", "work"],
    ] {
        let mut command = Command::new("unshare");
        command.args(isolated).arg(&*RMCTL).args(args);
        command.args(["--", "sh", "-c", script]);
        command.env("RM_ENDPOINTS", &server.address);
        let output = finish(command);
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    }
}
