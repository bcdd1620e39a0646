//! Tests of the lock types, user-defined resource types and examples over real sockets.

#[cfg(target_os = "linux")]
mod agent_restart;
mod conversions;
mod custom_types;
mod deadlocks;
mod dlm;
mod examples;
mod fragmented_credit;
mod level_mismatch;
mod many_ranges;
mod recipes;
mod roles;
mod several_locks;
#[cfg(target_os = "linux")]
mod signals;
mod tables;
mod type_mismatch;
mod types;
mod writers;
mod zero_timeouts;

#[path = "../../examples/journal/mod.rs"]
mod journal;
#[path = "../../examples/pool/mod.rs"]
mod pool;
#[path = "../../examples/seats/mod.rs"]
mod seats;

/// The entry point of the child processes that other tests start.
#[test]
fn process() {
    rm_test_support::net::process::run();
}
