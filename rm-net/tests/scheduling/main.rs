//! Tests of fairness in real time, and of the use of locks from different threads and runtimes.

mod direct_reads;
mod fairness;
mod paused_time;
mod porting;
mod threads;

/// The entry point of the child processes that other tests start.
#[test]
fn process() {
    rm_test_support::net::process::run();
}
