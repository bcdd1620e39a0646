//! In-process tests of clusters whose members crash, join, leave and lose the cluster coordinator.
//! Each member has its own runtime, which can be stopped abruptly. Clients connect over loopback,
//! and etcd is real.
//!
//! If a test covers a known scenario, its name starts with the scenario's number.
//! `tests/conformance.md` lists the scenarios and their sources. If etcd is missing, these
//! tests print a notice and pass, unless `CI` is set. The tests in `standalone` do not need etcd.
//!
//! Tests that wait for a lease to expire use the default lease. Tests that must not wait for one
//! use a lease that exceeds their timeout.

mod caches;
mod changes;
mod closes;
mod counters;
mod crashes;
mod data_loss;
mod deadlocks;
mod incarnation;
mod notifications;
mod outages;
mod relays;
mod roles;
mod semaphores;
mod standalone;
mod trio;

use std::future::IntoFuture as _;
use std::time::Duration;

use rm_core::time::Time;
use rm_net::Client;
use rm_rwlock::OwnedWriteGuard;
use rm_test_support::net::{now, until, within};
use tokio::task::JoinHandle;

use self::trio::Trio;

/// The default lease. The membership lease is 4/15 of this duration.
const LEASE: Duration = Duration::from_secs(15);
/// A lease that exceeds every timeout, so a request that succeeds did not wait for its expiry.
const LONG: Duration = Duration::from_secs(600);

/// A task that returns the guard and the time of the grant.
type PendingWrite = JoinHandle<(OwnedWriteGuard, Time)>;

/// Requests a write lock immediately.
pub(crate) fn next(client: &Client, name: &str) -> PendingWrite {
    let request = client.rw_lock(name).write_owned().into_future();
    tokio::spawn(async move {
        let guard = request.await.expect("the lock is eventually granted");
        (guard, now())
    })
}

/// Acquires a write lock that must become available.
pub(crate) async fn write(client: &Client, name: &str) -> OwnedWriteGuard {
    let request = client.rw_lock(name).write_owned().into_future();
    within("the lock is granted", request)
        .await
        .expect("granted")
}

/// Waits for a pending request, and returns its guard and the time of the grant.
pub(crate) async fn granted(waiting: PendingWrite) -> (OwnedWriteGuard, Time) {
    within("the lock is granted", waiting)
        .await
        .expect("no panic")
}

/// Queues three writers, one after another, for a held lock whose root is the member `c`.
async fn queue_writers(trio: &Trio, lock: &str) -> Vec<PendingWrite> {
    let mut waiting = Vec::new();
    for (count, member) in (1..).zip(["a", "b", "a"]) {
        let client = trio.client(&format!("w{count}"), member).await;
        waiting.push(next(&client, lock));
        let is_queued = || trio.counter("c", "waiting") == count;
        until("the request waits", is_queued).await;
    }
    waiting
}

/// Asserts that the waiting requests are granted in order, with fencing tokens that increase from
/// `last`.
async fn assert_granted_in_order(mut last: u64, waiting: impl IntoIterator<Item = PendingWrite>) {
    for waiting in waiting {
        let (theirs, _) = granted(waiting).await;
        assert!(
            theirs.fence() > last,
            "fencing tokens must increase in request order"
        );
        last = theirs.fence();
    }
}
