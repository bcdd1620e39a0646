//! Tests that a free lock is reported as unavailable, and not as busy, if no server can grant it.

use std::time::Duration;

use rm_net::{Client, LockSpec, Node};
use rm_node::internal::NodeExt as _;
use rm_rwlock::AcquireError;
use rm_test_support::net::{Cluster, connect, until};
use rm_test_support::proxy::{Cable, Proxy};
use tokio::task::JoinSet;

const LEASE: Duration = Duration::from_secs(600);
const SHORT: Duration = Duration::from_millis(50);

/// A server, two relays in a chain, and one client of each of the three.
struct Chain {
    cluster: Cluster,
    /// The link to the server.
    proxy: Proxy,
    clients: Vec<Client>,
    relays: Vec<Node>,
}

impl Chain {
    async fn new() -> Self {
        let cluster = Cluster::start().await;
        let proxy = Proxy::to(&cluster.endpoint).await;
        let mut endpoint = proxy.endpoint.clone();
        let (mut clients, mut relays) = (vec![connect(&endpoint, "direct").await], Vec::new());
        for name in ["upper", "lower"] {
            let relay = Node::builder().name(name).listen("127.0.0.1:0");
            let relay = relay.creditor(&endpoint).start().await.expect("started");
            endpoint = relay.local_addr().expect("it listens").to_string();
            clients.push(connect(&endpoint, &format!("{name}-client")).await);
            relays.push(relay);
        }
        Self {
            cluster,
            proxy,
            clients,
            relays,
        }
    }

    /// Makes each client try one lock and wait briefly for another. Returns the errors in that
    /// order. The locks are called `0` to `5`.
    async fn errors(&self) -> Vec<AcquireError> {
        let requests = (0..6).map(|number| {
            let lock = self.clients[number / 2].rw_lock(number.to_string());
            tokio::spawn(async move {
                match number % 2 {
                    0 => lock.try_write().await.map(drop),
                    _ => lock.write().timeout(SHORT).await.map(drop),
                }
            })
        });
        let mut errors = Vec::new();
        for request in requests.collect::<Vec<_>>() {
            errors.push(request.await.expect("no panic").expect_err("not granted"));
        }
        errors
    }

    /// Returns the error of a brief request that is queued behind another at the lower relay.
    async fn error_behind_a_waiter(&self, before_it: impl FnOnce()) -> AcquireError {
        let first = self.clients[2].rw_lock("x").write_owned();
        let _first = tokio::spawn(first.into_future());
        let is_queued = |server: &Node| server.totals().waiting == 1;
        self.cluster.until("the first waits", is_queued).await;
        before_it();
        let endpoint = self.relays[1].local_addr().expect("it listens").to_string();
        let lock = connect(&endpoint, "second").await.rw_lock("x");
        let outcome = lock.write().timeout(SHORT).await.map(drop);
        outcome.expect_err("not granted")
    }

    /// Queues `count` requests at each client, calls `before_it`, and returns the error of a try
    /// request that each client then makes for the same lock.
    async fn tries_behind_waiters(
        &self,
        count: u64,
        before_it: impl FnOnce(),
    ) -> Vec<AcquireError> {
        let mut waiters = JoinSet::new();
        for client in &self.clients {
            for _ in 0..count {
                waiters.spawn(client.rw_lock("x").write_owned().into_future());
            }
            until("the requests wait", || client.totals().waiting == count).await;
        }
        before_it();

        let mut tries = JoinSet::new();
        for client in &self.clients {
            let lock = client.rw_lock("x");
            tries.spawn(async move { lock.try_write().await.map(drop).expect_err("not granted") });
        }
        tries.join_all().await
    }
}

#[tokio::test]
async fn a_timeout_shorter_than_a_round_trip_gets_a_free_lock() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let lock = connect(&proxy.endpoint, "distant").await.rw_lock("x");
    let one_way = Duration::from_millis(20);
    proxy.set_delays(one_way, one_way);

    let outcome = lock.write().timeout(one_way / 2).await;
    assert_eq!(outcome.map(drop), Ok(()));
}

#[tokio::test]
async fn a_dead_server_is_unavailable_at_every_depth() {
    let chain = Chain::new().await;
    chain.proxy.set(Cable::Cut);
    assert_eq!(chain.errors().await, vec![AcquireError::Unavailable; 6]);
}

#[tokio::test]
async fn an_unresponsive_server_is_unavailable_at_every_depth() {
    let chain = Chain::new().await;
    chain.proxy.set(Cable::Held);
    assert_eq!(chain.errors().await, vec![AcquireError::Unavailable; 6]);
}

#[tokio::test]
async fn a_server_that_leaves_requests_to_its_successor_is_unavailable() {
    let chain = Chain::new().await;
    let holder = chain.cluster.client("holder").await;
    let guard = holder.rw_lock("x").write_owned().await.expect("free");
    let server = &chain.cluster.server;
    server.leave_clients_waiting();
    let errors = async {
        guard.wanted().await.expect("the shutdown has begun");
        chain.errors().await
    };
    tokio::select! {
        _ = server.shut_down_gracefully(LEASE) => panic!("a lock is still held"),
        errors = errors => assert_eq!(errors, vec![AcquireError::Unavailable; 6]),
    }
}

