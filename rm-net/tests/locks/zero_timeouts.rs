//! Tests that a request with a zero timeout is a try.

use std::time::Duration;

use rm_net::{AcquireError, Client, LockSpec};
use rm_test_support::net::{Cluster, long_cache};

const ZERO: Duration = Duration::ZERO;

/// Requests `name` with each kind of request. Returns the guards or errors.
async fn request_each(client: &Client, name: &str) -> Vec<Result<Box<dyn Send>, AcquireError>> {
    fn boxed(guard: impl Send + 'static) -> Box<dyn Send> {
        Box::new(guard)
    }

    let several = ["a", "b"].map(|suffix| LockSpec::write(format!("{name}/{suffix}")));
    let all = client.lock_all(several).timeout(ZERO).await;
    let lock = client.rw_lock(name).write_owned().timeout(ZERO).await;
    let permit = client.semaphore(name, 1).acquire_owned(1);
    let path = client.path_lock(format!("top/{name}")).write();
    vec![
        all.map(boxed).map_err(AcquireError::from),
        lock.map(boxed),
        permit.timeout(ZERO).await.map(boxed),
        path.timeout(ZERO).await.map(boxed),
    ]
}

#[tokio::test]
async fn zero_timeout_gets_an_unused_lock_and_one_that_another_client_caches() {
    let cluster = Cluster::start().await;
    for name in ["first", "second"] {
        let client = cluster.client_with(name, long_cache).await;
        for outcome in request_each(&client, "x").await {
            assert_eq!(outcome.err(), None, "{name}");
        }
    }
}

#[tokio::test]
async fn zero_timeout_fails_with_busy_on_a_held_lock() {
    let cluster = Cluster::start().await;
    let (holder, client) = (cluster.client("a").await, cluster.client("b").await);
    let _guards = request_each(&holder, "x").await;

    for outcome in request_each(&client, "x").await {
        let error = outcome.err();
        assert!(
            matches!(error, Some(AcquireError::Busy { .. })),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn upgrade_with_a_zero_timeout_recalls_cached_credit() {
    let cluster = Cluster::start().await;
    let reader = cluster.client_with("a", long_cache).await;
    drop(reader.rw_lock("x").read().await.expect("free"));

    let lock = cluster.client("b").await.rw_lock("x");
    let guard = lock.upgradable_read().await.expect("free");
    assert!(guard.upgrade().timeout(ZERO).await.is_ok());
}

#[tokio::test]
async fn path_upgrade_with_a_zero_timeout_fails_with_busy_below_a_reader() {
    let client = Client::in_process();
    let _backup = client.path_lock("users").read().await.expect("free");
    let mut guard = client.path_lock("users/ann").read().await.expect("free");

    let outcome = guard.upgrade().timeout(ZERO).await;
    assert!(matches!(outcome, Err(AcquireError::Busy { .. })));
}

#[tokio::test]
async fn later_timeout_replaces_a_zero_timeout() {
    let lock = Client::in_process().rw_lock("x");
    let _guard = lock.write().await.expect("free");

    let request = lock.write().timeout(ZERO).timeout(Duration::from_millis(1));
    assert!(matches!(request.await, Err(AcquireError::Timeout { .. })));
}
