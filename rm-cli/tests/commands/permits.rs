//! Tests of `rmctl lock --permits`.

use rm_test_support::cli::Daemon;
use rm_test_support::net::{connect, until};
use rm_test_support::process::{code, stderr, stdout};

#[tokio::test]
async fn permits_are_shared_with_a_rust_client() {
    let daemon = Daemon::start();
    let semaphore = connect(&daemon.address, "rust").await.semaphore("x", 2);
    let permit = semaphore.acquire(1).await.expect("free");
    let _second = daemon.hold(&["--permits=2", "x"], "read line");

    let third = |wait| daemon.run(&["lock", wait, "--permits=2", "x", "--", "true"]);
    assert_eq!(code(&third("-n")), Some(1));
    drop(permit);
    assert_eq!(code(&third("-w20")), Some(0));
}

#[test]
fn units_count_against_the_limit() {
    let daemon = Daemon::start();
    let _job = daemon.hold(&["--permits=5", "--units=3", "x"], "read line");
    let take = |units| daemon.run(&["lock", "-n", "--permits=5", units, "x", "--", "true"]);
    assert_eq!(code(&take("--units=2")), Some(0));
    assert_eq!(code(&take("--units=3")), Some(1));
    assert_eq!(code(&take("--units=6")), Some(64));

    let why = stdout(&daemon.run(&["why", "x"]));
    assert!(why.contains("3 of 5 permits in use"), "{why}");
}

#[test]
fn refusal_names_both_limits() {
    let daemon = Daemon::start();
    let _job = daemon.hold(&["--permits=2", "x"], "read line");
    for wait in ["-n", "-w1"] {
        let refused = daemon.run(&["lock", wait, "--permits=3", "x", "--", "true"]);
        let text = stderr(&refused);
        assert!(
            text.contains(": this name is in use with the limit 2, not 3"),
            "{text}"
        );
        assert!(!text.contains("held by"), "{text}");
    }
}

#[tokio::test]
async fn why_names_the_limit_that_is_in_use() {
    let daemon = Daemon::start();
    let _job = daemon.hold(&["--permits=2", "x"], "read line");
    let three = connect(&daemon.address, "rust").await.semaphore("x", 3);
    tokio::spawn(three.acquire_owned(1).into_future());

    let why = |name| stdout(&daemon.run(&["why", name]));
    let text = "in use with the limit 2; requests with the limit 3 wait";
    until("the request waits", || why("x").contains(text)).await;

    let report = why("x#3");
    assert!(report.contains(text), "{report}");
    assert!(report.contains("rmctl why 'x#2'"), "{report}");
    assert!(!report.contains("no known holders"), "{report}");
}

#[test]
fn environment_names_the_semaphore_with_its_limit() {
    let script = "echo $RM_LOCK $RM_MODE $RM_HOLDS";
    let text =
        stdout(&Daemon::start().run(&["lock", "--permits=3", "x", "--", "sh", "-c", script]));
    assert!(text.starts_with("x#3 use semaphore "), "{text}");
    assert!(text.contains(" x#3="), "{text}");
}

#[test]
fn refusal_of_the_semaphore_type_names_the_option() {
    let refused = Daemon::start().run(&["lock", "--type=semaphore", "x", "--", "true"]);
    assert_eq!(code(&refused), Some(64));
    assert!(stderr(&refused).contains("--permits"), "{refused:?}");
}

#[test]
fn loss_of_a_permit_ends_the_command() {
    let daemon = Daemon::start();
    let mut job = daemon.hold(&["--permits=2", "x"], "exec sleep 600");
    daemon.run(&[
        "release",
        "--force",
        "--reason=test",
        "--type=semaphore",
        "x#2",
    ]);
    assert_eq!(job.end().code(), Some(113));
}

#[test]
fn invalid_use_of_permits_is_a_usage_error() {
    let daemon = Daemon::start();
    let flags = [
        "-s",
        "--mode=ex",
        "--type=path",
        "--file",
        "--fcntl",
        "--permits=0",
    ];
    let too_long = "x".repeat(254);
    for argument in flags.into_iter().chain(["", &too_long]) {
        let output = daemon.run(&["lock", "--permits=2", argument, "x", "--", "true"]);
        assert_eq!(code(&output), Some(64), "{argument}: {}", stderr(&output));
    }
}

#[test]
fn number_after_nonblock_causes_a_hint_about_permits() {
    let output = Daemon::start().run(&["lock", "-n", "3", "deploy", "--", "true"]);
    assert_eq!(output.status.code(), Some(64));
    assert!(stderr(&output).contains("--permits 3"));
}
