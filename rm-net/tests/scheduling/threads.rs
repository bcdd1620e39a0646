//! Tests of programs that block their runtime, leave it, shut it down, or have none. Sessions run
//! on the library's own threads.

use std::cell::RefCell;
use std::future::IntoFuture as _;
use std::sync::{LazyLock, OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use rm_core::runtime::block_on;
use rm_net::{Client, Node};
use rm_rwlock::{AcquireError, OwnedWriteGuard};
use rm_test_support::net::{Cluster, TIMEOUT, connect};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

/// The shortest lease that a busy machine can renew reliably.
const LEASE: Duration = Duration::from_secs(2);
/// The request timeout.
const SHORT: Duration = Duration::from_millis(200);

fn one_thread() -> Runtime {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime")
}

/// Asserts that a blocking request of one client times out while the other client holds the lock,
/// and succeeds after the release.
fn assert_blocking_request_times_out(clients: &[Client; 2]) {
    let [held, wanted] = clients.each_ref().map(|client| client.rw_lock("x"));
    let held = held.write().blocking().expect("free");
    let began = Instant::now();
    let outcome = wanted.write().timeout(SHORT).blocking();
    assert!(matches!(outcome, Err(AcquireError::Timeout { .. })));
    assert!((SHORT..TIMEOUT).contains(&began.elapsed()));
    drop(held);
    let later = wanted.write().timeout(TIMEOUT).blocking();
    assert!(later.is_ok_and(|guard| guard.is_valid()));
}

#[test]
fn blocking_request_times_out_without_a_running_runtime() {
    let runtime = one_thread();
    let cluster = runtime.block_on(Cluster::start());
    let clients = ["a", "b"].map(|name| runtime.block_on(cluster.client(name)));
    assert_blocking_request_times_out(&clients);
}

#[tokio::test]
async fn blocking_request_times_out_while_a_single_threaded_runtime_is_blocked() {
    let cluster = Cluster::start().await;
    let clients = [cluster.client("a").await, cluster.client("b").await];
    thread::scope(|scope| {
        scope.spawn(|| assert_blocking_request_times_out(&clients));
    });
}

#[test]
fn static_client_outlives_the_runtime_that_created_it() {
    static CLIENT: OnceLock<Client> = OnceLock::new();
    let cluster = one_thread().block_on(async {
        let cluster = Cluster::start().await;
        let client = cluster.client("a").await;
        drop(client.rw_lock("x").write().await.expect("free"));
        CLIENT.set(client).expect("the static is set only once");
        cluster
    });
    for name in ["x", "y"] {
        let lock = CLIENT.get().expect("made").rw_lock(name);
        let asked = async { tokio::time::timeout(TIMEOUT, lock.write()).await };
        let outcome = one_thread().block_on(asked).expect("served");
        assert!(outcome.expect("free").is_valid());
    }
    drop(cluster);
}

#[test]
fn a_client_needs_no_runtime_at_all() {
    let cluster = one_thread().block_on(Cluster::start());
    // This executor only parks the thread; there is no runtime.
    let client = block_on(connect(&cluster.endpoint, "a"));
    let lock = client.rw_lock("x");
    assert!(block_on(lock.write().into_future()).is_ok());
    block_on(client.close());
    assert!(!client.is_connected());
    assert!(block_on(cluster.server.stop()).is_clean);
}

#[test]
fn static_node_times_out_requests_with_or_without_a_runtime() {
    static NODE: LazyLock<Node> = LazyLock::new(Node::in_process);
    // This runtime shuts down before it has run any spawned task.
    one_thread().block_on(async { drop(NODE.rw_lock("x").write().await) });
    let lock = NODE.rw_lock("x");
    let _held = lock.write().blocking().expect("free");
    let asked = async { tokio::time::timeout(TIMEOUT, lock.write().timeout(SHORT)).await };
    let outcomes = [
        one_thread().block_on(asked).expect("ended"),
        lock.write().timeout(SHORT).blocking(),
    ];
    for outcome in outcomes {
        assert!(matches!(outcome, Err(AcquireError::Timeout { .. })));
    }
}

#[test]
fn threadless_node_stops_with_its_runtime_even_if_no_task_ran() {
    let runtime = one_thread();
    let node = runtime.block_on(async { Node::builder().without_thread().in_process() });
    drop(runtime);
    let lock = node.rw_lock("x");
    let outcome = lock.write().blocking();
    assert!(matches!(outcome, Err(AcquireError::ShuttingDown)));
}

#[test]
fn without_thread_fails_outside_a_runtime() {
    let client = Client::builder().without_thread().connect();
    let error = block_on(client).expect_err("there is no runtime");
    assert!(error.to_string().contains("without_thread"), "{error}");
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::builder().without_thread().data_dir(dir.path());
    let error = block_on(node.start()).expect_err("there is no runtime");
    assert!(error.to_string().contains("without_thread"), "{error}");
}

#[test]
fn thread_local_guard_is_released_when_the_thread_exits() {
    thread_local! {
        static KEPT: RefCell<Option<(OwnedWriteGuard, Client)>> = const { RefCell::new(None) };
    }
    let cluster = one_thread().block_on(Cluster::start());
    let other = block_on(connect(&cluster.endpoint, "other"));
    let lock = other.rw_lock("x");
    let endpoint = cluster.endpoint.clone();
    let (tell, told) = mpsc::channel();
    let holder = thread::spawn(move || {
        let client = block_on(connect(&endpoint, "holder"));
        let guard = client.rw_lock("x").write_owned().blocking().expect("free");
        tell.send(()).expect("the receiver is alive");
        // Wait for the recall, so that dropping the guard has to send a message.
        while !guard.is_wanted() {
            thread::yield_now();
        }
        KEPT.set(Some((guard, client)));
    });
    told.recv().expect("the holder has the lock");
    let granted = lock.write().timeout(TIMEOUT).blocking();
    assert!(granted.is_ok_and(|guard| guard.is_valid()));
    holder.join().expect("the thread does not panic");
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn blocking_the_runtime_beyond_the_lease_loses_no_lock() {
        let cluster = Cluster::with_lease(LEASE).await;
        let client = cluster.client("a").await;
        let guard = client.rw_lock("x").write_owned().await.expect("free");
        // This blocks the runtime's only thread.
        thread::sleep(2 * LEASE);
        assert!(guard.is_valid());
        assert!(client.is_connected());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn tasks_that_block_all_threads_of_a_runtime_for_longer_than_the_lease_keep_their_locks()
    {
        let cluster = Cluster::with_lease(LEASE).await;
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
}
