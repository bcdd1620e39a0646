//! Tests of cluster coordinator outages that are shorter than the membership lease, longer than it,
//! and longer than every lease.

use rm_core::inspect::NodeState;
use rm_net::Client;
use rm_net::etcd::EtcdConfig;
use rm_rwlock::LostReason;
use rm_test_support::net::{POLL_INTERVAL, now, until, within};
use rm_test_support::proxy::{Cable, Proxy};

use super::trio::{NAMES, Trio};
use super::{LEASE, granted, next, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outage_shorter_than_the_membership_lease_has_no_effect() {
    // The outage must be shorter than the membership lease, which is about a quarter of the lease
    // configured here.
    let Some(mut trio) = Trio::start(LEASE * 2).await else {
        return;
    };
    let (one, other) = (trio.client("h", "a").await, trio.client("o", "b").await);
    let guard = write(&one, "kept").await;
    let epoch = trio.epoch();
    trio.etcd.kill();
    for name in NAMES {
        let lock = trio.lock_of(name);
        let token = write(&one, &lock).await.fence();
        assert!(write(&other, &lock).await.fence() > token);
    }
    trio.etcd.start_again();
    until("all are connected again", || {
        NAMES
            .iter()
            .all(|name| trio.status(name).is_coordinator_connected)
    })
    .await;
    assert_eq!(trio.epoch(), epoch);
    for name in NAMES {
        assert_eq!(trio.status(name).standing, NodeState::Active);
    }
    assert!(guard.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dlm_k12_outage_longer_than_membership_lease_suspends_all_and_loses_nothing() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let (one, other) = (trio.client("h", "a").await, trio.client("o", "b").await);
    let guard = write(&one, "kept").await;
    let epoch = trio.epoch();
    trio.etcd.kill();
    for name in NAMES {
        until("the member is suspended", || {
            trio.status(name).standing == NodeState::Suspended
        })
        .await;
    }
    let fresh = next(&other, &trio.lock_of("a"));
    assert!(guard.is_valid(), "the guard's lease should still be valid");
    trio.etcd.start_again();
    let (_guard, _) = granted(fresh).await;
    for name in NAMES {
        until("the member is active again", || {
            trio.status(name).standing == NodeState::Active
        })
        .await;
    }
    assert_eq!(trio.epoch(), epoch, "no member should have been evicted");
    assert!(guard.is_valid());
    // The guard's lease is extended as soon as the server acknowledges renewals again.
    until("the guard's lease is renewed", || {
        guard.valid_for().is_some_and(|left| left > LEASE / 2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outage_longer_than_the_lease_causes_jeopardy_and_then_loss() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let (one, other) = (trio.client("h", "a").await, trio.client("o", "b").await);
    let lock = trio.lock_of("c");
    let guard = write(&one, &lock).await;
    let token = guard.fence();
    // A member that takes a lock for itself borrows from the same creditors as a client does. The
    // member's `jeopardies` counter records each time that a lease is about to expire.
    let own = trio.node("a").rw_lock(trio.lock_of("b")).read_owned().await;
    let own = own.expect("free");
    let before = trio.counter("a", "jeopardies");
    trio.etcd.kill();
    until("the lease is in jeopardy", || {
        assert!(own.is_valid(), "lost without a warning");
        trio.counter("a", "jeopardies") > before
    })
    .await;
    let waiting = next(&other, &lock);
    let mut last_valid = now();
    let watch = async {
        loop {
            let at = now();
            if !guard.is_valid() {
                break;
            }
            last_valid = at;
            assert!(!waiting.is_finished(), "two clients hold the lock");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within("the lease ends", watch).await;
    assert_eq!(
        within("the holder is notified", guard.lost()).await,
        LostReason::LeaseExpired
    );
    assert!(!waiting.is_finished(), "no member may grant locks");
    trio.etcd.start_again();
    let (theirs, at) = granted(waiting).await;
    assert!(at > last_valid && theirs.fence() > token);
    assert!(!guard.is_valid(), "a lost guard must stay lost");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_evicted_member_with_a_stale_view_is_not_mistaken_for_another_cluster() {
    let Some(mut trio) = Trio::empty(LEASE) else {
        return;
    };
    let proxy = Proxy::to(&trio.etcd.endpoint()).await;
    let config = EtcdConfig::new("test", &proxy.endpoint).expect("a configuration");
    trio.join_with("a", |member| member.etcd(config)).await;
    trio.until_members().await;
    proxy.set(Cable::Cut);
    trio.join("b").await;
    until("`b` has evicted `a`", || {
        let view = trio.node("b").domain().view();
        view.is_some_and(|view| view.members().iter().all(|member| member.name == b"b"))
    })
    .await;
    let builder = Client::builder().endpoint(trio.endpoint("b"));
    let client = builder.endpoint(trio.endpoint("a")).connect().await;
    assert!(client.is_ok(), "{client:?}");
}
