//! Tests of `rmctl release` with a holder that keeps working after its lock was revoked.

use std::time::Instant;

use rm_test_support::cli::Daemon;
use rm_test_support::process::{Running, code, stdout};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

const RELEASE: [&str; 4] = ["release", "--force", "--reason=r", "x"];

/// Starts a command that holds `x`, and ignores the loss of that lock until its input ends.
fn stubborn_holder(server: &Daemon) -> Running {
    server.hold(&["--on-lost=notify", "x"], "trap '' TERM; read line")
}

/// Starts a release of `x`, and returns once it waits for the holder.
fn waiting_release(server: &Daemon) -> Running {
    let release = Running::start(server.rmctl(&RELEASE));
    release.lines.find("has not returned it").expect("a report");
    release
}

fn waiter(server: &Daemon) -> Running {
    let waiter = Running::start(server.rmctl(&["lock", "--label=next", "x", "--", "true"]));
    wait_until("the request waits", || why(server).contains("next"));
    waiter
}

fn why(server: &Daemon) -> String {
    stdout(&server.run(&["why", "x"]))
}

fn is_free(server: &Daemon) -> bool {
    code(&server.run(&["lock", "-n", "x", "--", "true"])) == Some(0)
}

#[test]
fn next_holder_starts_when_the_revoked_one_has_stopped() {
    let server = Daemon::start();
    let mut holder = stubborn_holder(&server);
    let _release = waiting_release(&server);
    assert!(!is_free(&server));

    holder.close_stdin();
    wait_until("the lock is free", || is_free(&server));
}

#[tokio::test(flavor = "multi_thread")]
async fn release_succeeds_once_the_promised_time_has_ended() {
    let server = Daemon::start_with_lease("8s");
    let client = rm_net::Client::connect(&server.address).await;
    let lock = client.expect("connected").rw_lock("x");
    let guard = lock.write().await.expect("free");
    let promised = Instant::now() + guard.valid_for().expect("a lease");

    let output = server.run(&RELEASE);
    assert_eq!(code(&output), Some(0), "{output:?}");
    assert!(promised <= Instant::now());
    wait_until("the lock is free", || is_free(&server));
    assert!(!guard.is_valid());
}

#[test]
fn release_fails_if_the_server_stops_answering() {
    let mut server = Daemon::start();
    let _holder = stubborn_holder(&server);
    let mut release = waiting_release(&server);

    server.kill_and_start_again();
    assert!(release.errors.find("stopped answering").is_some());
    assert_eq!(release.end().code(), Some(1));
}

#[test]
fn release_now_ends_the_wait_at_the_holders_relay() {
    for is_frozen in [false, true] {
        let server = Daemon::start();
        let relay = Daemon::start_with(&["--creditor", &server.address]);
        let holder = stubborn_holder(&relay);
        let mut waiter = waiter(&relay);
        if is_frozen {
            holder.signal(Signal::STOP);
        }
        let _release = waiting_release(&server);

        server.run(&[&RELEASE[..], &["--now"]].concat());
        assert!(waiter.end().success());
    }
}

#[test]
fn why_advises_no_second_release() {
    for is_frozen in [false, true] {
        let server = Daemon::start();
        let holder = stubborn_holder(&server);
        let _waiter = waiter(&server);
        assert!(why(&server).contains("release --force"));
        if is_frozen {
            holder.signal(Signal::STOP);
        }

        let _release = waiting_release(&server);
        let advice = why(&server);
        assert!(advice.contains("has been revoked"), "{advice}");
        assert!(!advice.contains("release --force"), "{advice}");
    }
}
