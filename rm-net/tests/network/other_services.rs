//! Tests of an endpoint that comes to lead to another lock service, because the server has lost its
//! data directory or because a second server is behind the same proxy.

use std::time::Duration;

use rm_net::dlm::CounterError;
use rm_net::{AcquireError, Client, ConnectError, LostReason, Node, NodeBuilder, RwLock};
use rm_node::internal::ClientExt as _;
use rm_test_support::net::{Cluster, connect, connect_with, long_cache, until, within};
use rm_test_support::proxy::{Cable, Proxy};
use tempfile::TempDir;

/// A lease that outlasts every test, so that no loss is caused by its expiry.
const LEASE: Duration = Duration::from_secs(600);

/// A standalone server on an empty directory. All such servers have the same name.
struct Service {
    node: Node,
    dir: TempDir,
}

impl Service {
    async fn start() -> Self {
        Self::start_with(Node::builder()).await
    }

    async fn start_waiting() -> Self {
        Self::start_with(Node::builder().wait_if_empty(true)).await
    }

    async fn start_with(builder: NodeBuilder) -> Self {
        Self::start_in(tempfile::tempdir().expect("a directory"), builder).await
    }

    async fn restart_waiting(self) -> Self {
        let _report = self.node.shut_down_gracefully(Duration::ZERO).await;
        self.node.stop().await;
        Self::start_in(self.dir, Node::builder().wait_if_empty(true)).await
    }

    async fn start_in(dir: TempDir, builder: NodeBuilder) -> Self {
        let builder = builder.name("locks").lease(LEASE).listen("127.0.0.1:0");
        let node = builder.data_dir(dir.path()).start().await.expect("started");
        Self { node, dir }
    }

    fn endpoint(&self) -> String {
        self.node.addresses()[0].to_string()
    }
}

/// Closes the connections through `proxy`, and leads new ones to `services`.
async fn switch(proxy: &Proxy, is_connected: impl Fn() -> bool, services: &[&Service]) {
    proxy.set(Cable::Cut);
    until("the connection is closed", || !is_connected()).await;
    let endpoints: Vec<_> = services.iter().map(|it| it.endpoint()).collect();
    proxy.balance(&endpoints.iter().map(String::as_str).collect::<Vec<_>>());
    proxy.set(Cable::Good);
}

async fn behind_proxy() -> (Service, Proxy, Client) {
    let service = Service::start().await;
    let proxy = Proxy::to(&service.endpoint()).await;
    let client = connect_with(&proxy.endpoint, "holder", long_cache).await;
    (service, proxy, client)
}

#[tokio::test]
async fn holder_learns_of_an_empty_directory_at_its_first_contact() {
    let (_old, proxy, client) = behind_proxy().await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    let new = Service::start().await;
    switch(&proxy, || client.is_connected(), &[&new]).await;
    assert_eq!(within("the loss", guard.lost()).await, LostReason::Revoked);
    let reason = guard.release_reason().expect("a reason");
    assert!(reason.contains("another lock service"), "{reason}");
}

#[tokio::test]
async fn client_continues_with_higher_tokens_after_an_empty_directory() {
    let (_old, proxy, client) = behind_proxy().await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    let new = Service::start().await;
    switch(&proxy, || client.is_connected(), &[&new]).await;
    within("the loss", guard.lost()).await;
    let next = within("the grant", client.rw_lock("x").write_owned()).await;
    assert!(next.expect("granted").fence() > guard.fence());
}

#[tokio::test]
async fn holder_behind_a_relay_learns_of_an_empty_directory() {
    let old = Service::start().await;
    let proxy = Proxy::to(&old.endpoint()).await;
    let relay = Node::builder().listen("127.0.0.1:0").lease(LEASE);
    let relay = relay
        .creditor(&proxy.endpoint)
        .start()
        .await
        .expect("started");
    let client = connect(&relay.addresses()[0].to_string(), "holder").await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    let new = Service::start().await;
    switch(&proxy, || relay.is_connected(), &[&new]).await;
    assert_eq!(within("the loss", guard.lost()).await, LostReason::Revoked);
}

#[tokio::test]
async fn waiting_server_confirms_a_holder_of_its_predecessor() {
    let (_old, proxy, client) = behind_proxy().await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    let new = Service::start_waiting().await;
    let rival = connect(&new.endpoint(), "rival").await.rw_lock("x");
    let rival = tokio::spawn(async move { rival.write_owned().await });
    switch(&proxy, || client.is_connected(), &[&new]).await;
    let wanted = within("the recall from the new server", guard.wanted()).await;
    assert!(wanted.is_ok() && guard.is_valid() && !rival.is_finished());
    let token = guard.fence();
    drop(guard);
    let next = within("the grant", rival).await.expect("no panic");
    assert!(next.expect("granted").fence() > token);
}

