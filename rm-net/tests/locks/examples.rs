//! Tests of the examples of embedding: each is run as a user runs it, shows what it says, and ends by itself.

use std::process::Command;

use rm_test_support::built;

/// Runs an example. Returns what it printed.
fn shown_by(name: &str) -> String {
    let output = Command::new(built::example("rm-net", name)).output();
    let output = output.expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name}: {errors}\n{said}");
    said
}

#[test]
fn of_several_candidates_one_leads_whatever_becomes_of_the_leader() {
    let said = shown_by("leader_election");
    assert!(said.contains("their terms rose"), "{said}");
}

#[test]
fn transfers_that_lock_in_any_order_lose_no_money() {
    let said = shown_by("transfer");
    assert!(said.contains("in any order: "), "{said}");
    assert!(
        said.contains("0 denied"),
        "who locks in order is never denied: {said}"
    );
    assert!(said.contains("the money is all there"), "{said}");
}

#[test]
fn instances_keep_a_limit_on_their_calls_together() {
    let said = shown_by("rate_limit");
    assert!(said.contains("120 calls of three instances"), "{said}");
}