#[tokio::test]
async fn a_holder_is_contention_at_every_depth() {
    let chain = Chain::new().await;
    let holder = chain.cluster.client("holder").await;
    let names = (0..6).map(|number| LockSpec::write(number.to_string()));
    let _held = holder.lock_all(names).await.expect("free");
    for error in chain.errors().await {
        assert_eq!(error.holders()[0].node, "holder", "{error}");
    }
}

#[tokio::test]
async fn a_timeout_behind_a_waiter_names_the_holder() {
    let chain = Chain::new().await;
    let holder = chain.cluster.client("holder").await;
    let _held = holder.rw_lock("x").write_owned().await.expect("free");
    let error = chain.error_behind_a_waiter(|| {}).await;
    assert!(matches!(error, AcquireError::Timeout { .. }), "{error}");
    assert_eq!(error.holders()[0].node, "holder", "{error}");
}

#[tokio::test]
async fn a_timeout_behind_a_waiter_reports_an_unresponsive_server() {
    let chain = Chain::new().await;
    let holder = chain.cluster.client("holder").await;
    let _held = holder.rw_lock("x").write_owned().await.expect("free");
    let error = chain.error_behind_a_waiter(|| chain.proxy.set(Cable::Held));
    assert_eq!(error.await, AcquireError::Unavailable);
}

#[tokio::test]
async fn a_try_behind_local_waiters_names_the_holder() {
    for count in [1, 100] {
        let chain = Chain::new().await;
        let holder = chain.cluster.client("holder").await;
        let _held = holder.rw_lock("x").write_owned().await.expect("free");
        for error in chain.tries_behind_waiters(count, || {}).await {
            assert!(matches!(error, AcquireError::Busy { .. }), "{error}");
            assert_eq!(error.holders()[0].node, "holder", "{error}");
        }
    }
}

#[tokio::test]
async fn a_try_behind_local_waiters_reports_an_outage() {
    let errors = async |count, cable| {
        let chain = Chain::new().await;
        let holder = chain.cluster.client("holder").await;
        let _held = holder.rw_lock("x").write_owned().await.expect("free");
        let fail = || chain.proxy.set(cable);
        chain.tries_behind_waiters(count, fail).await
    };
    let all = tokio::join!(
        errors(1, Cable::Cut),
        errors(1, Cable::Held),
        errors(100, Cable::Held)
    );
    for errors in <[_; 3]>::from(all) {
        assert_eq!(errors, vec![AcquireError::Unavailable; 3]);
    }
}

#[tokio::test]
async fn a_try_behind_a_waiter_that_is_granted_meanwhile_is_busy() {
    let chain = Chain::new().await;
    for client in &chain.clients {
        let lock = client.rw_lock("x");
        let (first, second) = tokio::join!(biased; lock.write(), lock.try_write());
        let second = second.map(drop);
        assert!(first.is_ok());
        assert!(
            matches!(second, Err(AcquireError::Busy { .. })),
            "{second:?}"
        );
    }
}

#[tokio::test]
async fn a_local_holder_is_contention_only_if_it_leaves_too_few_units() {
    let chain = Chain::new().await;
    // The other client keeps the relay from caching all units.
    let other = chain.clients[0].semaphore("slots", 100);
    let _other = other.acquire(1).await.expect("free");
    let slots = chain.clients[1].semaphore("slots", 100);
    let _one = slots.acquire(1).await.expect("free");
    chain.proxy.set(Cable::Cut);
    let error = |units| slots.acquire(units).timeout(SHORT);
    assert_eq!(error(99).await.map(drop), Err(AcquireError::Unavailable));
    let all = error(100).await.map(drop);
    assert!(matches!(all, Err(AcquireError::Timeout { .. })), "{all:?}");
}

#[tokio::test]
async fn an_upgrade_without_a_server_is_unavailable() {
    let chain = Chain::new().await;
    let reader = chain.clients[0].rw_lock("x").read_owned().await;
    let lock = chain.clients[2].rw_lock("x");
    let guard = lock.upgradable_read().await.expect("compatible");
    drop(reader);
    chain.proxy.set(Cable::Held);
    let outcome = guard.upgrade().timeout(SHORT).or_release().await;
    assert_eq!(outcome.map(drop), Err(AcquireError::Unavailable));
}

#[tokio::test]
async fn an_unresponsive_first_endpoint_does_not_hide_the_next() {
    let cluster = Cluster::start().await;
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
    let cluster = Cluster::start().await;
    let (holder, client) = (cluster.client("a").await, cluster.client("b").await);
    let _held = holder.rw_lock("x").write_owned().await.expect("free");
    let mut waiters = JoinSet::new();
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
