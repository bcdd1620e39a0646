//! Tests of services that come from `tokio::sync`: what worked with its locks works with ours, in any kind of runtime.

use std::collections::HashMap;
use std::future::{Future, IntoFuture as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use rm_net::Node;
use rm_rwlock::guarded::{Guarded, OpenRead, Opened};
use rm_rwlock::{AcquireError, RwLock};
use tokio::time::timeout;

/// Long enough for a few thousand requests.
const SHORT: Duration = Duration::from_millis(5);

/// Longer than anything takes that does not hang.
const PATIENCE: Duration = Duration::from_secs(10);

/// Polls a future once, in the turn of this task.
fn look<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

#[derive(Clone)]
struct Accounts(Guarded<HashMap<u64, i64>>);

impl Accounts {
    async fn pay(&self, id: u64, sum: i64) -> Result<i64, AcquireError> {
        let mut all = self.0.write().await?;
        *all.entry(id).or_default() += sum;
        Ok(Opened::downgrade(all)[&id])
    }

    async fn all(&self) -> Result<OpenRead<'_, HashMap<u64, i64>>, AcquireError> {
        self.0.read().await
    }

    async fn in_background(&self) -> Result<tokio::task::JoinHandle<()>, AcquireError> {
        let mut all = self.0.write_owned().await?;
        Ok(tokio::spawn(async move { all.clear() }))
    }
}

#[tokio::test]
async fn a_service_is_ported_by_other_names() -> Result<(), AcquireError> {
    let lock = Node::standalone().rw_lock("accounts");
    let accounts = Accounts(Guarded::new(lock, HashMap::new()));
    assert_eq!(accounts.pay(7, 5).await?, 5);
    assert_eq!(accounts.all().await?.len(), 1);
    accounts.in_background().await?.await.expect("no panic");
    assert!(accounts.all().await?.is_empty());
    Ok(())
}

/// Returns whether a time-out around a task ends it, though it never waits.
async fn ends(task: impl Future<Output = ()>) -> bool {
    timeout(SHORT, task).await.is_err()
}

#[tokio::test]
async fn a_loop_that_always_gets_the_lock_lets_a_time_out_end_it() {
    let lock = Node::standalone().rw_lock("x");
    let endless = async {
        loop {
            drop(lock.read().await.expect("free"));
        }
    };
    assert!(ends(endless).await);
}

#[tokio::test]
async fn a_loop_that_always_gets_units_lets_a_time_out_end_it() {
    let slots = Node::standalone().semaphore("x", 2);
    let endless = async {
        loop {
            drop(slots.acquire(1).await.expect("free"));
        }
    };
    assert!(ends(endless).await);
}

#[tokio::test]
async fn a_loop_with_a_lock_that_no_node_knows_lets_a_time_out_end_it() {
    let lock = RwLock::default();
    let endless = async {
        loop {
            drop(lock.write().await.expect("free"));
        }
    };
    assert!(ends(endless).await);
}

#[tokio::test]
async fn requests_go_wherever_futures_are_wanted() {
    let node = Node::standalone();
    let locks = ["a", "b"].map(|name| node.rw_lock(name));
    let guards = join_all(locks.iter().map(RwLock::read)).await;
    assert!(guards.iter().all(Result::is_ok));
    drop(guards);
    let fence = locks[0]
        .write()
        .map(|guard| guard.map(|guard| guard.fence()));
    assert!(fence.await.is_ok());
    let polled = pin!(locks[1].read());
    assert!(matches!(look(polled), Poll::Ready(Ok(_))));
}

#[tokio::test]
async fn a_task_that_would_block_the_runtime_of_its_node_is_told_so() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::builder().data_dir(dir.path()).without_thread();
    let node = node.listen("127.0.0.1:0").start().await.expect("started");
    let (lock, slots) = (node.rw_lock("x"), node.semaphore("x", 1));
    let told = |block: &dyn Fn()| {
        let panic = catch_unwind(AssertUnwindSafe(block)).expect_err("it would block");
        let text = panic.downcast_ref::<&str>().expect("a text");
        assert!(text.contains("await the request"), "{text}");
    };
    told(&|| drop(lock.read().blocking()));
    told(&|| drop(slots.acquire(1).blocking()));
    told(&|| drop(RwLock::default().read().blocking()));
    told(&|| drop(node.lock_all([rm_rwlock::all::Named::read("x")]).blocking()));
}

#[tokio::test]
async fn a_task_that_blocks_its_thread_again_and_again_is_served_by_that_of_the_library() {
    let lock = Node::standalone().rw_lock("x");
    assert!((0..10_000).all(|_| lock.write().blocking().is_ok()));
}

#[tokio::test]
async fn a_thread_for_what_blocks_may_block() {
    let lock = Node::standalone().rw_lock("x");
    let blocking = tokio::task::spawn_blocking(move || lock.write().blocking().map(drop));
    assert_eq!(blocking.await.expect("no panic"), Ok(()));
}

#[tokio::test]
async fn a_loop_that_always_gets_its_lock_lets_other_tasks_run() {
    let lock = Node::standalone().rw_lock("x");
    let other = tokio::spawn(async {});
    // The budget of a task is 128 steps, and at least one request in sixteen is one.
    for _ in 0..10_000 {
        drop(lock.read().await.expect("free"));
    }
    assert!(other.is_finished());
}

#[tokio::test]
async fn a_request_of_a_task_whose_turn_is_over_keeps_its_place() {
    let lock = Node::standalone().rw_lock("x");
    let held = lock.write().await.expect("free");
    while tokio::task::coop::consume_budget().now_or_never().is_some() {}
    let mut first = pin!(lock.write().into_future());
    assert!(look(first.as_mut()).is_pending());
    let mut second = pin!(lock.write().into_future());
    assert!(look(second.as_mut()).is_pending());
    drop(held);
    assert!(timeout(PATIENCE, first).await.expect("it is next").is_ok());
    assert!(second.await.is_ok());
}

#[tokio::test]
async fn a_lock_that_a_task_was_to_get_after_others_had_their_turn_is_free_where_it_ends() {
    let lock = Node::standalone().rw_lock("x");
    drop(lock.write().await.expect("free"));
    while tokio::task::coop::consume_budget().now_or_never().is_some() {}
    let mut request = Box::pin(lock.write().into_future());
    while look(request.as_mut()).is_ready() {
        request = Box::pin(lock.write().into_future());
    }
    drop(request);
    assert!(lock.try_write().await.is_ok());
}
