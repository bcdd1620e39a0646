//! Tests of a server and clients over real sockets, in one process.

use std::future::IntoFuture as _;
use std::time::{Duration, Instant};

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{Answer, EntryKind, Query};
use rm_net::{Client, Node};
use rm_rwlock::AcquireError;
use rm_test_support::net::{Cluster, TIMEOUT, connect, connect_with, long_cache};
use rm_test_support::proxy::{Cable, Proxy};

/// A lease that exceeds every timeout, so that no test passes because of its expiry.
const LEASE: Duration = Duration::from_secs(600);

#[tokio::test]
async fn reacquiring_a_lock_sends_no_message() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let lock = client.rw_lock("x");
    drop(lock.read().await.expect("granted"));
    for _ in 0..100 {
        assert!(lock.try_read_cached().is_some());
    }
    let totals = client.totals();
    assert_eq!((totals.asked_acquires, totals.cached_acquires), (1, 100));
}

#[tokio::test]
async fn hundreds_of_concurrent_requests_are_all_granted() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let asking: Vec<_> = (0..500)
        .map(|n| {
            tokio::spawn(
                client
                    .rw_lock(format!("many/{n}"))
                    .read_owned()
                    .into_future(),
            )
        })
        .collect();
    let all = async {
        for asked in asking {
            drop(asked.await.expect("no panic").expect("granted"));
        }
    };
    tokio::time::timeout(TIMEOUT, all)
        .await
        .expect("every request is granted");
}

#[tokio::test]
async fn error_does_not_claim_that_a_borrower_holds_the_lock() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect_with(&proxy.endpoint, "a", long_cache).await;
    drop(client.rw_lock("x").write_owned().await.expect("granted"));

    // The timeout must end before the client answers the recall.
    proxy.set(Cable::Deaf);
    let request = cluster.server.rw_lock("x").write_owned();
    let error = request.deadline(Instant::now()).await.expect_err("lent");
    assert!(
        error.to_string().ends_with(": held or cached by a"),
        "{error}"
    );
}

#[tokio::test]
async fn a_writer_waits_for_a_reader_of_another_client() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    let (reading, writing) = (a.rw_lock("x"), b.rw_lock("x"));
    let reader = reading.read().label("report").await.expect("granted");
    let Err(AcquireError::Busy { holders }) = writing.try_write().await else {
        panic!("the reader should block the writer");
    };
    assert_eq!(holders[0].to_string(), "held by a (read) \"report\"");
    let waiting = tokio::spawn(writing.write_owned().into_future());
    cluster
        .until("the writer waits", |server| server.totals().waiting == 1)
        .await;
    drop(reader);
    let writer = waiting.await.expect("no panic").expect("granted");
    assert!(writer.is_valid());
    assert!(writer.valid_for().expect("leased") <= LEASE);
}

#[tokio::test]
async fn closing_a_client_returns_all_credit_immediately() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    let lock = a.rw_lock("x");
    let guard = lock.write().await.expect("granted");
    let waiting = tokio::spawn(b.rw_lock("x").write_owned().into_future());
    a.close().await;
    assert!(!guard.is_valid());
    let theirs = waiting.await.expect("no panic").expect("granted");
    assert!(theirs.fence() > guard.fence());
}

#[tokio::test]
async fn client_disconnects_when_its_last_handle_is_dropped() {
    let cluster = Cluster::start().await;
    let client = cluster.client_with("a", long_cache).await;
    let lock = client.rw_lock("x");
    drop(client);
    drop(lock.write().await.expect("the lock keeps its client alive"));
    assert_eq!(cluster.server.totals().loans, 1);
    drop(lock);
    cluster
        .until("all loans are returned", |server| {
            server.totals().loans == 0
        })
        .await;
}