#[tokio::test]
async fn waiting_server_grants_no_lock_counter_or_id() {
    let service = Service::start_waiting().await;
    let client = connect(&service.endpoint(), "early").await;
    let brief = Duration::from_millis(200);
    let (lock, counter) = (client.rw_lock("x"), client.counter("c").timeout(brief));
    let ids = client.sequence("ids");
    let (lock, counter, id) = tokio::join!(
        lock.write().timeout(brief),
        counter.add(1),
        tokio::time::timeout(brief, ids.next())
    );
    assert!(lock.is_err() && counter.is_err() && id.is_err());
}

#[tokio::test]
async fn client_of_a_lost_directory_keeps_its_counter_and_puts_the_others_in_doubt() {
    let (_old, proxy, client) = behind_proxy().await;
    assert_eq!(client.counter("cached").add(7).await.ok(), Some(7));
    let new = Service::start_waiting().await;
    let other = connect(&new.endpoint(), "other").await;
    let early = other.counter("early");
    let early = tokio::spawn(async move { early.add(1).await });
    until("the request waits", || new.node.totals().waiting == 1).await;
    switch(&proxy, || client.is_connected(), &[&new]).await;
    let early = within("the answer", early).await.expect("no panic");
    assert!(
        matches!(early, Err(CounterError::Doubtful { .. })),
        "{early:?}"
    );
    let cached = within("the sum", other.counter("cached").add(1)).await;
    assert_eq!(cached.ok(), Some(8));
}

#[tokio::test]
async fn waiting_server_answers_no_read_of_a_counter() {
    let service = Service::start_waiting().await;
    let client = connect(&service.endpoint(), "early").await;
    let counter = client.counter("c").timeout(Duration::from_millis(200));
    let read = counter.current().await;
    assert!(
        matches!(read, Err(CounterError::Acquire(AcquireError::Unavailable))),
        "{read:?}"
    );
}

#[tokio::test]
async fn try_behind_a_local_waiter_is_unavailable_while_the_server_waits() {
    let service = Service::start_waiting().await;
    let client = connect(&service.endpoint(), "early").await;
    let lock = client.rw_lock("x");
    let _waiter = tokio::spawn(lock.write_owned().into_future());
    until("the request waits", || service.node.totals().waiting == 1).await;
    let outcome = lock.try_write().await.map(drop);
    assert_eq!(outcome, Err(AcquireError::Unavailable));
}

#[tokio::test]
async fn client_of_a_lost_directory_puts_counters_in_doubt_after_a_restart_during_the_wait() {
    let (_old, proxy, client) = behind_proxy().await;
    let new = Service::start_waiting().await.restart_waiting().await;
    let other = connect(&new.endpoint(), "other").await;
    let counter = other.counter("orders");
    let early = tokio::spawn(async move { counter.add(1).await });
    until("the request arrives", || {
        new.node.totals().waiting == 1 || early.is_finished()
    })
    .await;
    switch(&proxy, || client.is_connected(), &[&new]).await;
    let early = within("the answer", early).await.expect("no panic");
    assert!(
        matches!(early, Err(CounterError::Doubtful { .. })),
        "{early:?}"
    );
}

