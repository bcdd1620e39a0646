//! Tests of how a client gives up idle credit, and of sessions without credit.

use std::time::Duration;

use rm_core::driver::Driver;
use rm_net::Client;
use rm_test_support::net::{Cluster, TIMEOUT, long_cache, until};

/// Uses 100 locks once, and returns a guard for one more.
async fn fill_cache(client: &Client) -> rm_rwlock::OwnedWriteGuard {
    for number in 0..100 {
        let lock = client.rw_lock(format!("cached/{number}"));
        drop(lock.write().await.expect("granted"));
    }
    client.rw_lock("held").write_owned().await.expect("granted")
}

#[tokio::test]
async fn idle_credit_is_returned_on_request() {
    let cluster = Cluster::start().await;
    let client = cluster.client_with("caching", long_cache).await;
    let held = fill_cache(&client).await;
    assert_eq!(cluster.server.totals().loans, 101);
    assert!(client.return_idle_credit(TIMEOUT).await);
    assert_eq!(cluster.server.totals().loans, 1);
    assert!(held.is_valid());
}

#[tokio::test]
async fn credit_is_returned_after_the_configured_time() {
    for millis in [0, 100] {
        let cluster = Cluster::start().await;
        let client = Client::builder().endpoint(&cluster.endpoint);
        let client = client.cache_for(Duration::from_millis(millis)).connect();
        let held = fill_cache(&client.await.expect("connected")).await;
        cluster
            .until("one loan is left", |server| server.totals().loans == 1)
            .await;
        assert!(held.is_valid());
    }
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn an_idle_lease_never_covers_a_lock() {
        let lease = Duration::from_secs(2);
        let cluster = Cluster::with_lease(lease).await;
        let caching = cluster.client_with("caching", long_cache).await;
        drop(fill_cache(&caching).await);
        let idle = cluster.client("idle").await;
        until("the lease is idle", || {
            Driver::of(idle.domain()).valid_for() > Some(lease)
        })
        .await;
        assert!(Driver::of(caching.domain()).valid_for() < Some(lease));
        let _guard = idle.rw_lock("x").write_owned().await.expect("granted");
        assert!(Driver::of(idle.domain()).valid_for() < Some(lease));
    }
}
