//! Tests for services that are ported from `tokio::sync`. Patterns that work with tokio's locks
//! must work with ours, on any kind of runtime.

use std::collections::HashMap;
use std::future::{Future, IntoFuture as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use rm_file::FileLock;
use rm_net::objects::Object;
use rm_net::{Client, Node};
use rm_rwlock::guarded::{DataGuard, DataReadGuard, Guarded};
use rm_rwlock::{AcquireError, RwLock};
use rm_test_support::net::{Cluster, TIMEOUT};
use tokio::time::timeout;

/// A duration that is long enough for a few thousand requests.
const SHORT: Duration = Duration::from_millis(5);

/// Polls a future once. The poll counts against the current task's tokio scheduling budget.
fn inspect<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

#[derive(Clone)]
struct Accounts(Guarded<HashMap<u64, i64>>);

impl Accounts {
    async fn pay(&self, id: u64, sum: i64) -> Result<i64, AcquireError> {
        let mut all = self.0.write().await?;
        *all.entry(id).or_default() += sum;
        Ok(DataGuard::downgrade(all)[&id])
    }

    async fn all(&self) -> Result<DataReadGuard<'_, HashMap<u64, i64>>, AcquireError> {
        self.0.read().await
    }

    async fn in_background(&self) -> Result<tokio::task::JoinHandle<()>, AcquireError> {
        let mut all = self.0.write_owned().await?;
        Ok(tokio::spawn(async move { all.clear() }))
    }
}

#[tokio::test]
async fn service_is_ported_by_renaming_types() -> Result<(), AcquireError> {
    let lock = Node::in_process().rw_lock("accounts");
    let accounts = Accounts(Guarded::new(lock, HashMap::new()));
    assert_eq!(accounts.pay(7, 5).await?, 5);
    assert_eq!(accounts.all().await?.len(), 1);
    accounts.in_background().await?.await.expect("no panic");
    assert!(accounts.all().await?.is_empty());
    Ok(())
}

/// Returns `true` if a timeout can interrupt `task`, even though the task never waits.
async fn ends(task: impl Future<Output = ()>) -> bool {
    timeout(SHORT, task).await.is_err()
}

#[tokio::test]
async fn timeout_interrupts_a_loop_of_uncontended_locks() {
    let lock = Node::in_process().rw_lock("x");
    let endless = async {
        loop {
            drop(lock.read().await.expect("free"));
        }
    };
    assert!(ends(endless).await);
}

#[tokio::test]
async fn timeout_interrupts_a_loop_of_uncontended_permits() {
    let slots = Node::in_process().semaphore("x", 2);
    let endless = async {
        loop {
            drop(slots.acquire(1).await.expect("free"));
        }
    };
    assert!(ends(endless).await);
}

#[tokio::test]
async fn timeout_interrupts_a_loop_on_a_local_lock() {
    let lock = RwLock::default();
    let endless = async {
        loop {
            drop(lock.write().await.expect("free"));
        }
    };
    assert!(ends(endless).await);
}

#[tokio::test]
async fn requests_work_with_future_combinators() {
    let node = Node::in_process();
    let locks = ["a", "b"].map(|name| node.rw_lock(name));
    let guards = join_all(locks.iter().map(RwLock::read)).await;
    assert!(guards.iter().all(Result::is_ok));
    drop(guards);
    let fence = locks[0]
        .write()
        .map(|guard| guard.map(|guard| guard.fence()));
    assert!(fence.await.is_ok());
    let polled = pin!(locks[1].read());
    assert!(matches!(inspect(polled), Poll::Ready(Ok(_))));
}

