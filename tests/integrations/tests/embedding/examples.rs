//! Runs the embedding examples as a user would, and checks that they print the expected output and
//! exit.

use std::process::Command;

use rm_test_support::built;

/// Runs an example and returns its standard output.
fn example_output(name: &str) -> String {
    let output = Command::new(built::example("tests/integrations", name)).output();
    let output = output.expect("the example runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name}: {errors}\n{said}");
    said
}

#[test]
fn web_service_loses_no_update_and_names_the_lock_holder() {
    let said = example_output("web_service");
    assert!(said.contains("of 20 requests were served"), "{said}");
    assert!(said.contains("web-1 (write) \"POST grow\""), "{said}");
}

#[test]
fn the_job_of_a_worker_that_dies_is_done_by_another() {
    let said = example_output("job_queue");
    assert!(said.contains("12 of 12 jobs are done"), "{said}");
}

#[test]
fn bank_runs_against_a_real_server() {
    let said = example_output("bank");
    assert!(said.contains("ann has 76 and ben has 126"), "{said}");
}

#[test]
fn moka_cache_loads_each_value_once_for_each_client() {
    assert_eq!(example_output("moka_cache"), "200 reads needed 4 loads\n");
}
