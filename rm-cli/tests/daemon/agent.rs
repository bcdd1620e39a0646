//! Tests of the host agent as a real process: discovery, caching, crashes and restarts.

use std::process::Stdio;
use std::time::{Duration, Instant};

use rm_test_support::cli::agent::{Agent, agent};
use rm_test_support::cli::{Daemon, LONG_LEASE, RMD, rmctl};
use rm_test_support::process::{
    Lines, Listening, Running, TIMEOUT, code, finish, program, send, stderr, stdout,
};
use rustix::process::Signal;

#[test]
fn commands_find_the_agent_and_use_its_cache_while_server_is_unresponsive() {
    let server = Daemon::start();
    let agent = Agent::of(&server);
    for _ in 0..2 {
        let output = agent.run(&["lock", "-s", "x", "--", "true"]);
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    }
    server.signal(Signal::STOP);
    let again = agent.run(&["lock", "-s", "-w", "10", "x", "--", "true"]);
    let other = agent.run(&["lock", "-s", "-w", "0.2", "other", "--", "true"]);
    server.signal(Signal::CONT);
    assert_eq!(code(&again), Some(0), "{}", stderr(&again));
    assert_eq!(code(&other), Some(75), "the other lock is not cached");
}

#[test]
fn two_agents_exclude_each_other() {
    let server = Daemon::start();
    let (left, right) = (Agent::of(&server), Agent::of(&server));
    let held = left.rmctl(&["lock", "x", "--", "sh", "-c", "echo in; read line"]);
    let mut held = Running::start(held);
    assert_eq!(held.lines.next().as_deref(), Some("in"));
    let output = right.run(&["lock", "-w", "0.2", "x", "--", "true"]);
    assert_eq!(code(&output), Some(1), "{}", stderr(&output));
    held.close_stdin();
    let output = right.run(&["lock", "-w", "30", "x", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    held.end();
}

#[cfg(feature = "objects")]
#[test]
fn objects_are_found_at_the_server_behind_the_agent() {
    let server = Daemon::start_with(&["--name", "n1", "--objects"]);
    let agent = Agent::of(&server);
    let output = agent.run(&["txn", "put", "n1:x=1"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn explicit_endpoint_overrides_the_agent() {
    let server = Daemon::start();
    let agent = Agent::of(&server);
    let mut command = agent.rmctl(&["lock", "-w", "0.2", "x", "--", "true"]);
    // Nothing listens on this path.
    command.env("RM_ENDPOINTS", "unix:/nowhere/agent.sock");
    let output = finish(command);
    assert_eq!(code(&output), Some(75));
    assert!(stderr(&output).contains("/nowhere"), "{}", stderr(&output));
}

#[test]
fn agent_rejects_missing_creditor_and_itself_as_creditor() {
    let dir = tempfile::tempdir().expect("a directory");
    let output = finish(agent(&dir));
    assert_eq!(code(&output), Some(64));
    assert!(
        stderr(&output).contains("--creditor"),
        "{}",
        stderr(&output)
    );
    let own = format!("unix:{}", dir.path().join("rm/agent.sock").display());
    let mut ring = agent(&dir);
    ring.args(["--creditor", &own]);
    let output = finish(ring);
    assert_eq!(code(&output), Some(78));
    assert!(stderr(&output).contains("itself"), "{}", stderr(&output));
}

#[test]
fn agent_socket_is_private_and_removed_on_exit() {
    use std::os::unix::fs::PermissionsExt as _;
    let server = Daemon::start();
    let mut agent = Agent::of(&server);
    let path = agent.runtime_dir.path().join("rm/agent.sock");
    assert_eq!(agent.address, format!("unix:{}", path.display()));
    let mode = path
        .metadata()
        .expect("the socket exists")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    send(&agent.child, Signal::TERM);
    agent.child.wait().expect("wait succeeds");
    assert!(!path.exists());
}

/// Starts a job that holds `x` until its input ends, and then stops the agent with SIGTERM.
fn stop_under_job(server: &Daemon, lease: &str) -> (Agent, Running) {
    let mut agent = Agent::with(server, &["--lease", lease, "--drain-timeout", "0"]);
    let job = Running::start(agent.rmctl(&["lock", "x", "--", "sh", "-c", "echo in; cat"]));
    assert_eq!(job.lines.next().as_deref(), Some("in"));
    assert_eq!(code(&agent.run(&["lock", "cached", "--", "true"])), Some(0));
    send(&agent.child, Signal::TERM);
    assert!(agent.child.wait().expect("wait succeeds").success());
    (agent, job)
}

#[test]
fn a_stopped_agent_leaves_only_held_locks_to_its_successor() {
    let server = Daemon::start();
    let _stopped = stop_under_job(&server, LONG_LEASE);
    let output = server.run(&["lock", "-n", "cached", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn the_server_logs_the_locks_of_an_expired_lease() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = program(&RMD);
    server.args([
        "--listen",
        "127.0.0.1:0",
        "--lease",
        LONG_LEASE,
        "--json",
        "--data-dir",
    ]);
    server.arg(dir.path()).stderr(Stdio::piped());
    let mut server = Listening::start(&mut server).expect("the server starts");
    let log = Lines::of(server.child.stderr.take().expect("piped"));
    let mut holder = rmctl(&["--endpoints", &server.address]);
    holder.args(["hold", "--lease=2s", "nightly"]);
    let holder = Running::start(holder);
    holder.lines.next().expect("the lock is held");
    holder.signal(Signal::KILL);
    let event = log.find("lease has expired").expect("logged");
    assert!(event.contains("nightly"), "{event}");
}

/// Waits until the server has a waiting request for `x`.
fn wait_for_waiter(server: &Daemon) {
    let started = Instant::now();
    while !stdout(&server.run(&["show", "x"])).contains("the-waiter") {
        assert!(started.elapsed() < TIMEOUT, "the request does not arrive");
    }
}

#[test]
fn a_request_keeps_waiting_when_its_agent_crashes_and_restarts() {
    let server = Daemon::start();
    let mut agent = Agent::of(&server);
    let _holder = server.hold(&["x"], "cat");
    let waiter = [
        "lock",
        "-w",
        "5",
        "--label",
        "the-waiter",
        "x",
        "--",
        "true",
    ];
    let mut waiter = Running::start(agent.rmctl(&waiter));
    wait_for_waiter(&server);
    agent.kill();
    agent.start_again(&server, &[]);
    assert_eq!(
        waiter.end().code(),
        Some(1),
        "it times out and is not refused"
    );
}

mod timed {
    use super::*;

    #[test]
    fn agent_crash_loses_held_locks_and_restarted_agent_serves_again() {
        let server = Daemon::start_with_lease("2s");
        let mut agent = Agent::with(&server, &["--lease=2s"]);
        let held = agent.rmctl(&["lock", "x", "--", "sh", "-c", "echo in; exec sleep 1000"]);
        let mut held = Running::start(held);
        assert_eq!(held.lines.next().as_deref(), Some("in"));
        agent.kill();
        assert_eq!(held.end().code(), Some(113));
        // The socket file still exists, but nothing listens on it.
        let output = agent.run(&["lock", "-w", "0.2", "x", "--", "true"]);
        assert_eq!(code(&output), Some(75), "{}", stderr(&output));
        agent.start_again(&server, &["--lease=2s"]);
        let output = agent.run(&["lock", "-w", "30", "x", "--", "true"]);
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    }

    #[test]
    fn stopping_agent_does_not_wait_for_a_leader() {
        let server = Daemon::start();
        let mut agent = Agent::of(&server);
        let leader = Running::start(agent.rmctl(&["hold", "--standby", "x"]));
        leader.lines.find("held").expect("granted");

        let started = Instant::now();
        send(&agent.child, Signal::TERM);
        assert!(agent.child.wait().expect("wait succeeds").success());
        let default_drain_timeout = Duration::from_secs(5);
        assert!(started.elapsed() < default_drain_timeout);
    }

    #[test]
    fn a_job_keeps_its_lock_when_the_agent_restarts() {
        let server = Daemon::start_with_lease("4s");
        let (mut agent, mut job) = stop_under_job(&server, "4s");
        agent.start_again(&server, &["--lease=4s"]);
        let outlasts_lease = server.run(&["lock", "-w", "5", "x", "--", "true"]);
        assert_eq!(code(&outlasts_lease), Some(1));
        assert_eq!(
            code(&agent.run(&["lock", "-n", "x", "--", "true"])),
            Some(1)
        );
        job.close_stdin();
        assert_eq!(job.end().code(), Some(0));
        assert_eq!(
            code(&server.run(&["lock", "-w", "3", "x", "--", "true"])),
            Some(0)
        );
    }

    #[test]
    fn a_copy_of_the_saved_sessions_is_not_continued() {
        let server = Daemon::start_with_lease("3s");
        let (mut agent, mut job) = stop_under_job(&server, "3s");
        let saved = agent.runtime_dir.path().join("rm/agent.sock.handover");
        let copy = saved.with_extension("copy");
        std::fs::copy(&saved, &copy).expect("copied");
        std::fs::rename(&copy, &saved).expect("replaced");
        agent.start_again(&server, &["--lease=3s"]);
        assert_eq!(job.end().code(), Some(113));
    }

    #[test]
    fn a_signal_ends_the_wait_although_the_agent_is_dead() {
        let server = Daemon::start();
        let mut agent = Agent::of(&server);
        let _holder = server.hold(&["x"], "cat");
        let mut waiter =
            Running::start(agent.rmctl(&["lock", "--label", "the-waiter", "x", "--", "true"]));
        wait_for_waiter(&server);
        agent.kill();
        let signaled = Instant::now();
        waiter.signal(Signal::TERM);
        assert_eq!(waiter.end().code(), Some(143));
        assert!(signaled.elapsed() < Duration::from_secs(5));
    }
}
