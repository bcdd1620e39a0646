//! Tests of members that join and leave. No request may wait for a lease to expire, so the lease
//! outlasts these tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rm_core::command::{Action, Command, Force, LoanEnd, Outcome};
use rm_core::id::ResourceKey;
use rm_core::inspect::NodeState;
use rm_core::resource::ResourceType as _;
use rm_net::etcd::EtcdConfig;
use rm_net::{ClientBuilder, Operator};
use rm_rwlock::RwLockType;
use rm_test_support::net::{TIMEOUT, assert_no_panics, connect_with, until, within};
use rm_test_support::proxy::{Cable, Proxy};

use super::trio::{NAMES, Trio, root_in};
use super::{LEASE, LONG, assert_granted_in_order, granted, next, queue_writers, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_member_takes_over_its_share_without_a_lease_wait() {
    let Some(mut trio) = Trio::start(LONG).await else {
        return;
    };
    let (holder, other) = (trio.client("h", "a").await, trio.client("o", "b").await);
    let locks: Vec<_> = (0..40).map(|number| format!("lock/{number}")).collect();
    let mut guards = Vec::new();
    for lock in &locks {
        guards.push(write(&holder, lock).await);
    }
    let before = trio.node("a").domain().view().expect("a view");
    trio.join("d").await;
    trio.until_members().await;
    trio.until_known_to(&holder).await;
    let mut moved = 0;
    for (lock, guard) in locks.iter().zip(guards) {
        let (from, to) = (root_in(&before, lock), trio.root_of(lock));
        assert!(to == from || to == "d", "{lock} went from {from} to {to}");
        moved += u32::from(to == "d");
        let waiting = next(&other, lock);
        until("the current root recalls the lock", || guard.is_wanted()).await;
        assert!(guard.is_valid());
        let token = guard.fence();
        drop(guard);
        let (theirs, _) = granted(waiting).await;
        assert!(theirs.fence() > token);
    }
    assert!(moved > 0, "nothing moved");
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_member_hands_over_everything_without_a_lease_wait() {
    let Some(mut trio) = Trio::start(LONG).await else {
        return;
    };
    let (holder, other) = (trio.client("h", "a").await, trio.client("o", "b").await);
    let locks = trio.locks_of("c", 20);
    let mut guards = Vec::new();
    for lock in &locks {
        guards.push(write(&holder, lock).await);
    }
    assert!(
        trio.node("c").drain(TIMEOUT).await,
        "the handover should complete"
    );
    trio.kill("c").await;
    trio.until_members().await;
    trio.until_known_to(&holder).await;
    for (lock, guard) in locks.iter().zip(guards) {
        let waiting = next(&other, lock);
        until("the current root recalls the lock", || guard.is_wanted()).await;
        assert!(guard.is_valid());
        let token = guard.fence();
        drop(guard);
        assert!(granted(waiting).await.0.fence() > token);
    }
    // A lock that was never used is also available immediately, because the previous root server
    // handed over its loan records, which show that the lock is free.
    drop(write(&other, "never seen before").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dlm_k2_waiters_keep_their_order_when_the_root_is_drained() {
    let Some(trio) = Trio::start(LONG).await else {
        return;
    };
    let holder = trio.client("h", "a").await;
    let lock = trio.lock_of("c");
    let guard = write(&holder, &lock).await;
    let waiting = queue_writers(&trio, &lock).await;
    assert!(trio.node("c").drain(TIMEOUT).await);
    let last = guard.fence();
    drop(guard);
    assert_granted_in_order(last, waiting).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_dropped_while_a_member_joins_delays_no_request() {
    let Some(mut trio) = Trio::start(LONG).await else {
        return;
    };
    assert!(trio.node("c").drain(TIMEOUT).await);
    trio.kill("c").await;
    trio.until_members().await;
    let client = trio.client("h", "a").await;
    let names: Vec<_> = (0..200).map(|number| format!("kept/{number}")).collect();
    for name in &names {
        drop(write(&client, name).await);
    }
    trio.join("c").await;
    trio.until_members().await;
    // By the time this lock is granted, the client has adopted the view with the new member and has
    // started to connect to that member.
    drop(write(&client, &trio.lock_of("a")).await);
    drop(client);
    let other = trio.client("o", "b").await;
    for name in &names {
        drop(write(&other, name).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_member_can_be_drained() {
    let Some(mut trio) = Trio::start(LONG).await else {
        return;
    };
    for name in NAMES {
        assert!(trio.node(name).drain(TIMEOUT).await, "{name} left");
        trio.kill(name).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dlm_k18_rolling_restart_under_load_loses_no_lock() {
    let Some(mut trio) = Trio::start(LONG).await else {
        return;
    };
    let holder = trio.client("h", "a").await;
    let mut guards = Vec::new();
    for name in NAMES {
        for lock in trio.locks_of(name, 5) {
            guards.push(write(&holder, &lock).await);
        }
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let visits = Arc::new(AtomicU64::new(0));
    let mut tasks = Vec::new();
    for member in ["a", "b"] {
        let client = trio.client(&format!("load/{member}"), member).await;
        let (is_over, visits) = (Arc::clone(&is_over), Arc::clone(&visits));
        tasks.push(tokio::spawn(async move {
            let locks = ["load/1", "load/2", "load/3"].map(|name| client.rw_lock(name));
            let mut last = [0; 3];
            while !is_over.load(Ordering::SeqCst) {
                for (lock, last) in locks.iter().zip(&mut last) {
                    let guard = lock.write().await.expect("granted");
                    assert!(guard.fence() > *last && guard.is_valid());
                    *last = guard.fence();
                    visits.fetch_add(1, Ordering::SeqCst);
                }
            }
        }));
    }
    for name in NAMES {
        assert!(trio.node(name).drain(TIMEOUT).await, "{name} left");
        trio.kill(name).await;
        trio.until_members().await;
        trio.join(name).await;
        trio.until_members().await;
        let before = visits.load(Ordering::SeqCst);
        until("the load makes progress", || {
            visits.load(Ordering::SeqCst) > before + 12
        })
        .await;
    }
    is_over.store(true, Ordering::SeqCst);
    for task in tasks {
        within("the load ends", task).await.expect("no panic");
    }
    assert!(guards.iter().all(|guard| guard.is_valid()));
    for name in NAMES {
        until("the member is active", || {
            trio.status(name).standing == NodeState::Active
        })
        .await;
    }
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_does_not_count_a_loan_that_was_handed_over_as_returned() {
    let Some(trio) = Trio::start(LONG).await else {
        return;
    };
    let (endpoint, lock) = (trio.endpoint("c"), trio.lock_of("c"));
    let name = lock.clone();

    // The holder never answers, because its runtime ends after the grant.
    let unresponsive_holder = tokio::task::spawn_blocking(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let client = connect_with(&endpoint, "client", ClientBuilder::without_thread).await;
            (write(&client, &name).await, client)
        })
    });
    let _holder = unresponsive_holder.await.expect("granted");

    let operator = Operator::connect(&trio.endpoint("c"), TIMEOUT).await;
    let mut operator = operator.expect("connected");
    let release = Command {
        action: Action::Release {
            type_id: RwLockType::ID,
            key: ResourceKey::new(lock.as_bytes()).expect("a name"),
            force: Force::Polite,
        },
        reason: "test".into(),
        by: "test".into(),
    };

    let handover = async {
        let has_begun = || trio.counter("c", "forced_releases") > 0;
        until("the release begins", has_begun).await;
        trio.node("c").drain(TIMEOUT).await
    };
    let report = async {
        match operator.order(release).await {
            Ok(Outcome::Released { loans, .. }) if loans.len() == 1 => loans,
            outcome => panic!("expected a report of one loan: {outcome:?}"),
        }
    };
    let (loans, is_drained) = tokio::join!(report, handover);
    assert!(is_drained);
    assert!(matches!(loans[0].end, LoanEnd::Silent { .. }), "{loans:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_fails_if_the_member_is_evicted_before_its_handover() {
    let Some(mut trio) = Trio::empty(LEASE) else {
        return;
    };
    let proxy = Proxy::to(&trio.etcd.endpoint()).await;
    let config = EtcdConfig::new("test", &proxy.endpoint).expect("a configuration");
    trio.join_with("a", |member| member.etcd(config)).await;
    trio.join("b").await;
    trio.until_members().await;

    proxy.set(Cable::Cut);
    let eviction = async {
        until("`b` has evicted `a`", || {
            let view = trio.node("b").domain().view();
            view.is_some_and(|view| view.members().len() == 1)
        })
        .await;
        proxy.set(Cable::Good);
    };
    let (is_drained, ()) = tokio::join!(trio.node("a").drain(TIMEOUT), eviction);
    assert!(!is_drained);
}
