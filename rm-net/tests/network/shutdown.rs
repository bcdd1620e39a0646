//! Tests of graceful shutdown over real sockets. A client returns all credit without waiting for
//! its lease, and a server recalls all credit before it stops.

use std::time::{Duration, Instant};

use rm_core::runtime::ShutdownBlockerKind;
use rm_net::{Client, Node};
use rm_rwlock::AcquireError;
use rm_test_support::net::{
    Cluster, TIMEOUT, connect_with, long_cache, short_lease, until, within,
};
use rm_test_support::proxy::{Cable, Proxy};

/// A lease that outlasts these tests, because none of them may wait for its expiry.
const LONG: Duration = Duration::from_secs(600);
/// A short timeout that leaves just enough time to find out what is blocking the shutdown.
const BRIEF: Duration = Duration::from_millis(50);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_client_shutdown_returns_all_credit() {
    let cluster = Cluster::start().await;
    let client = cluster.client_with("a", long_cache).await;
    for name in ["x", "y", "z"] {
        drop(client.rw_lock(name).write().await.expect("free"));
    }
    assert_eq!(
        cluster.server.totals().loans,
        3,
        "the client caches the locks"
    );
    let report = within(
        "the shutdown completes",
        client.shut_down_gracefully(TIMEOUT),
    )
    .await;
    assert!(report.is_complete);
    // The credit is returned immediately, although the client is still connected and its lease is
    // valid.
    assert_eq!(cluster.server.totals().loans, 0);
    let refused = client.rw_lock("x").read().await.map(drop);
    assert_eq!(refused, Err(AcquireError::ShuttingDown));
    let other = cluster.client("b").await;
    let lock = other.rw_lock("x");
    assert!(within("free", lock.write().into_future()).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_client_shutdown_waits_for_local_holder() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    let report = client.shut_down_gracefully(BRIEF).await;
    assert!(!report.is_complete);
    let [holder] = &report.in_the_way[..] else {
        panic!("expected one holder: {report:?}");
    };
    assert_eq!(
        (holder.what, &*holder.node, &*holder.mode),
        (ShutdownBlockerKind::Held, "a", "write")
    );
    assert!(
        guard.is_valid(),
        "shutdown must wait for the holder, not revoke it"
    );
    drop(guard);
    let report = within(
        "the shutdown completes",
        client.shut_down_gracefully(TIMEOUT),
    )
    .await;
    assert!(report.is_complete);
    assert_eq!(cluster.server.totals().loans, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_stops_cleanly_after_graceful_shutdown_with_clients_connected() {
    let cluster = Cluster::start().await;
    let client = cluster.client_with("a", long_cache).await;
    drop(client.rw_lock("x").write().await.expect("free"));
    let report = within(
        "the shutdown completes",
        cluster.server.shut_down_gracefully(TIMEOUT),
    )
    .await;
    assert!(report.is_complete);
    let refused = client.rw_lock("x").read().await.map(drop);
    assert_eq!(refused, Err(AcquireError::ShuttingDown));
    assert!(client.is_connected());
    let stopped = cluster.server.stop().await;
    assert_eq!((stopped.is_clean, stopped.loans), (true, 0));
    let next = Node::builder().listen("127.0.0.1:0").lease(LONG);
    let next = next.data_dir(cluster.dir.path()).start().await;
    assert_eq!(next.expect("started").status().grace, Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_server_shutdown_waits_for_remote_holder_and_names_its_client() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    let report = cluster.server.shut_down_gracefully(BRIEF).await;
    assert!(!report.is_complete);
    let [lent] = &report.in_the_way[..] else {
        panic!("expected one loan: {report:?}");
    };
    assert_eq!((lent.what, &*lent.node), (ShutdownBlockerKind::Lent, "a"));
    assert!(guard.is_valid());
    let end = cluster.server.shut_down_gracefully(TIMEOUT);
    drop(guard);
    assert!(within("the shutdown completes", end).await.is_complete);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_is_not_clean_after_graceful_shutdown_times_out() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let _guard = client.rw_lock("x").write_owned().await.expect("free");
    assert!(!cluster.server.shut_down_gracefully(BRIEF).await.is_complete);
    let stopped = cluster.server.stop().await;
    assert_eq!((stopped.is_clean, stopped.loans), (false, 1));
}

/// Returns a client that has cached a lock and has then lost its connection.
async fn cut_off_client(cluster: &Cluster) -> (Client, Proxy) {
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect_with(&proxy.endpoint, "b", long_cache).await;
    drop(client.rw_lock("x").write().await.expect("free"));

    proxy.set(Cable::Cut);
    until("the connection breaks", || !client.is_connected()).await;
    (client, proxy)
}

#[tokio::test]
async fn graceful_client_shutdown_is_complete_only_when_the_server_has_the_credit() {
    let cluster = Cluster::start().await;
    let (client, proxy) = cut_off_client(&cluster).await;
    assert!(!client.shut_down_gracefully(BRIEF).await.is_complete);

    proxy.set(Cable::Good);
    assert!(client.shut_down_gracefully(TIMEOUT).await.is_complete);
    assert_eq!(cluster.server.totals().loans, 0);
}

#[tokio::test]
async fn graceful_relay_shutdown_is_complete_only_when_the_creditor_has_the_credit() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let relay = Node::builder().listen("127.0.0.1:0").lease(LONG);
    let relay = relay.creditor(&proxy.endpoint).start().await;
    let relay = relay.expect("started");
    drop(relay.rw_lock("x").write().await.expect("free"));

    proxy.set(Cable::Held);
    assert!(!relay.shut_down_gracefully(BRIEF).await.is_complete);

    proxy.set(Cable::Good);
    let completion = async { while !relay.shut_down_gracefully(TIMEOUT).await.is_complete {} };
    within("the shutdown completes", completion).await;
    assert_eq!(cluster.server.totals().loans, 0);
}

#[tokio::test]
async fn credit_of_an_ended_session_does_not_count_as_returned() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect_with(&proxy.endpoint, "b", short_lease).await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");

    proxy.set(Cable::Cut);
    within("the lease expires", guard.lost()).await;
    drop(guard);
    assert!(!client.return_idle_credit(BRIEF).await);
}

#[tokio::test]
async fn expired_credit_does_not_count_as_returned_before_the_session_ends() {
    let cluster = Cluster::start().await;
    let client = cluster
        .client_with("client", |builder| short_lease(builder).without_thread())
        .await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");

    // The session runs on this thread, so it can neither renew the lease nor end.
    while guard.is_valid() {
        std::thread::yield_now();
    }
    drop(guard);
    assert!(!client.return_idle_credit(Duration::ZERO).await);
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn close_waits_only_once_for_a_broken_connection() {
        let cluster = Cluster::with_lease(Duration::from_secs(12)).await;
        let (client, _proxy) = cut_off_client(&cluster).await;
        client.return_idle_credit(Duration::ZERO).await;

        // The wait takes half a lease. A second wait would add 5 s.
        let started = Instant::now();
        client.close().await;
        assert!(started.elapsed() < Duration::from_secs(10));
    }
}
