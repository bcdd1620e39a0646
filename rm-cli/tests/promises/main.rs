//! Black-box tests of the guarantees in the manual that no other test target covers.
//!
//! Every test uses only the public API or the real programs. `tests/promises.md` maps each promise
//! to its test.

#[cfg(feature = "etcd")]
mod cluster;
mod deadlocks;
mod fencing;
mod hosts;
mod leases;
mod locks;
mod messages;
#[cfg(feature = "objects")]
mod objects;
#[cfg(feature = "objects")]
mod operations;
#[cfg(feature = "etcd")]
mod roles;
mod shell;

use std::time::Duration;

use rm_net::Client;
use rm_rwlock::{AcquireError, OwnedWriteGuard};
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::net::{LONG_LEASE, within};
use rm_test_support::process::Running;
use rm_test_support::proxy::Proxy;
use rm_test_support::wait::wait_until;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

/// The scheduling delay that a test adds to a promised upper bound.
const SLACK: Duration = Duration::from_secs(2);

/// A write request that runs in its own task.
type PendingWrite = JoinHandle<Result<OwnedWriteGuard, AcquireError>>;

/// Acquires a write lock that must become available.
async fn write(client: &Client, name: &str) -> OwnedWriteGuard {
    granted(client.rw_lock(name).write_owned()).await
}

/// Awaits a request that must succeed.
async fn granted<T, E: std::fmt::Debug>(request: impl IntoFuture<Output = Result<T, E>>) -> T {
    let outcome = within("the request ends", request.into_future()).await;
    outcome.expect("the request is granted")
}

/// Starts a write request in its own task.
fn spawn_write(client: &Client, name: &str) -> PendingWrite {
    tokio::spawn(client.rw_lock(name).write_owned().into_future())
}

/// Waits for the guard of a request that runs in its own task.
async fn joined<T>(task: JoinHandle<Result<T, AcquireError>>) -> T {
    granted(task).await.expect("the request is granted")
}

/// Blocks until the server lists a waiting request for the lock `name`.
fn wait_for_waiter(server: &Daemon, name: &str) {
    wait_until("a request waits", || {
        let shown = objects(&server.run(&["--json", "show", name]));
        let entries = shown.iter().filter_map(|lock| lock["entries"].as_array());
        entries.flatten().any(|entry| entry["kind"] == "waits")
    });
}

/// Starts `rmctl hold` and waits until it holds all of `names`.
fn hold(server: &Daemon, names: &[&str]) -> Running {
    let holder = Running::start(server.rmctl(&[&["hold"], names].concat()));
    assert!(holder.lines.find("held").is_some());
    holder
}

/// Starts a proxy for a synchronous test. The proxy works until the runtime is dropped.
fn proxy_to(address: &str) -> (Proxy, Runtime) {
    let runtime = Runtime::new().expect("a runtime");
    (runtime.block_on(Proxy::to(address)), runtime)
}
