//! Tests of the surroundings that scripts, units and containers bring along: variables, files that move, limits, a log that
//! nobody reads.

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
fn variables_with_nothing_in_them_are_not_set() {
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
fn space_and_line_ends_around_addresses_do_no_harm() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = rmd(dir.path());
    command
        .args(["--listen", "127.0.0.1:0, [::1]:0", "--check-config"])
        .env("RM_HTTP", "127.0.0.1:0\r");
    let output = finish(command);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn what_check_config_passes_can_start() {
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
fn a_file_in_another_encoding_is_to_be_saved_as_utf_8() {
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
        stderr(&output).contains("save it as UTF-8"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn the_command_runs_though_a_file_of_rmctl_was_moved_while_it_waited() {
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
    until_somebody_waits(&server, "x");
    std::fs::rename(&rules, &gone).expect("moved");
    holder.close_stdin();
    assert_eq!(waiter.lines.next().as_deref(), Some("ran"));
}

fn until_somebody_waits(server: &Daemon, name: &str) {
    let shown = Running::start(server.rmctl(&["--json", "watch", name]));
    let is_wanted = |line: String| {
        let line: Value = serde_json::from_str(&line).expect("an object");
        line["state"] == "wanted"
    };
    while !is_wanted(shown.lines.next().expect("it is told of")) {}
}

#[test]
fn a_server_whose_log_nobody_reads_goes_on() {
    // All that a pipe holds, and a server that logs more than that.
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
    log.write_all(&vec![b'.'; 60_000]).expect("there is room");
    drop(log);
    let mut server = Listening::start(&mut command).expect("it listens");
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
fn what_the_command_started_dies_with_rmctl() {
    let server = Daemon::start();
    let mut running = server.hold(&["x"], "sleep 1000 & echo $!; wait");
    let started = running.lines.next().expect("its number");
    let started = rustix::process::Pid::from_raw(started.parse().expect("a number")).expect("one");
    assert!(test_kill_process(started).is_ok());
    running.signal(Signal::KILL);
    // Its output has an end when the last process that could write has ended.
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
        eprintln!("not tested: nobody may make a file system without /proc here");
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
fn as_the_first_process_of_a_container_it_passes_signals_on_and_ends_as_its_command_does() {
    let isolated = ["--pid", "--fork", "--kill-child"];
    let mut can = Command::new("unshare");
    let can = can.args(isolated).arg("true").stderr(Stdio::null());
    let can = can.status();
    if !can.is_ok_and(|status| status.success()) {
        eprintln!("not tested: nobody may number processes anew here");
        return;
    }
    let server = Daemon::start();
    let mut command = Command::new("unshare");
    command
        .args(isolated)
        .arg(&*RMCTL)
        .args(["lock", "a", "--"]);
    // The number of its parent there is 1, and the signal is for that one.
    let script = "trap 'exit 5' TERM; kill -TERM $PPID; while :; do sleep 0.1; done";
    command.args(["sh", "-c", script]);
    command.env("RM_ENDPOINTS", &server.address);
    let output = finish(command);
    assert_eq!(code(&output), Some(5), "{}", stderr(&output));
}
