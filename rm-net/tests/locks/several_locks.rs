//! Tests of requests that take several locks in turn.

use core::time::Duration;

use rm_core::runtime::AcquireError;

#[tokio::test]
async fn timeout_of_several_locks_reports_the_whole_wait() {
    let node = rm_net::Node::in_process();
    let (short, limit) = (Duration::from_millis(200), Duration::from_millis(400));
    let (first, last) = (node.rw_lock("a"), node.rw_lock("b"));
    let (ancestor, first) = (node.path_lock("a").read().await, first.read().await);
    let _blockers = (node.path_lock("a/b").read().await, last.read().await);
    let names = ["a", "b"].map(|it| rm_rwlock::all::LockSpec::new(it, rm_rwlock::LockMode::Write));
    let (path, all, ()) = tokio::join!(
        node.path_lock("a/b").write().timeout(limit),
        node.lock_all(names).timeout(limit),
        async {
            // Spend half of the limit on the first step. The reported wait must include that time.
            tokio::time::sleep(short).await;
            drop((ancestor, first));
        }
    );
    let Err(rm_rwlock::all::LockAllError::Lock { why, .. }) = all else {
        panic!("expected a timeout");
    };
    for error in [path.expect_err("held"), why] {
        let is_whole =
            matches!(error, AcquireError::Timeout { waited, .. } if waited > short + short / 2);
        assert!(is_whole, "{error}");
    }
}
