//! Tests of the credit that a process leaves behind when it ends without closing its client.
//!
//! The server's lease outlasts every test, so a grant shows that the server did not wait for it.

use std::time::Duration;

use rm_net::{AcquireError, Client, OwnedWriteGuard};
use rm_test_support::net::process::Process;
use rm_test_support::net::{Cluster, connect, until, within};
use rm_test_support::proxy::{Cable, Proxy};
use rustix::process::Signal;

const LEASE: Duration = Duration::from_secs(600);

/// How often a test ends a runtime. The workers cancel its tasks in a different order each time.
const RUNTIME_ENDS: usize = 100;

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
    let cluster = Cluster::start().await;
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
async fn unreachable_reader_blocks_no_reader_in_another_mode() {
    use rm_net::dlm::Mode::{Cr, Pr};

    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let gone = connect(&proxy.endpoint, "gone").await;
    let reader = cluster.client("reader").await;
    for mode in [Cr, Pr] {
        drop(
            gone.dlm_lock(mode.name())
                .lock_owned(mode)
                .await
                .expect("granted"),
        );
    }
    drop(gone.path_lock("a/b").read().await.expect("granted"));
    proxy.set(Cable::Held);

    for (former, mode) in [(Cr, Cr), (Cr, Pr), (Pr, Cr), (Pr, Pr)] {
        assert!(
            within("a read", reader.dlm_lock(former.name()).lock_owned(mode))
                .await
                .is_ok()
        );
    }
    for path in ["a/b", "a", "a/b/c"] {
        assert!(
            within(path, reader.path_lock(path).read().into_future())
                .await
                .is_ok()
        );
    }
}

/// Writes `x` and then `last` with a client on a runtime of its own. Ends the runtime right after
/// `keep` has received the second guard.
async fn write_and_end_runtime<T: Send + 'static>(
    cluster: &Cluster,
    last: String,
    keep: fn(Client, OwnedWriteGuard) -> T,
) -> T {
    let builder = Client::builder()
        .endpoint(&cluster.endpoint)
        .without_thread();
    let use_locks = async move {
        let client = builder.await.expect("connected");
        drop(client.rw_lock("x").write_owned().await.expect("granted"));
        let guard = client.rw_lock(&last).write_owned().await.expect("granted");
        keep(client, guard)
    };
    let run = || {
        tokio::runtime::Runtime::new()
            .expect("a runtime")
            .block_on(use_locks)
    };
    tokio::task::spawn_blocking(run).await.expect("no panic")
}

#[tokio::test]
async fn end_of_the_runtime_frees_no_lock_whose_guard_is_alive() {
    let cluster = Cluster::start().await;
    let _guard = write_and_end_runtime(&cluster, "y".into(), |_, guard| guard).await;

    assert_writable(&cluster).await;
    assert!(cluster.server.rw_lock("y").try_write_owned().await.is_err());
}

#[tokio::test]
async fn end_of_the_runtime_returns_the_idle_credit_of_a_holder() {
    let cluster = Cluster::start().await;
    for round in 0..RUNTIME_ENDS {
        let _guard = write_and_end_runtime(&cluster, format!("y{round}"), |_, guard| guard).await;
        assert_writable(&cluster).await;
    }
}

#[tokio::test]
async fn end_of_the_runtime_returns_the_credit_of_a_live_client() {
    let cluster = Cluster::start().await;
    for _ in 0..RUNTIME_ENDS {
        let _client = write_and_end_runtime(&cluster, "y".into(), |client, _| client).await;
        assert_writable(&cluster).await;
    }
}

#[tokio::test]
async fn end_of_the_runtime_returns_the_credit_of_a_dropped_client() {
    let cluster = Cluster::start().await;
    for _ in 0..RUNTIME_ENDS {
        write_and_end_runtime(&cluster, "y".into(), |_, _| ()).await;
        assert_writable(&cluster).await;
    }
}

#[tokio::test]
async fn exit_returns_the_credit_of_a_leaked_client() {
    let cluster = Cluster::start().await;
    service(&cluster, "write").await.ended().await;
    assert_writable(&cluster).await;
}

#[tokio::test]
async fn exit_with_a_guard_returns_only_idle_credit() {
    let cluster = Cluster::start().await;
    service(&cluster, "hold").await.ended().await;
    assert_writable(&cluster).await;

    let held = cluster.server.rw_lock("y").try_write_owned().await;
    assert!(matches!(held, Err(AcquireError::Busy { .. })), "{held:?}");
}

#[tokio::test]
async fn exit_fails_the_request_of_another_thread_only_after_a_delay() {
    let cluster = Cluster::start().await;
    let _guard = cluster.server.rw_lock("x").write_owned().await;

    let mut exiting = Process::exiting_with_waiter(&cluster.endpoint);
    assert_eq!(exiting.heard::<String>("own").await, "Some(ShuttingDown)");
    assert!(exiting.heard::<bool>("pending").await);
    assert_eq!(
        exiting.heard::<String>("joined").await,
        "Some(ShuttingDown)"
    );
    exiting.ended().await;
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
    let cluster = Cluster::start().await;
    let client = cluster.client("default").await;
    use_until_returned(&client, &["twice", "twice"], "once").await;
    assert_eq!(
        [is_cached(&client, "once"), is_cached(&client, "twice")],
        [false, true]
    );
}

#[tokio::test]
async fn lock_that_is_used_again_after_its_return_stays_cached() {
    let cluster = Cluster::start().await;
    let client = cluster.client("default").await;
    use_until_returned(&client, &[], "periodic").await;
    use_until_returned(&client, &["periodic"], "once").await;
    assert_eq!(
        [is_cached(&client, "once"), is_cached(&client, "periodic")],
        [false, true]
    );
}

#[tokio::test]
async fn explicit_cache_time_applies_to_a_first_use() {
    let cluster = Cluster::start().await;
    let explicit = cluster
        .client_with("explicit", |builder| builder.cache_for(LEASE))
        .await;
    drop(explicit.rw_lock("x").write_owned().await.expect("granted"));

    // Two returns by another client take longer than one.
    let default = cluster.client("default").await;
    use_until_returned(&default, &[], "first").await;
    use_until_returned(&default, &[], "second").await;
    assert!(is_cached(&explicit, "x"));
}
