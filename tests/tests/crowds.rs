//! Load tests with very many concurrent requests, locks and clients over real sockets. No request
//! may be lost, and other clients must be unaffected.
//!
//! These tests need an optimized build. `RM_LOCKS` sets the number of locks.

use std::time::{Duration, Instant};

use rm_net::{Client, Node};
use rm_rwlock::OwnedReadGuard;
use rm_test_support::net::process::MANY;
use rm_test_support::net::{Bystanders, Cluster, assert_no_panics, long_cache, until, within};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

/// Serializes these tests, so that each has the whole machine.
static MACHINE: Mutex<()> = Mutex::const_new(());

/// A lease that is shorter than the run time of the tests with many locks. If other work delays a
/// renewal, a lock is lost and the test fails.
const LEASE: Duration = Duration::from_secs(4);

/// Returns the number of locks per client.
fn locks() -> usize {
    let said = std::env::var("RM_LOCKS");
    said.map_or(250_000, |count| count.parse().expect("a number of locks"))
}

/// Acquires `count` read locks concurrently and returns the guards.
async fn read(client: &Client, count: usize) -> Vec<OwnedReadGuard> {
    let mut reads = JoinSet::new();
    for n in 0..count {
        let lock = client.rw_lock(format!("v/{n}"));
        reads.spawn(async move { lock.read_owned().await.expect("granted") });
    }
    let guards = tokio::time::timeout(MANY, reads.join_all()).await;
    guards.expect("all read locks are granted")
}

/// Restarts the server with the same address and data directory.
async fn restart(cluster: &mut Cluster) {
    cluster.server.stop().await;
    let builder = Node::builder()
        .name("server")
        .listen(&*cluster.endpoint)
        .wait_if_empty(false)
        .data_dir(cluster.dir.path())
        .lease(LEASE);
    cluster.server = builder.start().await.expect("the server restarts");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_concurrent_requests_are_served_without_losing_a_lease() {
    let _machine = MACHINE.lock().await;
    let cluster = Cluster::with_lease(LEASE).await;
    let client = cluster.client("greedy").await;
    let held = client.rw_lock("held").write_owned().await.expect("free");
    let good = Bystanders::of(&cluster).await;
    let guards = read(&client, locks()).await;
    assert!(guards.iter().all(OwnedReadGuard::is_valid));
    assert!(held.is_valid());
    good.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn releasing_many_locks_together_does_not_delay_other_clients() {
    let _machine = MACHINE.lock().await;
    let cluster = Cluster::with_lease(LEASE).await;
    let client = cluster.client("greedy").await;
    let guards = read(&client, locks()).await;
    let good = Bystanders::of(&cluster).await;
    drop(guards);
    client.close().await;
    good.end().await;
    let is_empty = async {
        while cluster.server.totals().loans > 0 {
            tokio::time::sleep(rm_test_support::net::POLL_INTERVAL).await;
        }
    };
    let emptied = tokio::time::timeout(MANY, is_empty).await;
    emptied.expect("all loans are returned");
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_with_many_cached_locks_keeps_held_ones_across_server_restart() {
    let _machine = MACHINE.lock().await;
    let mut cluster = Cluster::with_lease(LEASE).await;
    let client = cluster.client_with("greedy", long_cache).await;
    drop(read(&client, locks()).await);
    let held = client.rw_lock("held").write_owned().await.expect("free");
    restart(&mut cluster).await;
    until("the client is connected", || client.is_connected()).await;
    // The restarted server grants a new lock only after it has recovered all outstanding loans.
    let other = cluster.client("other").await;
    let lock = other.rw_lock("another");
    drop(within("the server grants the lock", async { lock.write().await }).await);
    assert!(held.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_of_3_000_locks_receives_60_kb_values_concurrently() {
    let _machine = MACHINE.lock().await;
    const BYTES: usize = 60 << 10;
    let cluster = Cluster::with(|builder| builder.lease(LEASE).value_bytes_max(BYTES)).await;
    let writer = Client::builder().endpoint(&cluster.endpoint);
    let writer = writer.value_bytes_max(BYTES).connect().await;
    let writer = writer.expect("connected");
    let mut writes = JoinSet::new();
    for n in 0..3_000 {
        let lock = writer.rw_lock(format!("v/{n}"));
        writes.spawn(async move {
            let guard = lock.write().await.expect("granted");
            guard
                .set_value(vec![b'v'; BYTES])
                .expect("the lock is held");
        });
    }
    writes.join_all().await;
    let reader = cluster.client("reader").await;
    let held = reader.rw_lock("held").write_owned().await.expect("free");
    let guards = read(&reader, 3_000).await;
    for guard in guards {
        let value = guard.value().expect("the lock is held").expect("written");
        assert!(value.bytes.len() == BYTES && !value.may_be_stale());
    }
    assert!(held.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousand_clients_acquire_one_lock_in_turn_without_stalls() {
    let _machine = MACHINE.lock().await;
    // Each connection needs two file descriptors, plus some overhead.
    let most = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: most.maximum,
        maximum: most.maximum,
    };
    setrlimit(Resource::Nofile, raised).expect("the soft limit can be raised to the hard limit");

    let cluster = Cluster::with_lease(LEASE).await;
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
            let count = guard.value().expect("the lock is held");
            let count = count.map_or(0, |value| {
                assert!(!value.may_be_stale());
                String::from_utf8_lossy(&value.bytes)
                    .parse::<u32>()
                    .expect("a number")
            });
            guard
                .set_value((count + 1).to_string())
                .expect("the lock is held");
            granted
        });
    }
    let mut granted = tokio::time::timeout(MANY, turns.join_all())
        .await
        .expect("every client gets the lock");
    granted.sort_unstable();
    let pause = granted.windows(2).map(|pair| pair[1] - pair[0]).max();
    assert!(
        pause < Some(Duration::from_secs(1)),
        "no grant for {pause:?}"
    );
    let last = cluster
        .server
        .rw_lock("counter")
        .read_owned()
        .await
        .expect("granted");
    let value = last.value().expect("the lock is held").expect("written");
    assert_eq!(*value.bytes, *b"1000");
}
