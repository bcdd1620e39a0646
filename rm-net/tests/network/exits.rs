//! Tests of the credit that a process leaves behind when it ends without closing its client.
//!
//! The server's lease outlasts every test, so a grant shows that the server did not wait for it.

use std::time::Duration;

use rm_net::{AcquireError, Client};
use rm_test_support::net::process::Process;
use rm_test_support::net::{Cluster, until, within};
use rustix::process::Signal;

const LEASE: Duration = Duration::from_secs(600);

async fn service(cluster: &Cluster, action: &str) -> Process {
    let mut service = Process::service(&[("RM_ENDPOINTS", &cluster.endpoint)], action);
    assert_eq!(service.heard::<String>("outcome").await, "done");
    service
}

async fn assert_writable(cluster: &Cluster) {
    let guard = within(
        "the lock is free",
        cluster.server.rw_lock("x").write_owned(),
    )
    .await;
    assert!(guard.is_ok());
}

#[tokio::test]
async fn killed_reader_blocks_no_other_reader() {
    let cluster = Cluster::new(LEASE).await;
    service(&cluster, "read and stay")
        .await
        .signal(Signal::KILL);

    let reader = cluster.client("reader").await;
    assert!(
        within("a read", reader.rw_lock("x").read_owned())
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn exit_returns_the_credit_of_a_leaked_client() {
    let cluster = Cluster::new(LEASE).await;
    service(&cluster, "write").await.ended().await;
    assert_writable(&cluster).await;
}

#[tokio::test]
async fn exit_with_a_guard_returns_only_idle_credit() {
    let cluster = Cluster::new(LEASE).await;
    service(&cluster, "hold").await.ended().await;
    assert_writable(&cluster).await;

    let held = cluster.server.rw_lock("y").try_write_owned().await;
    assert!(matches!(held, Err(AcquireError::Busy { .. })), "{held:?}");
}

/// Uses each of the locks once, and waits until the credit of `expiring` has been returned.
async fn use_until_returned(client: &Client, others: &[&str], expiring: &str) {
    let returns = client.totals().idle_returns;
    for name in others.iter().chain([&expiring]) {
        drop(client.rw_lock(name).write_owned().await.expect("granted"));
    }
    until("the credit is returned", || {
        client.totals().idle_returns > returns
    })
    .await;
}

fn is_cached(client: &Client, name: &str) -> bool {
    client.rw_lock(name).try_write_cached().is_some()
}

#[tokio::test]
async fn only_credit_that_was_used_once_is_returned_soon() {
    let cluster = Cluster::new(LEASE).await;
    let client = cluster.client("client").await;
    use_until_returned(&client, &["twice", "twice"], "once").await;
    assert_eq!(
        [is_cached(&client, "once"), is_cached(&client, "twice")],
        [false, true]
    );
}

#[tokio::test]
async fn lock_that_is_used_again_after_its_return_stays_cached() {
    let cluster = Cluster::new(LEASE).await;
    let client = cluster.client("client").await;
    use_until_returned(&client, &[], "periodic").await;
    use_until_returned(&client, &["periodic"], "once").await;
    assert_eq!(
        [is_cached(&client, "once"), is_cached(&client, "periodic")],
        [false, true]
    );
}

#[tokio::test]
async fn explicit_cache_time_applies_to_a_first_use() {
    let cluster = Cluster::new(LEASE).await;
    let builder = Client::builder().endpoint(&cluster.endpoint);
    let explicit = builder.cache_for(LEASE).await.expect("connected");
    drop(explicit.rw_lock("x").write_owned().await.expect("granted"));

    // Two returns by another client take longer than one.
    let default = cluster.client("default").await;
    use_until_returned(&default, &[], "first").await;
    use_until_returned(&default, &[], "second").await;
    assert!(is_cached(&explicit, "x"));
}
