//! Tests of how long a killed `rmctl` blocks its locks. The servers' lease is longer than any test.

use std::fs;
use std::time::Instant;

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{Running, TIMEOUT, code, stderr, stdout};
use rustix::process::{Pid, Signal, kill_process};

/// A command with a child process. It prints the ID of its `rmctl`.
const JOB: [&str; 4] = ["--", "sh", "-c", "sleep 1000 & echo $PPID; wait"];

/// Starts a server whose `address` is a Unix socket.
pub(crate) fn local_server() -> (Daemon, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = format!("unix:{}/socket", dir.path().display());
    let mut server = Daemon::start_with(&["--lease", "1h", "--listen", &socket]);
    server.address = socket;
    (server, dir)
}

/// Starts `rmctl`, and returns it with its first line.
fn start(server: &Daemon, args: &[&str]) -> (Running, String) {
    let job: &[&str] = if args[0] == "hold" { &[] } else { &JOB };
    let holder = Running::start(server.rmctl(&[args, job].concat()));
    let line = holder.lines.next().expect("the lock is acquired");
    (holder, line)
}

pub(crate) fn proc_file(id: impl std::fmt::Display, name: &str) -> String {
    fs::read_to_string(format!("/proc/{id}/{name}")).unwrap_or_default()
}

pub(crate) fn wait_until(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < TIMEOUT, "the condition never holds");
        std::thread::yield_now();
    }
}

pub(crate) fn watchdog_of(rmctl: &str) -> Pid {
    let entries = fs::read_dir("/proc").expect("Linux").flatten();
    let mut ids = entries.filter_map(|it| it.file_name().to_str()?.parse::<i32>().ok());
    let found = ids.find(|id| {
        proc_file(id, "status").contains(&format!("PPid:\t{rmctl}\n"))
            && proc_file(id, "cmdline").contains("__watchdog")
    });
    found.and_then(Pid::from_raw).expect("a watchdog")
}

pub(crate) fn is_granted(server: &Daemon, wait: &str, flags: &[&str]) -> bool {
    let args = [&["lock", "-w", wait], flags, &["x", "--", "true"]];
    server.run(&args.concat()).status.success()
}

/// Starts a command that has acquired `x` and waits for `y`. Also returns the holder of `y`.
fn start_waiter(server: &Daemon) -> (Running, Running) {
    let blocker = server.hold(&["y"], "read line");
    let waiter = Running::start(server.rmctl(&["lock", "x", "y", "--", "true"]));
    wait_until(|| stdout(&server.run(&["show", "y"])).contains("waits"));
    (waiter, blocker)
}

#[test]
fn locks_of_a_killed_command_are_reclaimed() {
    let (server, _dir) = local_server();
    for (args, flags) in [
        (&["hold", "x"][..], &[][..]),
        (&["lock", "x"], &[]),
        (&["lock", "-s", "x"], &[]),
        (&["lock", "--mode", "ex", "x"], &["--mode", "ex"]),
        (&["op", "run", "--exclusive", "x", "work"], &[]),
    ] {
        let (mut holder, _) = start(&server, args);
        holder.signal(Signal::KILL);
        assert!(is_granted(&server, "20", flags), "{args:?}");
        holder.end();
    }
}

#[test]
fn agent_reclaims_the_locks_of_a_killed_command() {
    let server = Daemon::start_with_lease("1h");
    let agent = Agent::of(&server, "1h");
    let holder = Running::start(agent.rmctl(&[&["lock", "x"], &JOB[..]].concat()));
    holder.lines.next().expect("the lock is acquired");
    holder.signal(Signal::KILL);
    assert!(is_granted(&server, "20", &[]));
}

#[test]
fn no_reclaim_on_exit_keeps_the_lock() {
    for command in ["hold", "lock"] {
        let (server, _dir) = local_server();
        let (mut holder, _) = start(&server, &[command, "--no-reclaim-on-exit", "x"]);
        holder.signal(Signal::KILL);
        holder.end();
        assert!(!is_granted(&server, "0.3", &[]), "{command}");
    }
}

#[test]
fn killed_watchdog_proves_nothing() {
    let (server, _dir) = local_server();
    let mut holder = server.hold(&["x"], "read line");
    let watchdog = watchdog_of(&holder.child.id().to_string());
    kill_process(watchdog, Signal::KILL).expect("killed");
    holder.signal(Signal::KILL);
    holder.end();
    assert!(!is_granted(&server, "0.3", &[]));
}

#[test]
fn outer_lock_is_kept_until_a_nested_command_is_dead() {
    let (server, _dir) = local_server();
    let (holder, inner) = start(&server, &["lock", "x", "--", &RMCTL, "lock", "inner"]);
    // While this end of its pipe is open, the inner watchdog does not kill its group.
    let pipe = format!("/proc/{}/fd/0", watchdog_of(&inner).as_raw_pid());
    let pipe = fs::File::options().write(true).open(pipe).expect("a pipe");
    holder.signal(Signal::KILL);
    assert!(!is_granted(&server, "0.3", &[]));
    drop(pipe);
    assert!(is_granted(&server, "20", &[]));
}

#[test]
fn command_that_is_killed_while_waiting_strands_nothing() {
    let (server, _dir) = local_server();
    let (waiter, _blocker) = start_waiter(&server);
    waiter.signal(Signal::KILL);
    assert!(is_granted(&server, "20", &[]));
}

#[test]
fn watchdog_that_is_killed_during_the_wait_is_replaced() {
    let (server, _dir) = local_server();
    let (mut waiter, mut blocker) = start_waiter(&server);
    let watchdog = watchdog_of(&waiter.child.id().to_string());
    kill_process(watchdog, Signal::KILL).expect("killed");
    wait_until(|| proc_file(watchdog.as_raw_pid(), "status").contains("State:\tZ"));
    blocker.close_stdin();
    assert_eq!(waiter.end().code(), Some(0));
}

#[test]
fn command_does_not_inherit_the_proof() {
    let (server, _dir) = local_server();
    let open = stdout(&server.run(&["lock", "x", "--", "ls", "-l", "/proc/self/fd"]));
    assert!(open.contains("pipe") && !open.contains("eventfd"), "{open}");
}

#[test]
fn short_lease_frees_the_lock_over_tcp() {
    let server = Daemon::start_with_lease("1h");
    let holders = [
        &["hold", "--lease", "2s", "x"][..],
        &["lock", "--lease", "2s", "y"],
        &["op", "run", "--lease", "2s", "--exclusive", "z", "work"],
    ];
    for args in holders {
        start(&server, args).0.signal(Signal::KILL);
    }
    assert!(is_granted(&server, "20", &["y", "z"]));
}

#[test]
fn unusable_lease_is_explained() {
    let server = Daemon::start();
    for (flags, exit, text) in [
        (&["0.5"][..], 64, "between 1s and 1h"),
        (&["soon"], 64, "between 1s and 1h"),
        (&["3s", "--file"], 64, "--file"),
        (&["1m"], 0, "cannot exceed the server's lease"),
    ] {
        let output = server.run(&[&["lock", "--lease"], flags, &["x", "--", "true"]].concat());
        assert_eq!(code(&output), Some(exit), "{flags:?}");
        assert!(stderr(&output).contains(text), "{}", stderr(&output));
    }
}
