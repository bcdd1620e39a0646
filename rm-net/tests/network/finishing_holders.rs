//! Tests of the requests that a client still admits during its graceful shutdown.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::FutureExt as _;
use rm_core::runtime::ShutdownReport;
use rm_net::{AcquireError, Client};
use rm_rwlock::LostReason;
use rm_test_support::net::{Cluster, long_cache, until, within};

/// A duration that outlasts these tests.
const LONG: Duration = Duration::from_secs(600);
const BRIEF: Duration = Duration::from_millis(50);
const REFUSED: Option<AcquireError> = Some(AcquireError::ShuttingDown);

/// Starts a shutdown that has to wait for a holder.
fn start_shutdown(client: &Client) -> Pin<Box<impl Future<Output = ShutdownReport>>> {
    let mut shutdown = Box::pin(client.shut_down_gracefully(LONG));
    assert!(shutdown.as_mut().now_or_never().is_none());
    shutdown
}

#[tokio::test]
async fn holder_can_upgrade() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let reader = client
        .rw_lock("x")
        .upgradable_read_owned()
        .await
        .expect("free");
    let shutdown = start_shutdown(&client);

    let writer = within("the upgrade", reader.upgrade().or_release()).await;
    drop(writer.expect("admitted"));
    assert!(within("the shutdown", shutdown).await.is_complete);
    assert_eq!(cluster.server.totals().loans, 0);
}

#[tokio::test]
async fn waiting_upgrade_continues_until_the_time_ends() {
    let cluster = Cluster::start().await;
    let (client, other) = (cluster.client("a").await, cluster.client("b").await);
    let _blocker = other.rw_lock("x").read_owned().await.expect("free");
    let reader = client
        .rw_lock("x")
        .upgradable_read_owned()
        .await
        .expect("shared");
    let mut upgrade = pin!(reader.upgrade().into_future());
    assert!(upgrade.as_mut().now_or_never().is_none());

    let _shutdown = start_shutdown(&client);
    assert!(upgrade.as_mut().now_or_never().is_none());

    assert!(!client.shut_down_gracefully(BRIEF).await.is_complete);
    let error = within("the denial", upgrade).await.err();
    assert_eq!(error.map(AcquireError::from), REFUSED);
}

#[tokio::test]
async fn transaction_continues_after_it_has_released_its_first_lock() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let transaction = client.lock_transaction();
    let write = |name| client.rw_lock(name).write_owned().transaction(&transaction);
    let first = write("first").await.expect("free");
    let mut shutdown = start_shutdown(&client);

    let second = write("second").await.expect("admitted");
    drop(first);
    assert!(shutdown.as_mut().now_or_never().is_none());
    let third = write("third").await.expect("admitted");

    drop((second, third));
    assert_eq!(write("fourth").await.err(), REFUSED);
    assert!(within("the shutdown", shutdown).await.is_complete);
    assert_eq!(cluster.server.totals().loans, 0);
}

#[tokio::test]
async fn only_the_waiting_requests_of_holders_continue() {
    let cluster = Cluster::start().await;
    let (client, other) = (cluster.client("a").await, cluster.client("b").await);
    let blocker = other.rw_lock("x").write_owned().await.expect("free");
    let (running, new) = (client.lock_transaction(), client.lock_transaction());
    let write = |name| client.rw_lock(name).write_owned();
    let _first = write("first").transaction(&running).await.expect("free");
    let mut requests = [
        write("x"),
        write("x").transaction(&new),
        write("x").transaction(&running),
    ]
    .map(|request| Box::pin(request.into_future()));
    for request in &mut requests {
        assert!(request.now_or_never().is_none());
    }

    let _shutdown = start_shutdown(&client);
    let [plain, of_new, of_running] = requests;
    assert_eq!(within("the denial", plain).await.err(), REFUSED);
    assert_eq!(within("the denial", of_new).await.err(), REFUSED);
    drop(blocker);
    assert!(within("the grant", of_running).await.is_ok());
}

#[tokio::test]
async fn new_work_is_refused_while_holders_finish() {
    let client = Client::in_process();
    let _holder = client.rw_lock("held").read_owned().await.expect("free");
    drop(client.rw_lock("cached").read().await.expect("free"));
    let _shutdown = start_shutdown(&client);

    let transaction = client.lock_transaction();
    for name in ["held", "cached", "new"] {
        let lock = client.rw_lock(name);
        assert_eq!(lock.read().await.err(), REFUSED, "{name}");
        let first = lock.read().transaction(&transaction).await;
        assert_eq!(first.err(), REFUSED, "{name}");
    }
}

#[tokio::test]
async fn transaction_is_refused_after_the_time_has_ended() {
    let client = Client::in_process();
    let transaction = client.lock_transaction();
    let write = |name| client.rw_lock(name).write_owned().transaction(&transaction);
    let _first = write("first").await.expect("free");

    assert!(!client.shut_down_gracefully(BRIEF).await.is_complete);
    assert_eq!(write("second").await.err(), REFUSED);
}

#[tokio::test]
async fn credit_is_returned_as_soon_as_it_is_idle() {
    let cluster = Cluster::start().await;
    let client = cluster.client_with("a", long_cache).await;
    drop(client.rw_lock("cached").write().await.expect("free"));
    let early = client.rw_lock("early").write_owned().await.expect("free");
    let _late = client.rw_lock("late").write_owned().await.expect("free");

    // The shutdown continues without its future.
    drop(start_shutdown(&client));
    until("the cache is empty", || cluster.server.totals().loans == 2).await;
    drop(early);
    until("the release arrives", || cluster.server.totals().loans == 1).await;
}

#[tokio::test]
async fn holder_that_promised_to_yield_is_not_awaited() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let request = client.rw_lock("x").write_owned().yields_within(BRIEF);
    let guard = request.await.expect("free");

    assert!(
        within("the shutdown", client.shut_down_gracefully(LONG))
            .await
            .is_complete
    );
    assert_eq!(guard.why_lost(), Some(LostReason::Overdue));
}

#[tokio::test]
async fn server_admits_no_upgrade() {
    let server = rm_net::Node::in_process();
    let reader = server
        .rw_lock("x")
        .upgradable_read_owned()
        .await
        .expect("free");
    assert!(server.shut_down_gracefully(LONG).now_or_never().is_none());
    assert_eq!(reader.upgrade().or_release().await.err(), REFUSED);
}
