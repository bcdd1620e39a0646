//! CPU-intensive tests of peers that violate the protocol, full caches and writers that exit.
//!
//! A plain `cargo test` leaves this target out. Run `cargo xtask long --only stress`.

mod hostile_clients;
mod hostile_limits;
mod hostile_servers;
mod idle_caches;
mod writer_exit;

/// The entry point of the child processes that other tests start.
#[test]
fn process() {
    rm_test_support::net::process::run();
}
