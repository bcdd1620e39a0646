//! Tests of `--wait`, `--nonblock` and reports of success while a server is unavailable.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, rmctl};
use rm_test_support::process::{Running, code, stderr};
use rm_test_support::proxy::Proxy;
use rustix::process::Signal;
use tempfile::TempDir;

fn socket_in(dir: &TempDir) -> String {
    format!("unix:{}/socket", dir.path().display())
}

fn start(endpoint: &str, line: &str) -> Running {
    let mut command = rmctl(&["--endpoints", endpoint]);
    command.args(line.split(' '));
    Running::start(command)
}

#[cfg(feature = "objects")]
#[test]
fn commands_wait_for_a_server_for_as_long_as_they_may() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = socket_in(&dir);
    let holder = start(&socket, "hold -w 600 h");
    let waiters = [
        ("lock -w 600 x -- true", 0),
        ("lock -n -w 600 y -- true", 0),
        ("op run -w 600 --exclusive v --journal n1 work -- true", 0),
        ("counter -w 600 c", 0),
        ("wait -w 600 free", 0),
        ("txn put -w 600 n1:a=1", 0),
        ("txn get -w 600 n1:absent", 1),
    ];
    let waiters = waiters.map(|(line, exit)| (start(&socket, line), line, exit));
    // This wait is longer than one connection attempt.
    let started = Instant::now();
    assert_eq!(start(&socket, "lock -w 6 x -- true").end().code(), Some(75));
    assert!(started.elapsed() >= Duration::from_secs(6));

    let _server = Daemon::start_with(&["--listen", &socket, "--name", "n1", "--objects"]);
    assert!(holder.lines.find("held").is_some());
    for (mut waiter, line, exit) in waiters {
        assert_eq!(waiter.end().code(), Some(exit), "{line}");
    }
}

#[cfg(feature = "objects")]
#[tokio::test(flavor = "multi_thread")]
async fn link_that_stalls_after_the_welcome_does_not_end_a_wait_for_objects() {
    use rm_test_support::net::{Raw, welcome};

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        let mut stalled = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            let mut link = Raw::over(stream);
            link.say(welcome(Duration::from_secs(60))).await;
            stalled.push(link);
        }
    });

    let started = Instant::now();
    assert_eq!(start(&address, "txn get -w 8 n1:a").end().code(), Some(75));
    assert!(started.elapsed() >= Duration::from_secs(8));
}

#[test]
fn nonblock_with_a_wait_does_not_wait_for_a_holder() {
    let server = Daemon::start();
    let _holder = server.hold(&["x"], "read line");
    let mut rival = start(&server.address, "lock -n -w 600 x -- true");
    assert_eq!(rival.end().code(), Some(1));
}

