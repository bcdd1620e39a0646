//! Tests of clients behind a relay that cache more locks than the relay's quota allows.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rm_net::{Client, Node, NodeBuilder};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::timeout;

const CLIENTS: usize = 5;
const TIME_LIMIT: Duration = Duration::from_secs(300);

/// A server, a relay, and the relay's clients.
struct Host {
    clients: Vec<Client>,
    relay: Node,
    server: Node,
    _dir: TempDir,
}

impl Host {
    /// Starts the nodes. `change` adjusts the server's settings.
    async fn start(change: impl FnOnce(NodeBuilder) -> NodeBuilder) -> Self {
        let address = |node: &Node| node.local_addr().expect("listening").to_string();
        let builder = |name| Node::builder().name(name).listen("127.0.0.1:0");

        let dir = tempfile::tempdir().expect("a directory");
        let server = change(builder("server").data_dir(dir.path()));
        let server = server.start().await.expect("started");
        let relay = builder("relay").creditor(address(&server));
        let relay = relay.start().await.expect("started");

        let mut clients = Vec::new();
        for number in 0..CLIENTS {
            let client = Client::builder().name(format!("client-{number}"));
            let client = client.endpoint(address(&relay)).connect();
            clients.push(client.await.expect("connected"));
        }
        Self {
            clients,
            relay,
            server,
            _dir: dir,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_used_twice_are_never_refused() {
    const TASKS: usize = 32 * CLIENTS;
    const NAMES: usize = 8_000;
    let host = Host::start(|server| server.session_resources_max(4_096)).await;

    // This hold ends if a recall disturbs it.
    let held = host.clients[0].rw_lock("held");
    let request = held.write().yields_within(Duration::from_millis(1));
    let guard = request.await.expect("free");

    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let client = host.clients[task % CLIENTS].clone();
        tasks.spawn(async move {
            for number in (task..NAMES).step_by(TASKS) {
                let lock = client.rw_lock(format!("orders/{number}"));
                drop(lock.write().await.expect("not refused"));
                drop(lock.write().await.expect("not refused"));
            }
        });
    }
    timeout(TIME_LIMIT, tasks.join_all()).await.expect("done");

    let recalls = host.relay.totals().recalls_received;
    assert!(recalls > 0, "the quota was never near");
    assert!(guard.is_valid() && !guard.is_wanted());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_queue_of_a_semaphore_moves_while_idle_loans_are_recalled() {
    const PERMITS: u64 = 5;
    const WAITERS: usize = 300;
    let host = Host::start(|server| server.session_resources_max(64)).await;

    // One client waits at the server, so that the relay's loan is also recalled for real requests.
    let server = host.server.local_addr().expect("listening").to_string();
    let direct = Client::connect(&server).await.expect("connected");
    let clients = host.clients.iter().chain([&direct]).cycle();

    let holders = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for (waiter, client) in clients.take(WAITERS).enumerate() {
        let client = client.clone();
        let holders = Arc::clone(&holders);
        tasks.spawn(async move {
            let pool = client.semaphore("pool", PERMITS);
            for round in 0..3 {
                let _permit = pool.acquire(1).await.expect("granted");
                assert!(holders.fetch_add(1, Ordering::SeqCst) < PERMITS);

                // The quota applies to each type, so the new names are semaphores too.
                let other = client.semaphore(format!("other/{waiter}/{round}"), 1);
                drop(other.acquire(1).await.expect("not refused"));
                drop(other.acquire(1).await.expect("not refused"));
                holders.fetch_sub(1, Ordering::SeqCst);
            }
        });
    }
    timeout(TIME_LIMIT, tasks.join_all()).await.expect("done");

    let pool = direct.semaphore("pool", PERMITS);
    let all = pool.acquire(PERMITS).timeout(TIME_LIMIT).await;
    assert!(all.is_ok(), "a permit is missing");
}
