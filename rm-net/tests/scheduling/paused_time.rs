//! Timeouts and leases in tests that pause tokio's clock.

use std::time::Duration;

use rm_net::{AcquireError, Client, Node};
use tokio::time::Instant;

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns how far tokio's clock moves while a blocked request times out.
async fn time_out(node: &Node, timeout: Duration) -> Duration {
    let lock = node.rw_lock("x");
    let _holder = lock.write().await.unwrap();
    let start = Instant::now();
    let outcome = lock.write().timeout(timeout).await;
    assert!(matches!(outcome, Err(AcquireError::Timeout { .. })));
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn timeout_of_an_in_process_node_follows_the_paused_clock() {
    for node in [
        Node::in_process(),
        Node::builder().without_thread().in_process(),
    ] {
        let elapsed = time_out(&node, HOUR).await;
        assert!(
            elapsed.abs_diff(HOUR) <= Duration::from_millis(1),
            "{elapsed:?}"
        );
    }
}

#[tokio::test]
async fn node_on_the_runtime_follows_a_later_pause() {
    let node = Node::builder().without_thread().in_process();
    tokio::time::pause();
    assert_eq!(time_out(&node, HOUR).await.as_secs(), HOUR.as_secs());
}

#[tokio::test(start_paused = true)]
async fn paused_clock_does_not_advance_to_an_unlimited_timeout() {
    let lock = Node::in_process().rw_lock("x");
    let holder = lock.write_owned().await.unwrap();
    let waiter = tokio::spawn(lock.write_owned().timeout(Duration::MAX));

    // The runtime is idle while the other thread waits, so it skips ahead to any timer.
    let (finish, finished) = tokio::sync::oneshot::channel();
    let start = Instant::now();
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(200));
        drop(holder);
        finish.send(())
    });
    finished.await.unwrap();

    assert!(start.elapsed() < HOUR, "{:?}", start.elapsed());
    assert!(waiter.await.unwrap().is_ok());
}

#[test]
fn timeouts_still_expire_after_the_paused_runtime_has_ended() {
    let mut paused = tokio::runtime::Builder::new_current_thread();
    let paused = paused.enable_time().start_paused(true).build().unwrap();
    let node = paused.block_on(async { Node::in_process() });
    drop(paused);
    let lock = node.rw_lock("x");
    let _holder = lock.write().blocking().unwrap();
    let outcome = lock.write().timeout(Duration::from_millis(20)).blocking();
    assert!(matches!(outcome, Err(AcquireError::Timeout { .. })));
}

#[tokio::test(start_paused = true)]
async fn lease_ignores_the_paused_clock() {
    let dir = tempfile::tempdir().unwrap();
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = server.start().await.unwrap();
    let address = server.addresses()[0].to_string();
    let client = Client::connect(&address).await.unwrap();
    let guard = client.rw_lock("x").write_owned().await.unwrap();
    tokio::time::advance(HOUR).await;
    assert!(guard.is_valid());
}

/// A change of the limit is work for the timer, which the background thread may start first.
#[tokio::test(start_paused = true)]
async fn paused_clock_does_not_advance_while_the_background_thread_decides_a_try() {
    for _ in 0..2_000 {
        let client = Client::in_process();
        let _held = client.semaphore("slots", 2).acquire_owned(1).await.unwrap();
        let other_limit = client.semaphore("slots", 3);
        let error = other_limit.try_acquire(1).await.unwrap_err();
        assert!(matches!(error, AcquireError::Busy { .. }), "{error}");
    }
}
