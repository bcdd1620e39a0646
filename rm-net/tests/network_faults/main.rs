//! Tests of broken links, expired leases and failover. Most of their time is spent waiting.
//!
//! A plain `cargo test` leaves this target out. Run `cargo xtask verify --only faults`.

#[cfg(all(feature = "etcd", unix))]
mod coordinators;
mod failover;
mod leases;
mod links;

/// The entry point of the child processes that other tests start.
#[test]
fn process() {
    rm_test_support::net::process::run();
}
