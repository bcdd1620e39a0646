//! Tests of the host agent as a real process: discovery, caching and the effects of a crash.

use rm_test_support::cli::Daemon;
use rm_test_support::cli::agent::{Agent, agent};
use rm_test_support::process::{Running, code, finish, send, stderr};
use rustix::process::Signal;

#[test]
fn commands_find_the_agent_and_use_its_cache_while_server_is_unresponsive() {
    let server = Daemon::start_with_lease("60s");
    let agent = Agent::of(&server, "60s");
    let output = agent.run(&["lock", "-s", "x", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    server.signal(Signal::STOP);
    let again = agent.run(&["lock", "-s", "-w", "10", "x", "--", "true"]);
    let other = agent.run(&["lock", "-s", "-w", "0.2", "other", "--", "true"]);
    server.signal(Signal::CONT);
    assert_eq!(code(&again), Some(0), "{}", stderr(&again));
    assert_eq!(code(&other), Some(1), "the other lock is not cached");
}

#[test]
fn two_agents_exclude_each_other() {
    let server = Daemon::start();
    let (left, right) = (Agent::of(&server, "15s"), Agent::of(&server, "15s"));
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
    let agent = Agent::of(&server, "15s");
    let output = agent.run(&["txn", "put", "n1:x=1"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn explicit_endpoint_overrides_the_agent() {
    let server = Daemon::start();
    let agent = Agent::of(&server, "15s");
    let mut command = agent.rmctl(&["lock", "-w", "0.2", "x", "--", "true"]);
    // Nothing listens on this path.
    command.env("RM_ENDPOINTS", "unix:/nowhere/agent.sock");
    let output = finish(command);
    assert_eq!(code(&output), Some(75));
    assert!(stderr(&output).contains("/nowhere"), "{}", stderr(&output));
}

#[test]
fn agent_crash_loses_held_locks_and_restarted_agent_serves_again() {
    let server = Daemon::start_with_lease("2s");
    let mut agent = Agent::of(&server, "2s");
    let held = agent.rmctl(&["lock", "x", "--", "sh", "-c", "echo in; exec sleep 1000"]);
    let mut held = Running::start(held);
    assert_eq!(held.lines.next().as_deref(), Some("in"));
    agent.kill();
    assert_eq!(held.end().code(), Some(113));
    // The socket file still exists, but nothing listens on it.
    let output = agent.run(&["lock", "-w", "0.2", "x", "--", "true"]);
    assert_eq!(code(&output), Some(75), "{}", stderr(&output));
    agent.start_again(&server, "2s", &[]);
    let output = agent.run(&["lock", "-w", "30", "x", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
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
    let mut agent = Agent::of(&server, "15s");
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
