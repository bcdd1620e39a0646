//! Tests of the documented guarantees for lock requests and guards, using several clients of one
//! server.

use std::time::Duration;

use rm_core::access::{Action, Rule, Rules};
use rm_core::id::GroupId;
use rm_net::Client;
use rm_net::dlm::Mode;
use rm_rwlock::all::LockSpec;
use rm_rwlock::guarded::{DataGuard, Guarded};
use rm_rwlock::{AcquireError, LostReason};
use rm_test_support::net::{Cluster, connect, connect_with, long_cache, until, within};
use rm_test_support::proxy::{Cable, Proxy};

use crate::{LONG_LEASE, granted, joined, spawn_write, write};

async fn two_clients() -> (Cluster, Client, Client) {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    (cluster, a, b)
}

async fn wait_for_waiters(cluster: &Cluster, count: u64) {
    let has_them = |server: &rm_net::Node| server.totals().waiting == count;
    cluster.until("the requests wait", has_them).await;
}

#[tokio::test]
async fn cached_locks_are_acquired_and_released_without_the_server() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect_with(&proxy.endpoint, "a", long_cache).await;
    let (lock, counter) = (client.rw_lock("x"), client.counter("x"));
    drop(granted(lock.write()).await);
    granted(counter.add(1)).await;
    let six_mode_locks = Mode::ALL.map(|mode| (mode, client.dlm_lock(mode.name())));
    for (mode, lock) in &six_mode_locks {
        drop(granted(lock.lock(*mode)).await);
    }

    proxy.set(Cable::Held);
    drop(granted(lock.read()).await);
    drop(granted(lock.write()).await.downgrade());
    assert_eq!(granted(counter.add(1)).await, 2);
    for (mode, lock) in &six_mode_locks {
        let mut guard = granted(lock.lock(*mode)).await;
        granted(guard.convert(Mode::Nl)).await;
    }
    assert!(client.rw_lock("uncached").try_write_cached().is_none());
}

#[tokio::test]
async fn conflicting_requests_of_different_clients_are_granted_in_order_of_age() {
    let (cluster, holder, _) = two_clients().await;
    let guard = write(&holder, "x").await;
    let (grants, mut order) = tokio::sync::mpsc::channel(6);
    for index in 0..6 {
        let lock = cluster.client(&format!("c{index}")).await.rw_lock("x");
        let grants = grants.clone();
        // Each task sends its index while it holds the lock. No two readers are adjacent in the
        // queue, so the order is deterministic.
        tokio::spawn(async move {
            if index % 3 == 1 {
                let _reader = granted(lock.read()).await;
                grants.send(index).await
            } else {
                let _writer = granted(lock.write()).await;
                grants.send(index).await
            }
        });
        wait_for_waiters(&cluster, index + 1).await;
    }

    drop(guard);
    for index in 0..6 {
        assert_eq!(within("the next grant", order.recv()).await, Some(index));
    }
}

#[tokio::test]
async fn a_waiting_writer_stops_cached_reads_until_its_request_is_dropped() {
    let (cluster, a, b) = two_clients().await;
    let lock = a.rw_lock("x");
    let reader = granted(lock.read()).await;
    let writer = spawn_write(&b, "x");
    granted(reader.wanted()).await;
    assert!(lock.try_read_cached().is_none());

    writer.abort();
    wait_for_waiters(&cluster, 0).await;
    drop(granted(lock.read()).await);
    drop(reader);
    drop(granted(lock.write()).await);
}

#[tokio::test]
async fn wanted_names_the_client_mode_and_label_of_a_remote_waiter() {
    let (_cluster, a, b) = two_clients().await;
    let guard = write(&a, "x").await;
    let _waiter = tokio::spawn(b.rw_lock("x").read_owned().label("report").into_future());

    let waiter = granted(guard.wanted()).await;
    assert_eq!(
        (&*waiter.node, &*waiter.mode, &*waiter.label),
        ("b", "read", "report")
    );
}

