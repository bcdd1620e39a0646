//! Tests of `rmctl lock` after a connection loss: the command must be dead before the server grants
//! the lock to another client.

use std::fs::File;
use std::io::Read as _;
use std::process::Command;
use std::time::Instant;

use rm_test_support::cli::{Daemon, rmctl};
use rm_test_support::process::Running;
use rm_test_support::proxy::{Cable, Proxy};

/// A command that ignores SIGTERM, so only the SIGKILL that the local timer triggers can stop it.
/// All of its processes hold a pipe open.
const UNSTOPPABLE_SCRIPT: &str =
    "trap '' TERM; exec 9>\"$PIPE\"; echo in; while :; do sleep 1000; done";

/// Disrupts the holder's connection while another client waits for the lock.
async fn cut(cable: Cable) {
    // Without a connection, `rmctl` may wait for half of the server's lease before it exits.
    let daemon = Daemon::start_with_lease("15s");
    let proxy = Proxy::to(&daemon.address).await;
    let pipe = daemon.dir.path().join("pipe");
    let made = Command::new("mkfifo").arg(&pipe).status();
    assert!(made.expect("started").success());
    let mut command = rmctl(&["lock", "--lease=2s", "x"]);
    command.args(["--", "sh", "-c", UNSTOPPABLE_SCRIPT]);
    command.env("RM_ENDPOINTS", &proxy.endpoint);
    command.env("PIPE", &pipe);
    // The pipe reaches EOF when the last process of the command exits. `rmctl` itself does not hold
    // the pipe open.
    let dead = tokio::task::spawn_blocking(move || {
        let mut said = Vec::new();
        let mut pipe = File::open(pipe).expect("a pipe");
        pipe.read_to_end(&mut said).expect("the pipe reaches EOF");
        Instant::now()
    });
    let holder = tokio::task::spawn_blocking(move || {
        let holder = Running::start(command);
        assert_eq!(holder.lines.next().as_deref(), Some("in"));
        holder
    });
    let mut holder = holder.await.expect("the holder acquires the lock");
    let next = daemon.rmctl(&["lock", "x", "--", "echo", "in"]);
    proxy.set(cable);
    let lent = tokio::task::spawn_blocking(move || {
        let mut next = Running::start(next);
        assert_eq!(next.lines.next().as_deref(), Some("in"));
        let at = Instant::now();
        assert_eq!(next.end().code(), Some(0));
        at
    });
    let (dead, lent) = (
        dead.await.expect("the command exits"),
        lent.await.expect("the waiter acquires the lock"),
    );
    assert!(
        dead < lent,
        "the command overlapped with the next holder for {:?}",
        dead - lent
    );
    let ended = tokio::task::spawn_blocking(move || holder.end().code());
    assert_eq!(ended.await.expect("rmctl exits"), Some(113));
}

#[tokio::test(flavor = "multi_thread")]
async fn command_dies_before_next_grant_when_all_traffic_stalls() {
    cut(Cable::Held).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn command_dies_before_next_grant_when_responses_stall() {
    cut(Cable::Deaf).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn command_dies_before_next_grant_when_renewals_stall() {
    cut(Cable::Mute).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn command_dies_before_next_grant_when_connections_break() {
    cut(Cable::Cut).await;
}
