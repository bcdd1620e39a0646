//! Tests of how long a killed `rmctl` blocks its locks. The servers' lease is longer than any test.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use rm_test_support::cli::Daemon;
use rm_test_support::cli::agent::Agent;
use rm_test_support::process::{Running, code, stderr, stdout};
use rm_test_support::wait::wait_until;
use rustix::fs::OFlags;
use rustix::process::Signal;

use super::descendants::{is_stopped, signal};

/// A command with a child process. It prints the ID of its keeper.
const JOB: [&str; 4] = ["--", "sh", "-c", "sleep 1000 & echo $PPID; wait"];

/// Starts a server whose `address` is a Unix socket.
pub(crate) fn local_server() -> (Daemon, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = format!("unix:{}/socket", dir.path().display());
    let mut server = Daemon::start_with(&["--listen", &socket]);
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

/// Returns the process ID of the only child of `rmctl`.
fn keeper_of(rmctl: &Running) -> String {
    let is_child =
        |id: &String| proc_file(id, "status").contains(&format!("PPid:\t{}\n", rmctl.child.id()));
    let entries = fs::read_dir("/proc").expect("Linux").flatten();
    let mut ids = entries.filter_map(|entry| entry.file_name().into_string().ok());
    ids.find(is_child).expect("a keeper")
}

/// Suspends `front`. The death of its keeper does not resume it until the result is dropped.
pub(crate) fn suspend_past_the_keeper(front: &str) -> fs::File {
    signal(front, Signal::STOP);
    wait_until("rmctl is stopped", || is_stopped(front));

    // The pipe whose closing resumes the front is the one that it has opened with `O_ASYNC`.
    let is_async = |number: &u32| {
        let info = proc_file(front, &format!("fdinfo/{number}"));
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:\t"));
        let flags = flags.and_then(|flags| u32::from_str_radix(flags, 8).ok());
        flags.is_some_and(|flags| flags & OFlags::ASYNC.bits() != 0)
    };
    let number = (3..1024).find(is_async).expect("a pipe");
    let pipe = format!("/proc/{front}/fd/{number}");
    fs::File::options().write(true).open(pipe).expect("opened")
}

pub(crate) fn is_granted(server: &Daemon, wait: &str, flags: &[&str]) -> bool {
    let args = [&["lock", "-w", wait, "x"], flags, &["--", "true"]];
    server.run(&args.concat()).status.success()
}

/// Starts a command that has acquired `x` and waits for `y`. Also returns the holder of `y`.
fn start_waiter(server: &Daemon, flags: &[&str]) -> (Running, Running) {
    let blocker = server.hold(&["y"], "read line");
    let args = [&["lock"], flags, &["x", "--name=y", "--", "true"]].concat();
    let waiter = Running::start(server.rmctl(&args));
    wait_until("the request waits", || {
        stdout(&server.run(&["show", "y"])).contains("waits")
    });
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
    let server = Daemon::start();
    let agent = Agent::of(&server);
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
fn locks_are_not_reclaimed_if_both_processes_are_killed() {
    let (server, _dir) = local_server();
    let mut holder = server.hold(&["x"], "echo $PPID; read line");
    let keeper = holder.lines.next().expect("an ID");
    let _lifeline = suspend_past_the_keeper(&holder.child.id().to_string());
    signal(&keeper, Signal::KILL);
    holder.signal(Signal::KILL);

    // The output ends because the parent-death signal has killed the command.
    holder.end();
    assert!(!is_granted(&server, "0.3", &[]));
}

#[test]
fn suspended_rmctl_kills_the_command_of_a_killed_keeper() {
    let (server, _dir) = local_server();
    let (holder, keeper) = start(&server, &["lock", "x"]);
    holder.signal(Signal::STOP);
    signal(&keeper, Signal::KILL);
    assert!(is_granted(&server, "20", &[]));
}

#[test]
fn killing_the_parent_of_the_command_kills_rmctl() {
    let (server, _dir) = local_server();
    let output = server.run(&["lock", "x", "--", "sh", "-c", "kill -9 $PPID; sleep 600"]);
    assert_eq!(output.status.signal(), Some(Signal::KILL.as_raw()));
}

#[test]
fn killing_rmctl_by_its_name_or_arguments_misses_the_keeper() {
    let (server, _dir) = local_server();
    let (_holder, keeper) = start(&server, &["lock", "x"]);
    assert_eq!(proc_file(&keeper, "comm").trim_end(), "rm-keeper");
    let arguments = proc_file(&keeper, "cmdline");
    assert_eq!(arguments.trim_end_matches('\0'), "rm-keeper");
}

#[test]
fn suspended_keeper_kills_the_command_of_a_killed_rmctl() {
    let (server, _dir) = local_server();
    let (holder, keeper) = start(&server, &["lock", "x"]);
    signal(&keeper, Signal::STOP);
    wait_until("the keeper is stopped", || is_stopped(&keeper));
    holder.signal(Signal::KILL);
    assert!(is_granted(&server, "20", &[]));
}

#[test]
fn command_that_is_killed_while_waiting_strands_nothing() {
    let (server, _dir) = local_server();
    let (waiter, _blocker) = start_waiter(&server, &[]);
    waiter.signal(Signal::KILL);
    assert!(is_granted(&server, "20", &[]));
}

#[test]
fn keeper_that_is_killed_while_waiting_strands_nothing() {
    let (server, _dir) = local_server();
    let (waiter, _blocker) = start_waiter(&server, &[]);
    signal(&keeper_of(&waiter), Signal::KILL);
    assert!(is_granted(&server, "20", &[]));
}

#[test]
fn suspended_waiter_loses_its_locks_and_does_not_start_its_command() {
    let server = Daemon::start();
    let (mut waiter, mut blocker) = start_waiter(&server, &["--lease=2s"]);
    waiter.signal(Signal::STOP);
    blocker.close_stdin();
    assert!(is_granted(&server, "20", &["--name=y"]));

    waiter.signal(Signal::CONT);
    assert_eq!(waiter.end().code(), Some(75));
}

#[test]
fn keeper_of_a_killed_rmctl_does_not_wait_for_a_dead_server() {
    let (server, _dir) = local_server();
    let mut holder = server.hold(&["x"], "echo $$; read line");
    let command = holder.lines.next().expect("an ID");
    drop(server);
    holder.close_stdin();
    wait_until("the command is reaped", || {
        proc_file(&command, "status").is_empty()
    });

    // The output ends when the keeper has exited.
    holder.signal(Signal::KILL);
    assert_eq!(holder.lines.next(), None);
}

#[test]
fn command_does_not_inherit_the_proof() {
    let (server, _dir) = local_server();
    let open = stdout(&server.run(&["lock", "x", "--", "ls", "-l", "/proc/self/fd"]));
    assert!(open.contains("pipe"), "{open}");

    // A profiler may pass its own eventfd to every process.
    let without_lock = Command::new("ls").args(["-l", "/proc/self/fd"]).output();
    let inherited = stdout(&without_lock.expect("ls runs"));
    let eventfds = |listing: &str| listing.matches("eventfd").count();
    assert_eq!(eventfds(&open), eventfds(&inherited), "{open}");
}

#[test]
fn short_lease_frees_the_lock_over_tcp() {
    let server = Daemon::start();
    let holders = [
        &["hold", "--lease", "2s", "x"][..],
        &["lock", "--lease", "2s", "y"],
        &["op", "run", "--lease", "2s", "--exclusive", "z", "work"],
    ];
    for args in holders {
        start(&server, args).0.signal(Signal::KILL);
    }
    assert!(is_granted(&server, "20", &["--name=y", "--name=z"]));
}

#[test]
fn unusable_lease_is_explained() {
    let server = Daemon::start();
    for (flags, exit, text) in [
        (&["0.5"][..], 64, "between 1s and 1h"),
        (&["soon"], 64, "between 1s and 1h"),
        (&["3s", "--file"], 64, "--file"),
        (&["1h"], 0, "cannot exceed the server's lease"),
    ] {
        let output = server.run(&[&["lock", "--lease"], flags, &["x", "--", "true"]].concat());
        assert_eq!(code(&output), Some(exit), "{flags:?}");
        assert!(stderr(&output).contains(text), "{}", stderr(&output));
    }
}
