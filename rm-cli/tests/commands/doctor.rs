//! Tests of `rmctl doctor` with real processes.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rm_test_support::cli::{Daemon, objects, rmctl};
use rm_test_support::net::{connect, until};
use rm_test_support::process::{Running, code, finish, stderr, stdout};
use rm_test_support::proxy::{Cable, Proxy};
use rustix::process::{Signal, geteuid};

/// Returns an address without a listener, using a port that was free a moment ago.
fn nowhere() -> String {
    let port = std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
    port.expect("a port").to_string()
}

#[test]
fn single_local_server_is_healthy() {
    let daemon = Daemon::start();
    let output = daemon.run(&["--json", "doctor", "--watch", "0.5"]);
    assert_eq!(
        code(&output),
        Some(0),
        "{}{}",
        stdout(&output),
        stderr(&output)
    );
    let findings = objects(&output);
    let is_there = |check: &str| findings.iter().any(|finding| finding["check"] == check);
    for check in [
        "clock",
        "wall clock",
        "reach",
        "standing",
        "coordinator",
        "lease",
        "tls",
        "files",
        "data dir",
        "version",
    ] {
        assert!(is_there(check), "no finding for {check}");
    }
    for finding in &findings {
        let is_ok = finding["level"] == "ok";
        assert_eq!(is_ok, finding["advice"] == "", "{finding}");
        assert_ne!(finding["level"], "fail", "{finding}");
    }
}

#[cfg(feature = "objects")]
#[test]
fn object_server_is_checked_for_slow_transactions() {
    let daemon = Daemon::start_with(&["--objects"]);
    let findings = objects(&daemon.run(&["--json", "doctor", "--watch", "0"]));
    let of_objects = findings
        .iter()
        .find(|finding| finding["check"] == "objects");
    assert_eq!(of_objects.expect("a finding")["level"], "ok");
}

#[test]
fn dead_endpoint_fails_with_advice() {
    let dead = nowhere();
    let output = finish(rmctl(&["--endpoints", &dead, "doctor", "--watch", "0"]));
    assert_eq!(code(&output), Some(1));
    let text = stdout(&output);
    assert!(text.contains("FAIL  reach"), "{text}");
    assert!(text.contains("start the server"), "{text}");
}

#[test]
fn socket_permission_error_is_not_reported_as_dead_server() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::set_permissions(dir.path(), Permissions::from_mode(0o755))
        .expect("permissions are set");
    let socket = format!("unix:{}", dir.path().join("s").display());
    let _daemon = Daemon::start_with(&["--listen", &socket, "--socket-mode", "000"]);
    // Root can open any socket, so in that case run as another user. That user needs an accessible
    // copy of the binary.
    let program = dir.path().join("rmctl");
    let as_other = |args: &[&str]| {
        let mut command = rmctl(args);
        if geteuid().is_root() {
            command = Command::new(&program);
            command.current_dir("/").uid(65_534).gid(65_534).args(args);
        }
        command.env("RM_ENDPOINTS", &socket);
        finish(command)
    };
    std::fs::copy(&*rm_test_support::cli::RMCTL, &program).expect("copied");
    let text = stdout(&as_other(&["doctor", "--watch", "0"]));
    assert!(text.contains("FAIL  reach"), "{text}");
    assert!(text.contains("this user may not open"), "{text}");
    assert!(!text.contains("start the server"), "{text}");
    for args in [&["ls"][..], &["lock", "-w", "1", "x", "--", "true"]] {
        let output = as_other(args);
        assert_eq!(code(&output), Some(77), "{}", stderr(&output));
        let told = stderr(&output);
        assert!(told.contains("this user may not open"), "{told}");
        assert!(!told.contains("is it running"), "{told}");
    }
}

