//! Tests of the embedding examples. Each example is run as a user would run it, and must print the
//! expected output and exit.

use std::process::Command;

use rm_test_support::built;

/// Runs an example and returns its standard output.
fn example_output(name: &str) -> String {
    let output = Command::new(built::example("rm-net", name)).output();
    let output = output.expect("the example runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name}: {errors}\n{said}");
    said
}

#[test]
fn leader_election_survives_leader_failures() {
    let said = example_output("leader_election");
    assert!(said.contains("their terms rose"), "{said}");
}

#[test]
fn transfers_that_lock_in_any_order_lose_no_money() {
    let said = example_output("transfer");
    assert!(said.contains("in any order: "), "{said}");
    assert!(
        said.contains("0 denied"),
        "ordered locking must never be denied: {said}"
    );
    assert!(said.contains("the money is all there"), "{said}");
}

#[test]
fn instances_share_one_rate_limit() {
    let said = example_output("rate_limit");
    assert!(said.contains("120 calls of three instances"), "{said}");
}

#[test]
fn writer_of_a_path_blocks_readers_of_its_ancestors() {
    assert_eq!(
        example_output("paths"),
        "busy: held by web\nholding users in IS\n"
    );
}

const CACHING_GUIDE: &str = include_str!("../../../docs/guides/caching.md");

#[test]
fn read_cache_loads_each_value_once() {
    assert_eq!(
        example_output("read_cache"),
        "2000 current reads needed 2 loads\n"
    );
}

#[test]
fn write_back_cache_prints_the_output_in_its_guide() {
    let output = example_output("write_back");
    assert!(
        CACHING_GUIDE.contains(&format!("```text\n{output}```")),
        "{output}"
    );
}

#[test]
fn caching_guide_shows_the_code_of_the_examples() {
    let compact = |code: &str| code.split_whitespace().collect::<String>();
    let code = compact(concat!(
        include_str!("../../examples/read_cache/cache.rs"),
        include_str!("../../examples/write_back/cache.rs"),
    ));
    for rest in CACHING_GUIDE.split("```rust").skip(1) {
        let (block, _) = rest.split_once("```").expect("the block ends");
        assert!(code.contains(&compact(block)), "{block}");
    }
}
