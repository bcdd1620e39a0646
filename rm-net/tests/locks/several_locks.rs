//! Tests of requests that take several locks in turn.

use core::time::Duration;

use rm_core::runtime::AcquireError;
use rm_net::{Client, Node};
use rm_rwlock::OwnedWriteGuard;
use rm_rwlock::all::{AllGuards, LockSpec};
use rm_test_support::net::{Cluster, until, within};
use tokio::task::JoinHandle;

/// A client that requests the locks `a` and `b`, of which another client holds some.
struct Blocked {
    cluster: Cluster,
    holder: Client,
    guards: Vec<OwnedWriteGuard>,
    _waiter: Client,
    locking: JoinHandle<AllGuards>,
}

impl Blocked {
    async fn by(held: &[&str]) -> Self {
        let cluster = Cluster::start().await;
        let holder = cluster.client("holder").await;
        let mut guards = Vec::new();
        for name in held {
            guards.push(holder.rw_lock(name).write_owned().await.expect("free"));
        }

        let waiter = cluster.client("waiter").await;
        let request = waiter.lock_all(["a", "b"].map(LockSpec::write));
        let locking = tokio::spawn(async { request.await.expect("granted") });
        Self {
            cluster,
            holder,
            guards,
            _waiter: waiter,
            locking,
        }
    }
}

#[tokio::test]
async fn prefetched_lock_is_available_to_the_holder_of_an_earlier_lock() {
    let blocked = Blocked::by(&["a"]).await;
    let has_lent_both = |server: &Node| server.domain().totals().grants == 2;
    blocked.cluster.until("`b` is fetched", has_lent_both).await;

    let second = blocked.holder.rw_lock("b").write_owned().into_future();
    let second = within("`b` is granted", second).await.expect("granted");

    drop((second, blocked.guards));
    let guards = within("both locks are granted", blocked.locking).await;
    assert_eq!(guards.expect("no panic").len(), 2);
}

#[tokio::test]
async fn prefetch_does_not_wait_for_a_holder() {
    let blocked = Blocked::by(&["a", "b"]).await;
    let has_asked_holder = || blocked.holder.totals().recalls_received >= 2;
    until("both locks are recalled", has_asked_holder).await;

    let has_one_waiter = |server: &Node| server.domain().totals().waiting == 1;
    blocked
        .cluster
        .until("only `a` is awaited", has_one_waiter)
        .await;
}

#[tokio::test]
async fn prefetched_credit_is_returned_during_a_long_wait() {
    let blocked = Blocked::by(&["a"]).await;
    let has_returned = |server: &Node| {
        let totals = server.domain().totals();
        (totals.grants, totals.loans) == (2, 1)
    };
    blocked.cluster.until("`b` is returned", has_returned).await;
}

#[tokio::test]
async fn timeout_of_several_locks_reports_the_whole_wait() {
    let node = Node::in_process();
    let (short, limit) = (Duration::from_millis(200), Duration::from_millis(400));
    let (first, last) = (node.rw_lock("a"), node.rw_lock("b"));
    let (ancestor, first) = (node.path_lock("a").read().await, first.read().await);
    let _blockers = (node.path_lock("a/b").read().await, last.read().await);
    let names = ["a", "b"].map(LockSpec::write);
    let (path, all, ()) = tokio::join!(
        node.path_lock("a/b").write().timeout(limit),
        node.lock_all(names).timeout(limit),
        async {
            // Spend half of the limit on the first step. The reported wait must include that time.
            tokio::time::sleep(short).await;
            drop((ancestor, first));
        }
    );
    let Err(rm_rwlock::all::LockAllError::Lock { why, .. }) = all else {
        panic!("expected a timeout");
    };
    for error in [path.expect_err("held"), why] {
        let is_whole =
            matches!(error, AcquireError::Timeout { waited, .. } if waited > short + short / 2);
        assert!(is_whole, "{error}");
    }
}
