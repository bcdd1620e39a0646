//! Tests of very many requests, locks and clients at once, over real sockets: none is lost, and bystanders notice nothing.
//!
//! `RM_LOCKS` says how many locks: with 300,000 the optimised build takes half a minute.

use std::time::{Duration, Instant};

use rm_net::{Client, Node};
use rm_rwlock::OwnedReadGuard;
use rm_test_support::net::process::MANY;
use rm_test_support::net::{Bystanders, Cluster, assert_no_panics, until, within};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

/// Each of these tests has the machine for itself.
static MACHINE: Mutex<()> = Mutex::const_new(());

/// Shorter than any of these tests takes, so that a renewal that waits behind other work loses a lock.
const LEASE: Duration = Duration::from_secs(4);

/// So many locks of one client.
fn locks() -> usize {
    let said = std::env::var("RM_LOCKS");
    said.map_or(100_000, |count| count.parse().expect("a number of locks"))
}

/// Reads so many locks at once, and returns the guards.
async fn read(client: &Client, count: usize) -> Vec<OwnedReadGuard> {
    let mut reads = JoinSet::new();
    for n in 0..count {
        let lock = client.rw_lock(format!("v/{n}"));
        reads.spawn(async move { lock.read_owned().await.expect("granted") });
    }
    let guards = tokio::time::timeout(MANY, reads.join_all()).await;
    guards.expect("all are read")
}

/// Restarts the server at the same address, with what it has on disk.
async fn restart(cluster: &mut Cluster) {
    cluster.server.stop().await;
    let builder = Node::builder()
        .name("server")
        .listen(&*cluster.endpoint)
        .data_dir(cluster.dir.path())
        .lease(LEASE);
    cluster.server = builder.start().await.expect("started again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_for_very_many_locks_at_once_are_served_and_cost_no_lease() {
    let _machine = MACHINE.lock().await;
    let cluster = Cluster::new(LEASE).await;
    let client = cluster.client("greedy").await;
    let held = client.rw_lock("held").write_owned().await.expect("free");
    let good = Bystanders::of(&cluster).await;
    let guards = read(&client, locks()).await;
    assert!(guards.iter().all(OwnedReadGuard::is_valid));
    assert!(held.is_valid());
    good.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn very_many_locks_let_go_at_once_keep_nobody_waiting() {
    let _machine = MACHINE.lock().await;
    let cluster = Cluster::new(LEASE).await;
    let client = cluster.client("greedy").await;
    let guards = read(&client, locks()).await;
    let good = Bystanders::of(&cluster).await;
    drop(guards);
    client.close().await;
    good.end().await;
    let is_empty = async {
        while cluster.server.totals().loans > 0 {
            tokio::time::sleep(rm_test_support::net::LOOK).await;
        }
    };
    let emptied = tokio::time::timeout(MANY, is_empty).await;
    emptied.expect("all loans are back");
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_very_many_cached_locks_keeps_those_in_use_when_its_server_restarts() {
    let _machine = MACHINE.lock().await;
    let mut cluster = Cluster::new(LEASE).await;
    let client = cluster.client("greedy").await;
    drop(read(&client, locks()).await);
    let held = client.rw_lock("held").write_owned().await.expect("free");
    restart(&mut cluster).await;
    until("it is connected", || client.is_connected()).await;
    // Granted only when the server has heard of all that is lent.
    let other = cluster.client("other").await;
    let lock = other.rw_lock("another");
    drop(within("the server lends", async { lock.write().await }).await);
    assert!(held.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_of_60_kb_go_to_a_reader_of_3_000_locks_at_once() {
    let _machine = MACHINE.lock().await;
    const BYTES: usize = 60 << 10;
    let cluster = Cluster::with(LEASE, |builder| builder.value_bytes_max(BYTES)).await;
    let writer = Client::builder().endpoint(&cluster.endpoint);
    let writer = writer.value_bytes_max(BYTES).connect().await;
    let writer = writer.expect("connected");
    let mut writes = JoinSet::new();
    for n in 0..3_000 {
        let lock = writer.rw_lock(format!("v/{n}"));
        writes.spawn(async move {
            let guard = lock.write().await.expect("granted");
            guard.set_value(vec![b'v'; BYTES]).expect("it is held");
        });
    }
    writes.join_all().await;
    let reader = cluster.client("reader").await;
    let held = reader.rw_lock("held").write_owned().await.expect("free");
    let guards = read(&reader, 3_000).await;
    for guard in guards {
        let value = guard.value().expect("it is held").expect("written");
        assert!(value.bytes.len() == BYTES && !value.is_doubtful());
    }
    assert!(held.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_clients_of_one_lock_have_their_turn_without_a_pause() {
    let _machine = MACHINE.lock().await;
    // Two for each connection, and some.
    let most = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: most.maximum,
        maximum: most.maximum,
    };
    setrlimit(Resource::Nofile, raised).expect("up to the maximum");

    let cluster = Cluster::new(LEASE).await;
    let mut clients = Vec::new();
    for n in 0..1_000 {
        clients.push(cluster.client(&format!("client-{n}")).await);
    }
    let mut turns = JoinSet::new();
    for client in &clients {
        let lock = client.rw_lock("counter");
        turns.spawn(async move {
            let guard = lock.write().await.expect("granted");
            let granted = Instant::now();
            let count = guard.value().expect("it is held");
            let count = count.map_or(0, |value| {
                assert!(!value.is_doubtful());
                String::from_utf8_lossy(&value.bytes)
                    .parse::<u32>()
                    .expect("a number")
            });
            guard
                .set_value((count + 1).to_string())
                .expect("it is held");
            granted
        });
    }
    let mut granted = tokio::time::timeout(MANY, turns.join_all())
        .await
        .expect("all had it");
    granted.sort_unstable();
    let pause = granted.windows(2).map(|pair| pair[1] - pair[0]).max();
    assert!(
        pause < Some(Duration::from_secs(1)),
        "nobody had it for {pause:?}"
    );
    let last = cluster
        .server
        .rw_lock("counter")
        .read_owned()
        .await
        .expect("granted");
    let value = last.value().expect("it is held").expect("written");
    assert_eq!(*value.bytes, *b"1000");
}
