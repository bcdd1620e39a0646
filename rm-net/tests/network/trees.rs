//! Tests of node hierarchies over real sockets. Each has a root server, relays that borrow credit
//! and lend it on, and clients at every level.

use std::future::IntoFuture as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use rm_core::inspect::{Answer, EntryKind, Query};
use rm_core::resource::ResourceType as _;
use rm_net::{Client, Node};
use rm_rwlock::{RwLock, RwLockType};
use rm_test_support::net::{
    Cluster, assert_no_panics, connect, connect_with, long_cache, short_lease, text, until, within,
};
use rm_test_support::proxy::{Cable, Proxy};

/// A duration that outlasts every test. No test may depend on its expiry.
const LONG: Duration = Duration::from_secs(600);
/// A lease for tests that wait for it to expire.
const SHORT: Duration = Duration::from_secs(2);

/// Starts a relay that borrows from the node at `creditor`. Returns the relay and its address.
async fn relay(name: &str, creditor: &str, lease: Duration) -> (Node, String) {
    let node = Node::builder()
        .name(name)
        .listen("127.0.0.1:0")
        .lease(lease)
        .creditor(creditor)
        .start()
        .await
        .expect("started");
    until("the relay is connected to its creditor", || {
        node.is_connected()
    })
    .await;
    let endpoint = node
        .local_addr()
        .expect("the relay is listening")
        .to_string();
    (node, endpoint)
}

/// The current use of the lock, as recorded by its holders.
#[derive(Default)]
struct Usage {
    /// The number of readers. A writer counts as -1,000.
    holders: AtomicI64,
    fence: AtomicU64,
}

