//! Tests of `rmctl counter`, a shared counter for shell scripts.

use std::collections::BTreeSet;
use std::time::Duration;

use rm_test_support::cli::{Daemon, rmctl};
use rm_test_support::process::{Running, code, stderr, stdout};
use rm_test_support::proxy::Proxy;
use rustix::process::Signal;

fn number(daemon: &Daemon, args: &[&str]) -> String {
    let output = daemon.run(&[&["counter", "orders"], args].concat());
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    stdout(&output).trim().to_owned()
}

#[test]
fn counter_supports_read_add_set_and_at_least() {
    let daemon = Daemon::start();
    assert_eq!(number(&daemon, &[]), "0");
    assert_eq!(number(&daemon, &["--add", "5"]), "5");
    assert_eq!(number(&daemon, &["--at-least", "3"]), "5");
    assert_eq!(number(&daemon, &["--at-least", "9"]), "9");
    assert_eq!(
        number(&daemon, &["--set", "18446744073709551615"]),
        "18446744073709551615"
    );
    assert_eq!(number(&daemon, &["--add", "2"]), "1");
}

#[test]
fn concurrent_increments_return_unique_values() {
    let daemon = Daemon::start();
    let all: Vec<_> = (0..8)
        .map(|_| Running::start(daemon.rmctl(&["counter", "orders", "--add", "1"])))
        .collect();
    let seen: BTreeSet<_> = all
        .into_iter()
        .map(|running| running.lines.next().expect("a number"))
        .collect();
    assert_eq!(seen, (1..=8).map(|number| number.to_string()).collect());
}

#[test]
fn width_mismatch_error_reports_actual_width() {
    let daemon = Daemon::start();
    number(&daemon, &["--bits", "32", "--set", "4294967295"]);
    let other = daemon.run(&["counter", "orders"]);
    assert_eq!(code(&other), Some(64));
    assert!(stderr(&other).contains("--bits 32"), "{}", stderr(&other));
    assert_eq!(number(&daemon, &["--bits", "32", "--add", "1"]), "0");
}

#[test]
fn counter_supports_subtract_and_delete() {
    let daemon = Daemon::start();
    number(&daemon, &["--set", "5"]);
    assert_eq!(number(&daemon, &["--sub", "2"]), "3");
    assert_eq!(
        code(&daemon.run(&["counter", "orders", "--sub", "4"])),
        Some(1)
    );
    assert_eq!(number(&daemon, &["--delete"]), "0");
    assert_eq!(number(&daemon, &["--add", "1"]), "1");
}

#[test]
fn interrupted_commands_never_put_the_counter_in_doubt() {
    let daemon = Daemon::start();
    let mut printed = 0;
    for step in 0..40 {
        let mut adder = Running::start(daemon.rmctl(&["counter", "orders", "--add", "1"]));
        // The sleep only spreads the signals over the command's run time. It is not used for
        // synchronization.
        std::thread::sleep(Duration::from_micros(step * 500));
        adder.signal(Signal::TERM);
        printed += u32::from(adder.end().success());
    }
    assert_eq!(number(&daemon, &[]), printed.to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_that_the_server_does_not_confirm_in_time_is_reported() {
    let daemon = Daemon::start();
    let proxy = Proxy::to(&daemon.address).await;
    // The command waits one second for the confirmation.
    proxy.set_delays(Duration::ZERO, Duration::from_millis(1_200));

    let mut command = rmctl(&["--endpoints", &proxy.endpoint]);
    command.args(["counter", "orders", "-w", "60", "--add", "1"]);
    let adder = Running::start(command);
    assert!(adder.errors.find("has not confirmed").is_some());
}

mod timed {
    use super::*;

    #[test]
    fn counter_is_in_doubt_after_restart_and_error_gives_remedy() {
        let mut daemon = Daemon::start_with_lease("1s");
        number(&daemon, &["--add", "5"]);
        daemon.kill_and_start_again_with(&["--lease", "1s"]);
        let doubt = daemon.run(&["counter", "orders", "--add", "1"]);
        assert_eq!(code(&doubt), Some(1));
        let said = stderr(&doubt);
        assert!(said.contains("--at-least"), "{said}");
        assert!(said.contains("rmctl txn put --add"), "{said}");
        assert_eq!(number(&daemon, &["--at-least", "5"]), "5");
        assert_eq!(number(&daemon, &["--add", "1"]), "6");
    }

    #[test]
    fn new_counter_starts_at_0_after_every_crash() {
        let mut daemon = Daemon::start_with_lease("1s");
        number(&daemon, &["--add", "5"]);
        for name in ["first", "second"] {
            daemon.kill_and_start_again_with(&["--lease", "1s"]);
            let new = daemon.run(&["counter", name, "--add", "1"]);
            assert_eq!(stdout(&new).trim(), "1", "{}", stderr(&new));
        }
        for name in ["orders", "first"] {
            let old = daemon.run(&["counter", name, "--add", "1"]);
            assert!(stderr(&old).contains("--at-least"), "{name}");
        }
    }

    #[test]
    fn counter_that_was_only_read_is_new_after_a_crash() {
        let mut daemon = Daemon::start_with_lease("1s");
        assert_eq!(number(&daemon, &[]), "0");
        daemon.kill_and_start_again_with(&["--lease", "1s"]);
        assert_eq!(number(&daemon, &["--add", "1"]), "1");
    }
}
