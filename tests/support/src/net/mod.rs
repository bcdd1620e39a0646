//! Fixtures for tests over real sockets.
//!
//! The fixtures never sleep for a fixed time. They wait for a condition, and panic after
//! [`TIMEOUT`].

mod bystanders;
mod client;
mod cluster;
mod packets;
pub mod process;
mod raw;
mod replica;

use std::fmt::Debug;
use std::future::ready;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rm_core::time::Time;
use rm_node::clock::BootClock;

pub use self::bystanders::{
    Bystanders, HELLO_TIMEOUT, LEASE, RESOURCES_MAX, WINDOW_ITEMS, undisturbed,
};
pub use self::client::{
    background_reads, connect, connect_with, defaults, long_cache, short_lease,
};
pub use self::cluster::Cluster;
pub use self::packets::{
    RW, all, credit, give_back, grant, hello, item, order, unsupported_welcome, want, welcome,
};
pub use self::raw::Raw;
pub use self::replica::{Replica, elect, until_balanced, until_leader, until_observed};
pub use crate::process::TIMEOUT;

/// The lease of a standalone server. Even its first renewal is due after [`TIMEOUT`], so a wait
/// that succeeds has needed neither a renewal nor an expiry.
pub const LONG_LEASE: Duration = Duration::from_secs(600);
/// The lease of a client that must expire.
pub const SHORT_LEASE: Duration = Duration::from_secs(2);
/// The interval at which conditions are polled.
pub const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Waits until `condition` returns `true`. Panics after [`TIMEOUT`].
pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    until_async(what, || ready(condition())).await;
}

/// Like [`until`], for a condition that must be awaited.
pub async fn until_async<F: Future<Output = bool>>(what: &str, mut condition: impl FnMut() -> F) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within(what, wait).await;
}

/// Returns the current time of the lease clock.
pub fn now() -> Time {
    BootClock::new().now()
}

/// Awaits `future`. Panics after [`TIMEOUT`].
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future)
        .await
        .unwrap_or_else(|_| panic!("never: {what}"))
}

static PANICS: AtomicUsize = AtomicUsize::new(0);

/// Starts counting panics on the threads of tokio and of the library, in the whole process.
pub fn count_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let former = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let thread = std::thread::current();
            let runs_tasks = |name: &str| name.starts_with("tokio") || name.starts_with("rm-");
            if thread.name().is_some_and(runs_tasks) {
                PANICS.fetch_add(1, Ordering::SeqCst);
            }
            former(info);
        }));
    });
}

/// Asserts that no panic has been counted.
pub fn assert_no_panics() {
    assert_eq!(PANICS.load(Ordering::SeqCst), 0, "a task has panicked");
}

/// Returns the error message of `result`, which must be an error.
pub fn text<T: Debug, E: std::error::Error>(result: Result<T, E>) -> String {
    result.expect_err("an error").to_string()
}