impl Usage {
    async fn work(self: Arc<Self>, lock: RwLock, which: usize) {
        for turn in which..which + 60 {
            if turn % 4 == 0 {
                let guard = lock.write().await.expect("granted");
                let before = self.holders.fetch_sub(1_000, Ordering::SeqCst);
                assert_eq!(before, 0, "a writer must be exclusive");
                let former = self.fence.swap(guard.fence(), Ordering::SeqCst);
                assert!(guard.fence() > former, "fencing tokens must increase");
                tokio::task::yield_now().await;
                self.holders.fetch_add(1_000, Ordering::SeqCst);
            } else {
                let _guard = lock.read().await.expect("granted");
                let before = self.holders.fetch_add(1, Ordering::SeqCst);
                assert!(before >= 0, "a reader overlaps with a writer");
                tokio::task::yield_now().await;
                self.holders.fetch_sub(1, Ordering::SeqCst);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_exclude_across_the_tree_and_all_credit_returns_to_the_root() {
    let cluster = Cluster::start().await;
    let (left, left_at) = relay("left", &cluster.endpoint, LONG).await;
    let (right, right_at) = relay("right", &cluster.endpoint, LONG).await;
    let (low, low_at) = relay("low", &right_at, LONG).await;
    let mut clients = Vec::new();
    for (name, at) in [
        ("a", &cluster.endpoint),
        ("b", &left_at),
        ("c", &left_at),
        ("d", &right_at),
        ("e", &low_at),
        ("f", &low_at),
    ] {
        clients.push(connect_with(at, name, long_cache).await);
    }
    let nodes = [&cluster.server, &left, &right, &low].map(|node| node.rw_lock("x"));
    let locks = clients
        .iter()
        .map(|client| client.rw_lock("x"))
        .chain(nodes);
    let usage = Arc::new(Usage::default());
    let tasks: Vec<_> = locks
        .enumerate()
        .map(|(which, lock)| tokio::spawn(Arc::clone(&usage).work(lock, which)))
        .collect();
    for task in tasks {
        within("all requests are granted", task)
            .await
            .expect("no violation");
    }
    for client in &clients {
        client.close().await;
    }
    for node in [&low, &left, &right] {
        let what = "the relay's debtors have returned all credit";
        until(what, || node.totals().loans == 0).await;
        let report = node.stop().await;
        assert!(report.is_clean, "{report:?}");
    }
    cluster.assert_nothing_is_left().await;
    assert!(cluster.server.stop().await.is_clean);
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_and_values_pass_through_a_relay() {
    let cluster = Cluster::start().await;
    let (_relay, at) = relay("middle", &cluster.endpoint, LONG).await;
    let (near, far) = (cluster.client("near").await, connect(&at, "far").await);
    let (mut ids, rounds) = (std::collections::BTreeSet::new(), 20);
    for _ in 0..rounds {
        ids.insert(near.id_range("orders").next().await.expect("granted"));
        ids.insert(far.id_range("orders").next().await.expect("granted"));
    }
    assert_eq!(ids.len(), 2 * rounds);
    let (there, here) = (far.rw_lock("x"), near.rw_lock("x"));
    let writer = there.write().await.expect("granted");
    writer.set_value(b"from below").expect("held");
    drop(writer);
    let reader = here.read().await.expect("granted");
    let value = reader.value().expect("held").expect("written");
    assert_eq!(*value.bytes, *b"from below");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_upstream_connection_of_relay_does_not_affect_its_clients() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let (relay, at) = relay("middle", &proxy.endpoint, LONG).await;
    let (low, other) = (connect(&at, "low").await, cluster.client("other").await);
    let guard = low.rw_lock("x").read_owned().await.expect("granted");
    proxy.set(Cable::Cut);
    until("the relay detects the disconnect", || !relay.is_connected()).await;
    let lock = other.rw_lock("x");
    let waits = tokio::spawn(lock.write_owned().into_future());
    cluster
        .until("the other waits", |server| server.totals().waiting == 1)
        .await;
    // The relay still accepts new clients.
    let late = connect(&at, "late").await;
    assert!(guard.is_valid() && low.is_connected() && late.is_connected());
    assert!(!waits.is_finished());
    proxy.set(Cable::Good);
    until("the relay reconnects", || relay.is_connected()).await;
    assert!(guard.is_valid() && low.is_connected());
    drop(guard);
    let granted = within("the waiter gets the lock", waits)
        .await
        .expect("no panic");
    drop(granted.expect("granted"));
    let sessions = cluster.server.status().sessions;
    assert_eq!(sessions, 2, "the relay should have resumed its session");
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_client_below_relay_blocks_others_for_at_most_its_lease() {
    let cluster = Cluster::start().await;
    let (relay, at) = relay("middle", &cluster.endpoint, LONG).await;
    let proxy = Proxy::to(&at).await;
    let other = cluster.client("other").await;
    let low = connect_with(&proxy.endpoint, "low", short_lease).await;
    let guard = low.rw_lock("x").write_owned().await.expect("granted");
    proxy.set(Cable::Held);
    let lock = other.rw_lock("x");
    let granted = within("another client gets the lock", lock.write().into_future()).await;
    drop(granted.expect("granted"));
    assert!(!guard.is_valid(), "two writers hold the lock");
    assert!(relay.is_connected(), "the relay should be unaffected");
    assert_no_panics();
}

/// Breaks a holder's connection through a proxy, and leads the next connections to `other` before
/// they reach the holder's relay again.
async fn assert_lock_survives_a_detour(cluster: &Cluster, other: &str) {
    let (_own, own_at) = relay("own", &cluster.endpoint, LONG).await;
    let proxy = Proxy::to(&own_at).await;
    let client = connect(&proxy.endpoint, "holder").await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    proxy.set(Cable::Cut);
    until("the connection is closed", || !client.is_connected()).await;
    proxy.lead_to(other);
    let before = proxy.connections();
    proxy.set(Cable::Good);
    until("the client tries again", || {
        proxy.connections() > before + 2
    })
    .await;
    proxy.lead_to(&own_at);
    until("the session is resumed", || client.is_connected()).await;
    assert!(guard.is_valid());
}

#[tokio::test]
async fn holder_resumes_after_a_balancer_has_chosen_another_relay() {
    let cluster = Cluster::start().await;
    let (_other, other_at) = relay("other", &cluster.endpoint, LONG).await;
    assert_lock_survives_a_detour(&cluster, &other_at).await;
}

#[tokio::test]
async fn holder_resumes_after_a_web_server_has_answered() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    assert_lock_survives_a_detour(&Cluster::start().await, &address).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn query_to_the_root_shows_holders_below_a_relay() {
    let cluster = Cluster::start().await;
    let (_relay, at) = relay("middle", &cluster.endpoint, LONG).await;
    let (low, other) = (connect(&at, "low").await, cluster.client("other").await);
    let lock = low.rw_lock("x");
    let _guard = lock.write().label("deep").await.expect("granted");
    let query = Query::Show {
        type_id: RwLockType::ID,
        key: lock.resource().expect("a valid name").key().clone(),
    };
    let Answer::Show(Some(view)) = other.inspect(query).await.expect("answered") else {
        panic!("the server should know the resource");
    };
    let mut holds = view.entries.iter().filter(|e| e.kind == EntryKind::Holds);
    let holder = holds.next().expect("a holder");
    assert_eq!(
        (&*holder.node, &*holder.via, &*holder.label),
        ("low", "middle", "deep")
    );
}

/// Starts a relay whose creditor has the two addresses `paths`. Returns the relay and its address.
async fn relay_with_two_addresses(paths: [&str; 2]) -> (Node, String) {
    let builder = Node::builder().name("middle").listen("127.0.0.1:0");
    let builder = builder.lease(LONG).creditor(paths[0]).creditor(paths[1]);
    let relay = builder.start().await.expect("started");
    let address = relay.local_addr().expect("it listens").to_string();
    (relay, address)
}

#[tokio::test]
async fn holder_below_a_relay_with_two_addresses_survives_an_outage() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let (relay, at) = relay_with_two_addresses([&proxy.endpoint; 2]).await;
    let holder = connect_with(&at, "holder", long_cache).await;
    let guard = holder.rw_lock("x").write_owned().await.expect("free");
    let cached = holder.rw_lock("cached");
    drop(cached.write().await.expect("free"));

    proxy.set(Cable::Cut);
    until("the relay wants to leave, and recalls idle loans", || {
        relay.totals().loans < 2 || !holder.is_connected()
    })
    .await;
    assert!(holder.is_connected(), "the relay has dismissed the holder");

    proxy.set(Cable::Good);
    let granted = within("the relay lends again", cached.write().into_future()).await;
    drop(granted.expect("free"));
    assert!(guard.is_valid());
}

#[tokio::test]
async fn cached_credit_does_not_keep_a_relay_from_its_second_address() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let second = Proxy::bind().await.expect("a port");
    let (_relay, at) = relay_with_two_addresses([&proxy.endpoint, &second.endpoint]).await;
    let client = connect_with(&at, "client", long_cache).await;
    drop(client.rw_lock("cached").write().await.expect("free"));

    second.lead_to(&cluster.endpoint);
    proxy.set(Cable::Cut);
    let request = client.rw_lock("new").write_owned().into_future();
    let granted = within("the relay uses its second address", request).await;
    drop(granted.expect("free"));
}

#[tokio::test]
async fn timeouts_name_a_holder_behind_a_relay_and_its_label() {
    let cluster = Cluster::start().await;
    let (_relay, endpoint) = relay("relay", &cluster.endpoint, LONG).await;
    let holder = connect(&endpoint, "web-1").await.rw_lock("file");
    let _guard = holder.read().label("download").await.expect("granted");

    // Only the oldest of these requests has a step in the recall.
    let far = cluster.client("far").await.rw_lock("file");
    let near = connect(&endpoint, "near").await.rw_lock("file");
    let error = async |lock: &RwLock| text(lock.write().timeout(SHORT).await);
    let errors: [String; 3] = tokio::join!(error(&far), error(&far), error(&near)).into();
    for error in errors {
        assert!(error.contains("web-1 (read) \"download\""), "{error}");
    }
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn partitioned_relay_and_its_clients_lose_locks_before_others_get_them() {
        let cluster = Cluster::with_lease(SHORT).await;
        let proxy = Proxy::to(&cluster.endpoint).await;
        let (relay, at) = relay("middle", &proxy.endpoint, SHORT).await;
        let (low, other) = (connect(&at, "low").await, cluster.client("other").await);
        let guard = low.rw_lock("x").write_owned().await.expect("granted");
        let own = relay.rw_lock("y").write_owned().await.expect("granted");
        proxy.set(Cable::Held);
        for (name, lost) in [("x", &guard), ("y", &own)] {
            let lock = other.rw_lock(name);
            let granted = within("another client gets the lock", lock.write().into_future()).await;
            let granted = granted.expect("granted");
            assert!(!lost.is_valid(), "two writers hold {name}");
            assert!(granted.fence() > lost.fence());
        }
        proxy.set(Cable::Good);
        let lock = low.rw_lock("x");
        let again = within(
            "the relay grants the lock again",
            lock.write().into_future(),
        )
        .await;
        drop(again.expect("granted"));
        assert_no_panics();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn guard_below_relay_is_not_valid_beyond_the_relays_lease() {
        // The relay offers a ten-minute lease, but its own lease is two seconds.
        let cluster = Cluster::with_lease(SHORT).await;
        let (_relay, at) = relay("middle", &cluster.endpoint, LONG).await;
        let low = connect(&at, "low").await;
        let guard = low.rw_lock("x").write_owned().await.expect("granted");
        let started = std::time::Instant::now();
        // Keep checking for longer than the relay's own lease.
        while started.elapsed() < SHORT * 2 {
            let left = guard.valid_for().expect("the lease is renewed");
            assert!(left < SHORT, "{left:?}");
            tokio::time::sleep(rm_test_support::net::POLL_INTERVAL).await;
        }
        assert_no_panics();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn disconnected_relay_promises_no_more_than_its_remaining_lease() {
        let cluster = Cluster::with_lease(SHORT).await;
        let proxy = Proxy::to(&cluster.endpoint).await;
        let (relay, at) = relay("middle", &proxy.endpoint, LONG).await;
        let low = connect(&at, "low").await;
        let guard = low.rw_lock("x").write_owned().await.expect("granted");
        proxy.set(Cable::Cut);
        until("the relay detects the disconnect", || !relay.is_connected()).await;
        let late = Client::builder().endpoint(&at).connect().await;
        drop(late);
        let other = cluster.client("other").await.rw_lock("x");
        let granted = within("another client gets the lock", other.write().into_future()).await;
        assert!(!guard.is_valid(), "two writers hold the lock");
        drop(granted.expect("granted"));
        assert_no_panics();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn stopping_relay_does_not_return_credit_that_its_clients_use() {
        let cluster = Cluster::with_lease(SHORT).await;
        let (relay, at) = relay("middle", &cluster.endpoint, SHORT).await;
        let (low, other) = (connect(&at, "low").await, cluster.client("other").await);
        let guard = low.rw_lock("x").write_owned().await.expect("granted");
        assert!(!relay.stop().await.is_clean);
        let lock = other.rw_lock("x");
        let granted = within("another client gets the lock", lock.write().into_future()).await;
        drop(granted.expect("granted"));
        assert!(!guard.is_valid(), "two writers hold the lock");
        assert_no_panics();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn client_fails_over_to_the_next_relay() {
        let cluster = Cluster::with_lease(SHORT).await;
        let (first, first_at) = relay("first", &cluster.endpoint, SHORT).await;
        let (second, second_at) = relay("second", &cluster.endpoint, SHORT).await;
        let client = Client::builder().endpoint(&first_at).endpoint(&second_at);
        let client = client.connect().await.expect("connected");
        let lock = client.rw_lock("x");
        for _ in 0..10 {
            drop(lock.write().await.expect("granted"));
            // Return the credit in each round, so that the first relay's loan IDs become higher
            // than those that the second relay will assign.
            lock.resource().expect("a valid name").return_spare();
        }
        // The client sends nothing more to the first relay, so that relay's credit is reclaimed
        // when its lease expires.
        first.stop().await;
        until("the client connects to the second relay", || {
            second.status().sessions == 1
        })
        .await;
        let granted = within(
            "the second relay grants the lock",
            lock.write().into_future(),
        )
        .await;
        drop(granted.expect("granted"));
        assert_no_panics();
    }
}