#[tokio::test]
async fn no_other_client_writes_during_an_upgrade_or_a_downgrade() {
    let (_cluster, a, b) = two_clients().await;
    let lock = a.rw_lock("x");
    let upgradable = granted(lock.upgradable_read()).await;
    let rival = spawn_write(&b, "x");
    granted(upgradable.wanted()).await;

    let writer = granted(upgradable.upgrade()).await;
    writer.set_value("a").expect("the guard is valid");
    let reader = writer.downgrade();
    let shared = b.rw_lock("unrelated");
    // Make a round trip, so that an incorrect grant would have time to arrive.
    drop(granted(shared.read()).await);
    assert!(reader.is_valid() && !rival.is_finished());

    let token = reader.fence();
    drop(reader);
    let rival = joined(rival).await;
    let value = rival.value().expect("the guard is valid");
    assert!(value.is_some_and(|value| *value.bytes == *b"a") && rival.fence() > token);
}

#[tokio::test]
async fn lock_all_holds_nothing_after_it_fails() {
    let (_cluster, a, b) = two_clients().await;
    let _blocker = write(&b, "y").await;

    let request = a.lock_all(["x", "y", "z"].map(LockSpec::write));
    let outcome = request.timeout(Duration::from_millis(200)).await;
    assert!(outcome.is_err());
    drop((write(&b, "x").await, write(&b, "z").await));
}

