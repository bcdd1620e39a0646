//! Tests that an agent continues the HTTP holds that a release has saved.
//!
//! Each file was written under `unshare --time --boottime 3000000000`, so its leases have not
//! expired on any machine. The ID of each hold is its number with 32 digits.

use rm_test_support::cli::http;
use rm_test_support::process::Listening;
use serde_json::Value;

use super::{V0_1_2, V0_1_3, V0_1_6, V0_2_0, agent_with_handover, recorded};

#[test]
fn holds_and_waiting_requests_are_continued() {
    let expected = [
        ("a write lock", r#""fence":"15807867651096577""#),
        ("a read lock", r#""fence":"15807867651096576""#),
        ("a path", r#""fence":"15807867651096577""#),
        ("a six-mode lock", r#""fence":"15807867651096577""#),
        ("a waiting request", r#""state":"waiting""#),
        ("a released hold", "the hold was released"),
    ];
    assert_continued(V0_1_2, &expected);
}

#[test]
fn semaphores_and_sets_of_locks_are_continued() {
    let expected = [
        ("units of a semaphore", r#""fence":"15812265697607681""#),
        (
            "a set of locks",
            r#""fences":["15812265697607681","15812265697607680"]"#,
        ),
        ("a request for too many units", r#""state":"waiting""#),
    ];
    assert_continued(V0_1_3, &expected);
}

/// The server had recalled the semaphore, so the agent's wants are increments.
#[test]
fn queue_of_a_full_semaphore_is_continued() {
    let waiting = ("a request for one unit", r#""state":"waiting""#);
    let expected = [
        ("a write lock", r#""fence":"15840818640191489""#),
        ("units of a semaphore", r#""fence":"15840818640191488""#),
        waiting,
        waiting,
        waiting,
    ];
    assert_continued(V0_1_6, &expected);
}

/// The saved hello and welcome state their release.
#[test]
fn holds_of_an_agent_with_a_release_number_are_continued() {
    let expected = [
        ("a write lock", r#""fence":"15869079524999169""#),
        ("units of a semaphore", r#""fence":"15869079524999168""#),
        ("a path", r#""fence":"15869079524999169""#),
        ("a released hold", "the hold was released"),
        ("a waiting request", r#""state":"waiting""#),
    ];
    assert_continued(V0_2_0, &expected);
}

/// Renews each hold in the file of `release`, and asserts that the answer has the expected text.
fn assert_continued(release: &str, expected: &[(&str, &str)]) {
    let dir = tempfile::tempdir().expect("a directory");
    let file = recorded(release, "http-holds.handover");
    let mut command = agent_with_handover(dir.path(), &file);
    command.args(["--json", "--lock-api", "127.0.0.1:0"]);
    let agent = Listening::start(&mut command).expect("the agent starts");
    let event: Value = serde_json::from_str(&agent.lines.next().expect("a line")).expect("JSON");
    let address = event["address"].as_str().expect("an address");

    for (number, (hold, text)) in (1..).zip(expected) {
        let path = format!("/v1/holds/{number:032}/renew");
        let answer = http::request(address, "POST", &path, "", "");
        assert!(answer.body.contains(text), "{hold}: {answer:?}");
    }
}
