//! Tests that a stopping agent never gives up a lock that may still be in use.

use std::path::Path;

use rm_dlm::Mode;
use rm_test_support::cli::Daemon;
use rm_test_support::cli::agent::Agent;
use rm_test_support::process::{Running, code, send, stderr};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

use crate::host;
use crate::program::{self, PERSISTENT, Program, WAIT, listed_locks, rmctl_dlm};

/// The exit status of an agent that stopped with locks in use.
const LOST: Option<i32> = Some(113);

/// Starts a server whose lease outlasts the test, and a competing program on another host.
fn server_and_rival() -> (Daemon, Agent, Program) {
    let server = Daemon::start();
    let other = host(&server);
    let rival = Program::join(&other);
    (server, other, rival)
}

fn agent(server: &Daemon, drain_timeout: &str, on_lost: &str) -> Agent {
    let flags = ["--dlm", "--name", "one", "--drain-timeout", drain_timeout];
    Agent::with(
        server,
        &[&flags[..], &["--lease=15s", "--dlm-on-lost", on_lost]].concat(),
    )
}

/// Returns a command that creates `file` only if it is given time to finish.
fn slow_command(file: &Path) -> String {
    format!("sleep 0.2; touch {}", file.display())
}

fn exit_code(agent: &mut Agent) -> Option<i32> {
    wait_until("the agent exits", || {
        agent.child.try_wait().is_ok_and(|it| it.is_some())
    });
    agent.child.wait().expect("the agent has exited").code()
}

/// Stops an agent that holds a persistent lock, and checks that the agent's host keeps the lock.
fn stop_with_a_persistent_lock(drain_timeout: &str, stop: impl FnOnce(&Agent, Program)) {
    let (server, _other, mut rival) = server_and_rival();
    let dir = tempfile::tempdir().expect("a directory");
    let reset = dir.path().join("reset");
    let mut agent = agent(&server, drain_timeout, &slow_command(&reset));
    stop(&agent, Program::holding(&agent, PERSISTENT));
    assert_eq!(exit_code(&mut agent), LOST);
    assert!(reset.exists(), "the agent waits for its on-lost command");
    assert_eq!(rival.try_lock(), "busy");
}

#[test]
fn sigterm_keeps_a_persistent_lock_runs_the_on_lost_command_and_fails() {
    stop_with_a_persistent_lock("100ms", |agent, mut holder| {
        send(&agent.child, Signal::TERM);
        holder.0.end();
    });
}

#[test]
fn sigint_keeps_an_orphaned_lock() {
    stop_with_a_persistent_lock("0", |agent, holder| {
        drop(holder);
        send(&agent.child, Signal::INT);
    });
}

#[test]
fn a_second_signal_keeps_a_persistent_lock() {
    stop_with_a_persistent_lock("600s", |agent, mut holder| {
        send(&agent.child, Signal::TERM);
        send(&agent.child, Signal::INT);
        holder.0.end();
    });
}

#[test]
fn rmctl_drain_keeps_a_persistent_lock_and_reports_it() {
    stop_with_a_persistent_lock("600s", |agent, _holder| {
        let output = agent.run(&["drain", "--reason", "test", "--timeout", "1s", "one"]);
        assert_eq!(code(&output), Some(1), "{}", stderr(&output));
    });
}

#[test]
fn a_stop_keeps_an_orphaned_lock_of_a_lockspace_that_was_left_by_force() {
    stop_with_a_persistent_lock("0", |agent, mut holder| {
        holder.ok("child-force");
        drop(holder);
        send(&agent.child, Signal::TERM);
    });
}

#[test]
fn the_list_counts_locks_of_a_lockspace_that_was_left_or_joined_again() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let mut holder = Program::holding(&host, 0);
    holder.ok("child-force");
    assert_eq!(listed_locks(&host), 1);
    let mut second = Program::join(&host);
    assert_eq!(second.lock(0, WAIT, Mode::Nl), "granted");
    assert_eq!(listed_locks(&host), 2);
}

