//! Tests of the documented guarantees for a host's agent and the `libdlm` programs that it serves.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Instant;

use rm_test_support::cli::Daemon;
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::library::{Library, run_at};
use rm_test_support::process::{Running, code, send, stderr};
use rm_test_support::proxy::Cable;
use rustix::process::Signal;

use crate::proxy_to;

/// Starts an agent that reaches `server` only through `address`.
fn agent_via(server: &mut Daemon, address: &str, flags: &[&str]) -> Agent {
    let direct = std::mem::replace(&mut server.address, address.to_owned());
    let agent = Agent::with(server, flags);
    server.address = direct;
    agent
}

#[test]
fn holders_below_an_agent_survive_a_network_cut_shorter_than_the_lease() {
    let mut server = Daemon::start();
    let (proxy, _runtime) = proxy_to(&server.address);
    let agent = agent_via(&mut server, &proxy.endpoint, &[]);
    let mut holder = Running::start(agent.rmctl(&["hold", "x"]));
    assert!(holder.lines.find("held").is_some());

    proxy.set(Cable::Cut);
    let rival = server.run(&["lock", "-w", "1", "x", "--", "true"]);
    assert_eq!(code(&rival), Some(1));
    proxy.set(Cable::Good);
    holder.close_stdin();
    assert_eq!(holder.end().code(), Some(0));
}

#[test]
fn an_idle_agent_returns_its_cached_locks_when_it_is_stopped() {
    let server = Daemon::start();
    let mut agent = Agent::of(&server);
    assert_eq!(code(&agent.run(&["lock", "x", "--", "true"])), Some(0));

    send(&agent.child, Signal::TERM);
    assert!(agent.child.wait().expect("the agent ends").success());
    let next = server.run(&["lock", "-w", "20", "x", "--", "true"]);
    assert_eq!(code(&next), Some(0), "{}", stderr(&next));
}

#[test]
fn the_libdlm_socket_is_private_to_the_user_of_the_agent() {
    let server = Daemon::start();
    let agent = Agent::with(&server, &["--dlm", "--dlm-on-lost=kill"]);
    let socket = agent.runtime_dir.path().join("rm/dlm.sock").metadata();
    let mode = socket.expect("the socket exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

/// Cuts off a host whose program holds a lock and ignores SIGTERM. Asserts that the program's
/// next output is `expected`, and that this happens before another host gets the lock.
fn cut_off_host(on_lost: &str, expected: Option<&str>) {
    let mut server = Daemon::start_with_lease("4s");
    let (proxy, _runtime) = proxy_to(&server.address);
    let flags = ["--lease=4s", "--dlm", "--dlm-on-lost", on_lost];
    let cut_off = agent_via(&mut server, &proxy.endpoint, &flags);
    let other = Agent::with(&server, &["--lease=4s", "--dlm", "--dlm-on-lost=kill"]);
    let directory = tempfile::tempdir().expect("a directory");
    let program = Library::NoThreads.compile(directory.path());
    let plain = run_at(&cut_off, &program, &[]);
    let mut command = Command::new("sh");
    command.args(["-c", "trap '' TERM; exec \"$0\" hold disk"]);
    command.arg(&program);
    command.envs(
        plain
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    let holder = Running::start(command);
    assert_eq!(holder.lines.next().as_deref(), Some("held"));
    let successor = Running::start(run_at(&other, &program, &["hold", "disk"]));

    proxy.set(Cable::Held);
    std::thread::scope(|scope| {
        let ended = scope.spawn(|| (holder.lines.next(), Instant::now()));
        assert_eq!(successor.lines.next().as_deref(), Some("held"));
        let granted = Instant::now();
        let (line, ended) = ended.join().expect("the reader does not panic");
        assert_eq!(line.as_deref(), expected);
        assert!(ended < granted, "overlap of {:?}", ended - granted);
    });
}

mod timed {
    use super::*;

    #[test]
    fn a_command_below_a_killed_agent_is_dead_before_another_client_gets_its_lock() {
        let server = Daemon::start_with_lease("4s");
        let mut agent = Agent::with(&server, &["--lease=4s"]);
        let script = "trap '' TERM; echo $$; exec sleep 1000";
        let holder = Running::start(agent.rmctl(&["lock", "x", "--", "sh", "-c", script]));
        let command = holder.lines.next().expect("the command prints its PID");

        agent.kill();
        // A killed process has no command line, even before its parent has reaped it.
        let is_dead = format!("! grep -qs sleep /proc/{command}/cmdline");
        let next = server.run(&["lock", "-w", "50", "x", "--", "sh", "-c", &is_dead]);
        assert_eq!(code(&next), Some(0), "{}", stderr(&next));
    }

    #[test]
    fn the_on_lost_command_runs_before_another_host_gets_an_orphaned_lock() {
        let mut server = Daemon::start_with_lease("4s");
        let (proxy, _runtime) = proxy_to(&server.address);
        let directory = tempfile::tempdir().expect("a directory");
        let marker = directory.path().join("reset");
        let reset = format!(": > {}", marker.display());
        let flags = ["--lease=4s", "--dlm", "--dlm-on-lost", &reset];
        let cut_off = agent_via(&mut server, &proxy.endpoint, &flags);
        let other = Agent::with(&server, &["--lease=4s", "--dlm", "--dlm-on-lost=kill"]);
        let program = Library::NoThreads.compile(directory.path());
        // Given the name `kept`, the program takes the lock with `LKF_PERSISTENT`.
        let holder = Running::start(run_at(&cut_off, &program, &["hold", "kept"]));
        assert_eq!(holder.lines.next().as_deref(), Some("held"));
        drop(holder);
        let successor = Running::start(run_at(&other, &program, &["hold", "kept"]));
        assert!(!marker.exists());

        proxy.set(Cable::Held);
        assert_eq!(successor.lines.next().as_deref(), Some("held"));
        assert!(marker.exists());
    }

    #[test]
    fn a_libdlm_program_that_ignores_sigterm_is_killed_before_another_host_gets_its_lock() {
        cut_off_host("kill", None);
    }

    #[test]
    fn with_on_lost_close_a_libdlm_program_is_disconnected_before_another_host_gets_its_lock() {
        cut_off_host("close", Some("lost"));
    }
}
