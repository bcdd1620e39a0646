//! Strict, exhaustive models of the rule in docs/guides/fencing.md.
//!
//! Each test also runs its model with a wrong rule, and requires the failure that this rule causes.

mod mixed_fleet;
mod paths;
mod read_write;
mod store;

use std::error::Error;

use rm_loom::app::{Model, World};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const LOST_WRITE: &str = "a committed write was overwritten";
const REJECTED_HOLDER: &str = "a valid holder was rejected";
const STALE_CACHE: &str = "a cached value is stale";
const STALE_READER: &str = "a stale reader was admitted";

/// Checks that `scenario` passes with `rule`. A sampled search could miss a bug, so it fails.
#[track_caller]
fn assert_passes<R: Copy + 'static>(scenario: impl Fn(&World, R) + 'static, rule: R) {
    let model = Model::strict().exhaustive();
    match model.explore(move |world| scenario(world, rule)) {
        Ok(report) => assert!(report.is_exhaustive(), "{report}"),
        Err(failure) => panic!("{failure}"),
    }
}

/// Checks that `scenario` fails with `rule`, and that the failure has the message `expected`.
#[track_caller]
fn assert_fails<R: Copy + 'static>(
    scenario: impl Fn(&World, R) + 'static,
    rule: R,
    expected: &str,
) {
    let model = Model::strict().exhaustive();
    match model.explore(move |world| scenario(world, rule)) {
        Ok(report) => panic!("the model missed that {expected}: {report}"),
        Err(failure) => assert!(failure.message.contains(expected), "{failure}"),
    }
}

/// Fails the model if the store has rejected a guard that is still valid after the response.
fn require_stale<T, E: Error + 'static>(
    response: Result<T, E>,
    is_valid: impl FnOnce() -> bool,
) -> Outcome<T> {
    assert!(response.is_ok() || !is_valid(), "{REJECTED_HOLDER}");
    Ok(response?)
}
