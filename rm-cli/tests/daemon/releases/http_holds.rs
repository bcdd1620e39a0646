//! Tests that an agent continues the HTTP holds that 0.1.2 has saved.
//!
//! The file was written under `unshare --time --boottime 3000000000`, so its leases have not expired
//! on any machine. The ID of each hold is its number with 32 digits.

use rm_test_support::cli::http;
use rm_test_support::process::Listening;
use serde_json::Value;

use super::{agent_with_handover, recorded};

#[test]
fn holds_and_waiting_requests_are_continued() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = recorded("b30faf3c", "http-holds.handover");
    let mut command = agent_with_handover(dir.path(), &file);
    command.args(["--json", "--lock-api", "127.0.0.1:0"]);
    let agent = Listening::start(&mut command).expect("the agent starts");
    let event: Value = serde_json::from_str(&agent.lines.next().expect("a line")).expect("JSON");
    let address = event["address"].as_str().expect("an address");

    let expected = [
        ("a write lock", r#""fence":"15807867651096577""#),
        ("a read lock", r#""fence":"15807867651096576""#),
        ("a path", r#""fence":"15807867651096577""#),
        ("a six-mode lock", r#""fence":"15807867651096577""#),
        ("a waiting request", r#""state":"waiting""#),
        ("a released hold", "the hold was released"),
    ];
    for (number, (hold, text)) in (1..).zip(expected) {
        let path = format!("/v1/holds/{number:032}/renew");
        let answer = http::request(address, "POST", &path, "", "");
        assert!(answer.body.contains(text), "{hold}: {answer:?}");
    }
}