#[tokio::test]
async fn timeout_error_lists_remote_holder_before_other_waiters() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    let _held = a.rw_lock("x").write_owned().await.expect("free");
    let _waits = tokio::spawn(b.rw_lock("x").write_owned().label("report"));
    cluster
        .until("b waits", |server| server.totals().waiting == 1)
        .await;
    let c = cluster.client("c").await;
    for lock in [c.rw_lock("x"), cluster.server.rw_lock("x")] {
        let asked = lock.write().timeout(Duration::from_secs(2));
        let error = asked.await.expect_err("held").to_string();
        let said = ": held by a (write), asked for earlier by b (write) \"report\"";
        assert!(error.ends_with(said), "{error}");
    }
}

#[tokio::test]
async fn timeout_error_names_the_blocker_and_withdraws_the_request() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    let (holding, lock) = (a.rw_lock("x"), b.rw_lock("x"));
    let _guard = holding.write().label("backup").await.expect("granted");
    let short = Duration::from_secs(2);
    let error = lock.write().timeout(short).await.expect_err("held");
    assert!(
        matches!(error, AcquireError::Timeout { waited, .. } if waited >= short),
        "{error}"
    );
    let said = ": held by a (write) \"backup\"";
    assert!(error.to_string().ends_with(said), "{error}");
    cluster
        .until("no request waits", |server| server.totals().waiting == 0)
        .await;
}

#[tokio::test]
async fn show_names_the_holder_at_the_other_client() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    let lock = a.rw_lock("x");
    let _guard = lock.write().label("backup").await.expect("granted");
    let key = ResourceKey::new(b"x").expect("a name");
    let Answer::Show(Some(view)) = b
        .inspect(Query::Show {
            type_id: TypeId(1),
            key,
        })
        .await
        .expect("answered")
    else {
        panic!("the server should know the resource");
    };
    let holder = view
        .entries
        .iter()
        .find(|e| e.kind == EntryKind::Holds)
        .expect("a holder");
    assert_eq!(
        (&*holder.node, &*holder.label, &*holder.mode),
        ("a", "backup", "write")
    );
}

#[tokio::test]
async fn two_servers_cannot_share_a_directory_or_a_port() {
    let cluster = Cluster::start().await;
    let same_port = Node::builder()
        .listen(&cluster.endpoint)
        .data_dir("/nonexistent");
    let error = same_port.start().await.expect_err("the port is taken");
    assert!(error.to_string().contains("--listen"), "{error}");
    let same_dir = Node::builder()
        .listen("127.0.0.1:0")
        .data_dir(cluster.dir.path());
    let error = same_dir.start().await.expect_err("the directory is taken");
    assert!(
        error.to_string().contains("in use by another server"),
        "{error}"
    );
}

#[tokio::test]
async fn an_unreachable_server_is_named_with_advice() {
    let gone = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port");
    let endpoint = gone.local_addr().expect("bound").to_string();
    drop(gone);
    let client = Client::builder()
        .endpoint(&endpoint)
        .connect_timeout(Duration::from_millis(200));
    let error = client
        .connect()
        .await
        .expect_err("no server is listening")
        .to_string();
    assert!(
        error.contains(&endpoint) && error.contains("is it running"),
        "{error}"
    );
}

#[tokio::test]
async fn tokens_of_a_restarted_server_are_larger() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut last = 0;
    for _ in 0..3 {
        let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
        let server = server.start().await.expect("started");
        let endpoint = server
            .local_addr()
            .expect("the server is listening")
            .to_string();
        let client = connect(&endpoint, "client").await;
        let fence = client.rw_lock("x").write().await.expect("free").fence();
        assert!(fence > last);
        last = fence;
        client.close().await;
        assert!(server.stop().await.is_clean);
    }
}

