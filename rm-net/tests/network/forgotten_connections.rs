//! Tests of a connection that a gateway forgets without closing it.

use rm_test_support::net::{Cluster, connect, connect_with, long_cache, until, within};
use rm_test_support::proxy::Proxy;

#[tokio::test]
async fn unanswered_request_is_repeated_on_a_new_connection() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect(&proxy.endpoint, "a").await;
    let held = client.rw_lock("held").write_owned().await.expect("free");
    proxy.forget();
    let granted = within("the grant", client.rw_lock("x").write_owned()).await;
    assert!(granted.is_ok() && held.is_valid());
}

#[tokio::test]
async fn waiter_notices_that_its_connection_is_forgotten() {
    let cluster = Cluster::start().await;
    let holder = cluster.client("holder").await;
    let guard = holder.rw_lock("x").write_owned().await.expect("free");
    let proxy = Proxy::to(&cluster.endpoint).await;
    let waiter = connect(&proxy.endpoint, "waiter").await;
    let lock = waiter.rw_lock("x");
    let waiting = tokio::spawn(async move { lock.write_owned().await });
    until("the request waits", || cluster.server.totals().waiting == 1).await;
    // This grant acknowledges the waiting request.
    drop(waiter.rw_lock("other").write_owned().await.expect("free"));
    proxy.forget();
    drop(guard);
    assert!(
        within("the grant", waiting)
            .await
            .expect("no panic")
            .is_ok()
    );
}

/// A process may exit as soon as it has dropped its client, so no task may keep the client alive.
#[tokio::test]
async fn client_dropped_right_after_a_resumption_disconnects_immediately() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect_with(&proxy.endpoint, "a", long_cache).await;
    let domain = client.domain().downgrade();
    proxy.forget();
    drop(within("the grant", client.rw_lock("x").write_owned()).await);

    drop(client);
    assert!(domain.upgrade().is_none(), "the client is still running");
    cluster
        .until("the lock is returned", |server| server.totals().loans == 0)
        .await;
}
