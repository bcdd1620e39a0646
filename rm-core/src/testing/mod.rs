//! The public test kit. These tools test the built-in resource types, and they work for your own
//! types too.
//!
//! * [`laws`] checks the algebraic laws of a credit type and of its resource type.
//! * [`script`] runs scenarios written as text on a [`cluster`] of owners.
//! * [`explore`] visits every interleaving of a small system of owners and clients.
//! * [`simulate`] runs a large system in simulated time, with message delays and reordering derived
//!   from a seed.
//! * [`history`] checks a recorded history of lock operations from any source.
//! * [`verify`] runs all of these checks on your resource type in one call.
//! * [`trial`] tests your lock-using code by making it lose its locks at every possible point.
//!
//! This module requires this crate's feature `testing`, or `verify` of `rm-net`. Use it only in
//! tests, because it panics on failure and can be slow.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the test kit is not part of the sans-IO core"
)]

#[doc(hidden)]
pub mod clock_jumps;
pub mod cluster;
mod compatibility;
pub mod explore;
#[doc(hidden)]
pub mod faulty;
pub mod history;
pub mod laws;
#[doc(hidden)]
pub mod quiet;
pub mod random;
#[doc(hidden)]
pub mod render;
pub mod script;
mod settings;
pub mod simulate;
#[doc(hidden)]
pub mod starvation;
pub mod trial;
pub mod verify;

use std::any::Any;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

#[doc(hidden)]
pub use self::settings::{check_domain_settings, check_owner_settings, thresholds_for};
use crate::counters::{Counter, VISITS, WORK};
use crate::id::{Class, Incarnation, Note, Order, ResourceKey, Stamp};

/// Returns the seed for randomized tests: the value of the `RM_SEED` environment variable if it is
/// set, or a fresh random number.
///
/// # Panics
///
/// Panics if `RM_SEED` is set but is not a number.
#[must_use]
pub fn fresh_seed() -> u64 {
    match std::env::var("RM_SEED") {
        Ok(seed) => seed
            .parse()
            .expect("RM_SEED must be an integer, as printed by a failed test"),
        Err(_) => RandomState::new().hash_one(0),
    }
}

/// Returns the command line that replays the current test with `seed`. If given, `command` replaces
/// the default `cargo test` invocation.
pub(crate) fn how_to_replay(seed: u64, command: Option<&str>) -> String {
    let thread = std::thread::current();
    let command = match (command, thread.name()) {
        (Some(command), _) => command.into(),
        // The test harness names each thread after its test.
        (None, Some(test)) if test != "main" => format!("cargo test {test}"),
        (None, _) => "and the same command".into(),
    };
    format!("RM_SEED={seed} {command}")
}

/// Returns the message of a panic.
#[doc(hidden)]
pub fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("panic without a message")
}

/// Returns the number of resources that are accessed on this thread while `f` runs.
///
/// Tests use the number of accessed resources to bound the work that a `Domain` does for one input.
/// An input that concerns one session or one resource must not access all resources.
pub fn visits(f: impl FnOnce()) -> usize {
    increase_of(&VISITS, f)
}

/// Returns the number of requests and debtors that owners examine on this thread while `f` runs.
#[doc(hidden)]
pub fn work(f: impl FnOnce()) -> usize {
    increase_of(&WORK, f)
}

fn increase_of(counter: &'static Counter, during: impl FnOnce()) -> usize {
    let before = counter.get();
    during();
    counter.get() - before
}

/// Returns the key of the resource used in explorations and simulations. A type under test must
/// have the same total credit for every key.
#[doc(hidden)]
pub fn any_key() -> ResourceKey {
    ResourceKey::new(b"any").expect("the name is a valid resource key")
}

/// Returns the note of a request in the lock transaction that began at the time `born`.
fn transaction_note(born: u64) -> Arc<Note> {
    Note::new("", "", "").part_of(Order {
        class: Class::New,
        stamp: Stamp(born),
        party: Incarnation::default(),
        seq: 0,
    })
}