#[test]
fn nonblock_with_a_wait_outlasts_the_lease_of_an_unresponsive_client() {
    for signal in [Signal::KILL, Signal::STOP] {
        let server = Daemon::start();
        let holder = start(&server.address, "hold --lease 4s x");
        assert!(holder.lines.find("held").is_some());
        holder.signal(signal);

        let mut job = start(&server.address, "lock -n -w 600 x -- true");
        assert_eq!(job.end().code(), Some(0), "{signal:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nonblock_with_a_wait_recognizes_an_unresponsive_client_over_a_slow_link() {
    let server = Daemon::start();
    let link = Proxy::to(&server.address).await;
    link.set_delays(Duration::from_millis(70), Duration::from_millis(70));
    let holder = start(&server.address, "hold --lease 8s x");
    assert!(holder.lines.find("held").is_some());
    holder.signal(Signal::STOP);

    let mut job = start(&link.endpoint, "lock -n -w 600 x -- true");
    assert_eq!(job.end().code(), Some(0));
}

#[test]
fn signal_ends_the_wait_for_a_server() {
    let dir = tempfile::tempdir().expect("a directory");
    let lines = [
        "lock -w 600 x -- true",
        "hold -w 600 x",
        "op run -w 600 --exclusive v work -- true",
    ];
    for mut waiter in lines.map(|line| start(&socket_in(&dir), line)) {
        assert!(waiter.errors.find("still trying to connect").is_some());
        waiter.signal(Signal::TERM);
        assert_eq!(waiter.end().code(), Some(128 + 15));
    }
}

#[cfg(feature = "objects")]
#[test]
fn wrong_object_server_is_not_waited_for() {
    for server in [
        Daemon::start_with(&["--name", "n1", "--objects"]),
        Daemon::start(),
    ] {
        for line in [
            "txn get -w 600 n9:a",
            "op run -w 600 --exclusive v --journal n9 work -- true",
        ] {
            assert!(!start(&server.address, line).end().success(), "{line}");
        }
    }
}

/// Checks that a free lock is unavailable, directly and through an agent, after `signal`.
fn assert_unavailable_after(signal: Signal) {
    let server = Daemon::start();
    let agent = Agent::of(&server);
    let output = agent.run(&["lock", "first", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    server.signal(signal);
    assert_unavailable(&server, &agent);
}

fn assert_unavailable(server: &Daemon, agent: &Agent) {
    let commands = [
        server.rmctl(&["lock", "-n", "x", "--", "true"]),
        agent.rmctl(&["hold", "-w", "0.2", "y"]),
        agent.rmctl(&["counter", "-w", "0.2", "c", "--add", "1"]),
        agent.rmctl(&["wait", "-w", "0.2", "z"]),
        agent.rmctl(&["lock", "-n", "x", "--", "true"]),
        agent.rmctl(&["lock", "-n", "--mode", "ex", "x", "--", "true"]),
        agent.rmctl(&["lock", "-w", "0.2", "x", "--", "true"]),
        agent.rmctl(&["op", "run", "--exclusive", "v", "work", "--", "true"]),
    ];
    for mut command in commands.map(Running::start) {
        let error = command.errors.next();
        assert_eq!(command.end().code(), Some(75), "{error:?}");
    }
}

#[test]
fn lock_of_a_dead_server_is_not_busy() {
    assert_unavailable_after(Signal::KILL);
}

#[test]
fn lock_of_a_paused_server_is_not_busy() {
    assert_unavailable_after(Signal::STOP);
}

#[test]
fn lock_is_not_busy_during_a_grace_period() {
    let mut server = Daemon::start();
    // A counter that is known to be new needs no grace period.
    assert_eq!(code(&server.run(&["counter", "c", "--add", "1"])), Some(0));
    let holder = start(&server.address, "hold h");
    assert!(holder.lines.find("held").is_some());
    holder.signal(Signal::STOP);
    server.kill_and_start_again();
    assert_unavailable(&server, &Agent::of(&server));
}

#[test]
fn hold_reports_a_release_that_the_server_has_not_confirmed() {
    for is_paused in [false, true] {
        let daemon = Daemon::start();
        let mut holder = start(&daemon.address, "hold x");
        holder.lines.find("held").expect("the lock is free");
        if is_paused {
            daemon.signal(Signal::STOP);
        }

        holder.close_stdin();
        assert_eq!(holder.errors.find("has not confirmed").is_some(), is_paused);
        daemon.signal(Signal::CONT);
        assert_eq!(holder.end().code(), Some(0));
    }
}

#[cfg(feature = "objects")]
#[test]
fn op_end_does_not_call_an_operation_unlisted_while_a_journal_is_unreadable() {
    let (one, other) = (tempfile::tempdir(), tempfile::tempdir());
    let (one, other) = (one.expect("a directory"), other.expect("a directory"));
    let flags = format!(
        "--name n1 --listen {0} --objects --object-servers n1={0},n2={1}",
        socket_in(&one),
        socket_in(&other)
    );
    let _daemon = Daemon::start_with(&flags.split(' ').collect::<Vec<_>>());
    let run = "op run --exclusive v0 --journal n1 job -- printenv RM_OP";
    let mut operation = start(&socket_in(&one), run);
    let id = operation.lines.next().expect("an ID");
    assert_eq!(operation.end().code(), Some(0));

    let mut end = start(&socket_in(&one), &format!("op end {id} --force --reason r"));
    assert!(end.errors.find("may still list").is_some());
    assert_eq!(end.end().code(), Some(75));
}

mod timed {
    use super::*;

    #[test]
    fn nonblock_with_a_wait_outlasts_a_grace_period() {
        let mut server = Daemon::start_with_lease("3s");
        let holder = start(&server.address, "hold h");
        assert!(holder.lines.find("held").is_some());
        holder.signal(Signal::STOP);
        server.kill_and_start_again_with(&["--lease", "3s"]);

        let mut job = start(&server.address, "lock -n -w 600 x -- true");
        assert_eq!(job.end().code(), Some(0));
    }

    #[test]
    fn timeouts_of_dead_endpoints_do_not_add_up() {
        let server = Daemon::start();
        let dead = [(); 8].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        let address = |listener: &TcpListener| listener.local_addr().expect("bound").to_string();
        let mut endpoints: Vec<_> = dead.iter().map(address).collect();
        endpoints.push(server.address.clone());

        // Each attempt times out after 3 s.
        let started = Instant::now();
        assert!(start(&endpoints.join(","), "members").end().success());
        assert!(started.elapsed() < Duration::from_secs(20));
    }
}