#[tokio::test]
async fn stopped_node_holds_and_grants_nothing() {
    let cluster = Cluster::start().await;
    let (held, waiting) = (cluster.server.rw_lock("x"), cluster.server.rw_lock("x"));
    let guard = held.write().await.expect("free");
    let asked = tokio::spawn(waiting.write_owned().into_future());
    cluster
        .until("the request waits", |server| server.totals().waiting == 1)
        .await;
    assert!(cluster.server.stop().await.is_clean);
    assert!(!guard.is_valid());
    assert_eq!(
        asked.await.expect("no panic").map(drop),
        Err(AcquireError::ShuttingDown)
    );
    let later = cluster.server.rw_lock("y").write().await.map(drop);
    assert_eq!(later, Err(AcquireError::ShuttingDown));
}

#[tokio::test]
async fn pending_requests_fail_when_the_client_is_closed() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    let holding = a.rw_lock("x");
    let _guard = holding.write().await.expect("free");
    let asked = tokio::spawn(b.rw_lock("x").write_owned().into_future());
    cluster
        .until("the request waits", |server| server.totals().waiting == 1)
        .await;
    b.close().await;
    assert_eq!(
        asked.await.expect("no panic").map(drop),
        Err(AcquireError::ShuttingDown)
    );
}

#[tokio::test]
async fn several_tasks_may_wait_for_the_loss_of_one_guard() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    let guard = std::sync::Arc::new(guard);
    let waiting: Vec<_> = (0..3)
        .map(|_| {
            let guard = std::sync::Arc::clone(&guard);
            tokio::spawn(async move { guard.lost().await })
        })
        .collect();
    tokio::task::yield_now().await;
    client.close().await;
    for told in waiting {
        let told = tokio::time::timeout(TIMEOUT, told).await.expect("woken");
        assert_eq!(told.expect("no panic"), rm_rwlock::LostReason::SessionEnded);
    }
}

#[test]
fn request_fails_if_its_runtime_has_shut_down() {
    let runtime = || tokio::runtime::Runtime::new().expect("a runtime");
    let (home, other) = (runtime(), runtime());
    let cluster = home.block_on(Cluster::start());
    let (standalone, borrowed) = home.block_on(async {
        let client = Client::builder().endpoint(&cluster.endpoint);
        let client = client.without_thread().connect().await;
        let node = Node::builder().without_thread().in_process();
        (node, client.expect("connected"))
    });
    let locks = [standalone.rw_lock("x"), borrowed.rw_lock("x")];
    for lock in &locks {
        let holding = other.block_on(lock.write_owned().into_future());
        std::mem::forget(holding.expect("granted"));
    }
    drop(home);
    for lock in &locks {
        let asked = async { tokio::time::timeout(TIMEOUT, lock.write()).await };
        let ended = other.block_on(asked).expect("the request does not hang");
        assert_eq!(
            ended.expect_err("the runtime has shut down"),
            AcquireError::ShuttingDown
        );
    }
    drop(cluster);
}

#[tokio::test]
async fn endpoints_of_different_clusters_are_refused() {
    let mut servers = Vec::new();
    for name in ["prod-1", "prd-1"] {
        let dir = tempfile::tempdir().expect("a directory");
        let builder = Node::builder().name(name).listen("127.0.0.1:0");
        let server = builder.data_dir(dir.path()).start().await;
        servers.push((server.expect("started"), dir));
    }
    let endpoints = servers.iter().map(|(server, _)| server.local_addr());
    let endpoints: Vec<_> = endpoints
        .map(|it| it.expect("the server is listening").to_string())
        .collect();
    let both = endpoints
        .iter()
        .fold(Client::builder(), |builder, it| builder.endpoint(it));
    let error = both.connect().await.expect_err("two lock services");
    assert!(
        error.to_string().contains("are different clusters"),
        "{error}"
    );
    // The client cannot check which cluster an unreachable endpoint belongs to, so it accepts the
    // endpoint.
    let builder = Client::builder()
        .endpoint(&endpoints[0])
        .endpoint("127.0.0.1:1");
    assert!(builder.connect().await.is_ok());
}