#[tokio::test]
async fn blocking_on_the_nodes_own_runtime_panics_with_advice() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::builder().data_dir(dir.path()).without_thread();
    let node = node.listen("127.0.0.1:0").start().await.expect("started");
    let (lock, slots) = (node.rw_lock("x"), node.semaphore("x", 1));
    let told = |block: &dyn Fn()| {
        let panic = catch_unwind(AssertUnwindSafe(block)).expect_err("blocking should panic");
        let text = panic.downcast_ref::<&str>().expect("a string");
        assert!(text.contains("await the request"), "{text}");
    };
    told(&|| drop(lock.read().blocking()));
    told(&|| drop(slots.acquire(1).blocking()));
    told(&|| drop(RwLock::default().read().blocking()));
    told(&|| {
        drop(
            node.lock_all([rm_rwlock::all::LockSpec::read("x")])
                .blocking(),
        )
    });
}

#[tokio::test]
async fn blocking_in_a_task_panics_with_advice_if_the_client_has_its_own_thread() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let object = Object::new("n1", b"x").expect("a name");
    let file = FileLock::new(cluster.dir.path().join("lock"));
    let calls: [&dyn Fn(); 6] = [
        &|| drop(client.rw_lock("x").write().blocking()),
        &|| drop(client.path_lock("x").write().blocking()),
        &|| drop(client.snapshot([&object]).blocking()),
        &|| drop(client.transaction().put(&object, b"1").blocking()),
        &|| drop(Client::connect(&cluster.endpoint).blocking()),
        &|| drop(file.write().blocking()),
    ];

    for call in calls {
        let panic = catch_unwind(AssertUnwindSafe(call)).expect_err("blocking should panic");
        let text = panic.downcast_ref::<&str>().expect("a string");
        assert!(text.contains("spawn_blocking"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn blocking_is_allowed_in_block_in_place() {
    let lock = Node::in_process().rw_lock("x");
    assert!(tokio::task::block_in_place(|| lock.write().blocking()).is_ok());
}

#[tokio::test]
async fn other_executor_in_a_task_outlasts_the_scheduling_budget() {
    let lock = Node::in_process().rw_lock("x");
    let write = || rm_core::runtime::block_on(lock.write().into_future());
    assert!((0..10_000).all(|_| write().is_ok()));
}

#[tokio::test]
async fn blocking_is_allowed_in_spawn_blocking() {
    let lock = Node::in_process().rw_lock("x");
    let blocking = tokio::task::spawn_blocking(move || lock.write().blocking().map(drop));
    assert_eq!(blocking.await.expect("no panic"), Ok(()));
}

#[tokio::test]
async fn loop_of_uncontended_locks_lets_other_tasks_run() {
    let lock = Node::in_process().rw_lock("x");
    let other = tokio::spawn(async {});
    // Tokio makes a task yield once it has used its budget of 128 units, and at least one lock
    // request in sixteen uses a unit.
    for _ in 0..10_000 {
        drop(lock.read().await.expect("free"));
    }
    assert!(other.is_finished());
}

#[tokio::test]
async fn request_keeps_its_place_when_the_task_budget_is_exhausted() {
    let lock = Node::in_process().rw_lock("x");
    let held = lock.write().await.expect("free");
    while tokio::task::coop::consume_budget().now_or_never().is_some() {}
    let mut first = pin!(lock.write().into_future());
    assert!(inspect(first.as_mut()).is_pending());
    let mut second = pin!(lock.write().into_future());
    assert!(inspect(second.as_mut()).is_pending());
    drop(held);
    assert!(
        timeout(TIMEOUT, first)
            .await
            .expect("the first request is granted next")
            .is_ok()
    );
    assert!(second.await.is_ok());
}

#[tokio::test]
async fn dropping_a_request_that_yielded_for_budget_frees_the_lock() {
    let lock = Node::in_process().rw_lock("x");
    drop(lock.write().await.expect("free"));
    while tokio::task::coop::consume_budget().now_or_never().is_some() {}
    let mut request = Box::pin(lock.write().into_future());
    while inspect(request.as_mut()).is_ready() {
        request = Box::pin(lock.write().into_future());
    }
    drop(request);
    assert!(lock.try_write().await.is_ok());
}