#[tokio::test]
async fn own_client_puts_no_counter_in_doubt_after_a_restart_during_the_wait() {
    let first = Service::start_waiting().await;
    let proxy = Proxy::to(&first.endpoint()).await;
    let client = connect(&proxy.endpoint, "own").await;
    proxy.set(Cable::Cut);
    let second = first.restart_waiting().await;
    switch(&proxy, || client.is_connected(), &[&second]).await;
    until("the client arrives", || client.is_connected()).await;
    let list = std::fs::read_to_string(second.dir.path().join("state.json")).expect("readable");
    assert!(list.contains(r#""lists_counters":true"#), "{list}");
}

#[tokio::test]
async fn client_refuses_two_servers_with_the_same_name() {
    let (one, other) = (Service::start().await, Service::start().await);
    // The check ignores a server that is slow to respond, so repeat it on a busy machine.
    let refusal = async {
        loop {
            let builder = Client::builder().endpoint(one.endpoint());
            if let Err(error) = builder.endpoint(other.endpoint()).connect().await {
                break error;
            }
        }
    };
    let error = within("the refusal", refusal).await;
    assert!(
        matches!(error, ConnectError::SeveralClusters { .. }),
        "{error}"
    );
}

/// Two services behind proxies. The second answers too late for a client that is connecting.
async fn near_and_distant() -> ([Service; 2], [Proxy; 2]) {
    let services = [Service::start().await, Service::start().await];
    let near = Proxy::to(&services[0].endpoint()).await;
    let distant = Proxy::to(&services[1].endpoint()).await;
    distant.set_delays(Duration::from_millis(500), Duration::ZERO);
    (services, [near, distant])
}

async fn relay_of([first, second]: &[Proxy; 2]) -> Node {
    let relay = Node::builder().listen("127.0.0.1:0").lease(LEASE);
    let relay = relay.creditor(&first.endpoint).creditor(&second.endpoint);
    relay.start().await.expect("started")
}

/// Waits until `lock` is lost, or cannot be acquired at all.
async fn assert_cannot_keep(lock: RwLock) {
    match lock.write().timeout(Duration::from_secs(3)).await {
        Ok(guard) => assert_eq!(within("the loss", guard.lost()).await, LostReason::Revoked),
        // The revocation can come between the grant and this task's next poll.
        Err(AcquireError::SessionLost(reason)) => assert_eq!(reason, LostReason::Revoked),
        Err(error) => assert_eq!(error, AcquireError::Unavailable),
    }
}

#[tokio::test]
async fn new_client_gives_up_its_lock_if_a_second_service_answers_late() {
    let (_services, [near, distant]) = near_and_distant().await;
    let builder = Client::builder().endpoint(&near.endpoint);
    match builder.endpoint(&distant.endpoint).connect().await {
        Ok(client) => assert_cannot_keep(client.rw_lock("x")).await,
        // A busy machine may be slower than the link.
        Err(error) => assert!(matches!(error, ConnectError::SeveralClusters { .. })),
    }
}

#[tokio::test]
async fn new_relay_gives_up_its_lock_if_a_second_service_answers_late() {
    let (_services, proxies) = near_and_distant().await;
    let relay = relay_of(&proxies).await;
    assert_cannot_keep(relay.rw_lock("x")).await;
}

#[tokio::test]
async fn relay_that_starts_during_an_outage_checks_its_endpoints_afterward() {
    let (_services, proxies) = near_and_distant().await;
    proxies.iter().for_each(|proxy| proxy.set(Cable::Cut));
    let relay = relay_of(&proxies).await;
    let lock = relay.rw_lock("x");
    assert!(lock.write().timeout(Duration::from_secs(1)).await.is_err());

    proxies[1].set_delays(Duration::ZERO, Duration::ZERO);
    proxies.iter().for_each(|proxy| proxy.set(Cable::Good));
    assert_cannot_keep(lock).await;
}

#[tokio::test]
async fn client_takes_no_lock_while_a_proxy_leads_to_two_servers() {
    let (one, proxy, client) = behind_proxy().await;
    let other = Service::start().await;
    let (tx, mut rx) = tokio::sync::mpsc::unbounded_channel();
    client.on_warning(move |warning| drop(tx.send(warning)));
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    let loss = async {
        while guard.is_valid() {
            switch(&proxy, || client.is_connected(), &[&one, &other]).await;
            until("an outcome", || client.is_connected() || !guard.is_valid()).await;
        }
    };
    within("the client meets both servers", loss).await;
    let lock = client.rw_lock("y");
    let refusal = async {
        loop {
            if let Err(error) = lock.write().timeout(Duration::from_millis(200)).await {
                break error;
            }
            tokio::task::yield_now().await;
        }
    };
    let is_conflict = |warning: &String| warning.contains("both would grant");
    within("the report", async {
        while !rx.recv().await.iter().any(is_conflict) {}
    })
    .await;
    assert_eq!(
        within("the refusal", refusal).await,
        AcquireError::Unavailable
    );

    proxy.lead_to(&other.endpoint());
    assert!(within("the grant", lock.write()).await.is_ok());
}

#[tokio::test]
async fn new_client_makes_one_connection_to_each_endpoint() {
    let cluster = Cluster::start().await;
    let first = Proxy::to(&cluster.endpoint).await;
    let second = Proxy::to(&cluster.endpoint).await;

    let client = Client::builder().endpoint(&first.endpoint);
    let client = client.endpoint(&second.endpoint).connect().await;
    let _client = client.expect("connected");
    until("both endpoints are checked", || second.connections() > 0).await;
    assert_eq!((first.connections(), second.connections()), (1, 1));
}
