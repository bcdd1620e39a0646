//! Well-behaved clients that must not be affected by a misbehaving peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rm_core::runtime::Domain;
use rm_net::{Client, Node};
use rm_rwlock::RwLock;
use tokio::task::JoinHandle;

use super::{Cluster, POLL_INTERVAL, TIMEOUT, background_reads, defaults};

/// The lease of the server in [`undisturbed`].
pub const LEASE: Duration = Duration::from_secs(2);
/// The handshake timeout of the server in [`undisturbed`].
pub const HELLO_TIMEOUT: Duration = Duration::from_millis(500);
/// The resource limit of the server in [`undisturbed`].
pub const RESOURCES_MAX: usize = 100;
/// The maximum number of unacknowledged messages that the server in [`undisturbed`] allows per
/// peer.
pub const WINDOW_ITEMS: usize = 8_192;

/// Runs `f` against a server, and asserts that [`Bystanders`] keep making progress and that the
/// server retains no state afterward. The server has the short [`LEASE`].
pub async fn undisturbed(f: impl AsyncFnOnce(&Cluster)) {
    let cluster = Cluster::with(|builder| {
        builder
            .lease(LEASE)
            .hello_timeout(HELLO_TIMEOUT)
            .resources_max(RESOURCES_MAX)
            .window_items(WINDOW_ITEMS)
    })
    .await;
    let good = Bystanders::of(&cluster).await;
    f(&cluster).await;
    good.end().await;
    cluster.assert_nothing_is_left().await;
}

/// Two well-behaved clients that contend for one lock, so that each handover needs the server.
#[derive(Debug)]
pub struct Bystanders {
    turns: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
    clients: Vec<Client>,
    server: Node,
}

impl Bystanders {
    /// Starts both clients, and waits until they make progress.
    pub async fn of(cluster: &Cluster) -> Self {
        let (turns, is_over) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (mut tasks, mut clients) = (Vec::new(), Vec::new());
        for (name, read_path) in ["good-1", "good-2"]
            .into_iter()
            .zip([defaults, background_reads])
        {
            let client = cluster.client_with(name, read_path).await;
            clients.push(client.clone());
            let (turns, is_over) = (Arc::clone(&turns), Arc::clone(&is_over));
            tasks.push(tokio::spawn(async move {
                let lock = client.rw_lock("undisturbed");
                while !is_over.load(Ordering::SeqCst) {
                    let guard = lock.write().await.expect("granted");
                    assert!(guard.is_valid(), "a well-behaved client lost its lock");
                    turns.fetch_add(1, Ordering::SeqCst);
                    drop(guard);
                    tokio::task::yield_now().await;
                }
                client.close().await;
            }));
        }
        let bystanders = Self {
            turns,
            is_over,
            tasks,
            clients,
            server: cluster.server.clone(),
        };
        bystanders.assert_progress().await;
        bystanders
    }

    /// Asserts that the clients still make progress.
    pub async fn assert_progress(&self) {
        let before = self.turns.load(Ordering::SeqCst);
        let enough = async {
            while self.turns.load(Ordering::SeqCst) < before + 20 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(TIMEOUT, enough).await.is_err() {
            let turns = self.turns.load(Ordering::SeqCst);
            panic!(
                "timed out waiting for the well-behaved clients to make progress ({turns} \
                 acquires in total, {before} before the wait)\n{}",
                self.state()
            );
        }
    }

    /// Describes the connections and the ledgers of all nodes, to help diagnose a stall.
    fn state(&self) -> String {
        let ledger = |domain: &Domain| {
            let lock = RwLock::new(domain, "undisturbed");
            let resource = lock.resource().expect("a name");
            resource.with_owner(|owner| format!("{owner:#?}"))
        };
        let mut state = format!("server: {:#?}\n", self.server.status());
        state += &ledger(self.server.domain());
        for client in &self.clients {
            let (name, is_connected) = (client.name(), client.is_connected());
            state += &format!("\n{name}, connected: {is_connected}\n");
            state += &ledger(client.domain());
        }
        state
    }

    /// Asserts that the clients still make progress, and disconnects them.
    pub async fn end(mut self) {
        self.assert_progress().await;
        self.is_over.store(true, Ordering::SeqCst);
        for task in &mut self.tasks {
            match tokio::time::timeout(TIMEOUT, task).await {
                Ok(ended) => ended.expect("no panic"),
                Err(_) => panic!(
                    "timed out waiting for a well-behaved client to stop\n{}",
                    self.state()
                ),
            }
        }
    }
}
