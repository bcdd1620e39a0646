//! Tests that a free lock is reported as unavailable, and not as busy, if no server can grant it.

use std::time::Duration;

use rm_net::{Client, Node};
use rm_rwlock::AcquireError;
use rm_test_support::net::{Cluster, connect};
use rm_test_support::proxy::{Cable, Proxy};

/// Checks a `try` request after the link to the server has failed.
async fn assert_unavailable(cable: Cable, has_relay: bool) {
    let cluster = Cluster::new(Duration::from_secs(600)).await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let relay = Node::builder().name("relay").listen("127.0.0.1:0");
    let relay = relay
        .creditor(&proxy.endpoint)
        .start()
        .await
        .expect("started");
    let relayed = relay.local_addr().expect("it listens").to_string();
    let client = connect(if has_relay { &relayed } else { &proxy.endpoint }, "job").await;
    proxy.set(cable);
    let lock = client.rw_lock("free");
    assert_eq!(
        lock.try_write().await.map(drop),
        Err(AcquireError::Unavailable)
    );
}

#[tokio::test]
async fn a_dead_server_is_unavailable() {
    assert_unavailable(Cable::Cut, false).await;
}

#[tokio::test]
async fn an_unresponsive_server_is_unavailable() {
    assert_unavailable(Cable::Held, false).await;
}

#[tokio::test]
async fn a_dead_server_behind_a_relay_is_unavailable() {
    assert_unavailable(Cable::Cut, true).await;
}

#[tokio::test]
async fn an_unresponsive_server_behind_a_relay_is_unavailable() {
    assert_unavailable(Cable::Held, true).await;
}

#[tokio::test]
async fn an_unresponsive_first_endpoint_does_not_hide_the_next() {
    let cluster = Cluster::new(Duration::from_secs(600)).await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    proxy.set(Cable::Held);
    let client = Client::builder()
        .endpoint(&proxy.endpoint)
        .endpoint(&cluster.endpoint);
    // One attempt at the first endpoint would take three seconds.
    let client = client
        .connect_timeout(Duration::from_millis(2_900))
        .connect()
        .await;
    assert!(client.expect("connected").is_connected());
}

#[tokio::test]
async fn timeout_behind_a_local_waiter_does_not_make_a_healthy_server_unavailable() {
    let cluster = Cluster::new(Duration::from_secs(600)).await;
    let (holder, client) = (cluster.client("a").await, cluster.client("b").await);
    let _held = holder.rw_lock("x").write_owned().await.expect("free");
    let mut waiters = tokio::task::JoinSet::new();
    // The first request has the only want, so the server has no reason to send anything.
    for seconds in [600, 1] {
        let (lock, timeout) = (client.rw_lock("x"), Duration::from_secs(seconds));
        waiters.spawn(async move { lock.write().timeout(timeout).await.map(drop) });
    }
    let outcome = waiters
        .join_next()
        .await
        .expect("a task")
        .expect("no panic");
    assert!(
        matches!(outcome, Err(AcquireError::Timeout { .. })),
        "{outcome:?}"
    );
}