#[test]
fn a_forced_leave_releases_the_orphans_of_a_lockspace_that_was_already_left() {
    let (server, _other, mut rival) = server_and_rival();
    let host = host(&server);
    let mut holder = Program::holding(&host, PERSISTENT);
    holder.ok("child-force");
    drop(holder);
    // The lock is orphaned (held without a program) once the agent notices that the program has
    // exited.
    wait_until("the orphan is released", || {
        code(&rmctl_dlm(&host, &["leave", "--force", "default"])) == Some(0)
    });
    assert_eq!(rival.call("dlm_ls_lock", 0, WAIT, Mode::Ex), "granted");
}

#[test]
fn a_stop_keeps_the_lock_of_a_program_that_the_policy_does_not_kill() {
    let (server, _other, mut rival) = server_and_rival();
    let mut agent = agent(&server, "0", "close");
    let _holder = Program::holding(&agent, 0);
    send(&agent.child, Signal::TERM);
    assert_eq!(exit_code(&mut agent), LOST);
    assert_eq!(rival.try_lock(), "busy");
}

#[test]
fn a_stop_keeps_a_lock_that_a_surviving_child_has_inherited() {
    let (server, _other, mut rival) = server_and_rival();
    let mut agent = agent(&server, "0", "kill");
    let mut holder = Program::holding(&agent, 0);
    holder.ok("fork-idle");
    send(&agent.child, Signal::TERM);
    assert_eq!(exit_code(&mut agent), LOST);
    assert_eq!(rival.try_lock(), "busy");
}

#[test]
fn a_stop_returns_the_lock_of_a_killed_program_without_resetting_the_host() {
    let (server, _other, mut rival) = server_and_rival();
    let dir = tempfile::tempdir().expect("a directory");
    let reset = dir.path().join("reset");
    let mut agent = agent(&server, "0", &slow_command(&reset));
    let _holder = Program::holding(&agent, 0);
    send(&agent.child, Signal::TERM);
    assert_eq!(exit_code(&mut agent), Some(0));
    assert!(!reset.exists());
    assert_eq!(rival.lock(0, WAIT, Mode::Ex), "granted");
}

#[test]
fn a_plain_agent_that_stops_returns_a_lock_only_after_its_holder_has_ended() {
    program::prepare();
    let server = Daemon::start_with_lease("2s");
    for drain_timeout in ["0", "100ms"] {
        let mut agent = Agent::with(&server, &["--lease=2s", "--drain-timeout", drain_timeout]);
        let script = "trap '' TERM; echo $$; read line";
        let holder = Running::start(agent.rmctl(&["lock", "x", "--", "sh", "-c", script]));
        let process = holder.lines.next().expect("the holder's process ID");
        send(&agent.child, Signal::TERM);
        // The state is the third field. A process that was killed is absent or a zombie.
        let is_over = format!("! grep -qs '^[^ ]* [^ ]* S' /proc/{process}/stat");
        let output = server.run(&["lock", "-w", "30", "x", "--", "sh", "-c", &is_over]);
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
        assert_eq!(exit_code(&mut agent), Some(0));
    }
}

#[test]
fn noqueue_request_is_busy_during_a_grace_period() {
    program::prepare();
    // Unlike the port, the socket stays the same after the restart.
    let dir = tempfile::tempdir().expect("a directory");
    let socket = format!("unix:{}/socket", dir.path().display());
    let flags = ["--listen", &socket];
    let mut server = Daemon::start_with(&flags);
    let port = std::mem::replace(&mut server.address, socket.clone());
    let host = host(&server);
    server.address = port;
    let mut program = Program::join(&host);
    // This client never claims its lock, so the grace period lasts for a whole lease.
    let absent = server.hold(&["x"], "read line");
    absent.signal(Signal::STOP);
    server.kill_and_start_again_with(&flags);
    wait_until("the agent has reconnected", || program.try_lock() == "busy");
    absent.signal(Signal::CONT);
}
