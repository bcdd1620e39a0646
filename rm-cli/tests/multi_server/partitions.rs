//! Tests of clusters whose members cannot reach each other or cannot reach etcd.

use std::process::Output;
use std::time::{Duration, Instant};

use rm_net::testing::Etcd;
use rm_test_support::cli::{Daemon, RMD, objects};
use rm_test_support::process::{TIMEOUT, code, finish, program, stderr, stdout};

fn start(etcd: &Etcd, name: &str, more: &[&str]) -> Daemon {
    let coordinator = format!("etcd={}", etcd.endpoint());
    let flags = [
        "--coordinator",
        &coordinator,
        "--name",
        name,
        "--lease",
        "6s",
    ];
    Daemon::start_with(&[&flags, more].concat())
}

/// Repeats an `rmctl` command until its output satisfies `is_done`.
fn until(server: &Daemon, args: &[&str], is_done: impl Fn(&Output) -> bool) {
    let start = Instant::now();
    loop {
        let output = server.run(args);
        if is_done(&output) {
            return;
        }
        assert!(start.elapsed() < TIMEOUT, "{output:?}");
    }
}

fn until_active(server: &Daemon, members: usize) {
    until(server, &["--json", "members"], |output| {
        objects(output).first().is_some_and(|view| {
            view["standing"] == "active"
                && view["members"].as_array().map(Vec::len) == Some(members)
        })
    });
}

fn confirm_stopped(etcd: &Etcd) {
    let mut command = program(&RMD);
    command.arg(format!("--coordinator=etcd={}", etcd.endpoint()));
    command.arg("--confirm-stopped");
    let output = finish(command);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

fn start_with_promises(etcd: &Etcd) -> [Daemon; 2] {
    confirm_stopped(etcd);
    let servers = ["a", "b"].map(|name| start(etcd, name, &["--member-promises"]));
    servers.iter().for_each(|server| until_active(server, 2));
    servers
}

#[test]
fn members_without_a_link_become_active_and_doctor_names_the_link() {
    let Some(etcd) = Etcd::start() else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let nowhere = format!("unix:{}/missing.sock", dir.path().display());
    let servers = [
        start(&etcd, "a", &[]),
        start(&etcd, "b", &["--advertise", &nowhere]),
    ];
    servers.iter().for_each(|server| until_active(server, 2));
    until(&servers[0], &["doctor", "--watch", "0"], |output| {
        stdout(output).contains("the link between a and b is broken")
    });
}

#[test]
fn members_with_promises_grant_locks_without_etcd() {
    let Some(mut etcd) = Etcd::start() else {
        return;
    };
    let servers = start_with_promises(&etcd);
    etcd.kill();
    // Keep locking for twice the membership lease.
    let start = Instant::now();
    while start.elapsed() < Duration::from_millis(3_200) {
        let output = servers[0].run(&["lock", "-w", "10", "a", "b", "c", "d", "--", "true"]);
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    }
}

#[test]
fn server_with_promises_creates_a_cluster_only_after_a_confirmation() {
    let Some(etcd) = Etcd::start() else { return };
    let server = start(&etcd, "a", &["--member-promises"]);
    until(&server, &["members"], |output| {
        stderr(output).contains("rmd --confirm-stopped")
    });
    confirm_stopped(&etcd);
    until_active(&server, 1);
}

/// Starts a server, and checks that it needs a new confirmation although etcd has one.
fn assert_confirmation_is_ignored(etcd: &Etcd, confirm_again: impl Fn()) {
    let server = start(etcd, "a", &["--member-promises"]);
    until(&server, &["members"], |output| {
        stderr(output).contains("run 'rmd --confirm-stopped' again")
    });
    // The server may not have sent its first heartbeat yet.
    until(&server, &["members"], |output| {
        confirm_again();
        code(output) == Some(0)
    });
}

#[test]
fn confirmation_does_not_outlive_a_restart_of_etcd() {
    let Some(mut etcd) = Etcd::start() else {
        return;
    };
    confirm_stopped(&etcd);
    etcd.kill();
    etcd.start_again();
    assert_confirmation_is_ignored(&etcd, || confirm_stopped(&etcd));
}

#[test]
fn confirmation_of_an_older_release_counts_only_for_a_waiting_server() {
    let Some(etcd) = Etcd::start() else { return };
    let confirm = || drop(etcd.ctl(&["put", "/rm/default/confirmed-stopped", r#"{"format":1}"#]));
    confirm();
    assert_confirmation_is_ignored(&etcd, confirm);
}

#[test]
fn member_without_promises_restores_the_format_of_older_releases() {
    let Some(etcd) = Etcd::start() else { return };
    let _servers = start_with_promises(&etcd);
    let view = || etcd.ctl(&["get", "/rm/default/view", "--print-value-only"]);
    assert!(view().contains(r#""format":2"#), "{}", view());
    let plain = start(&etcd, "c", &[]);
    until_active(&plain, 3);
    assert!(view().contains(r#""format":1"#), "{}", view());
}
