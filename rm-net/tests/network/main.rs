//! Tests of clients, servers, relays and operators over real sockets.

mod batches;
mod operators;
mod sessions;
mod shutdown;
mod trees;
mod values;

/// The entry point of the child processes that other tests start.
#[test]
fn process() {
    rm_test_support::net::process::run();
}