#[test]
fn denied_inspection_is_not_reported_as_dead_server() {
    let dir = tempfile::tempdir().expect("a directory");
    let rules = dir.path().join("rules.toml");
    let text = "[[allow]]\nwho = [\"*\"]\nwhat = [\"read\"]\n";
    std::fs::write(&rules, text).expect("written");
    let daemon = Daemon::start_with(&["--rules", &rules.display().to_string()]);
    let text = stdout(&daemon.run(&["doctor", "--watch", "0"]));
    assert!(text.contains("FAIL  reach"), "{text}");
    assert!(text.contains("no [[allow]] rule"), "{text}");
    assert!(!text.contains("start the server"), "{text}");
}

#[test]
fn paused_server_fails_while_running_server_passes() {
    let (good, paused) = (Daemon::start(), Daemon::start());
    paused.signal(Signal::STOP);
    let both = format!("{},{}", good.address, paused.address);
    let output = finish(rmctl(&[
        "--json",
        "--endpoints",
        &both,
        "doctor",
        "--watch",
        "0",
    ]));
    assert_eq!(code(&output), Some(1));
    let of = |address: &str| {
        let findings = objects(&output);
        let reach = findings
            .into_iter()
            .find(|finding| finding["check"] == "reach" && finding["subject"] == address);
        reach.expect("a finding for the endpoint")["level"].clone()
    };
    assert_eq!(of(&good.address), "ok");
    assert_eq!(of(&paused.address), "fail");
    paused.signal(Signal::CONT);
}

#[test]
fn two_standalone_servers_are_distinguished_from_a_cluster() {
    let one = Daemon::start_with(&["--name", "one"]);
    let two = Daemon::start_with(&["--name", "two"]);
    let both = format!("{},{}", one.address, two.address);
    let output = finish(rmctl(&["--endpoints", &both, "doctor", "--watch", "0"]));
    assert_eq!(code(&output), Some(1));
    let text = stdout(&output);
    assert!(text.contains("one and two are standalone"), "{text}");
}

/// Returns the texts of the warnings about names.
fn name_warnings(daemon: &Daemon) -> Vec<String> {
    let mut findings = objects(&daemon.run(&["--json", "doctor", "--watch", "0"]));
    findings.retain(|finding| finding["check"] == "names" && finding["level"] == "warn");
    findings.iter().map(|it| it["text"].to_string()).collect()
}

#[tokio::test]
async fn limit_that_waits_for_another_is_reported() {
    let daemon = Daemon::start();
    let client = connect(&daemon.address, "job").await;
    let old = client.semaphore("slots", 2).acquire_owned(1).await;
    let new = tokio::spawn(client.semaphore("slots", 3).acquire_owned(1).into_future());
    until("the doctor warns", || !name_warnings(&daemon).is_empty()).await;
    let warnings = name_warnings(&daemon);
    assert!(warnings[0].contains("'slots'") && warnings[0].contains("2 and 3"));

    drop(old);
    let _new = new.await;
    assert_eq!(name_warnings(&daemon), [""; 0]);
}

#[tokio::test]
async fn name_that_is_held_as_two_types_of_lock_is_reported() {
    let daemon = Daemon::start();
    let client = connect(&daemon.address, "job").await;
    let (whole, ranges) = (client.rw_lock("disk"), client.byte_range("disk"));
    let _held = (whole.write().await, ranges.write(0..1).await);
    let warnings = name_warnings(&daemon);
    assert!(
        warnings[0].contains("rw-lock and byte-range"),
        "{warnings:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_disappears_during_the_check_fails() {
    let daemon = Daemon::start();
    let proxy = Proxy::to(&daemon.address).await;
    let command = rmctl(&["--endpoints", &proxy.endpoint, "doctor", "--watch", "3"]);
    let mut doctor = Running::start(command);

    // The survey makes 16 connections, and the first queries make at least one.
    until("the doctor has its answers", || proxy.connections() > 16).await;
    proxy.set(Cable::Cut);
    assert!(doctor.lines.find("FAIL  reach").is_some());
    assert_eq!(doctor.end().code(), Some(1));
}
