//! Tests of lock values over real sockets. One client writes a value and another reads it. The
//! value is possibly stale if a writer was lost.

mod counters;

use std::future::IntoFuture as _;
use std::time::Duration;

use rm_net::{Client, Node};
use rm_rwlock::{LostReason, WriteError};
use rm_test_support::net::process::Process;
use rm_test_support::net::{
    Cluster, assert_no_panics, connect, connect_with, long_cache, short_lease, until, within,
};
use rm_test_support::proxy::{Cable, Proxy};

/// A duration that outlasts every test. No test may depend on its expiry.
const LONG: Duration = Duration::from_secs(600);

async fn write(client: &Client, bytes: &[u8]) {
    let lock = client.rw_lock("x");
    let guard = within("the writer gets the lock", lock.write().into_future()).await;
    let written = guard.expect("granted").set_value(bytes);
    written.expect("the lock is held");
}

/// Reads the value under a read lock. Returns its bytes and whether it is possibly stale.
async fn read(client: &Client) -> Option<(Vec<u8>, bool)> {
    let lock = client.rw_lock("x");
    let guard = within("the reader gets the lock", lock.read().into_future()).await;
    let value = guard.expect("granted").value().expect("the lock is held");
    value.map(|value| (value.bytes.to_vec(), value.may_be_stale()))
}

fn sure(bytes: &[u8]) -> Option<(Vec<u8>, bool)> {
    Some((bytes.to_vec(), false))
}

fn doubtful(bytes: &[u8]) -> Option<(Vec<u8>, bool)> {
    Some((bytes.to_vec(), true))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_written_by_one_client_is_read_by_others_and_the_server() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    assert_eq!(read(&b).await, None);
    for turn in 0..10_u8 {
        let (writer, reader) = if turn % 2 == 0 { (&a, &b) } else { (&b, &a) };
        write(writer, &[turn]).await;
        assert_eq!(read(reader).await, sure(&[turn]));
    }
    let lock = cluster.server.rw_lock("x");
    let guard = lock.read().await.expect("granted");
    let value = guard.value().expect("held").expect("written");
    assert_eq!(*value.bytes, [9]);
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_reads_are_served_from_the_cache() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    write(&a, b"v").await;
    assert_eq!(read(&b).await, sure(b"v"));
    let asked = b.totals().asked_acquires;
    for _ in 0..100 {
        assert_eq!(read(&b).await, sure(b"v"));
    }
    assert_eq!(b.totals().asked_acquires, asked);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_outlives_a_closed_writer() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    write(&a, b"v").await;
    a.close().await;
    assert_eq!(read(&b).await, sure(b"v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_outlives_a_dropped_writer() {
    let cluster = Cluster::start().await;
    let a = cluster.client_with("a", long_cache).await;
    let b = cluster.client("b").await;
    write(&a, b"v").await;
    drop(a);
    cluster
        .until("a's session ends", |server| server.status().sessions == 1)
        .await;
    assert_eq!(read(&b).await, sure(b"v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_survives_a_brief_disconnect_before_it_is_returned() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let a = connect_with(&proxy.endpoint, "a", long_cache).await;
    let b = cluster.client("b").await;
    write(&a, b"v").await;
    proxy.set(Cable::Cut);
    until("the client detects the disconnect", || !a.is_connected()).await;
    proxy.set(Cable::Good);
    assert_eq!(read(&b).await, sure(b"v"));
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_expiry_makes_value_stale_only_if_it_was_not_returned() {
    for (is_returned, expected) in [(false, doubtful(b"")), (true, sure(b"v"))] {
        let cluster = Cluster::start().await;
        let proxy = Proxy::to(&cluster.endpoint).await;
        let b = cluster.client("b").await;
        let a = connect_with(&proxy.endpoint, "a", |builder| {
            short_lease(long_cache(builder))
        })
        .await;
        write(&a, b"v").await;
        if is_returned {
            let lock = a.rw_lock("x");
            lock.resource().expect("a valid name").return_spare();
            cluster
                .until("the credit is returned", |server| {
                    server.totals().loans == 0
                })
                .await;
        }
        proxy.set(Cable::Cut);
        assert_eq!(read(&b).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_a_writer_that_holds_the_lock_makes_value_possibly_stale() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.client("a").await, cluster.client("b").await);
    write(&b, b"v").await;
    let guard = a.rw_lock("x").write_owned().await.expect("granted");
    guard.set_value(b"half").expect("held");
    a.close().await;
    assert_eq!(guard.value(), Err(LostReason::SessionEnded));
    assert_eq!(
        guard.set_value(b"late"),
        Err(WriteError::Lost(LostReason::SessionEnded))
    );
    assert_eq!(read(&b).await, doubtful(b"v"));
    write(&b, b"w").await;
    assert_eq!(read(&b).await, sure(b"w"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_writer_makes_value_possibly_stale() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let b = cluster.client("b").await;
    let a = connect_with(&proxy.endpoint, "a", short_lease).await;
    write(&b, b"v").await;
    let guard = a.rw_lock("x").write_owned().await.expect("granted");
    proxy.set(Cable::Held);
    assert_eq!(read(&b).await, doubtful(b"v"));
    assert!(guard.value().is_err());
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_writer_makes_value_possibly_stale() {
    let cluster = Cluster::start().await;
    let b = cluster.client("b").await;
    write(&b, b"v").await;
    let mut holder = Process::holder(&cluster.endpoint);
    // The holder process writes a new value, which is lost when the process is killed.
    let _: u64 = holder.heard("held").await;
    holder.signal(rustix::process::Signal::KILL);
    assert_eq!(read(&b).await, doubtful(b"v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_passes_through_a_server_in_another_process() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = Process::server(dir.path(), LONG);
    let endpoint: String = server.heard("listens").await;
    let (a, b) = (connect(&endpoint, "a").await, connect(&endpoint, "b").await);
    write(&a, b"v").await;
    assert_eq!(read(&b).await, sure(b"v"));
    assert_eq!(read(&a).await, sure(b"v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_keeps_saved_value_and_otherwise_marks_it_possibly_stale() {
    let dir = tempfile::tempdir().expect("a directory");
    for (life, expected) in [(1, None), (2, sure(b"v")), (3, doubtful(b""))] {
        if life == 3 {
            std::fs::remove_file(dir.path().join("ledgers")).expect("the ledgers were saved");
        }
        let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
        let server = server.start().await.expect("started");
        let endpoint = server
            .local_addr()
            .expect("the server is listening")
            .to_string();
        let client = connect(&endpoint, "a").await;
        assert_eq!(read(&client).await, expected, "life {life}");
        write(&client, b"v").await;
        assert_eq!(read(&client).await, sure(b"v"));
        client.close().await;
        assert!(server.stop().await.is_clean);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_of_maximum_size_is_transferred() {
    let most = rm_core::value::VALUE_BYTES_MAX;
    let cluster = Cluster::with(|builder| builder.value_bytes_max(most)).await;
    let a = Client::builder()
        .endpoint(&cluster.endpoint)
        .value_bytes_max(most);
    let (a, b) = (
        a.connect().await.expect("connected"),
        cluster.client("b").await,
    );
    let bytes = vec![7; most];
    write(&a, &bytes).await;
    assert_eq!(read(&b).await, sure(&bytes));
    let guard = b.rw_lock("x").write_owned().await.expect("granted");
    let (bytes, max) = (1_025, 1_024);
    assert_eq!(
        guard.set_value(vec![0; bytes]),
        Err(WriteError::TooLarge { bytes, max })
    );
}
