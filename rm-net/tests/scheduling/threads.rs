//! Tests of programs that block, leave or end their runtimes, or have none: sessions live on threads of the library's own.

use std::cell::RefCell;
use std::future::IntoFuture as _;
use std::sync::{LazyLock, OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use rm_core::runtime::block_on;
use rm_net::{Client, Node};
use rm_rwlock::{AcquireError, OwnedWriteGuard};
use rm_test_support::net::{Cluster, PATIENCE, connect};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

/// The shortest that a busy machine keeps.
const LEASE: Duration = Duration::from_secs(2);
/// A request gives up after so long.
const SHORT: Duration = Duration::from_millis(200);

fn one_thread() -> Runtime {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime")
}

#[tokio::test]
async fn work_that_blocks_the_programs_runtime_for_longer_than_the_lease_costs_no_lock() {
    let cluster = Cluster::new(LEASE).await;
    let client = cluster.client("a").await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    // The only thread of the runtime.
    thread::sleep(2 * LEASE);
    assert!(guard.is_valid());
    assert!(client.is_connected());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_that_block_all_threads_of_a_runtime_for_longer_than_the_lease_keep_their_locks() {
    let cluster = Cluster::new(LEASE).await;
    let client = cluster.client("a").await;
    let mut tasks = JoinSet::new();
    for name in ["x", "y"] {
        let lock = client.rw_lock(name);
        tasks.spawn(async move {
            let guard = lock.write().await.expect("free");
            thread::sleep(2 * LEASE);
            guard.is_valid()
        });
    }
    assert_eq!(tasks.join_all().await, [true, true]);
}

/// One client holds a lock that the other asks for, and blocks its thread meanwhile.
fn assert_that_a_blocked_thread_is_told_in_time(clients: &[Client; 2]) {
    let [held, wanted] = clients.each_ref().map(|client| client.rw_lock("x"));
    let held = held.write().blocking().expect("free");
    let began = Instant::now();
    let outcome = wanted.write().timeout(SHORT).blocking();
    assert!(matches!(outcome, Err(AcquireError::Timeout { .. })));
    assert!((SHORT..PATIENCE).contains(&began.elapsed()));
    drop(held);
    let later = wanted.write().timeout(PATIENCE).blocking();
    assert!(later.is_ok_and(|guard| guard.is_valid()));
}

#[test]
fn a_request_that_blocks_a_thread_ends_in_time_though_no_runtime_turns() {
    let runtime = one_thread();
    let cluster = runtime.block_on(Cluster::new(LEASE));
    let clients = ["a", "b"].map(|name| runtime.block_on(cluster.client(name)));
    assert_that_a_blocked_thread_is_told_in_time(&clients);
}

#[tokio::test]
async fn a_request_that_blocks_the_only_thread_of_its_runtime_ends_in_time() {
    let cluster = Cluster::new(LEASE).await;
    let clients = [cluster.client("a").await, cluster.client("b").await];
    assert_that_a_blocked_thread_is_told_in_time(&clients);
}

#[test]
fn a_client_in_a_static_outlives_the_runtime_in_which_it_was_made() {
    static CLIENT: OnceLock<Client> = OnceLock::new();
    let cluster = one_thread().block_on(async {
        let cluster = Cluster::new(LEASE).await;
        let client = cluster.client("a").await;
        drop(client.rw_lock("x").write().await.expect("free"));
        CLIENT.set(client).expect("the first");
        cluster
    });
    for name in ["x", "y"] {
        let lock = CLIENT.get().expect("made").rw_lock(name);
        let asked = async { tokio::time::timeout(PATIENCE, lock.write()).await };
        let outcome = one_thread().block_on(asked).expect("served");
        assert!(outcome.expect("free").is_valid());
    }
    drop(cluster);
}

#[test]
fn a_client_needs_no_runtime_at_all() {
    let cluster = one_thread().block_on(Cluster::new(LEASE));
    // Awaited by a thread that parks.
    let client = block_on(connect(&cluster.endpoint, "a"));
    let lock = client.rw_lock("x");
    assert!(block_on(lock.write().into_future()).is_ok());
    block_on(client.close());
    assert!(!client.is_connected());
    assert!(block_on(cluster.server.stop()).is_clean);
}

#[test]
fn a_node_in_a_static_ends_requests_in_time_in_any_runtime_and_in_none() {
    static NODE: LazyLock<Node> = LazyLock::new(Node::standalone);
    // Its runtime ends before it has run any task.
    one_thread().block_on(async { drop(NODE.rw_lock("x").write().await) });
    let lock = NODE.rw_lock("x");
    let _held = lock.write().blocking().expect("free");
    let asked = async { tokio::time::timeout(PATIENCE, lock.write().timeout(SHORT)).await };
    let outcomes = [
        one_thread().block_on(asked).expect("ended"),
        lock.write().timeout(SHORT).blocking(),
    ];
    for outcome in outcomes {
        assert!(matches!(outcome, Err(AcquireError::Timeout { .. })));
    }
}

#[test]
fn what_wants_no_thread_ends_with_its_runtime_even_if_that_never_ran_a_task() {
    let runtime = one_thread();
    let node = runtime.block_on(async { Node::builder().without_thread().standalone() });
    drop(runtime);
    let lock = node.rw_lock("x");
    let outcome = lock.write().blocking();
    assert!(matches!(outcome, Err(AcquireError::ShuttingDown)));
}

#[test]
fn where_there_is_no_runtime_whoever_wants_no_thread_is_told_so() {
    let client = Client::builder().without_thread().connect();
    let error = block_on(client).expect_err("there is nothing to live in");
    assert!(error.to_string().contains("without_thread"), "{error}");
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::builder().without_thread().data_dir(dir.path());
    let error = block_on(node.start()).expect_err("there is nothing to live in");
    assert!(error.to_string().contains("without_thread"), "{error}");
}

#[test]
fn a_guard_that_a_thread_keeps_for_itself_is_released_when_the_thread_ends() {
    thread_local! {
        static KEPT: RefCell<Option<(OwnedWriteGuard, Client)>> = const { RefCell::new(None) };
    }
    let cluster = one_thread().block_on(Cluster::new(PATIENCE));
    let other = block_on(connect(&cluster.endpoint, "other"));
    let lock = other.rw_lock("x");
    let endpoint = cluster.endpoint.clone();
    let (tell, told) = mpsc::channel();
    let holder = thread::spawn(move || {
        let client = block_on(connect(&endpoint, "holder"));
        let guard = client.rw_lock("x").write_owned().blocking().expect("free");
        tell.send(()).expect("somebody listens");
        // Once it is asked for, its end has something to say.
        while !guard.is_wanted() {
            thread::yield_now();
        }
        KEPT.set(Some((guard, client)));
    });
    told.recv().expect("it has it");
    let granted = lock.write().timeout(PATIENCE).blocking();
    assert!(granted.is_ok_and(|guard| guard.is_valid()));
    holder.join().expect("it ended in peace");
}
