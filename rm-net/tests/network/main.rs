//! Tests of clients, servers, relays and operators over real sockets.

mod batches;
#[cfg(target_os = "linux")]
mod client_crashes;
mod clocks;
mod exits;
mod finishing_holders;
mod first_use;
mod forgotten_connections;
#[cfg(feature = "tls-ring")]
mod from_env;
mod handshake;
mod idle_clients;
mod operators;
mod other_services;
mod reserved_text;
mod semaphore_limits;
mod services;
mod sessions;
mod shutdown;
mod strays;
mod trees;
mod unavailable;
mod values;

/// The entry point of the child processes that other tests start.
#[test]
fn process() {
    rm_test_support::net::process::run();
}