#[tokio::test]
async fn lock_all_does_not_deadlock_when_clients_name_locks_in_opposite_orders() {
    let (_cluster, a, b) = two_clients().await;
    let take_turns = async |client: &Client, names: [&str; 3]| {
        for _ in 0..50 {
            let _guards = granted(client.lock_all(names.map(LockSpec::write))).await;
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(
        take_turns(&a, ["x", "y", "z"]),
        take_turns(&b, ["z", "y", "x"])
    );
}

#[tokio::test]
async fn a_holder_that_does_not_yield_in_the_promised_time_loses_its_guard() {
    let (_cluster, a, b) = two_clients().await;
    let promised = Duration::from_millis(300);
    let guard = granted(a.rw_lock("x").write_owned().yields_within(promised)).await;

    let start = std::time::Instant::now();
    let successor = write(&b, "x").await;
    assert!(!guard.is_valid() && successor.fence() > guard.fence());
    assert!(start.elapsed() >= promised);
    assert_eq!(within("the loss", guard.lost()).await, LostReason::Overdue);
}

#[tokio::test]
async fn priority_does_not_pass_a_request_that_is_more_than_a_second_older() {
    let (cluster, a, b) = two_clients().await;
    let guard = write(&cluster.client("holder").await, "x").await;
    let older = spawn_write(&a, "x");
    wait_for_waiters(&cluster, 1).await;
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    let urgent = b.rw_lock("x").write_owned().priority(LONG_LEASE);
    let urgent = tokio::spawn(urgent.into_future());
    wait_for_waiters(&cluster, 2).await;

    drop(guard);
    let _older = joined(older).await;
    assert!(!urgent.is_finished());
}

#[tokio::test]
async fn a_group_shares_a_lock_on_one_node_only() {
    let (_cluster, a, b) = two_clients().await;
    let (here, there, group) = (a.rw_lock("x"), b.rw_lock("x"), GroupId(1));
    let _writer = granted(here.write().group(group)).await;
    let _reader = granted(here.read().group(group)).await;

    let remote = there.try_read().group(group).await;
    assert!(matches!(remote, Err(AcquireError::Busy { .. })));
}

#[tokio::test]
async fn guarded_data_is_not_current_after_another_client_wrote() {
    let (_cluster, a, b) = two_clients().await;
    let data = Guarded::new(a.rw_lock("x"), ());
    DataGuard::mark_current(&granted(data.read()).await);
    assert!(DataGuard::is_current(&granted(data.read()).await));

    drop(write(&b, "x").await);
    assert!(!DataGuard::is_current(&granted(data.read()).await));
}

#[tokio::test]
async fn a_guard_of_a_stopped_node_reports_the_shutdown() {
    let cluster = Cluster::start().await;
    let guard = granted(cluster.server.rw_lock("x").write_owned()).await;

    cluster.server.stop().await;
    assert_eq!(within("the loss", guard.lost()).await, LostReason::ShutDown);
    assert_eq!(guard.release().await, Err(LostReason::ShutDown));
}

#[tokio::test]
async fn a_waiting_conversion_keeps_its_old_mode_against_other_clients() {
    let (cluster, a, b) = two_clients().await;
    let (here, there) = (a.dlm_lock("x"), b.dlm_lock("x"));
    let mut guard = granted(here.lock(Mode::Pr)).await;
    let blocker = granted(there.lock(Mode::Pr)).await;
    tokio::select! {
        outcome = guard.convert(Mode::Ex) => panic!("converted despite a reader: {outcome:?}"),
        _ = granted(blocker.wanted()) => {}
    }
    wait_for_waiters(&cluster, 0).await;
    drop(blocker);

    assert_eq!(guard.mode(), Mode::Pr);
    let writer = there.try_lock(Mode::Pw).await;
    assert!(matches!(writer, Err(AcquireError::Busy { .. })));
}

#[tokio::test]
async fn the_younger_of_two_conversions_that_block_each_other_is_denied() {
    let (_cluster, a, b) = two_clients().await;
    let (here, there) = (a.dlm_lock("x"), b.dlm_lock("x"));
    let mut older = granted(here.lock(Mode::Pr)).await;
    let mut younger = granted(there.lock(Mode::Pr)).await;

    let denied = async move {
        granted(younger.wanted()).await;
        let outcome = within("the denial", younger.convert(Mode::Ex).into_future()).await;
        assert!(matches!(outcome, Err(AcquireError::WouldDeadlock { .. })));
        assert_eq!(younger.mode(), Mode::Pr);
    };
    tokio::join!(granted(older.convert(Mode::Ex)), denied);
    assert_eq!(older.mode(), Mode::Ex);
}

#[tokio::test]
async fn conflicting_six_mode_holds_of_different_clients_get_rising_tokens() {
    let (_cluster, a, b) = two_clients().await;
    let (here, there) = (a.dlm_lock("x"), b.dlm_lock("x"));
    for first in Mode::ALL {
        for second in Mode::ALL {
            let earlier = granted(here.lock(first)).await.fence();
            let later = granted(there.lock(second)).await.fence();
            assert!(
                first.is_compatible_with(second) || later > earlier,
                "{second} got {later} after {first} got {earlier}"
            );
        }
    }
}

#[tokio::test]
async fn a_rule_that_denies_reading_overrides_a_rule_that_allows_writing() {
    let allow = Rule::new(["*"], [Action::Write]).expect("a valid rule");
    let deny = Rule::new(["*"], [Action::Read]).and_then(|rule| rule.names(["secret/"]));
    let rules = Rules::new(vec![allow], vec![deny.expect("a valid rule")]);
    let rules = rules.expect("valid rules");
    let cluster = Cluster::with(|server| server.rules(rules)).await;
    let client = cluster.client("a").await;

    drop(write(&client, "public/x").await);
    let outcome = client.rw_lock("secret/x").write_owned().await;
    assert!(matches!(outcome, Err(AcquireError::NotAllowed { .. })));
}

#[tokio::test]
async fn a_guard_is_lost_when_a_restarted_server_rejects_its_claim() {
    let directory = tempfile::tempdir().expect("a directory");
    let address = format!("unix:{}", directory.path().join("socket").display());
    let server = || {
        let builder = rm_net::Node::builder().listen(&*address).lease(LONG_LEASE);
        builder
            .wait_if_empty(false)
            .data_dir(directory.path().join("data"))
    };
    let first = granted(server().start()).await;
    let guard = write(&connect(&address, "a").await, "x").await;

    first.stop().await;
    let read_only = Rule::new(["*"], [Action::Read]).expect("a valid rule");
    let rules = Rules::new(vec![read_only], vec![]).expect("valid rules");
    let _second = granted(server().rules(rules).start()).await;
    let reason = within("the loss", guard.lost()).await;
    assert_eq!(reason, LostReason::NotConfirmed);
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn values_cached_below_a_relay_that_stops_are_possibly_stale() {
        let lease = Duration::from_secs(2);
        let cluster = Cluster::with_lease(lease).await;
        let relay = rm_net::Node::builder().listen("127.0.0.1:0").lease(lease);
        let relay = granted(relay.creditor(&*cluster.endpoint).start()).await;
        until("the relay is connected", || relay.is_connected()).await;
        let address = relay.local_addr().expect("the relay listens").to_string();
        let below = connect_with(&address, "below", long_cache).await;
        let written = write(&below, "x").await.set_value("new");
        written.expect("the guard is valid");

        relay.stop().await;
        let value = write(&cluster.client("other").await, "x").await.value();
        let value = value.expect("the guard is valid");
        assert!(value.is_some_and(|value| value.may_be_stale()));
    }
}
