//! Tests of a standalone server that restarts on its data directory. Its clients claim the credit
//! that they have borrowed.

use std::future::IntoFuture as _;
use std::path::Path;
use std::time::Duration;

use rm_core::id::ResourceKey;
use rm_core::inspect::{Answer, Entry, EntryKind, Query};
use rm_net::{Client, ClientBuilder, Node};
use rm_rwlock::{AcquireError, LostReason};
use rm_test_support::net::{
    Cluster, POLL_INTERVAL, RW, connect, connect_with, long_cache, now, until, within,
};
use rm_test_support::proxy::{Cable, Proxy};

use super::incarnation::NodeIncarnation;
use super::{LEASE, LONG, granted, next, write};

const ANY: &str = "127.0.0.1:0";

/// Asks for a lease that soon expires, but outlasts a query to an unresponsive holder.
fn victim_lease(builder: ClientBuilder) -> ClientBuilder {
    builder.lease(Duration::from_secs(5))
}

/// Starts a server at `address`. If the port is 0, the system picks one.
async fn serve(dir: &Path, address: &str, lease: Duration) -> NodeIncarnation {
    let builder = Node::builder().name("server").lease(lease);
    NodeIncarnation::start(builder.listen(address).wait_if_empty(false).data_dir(dir)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn k14_clients_keep_their_locks_across_a_server_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = serve(dir.path(), ANY, LEASE).await;
    let address = server.endpoint();
    let (holder, other) = (connect(&address, "h").await, connect(&address, "o").await);
    let guard = write(&holder, "x").await;
    let token = guard.fence();
    server.kill().await;
    let server = serve(dir.path(), &address, LEASE).await;
    let waiting = next(&other, "x");
    // Wait until all leases that the server granted before its restart have expired.
    let claimed = now().after(LEASE * 3 / 2);
    let watch = async {
        while now() < claimed {
            assert!(guard.is_valid(), "a lock was lost with a restart");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within("the previous lease expires", watch).await;
    assert!(!waiting.is_finished(), "two clients hold the lock");
    assert_eq!(guard.fence(), token);
    drop(guard);
    assert!(granted(waiting).await.0.fence() > token);
    drop(server);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn curator_k10_holder_and_waiter_survive_a_restart_without_a_lease_wait() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = serve(dir.path(), ANY, LONG).await;
    let address = server.endpoint();
    let (holder, other) = (connect(&address, "h").await, connect(&address, "o").await);
    let guard = write(&holder, "x").await;
    let waiting = next(&other, "x");
    until("the request waits", || server.node.totals().waiting == 1).await;
    server.kill().await;
    let server = serve(dir.path(), &address, LONG).await;
    until("the request waits again", || {
        server.node.totals().waiting == 1
    })
    .await;
    assert!(guard.is_valid());
    let token = guard.fence();
    drop(guard);
    assert!(granted(waiting).await.0.fence() > token);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_closed_while_its_server_is_down_delays_no_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = serve(dir.path(), ANY, LONG).await;
    let address = server.endpoint();
    let client = connect(&address, "ends").await;
    drop(write(&client, "x").await);
    server.kill().await;
    until("the client detects the disconnect", || {
        !client.is_connected()
    })
    .await;
    let ending = tokio::spawn(async move { client.close().await });
    let _server = serve(dir.path(), &address, LONG).await;
    let other = connect(&address, "o").await;
    drop(write(&other, "new").await);
    within("the client has closed", ending)
        .await
        .expect("no panic");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_closed_while_its_resumption_is_unanswered_delays_no_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let (proxy, client, server) = restart_behind_a_proxy(dir.path()).await;

    // The client resumes its session on one connection, and asks for the view on another.
    let connections = proxy.connections();
    proxy.set(Cable::Held);
    until("the client has dialed", || {
        proxy.connections() >= connections + 2
    })
    .await;
    tokio::join!(biased; client.close(), async { proxy.set(Cable::Good) });

    let other = connect(&server.endpoint(), "o").await;
    drop(write(&other, "new").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_closed_between_two_sessions_returns_its_values() {
    let dir = tempfile::tempdir().expect("a directory");
    let (proxy, client, server) = restart_behind_a_proxy(dir.path()).await;

    // The client has dropped its old session, and the welcome for the new one is in flight.
    proxy.set_delays(Duration::ZERO, Duration::from_millis(300));
    proxy.set(Cable::Good);
    until("the client has opened a session", || {
        server.node.status().sessions == 1
    })
    .await;
    let end_delay = async { proxy.set_delays(Duration::ZERO, Duration::ZERO) };
    tokio::join!(biased; client.close(), end_delay);

    let other = connect(&server.endpoint(), "o").await;
    let value = write(&other, "x").await.value().expect("the lock is held");
    assert!(value.is_some_and(|value| *value.bytes == *b"cached"));
}

/// Restarts the server of a client that has cached the lock `x` with a value. The proxy between
/// them is cut.
async fn restart_behind_a_proxy(dir: &Path) -> (Proxy, Client, NodeIncarnation) {
    let server = serve(dir, ANY, LONG).await;
    let proxy = Proxy::to(&server.endpoint()).await;
    let client = connect_with(&proxy.endpoint, "ends", long_cache).await;
    let guard = write(&client, "x").await;
    guard.set_value(b"cached").expect("the lock is held");
    drop(guard);

    proxy.set(Cable::Cut);
    server.kill().await;
    until("the client detects the disconnect", || {
        !client.is_connected()
    })
    .await;

    let server = serve(dir, ANY, LONG).await;
    proxy.lead_to(&server.endpoint());
    (proxy, client, server)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_restarts_lose_nothing_and_tokens_increase() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = serve(dir.path(), ANY, LONG).await;
    let address = server.endpoint();
    let (holder, other) = (connect(&address, "h").await, connect(&address, "o").await);
    let kept = write(&holder, "kept").await;
    let mut last = 0;
    for turn in 0..4 {
        let client = [&holder, &other][turn % 2];
        let token = write(client, "x").await.fence();
        assert!(token > last, "{token} after {last}");
        last = token;
        server.kill().await;
        server = serve(dir.path(), &address, LONG).await;
    }
    drop(write(&other, "x").await);
    assert!(kept.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_reclaims_more_than_one_send_window_after_a_restart() {
    const LOCKS: usize = 1_200;
    static VALUE: [u8; 60_000] = [7; 60_000];
    let dir = tempfile::tempdir().expect("a directory");
    let serve = async |address: &str| {
        let builder = Node::builder().name("server").lease(LONG).listen(address);
        NodeIncarnation::start(
            builder
                .wait_if_empty(false)
                .data_dir(dir.path())
                .value_bytes_max(VALUE.len()),
        )
        .await
    };
    let server = serve(ANY).await;
    let address = server.endpoint();
    let holder = connect_with(&address, "holder", |builder| {
        builder
            .cache_for(Duration::from_secs(600))
            .value_bytes_max(VALUE.len())
    })
    .await;
    let held = write(&holder, "held").await;
    for number in 0..LOCKS {
        let guard = write(&holder, &format!("{number}")).await;
        guard.set_value(VALUE).expect("small enough");
    }
    server.kill().await;
    let server = serve(&address).await;
    until("all loans are claimed", || {
        server.node.totals().loans == LOCKS as u64 + 1
    })
    .await;
    assert!(held.is_valid());
    let other = connect(&address, "o").await;
    let lock = other.rw_lock("1199");
    let guard = within(
        "the lock is granted with its value",
        lock.read().into_future(),
    )
    .await;
    let value = guard.expect("free").value().expect("the lock is held");
    assert!(value.is_some_and(|value| *value.bytes == VALUE));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dlm_m1_waiter_gets_lock_of_unresponsive_holder_after_the_lease() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let other = cluster.client("o").await;
    let holder = connect_with(&proxy.endpoint, "h", victim_lease).await;
    let guard = write(&holder, "x").await;
    let waiting = next(&other, "x");
    proxy.set(Cable::Held);
    assert_eq!(
        within("the guard is lost", guard.lost()).await,
        LostReason::LeaseExpired
    );
    let (theirs, _) = granted(waiting).await;
    assert!(theirs.fence() > guard.fence());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn k22_undeliverable_recall_names_the_holder_and_ends_with_its_lease() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let other = cluster.client("o").await;
    let holder = connect_with(&proxy.endpoint, "holder", victim_lease).await;
    let guard = write(&holder, "x").await;
    // Block messages from the server to the holder, but not in the other direction.
    proxy.set(Cable::Deaf);
    let key = ResourceKey::new(b"x").expect("a name");
    let type_id = RW;
    let shown = other.inspect(Query::Show { type_id, key }).await;
    let Ok(Answer::Show(Some(view))) = shown else {
        panic!("{shown:?}")
    };
    let silent = |entry: &Entry| entry.kind == EntryKind::Silent && entry.node == "holder";
    assert!(view.entries.iter().any(silent), "{:?}", view.entries);
    let (theirs, _) = granted(next(&other, "x")).await;
    assert!(!guard.is_valid(), "two clients hold the lock");
    assert!(theirs.fence() > guard.fence());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_e20_waiter_is_not_granted_through_an_expired_session() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let holder = cluster.client("h").await;
    let newcomer = cluster.client("n").await;
    let victim = connect_with(&proxy.endpoint, "v", victim_lease).await;
    let guard = write(&holder, "x").await;
    let lost = next(&victim, "x");
    cluster
        .until("the request waits", |server| server.totals().waiting == 1)
        .await;
    proxy.set(Cable::Held);
    cluster
        .until("the request is removed", |server| {
            server.totals().waiting == 0
        })
        .await;
    drop(guard);
    let (theirs, _) = granted(next(&newcomer, "x")).await;
    assert!(!lost.is_finished(), "granted through an expired session");
    // Restore the link. The client then opens a new session and repeats its lock request.
    proxy.set(Cable::Good);
    cluster
        .until("the request waits again", |server| {
            server.totals().waiting == 1
        })
        .await;
    assert!(theirs.is_valid() && !lost.is_finished());
    let token = theirs.fence();
    drop(theirs);
    assert!(granted(lost).await.0.fence() > token);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_e6_waiter_behind_a_closed_client_still_waits_for_the_owner() {
    let cluster = Cluster::start().await;
    let owner = cluster.client("owner").await;
    let victim = cluster.client("victim").await;
    let newcomer = cluster.client("newcomer").await;
    let guard = write(&owner, "x").await;
    let lost = tokio::spawn({
        let lock = victim.rw_lock("x");
        async move { lock.write().await.map(drop) }
    });
    cluster
        .until("the request waits", |server| server.totals().waiting == 1)
        .await;
    let waiting = next(&newcomer, "x");
    cluster
        .until("both wait", |server| server.totals().waiting == 2)
        .await;
    victim.close().await;
    let denied = within("the victim's request ends", lost)
        .await
        .expect("no panic");
    assert!(denied.is_err());
    cluster
        .until("one waits", |server| server.totals().waiting == 1)
        .await;
    assert!(
        !waiting.is_finished(),
        "granted while the owner holds the lock"
    );
    drop(guard);
    assert!(granted(waiting).await.0.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn curator_k30_reacquiring_after_session_loss_sends_a_new_request() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let other = cluster.client("o").await;
    let holder = connect_with(&proxy.endpoint, "h", victim_lease).await;
    let guard = write(&holder, "x").await;
    let lock = holder.rw_lock("x");
    proxy.set(Cable::Held);
    within("the guard is lost", guard.lost()).await;
    assert!(lock.try_write_cached().is_none(), "served from lost credit");
    let (theirs, _) = granted(next(&other, "x")).await;
    proxy.set(Cable::Good);
    until("the client reconnects", || holder.is_connected()).await;
    assert!(
        lock.try_write().await.is_err(),
        "another client holds the lock"
    );
    drop(theirs);
    assert!(write(&holder, "x").await.fence() > guard.fence());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_e21_late_release_of_a_lost_lock_does_not_affect_a_later_hold() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let other = cluster.client("o").await;
    let holder = connect_with(&proxy.endpoint, "h", victim_lease).await;
    let lost = write(&holder, "x").await;
    proxy.set(Cable::Held);
    within("the guard is lost", lost.lost()).await;
    proxy.set(Cable::Good);
    let again = write(&holder, "x").await;
    assert!(again.fence() > lost.fence());
    drop(lost);
    let waiting = next(&other, "x");
    until("the later hold is recalled", || again.is_wanted()).await;
    assert!(again.is_valid() && !waiting.is_finished());
    drop(again);
    drop(granted(waiting).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grant_lost_with_the_connection_is_resent_on_the_next() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let one = connect(&proxy.endpoint, "h").await;
    let other = cluster.client("o").await;
    let guard = write(&other, "x").await;
    let waiting = next(&one, "x");
    cluster
        .until("the request waits", |server| server.totals().waiting == 1)
        .await;
    // The server sends the grant while its messages are blocked, so the client has the lock but
    // does not know it.
    proxy.set(Cable::Deaf);
    drop(guard);
    cluster
        .until("the server grants the lock", |server| {
            server.totals().waiting == 0
        })
        .await;
    assert!(!waiting.is_finished());
    proxy.set(Cable::Cut);
    until("the client detects the disconnect", || !one.is_connected()).await;
    proxy.set(Cable::Good);
    let (theirs, _) = granted(waiting).await;
    assert!(theirs.is_valid());
    assert_eq!(
        theirs.fence() % 2,
        1,
        "the lock should be granted only once"
    );
    let lock = other.rw_lock("x");
    assert!(
        lock.try_write().await.is_err(),
        "the lock should have only one holder"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grace_period_is_an_outage_unless_a_claimed_hold_blocks_the_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = serve(dir.path(), ANY, LONG).await;
    let address = server.endpoint();
    // This client never claims, so the grace period lasts for a whole lease.
    let proxy = Proxy::to(&address).await;
    let absent = connect(&proxy.endpoint, "absent").await;
    let _unclaimed = write(&absent, "y").await;
    proxy.set(Cable::Cut);
    let reader = Client::builder().name("reader").endpoint(&address);
    let reader = reader.cache_for(Duration::ZERO).connect().await;
    let reader = reader.expect("connected");
    let slots = reader.semaphore("slots", 100);
    let _claimed = slots.acquire(1).await.expect("free");
    server.kill().await;
    let server = serve(dir.path(), &address, LONG).await;
    let is_claimed = || server.node.totals().claims_confirmed == 1;
    until("the hold is claimed", is_claimed).await;

    let slots = connect(&address, "new").await.semaphore("slots", 100);
    let briefly = |units| slots.acquire(units).timeout(POLL_INTERVAL);
    let unavailable = Err(AcquireError::Unavailable);
    assert_eq!(slots.try_acquire(99).await.map(drop), unavailable);
    assert_eq!(briefly(99).await.map(drop), unavailable);
    let error = slots.try_acquire(100).await.expect_err("held");
    assert_eq!(error.holders()[0].node, "reader", "{error}");
}
