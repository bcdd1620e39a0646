//! Tests of deadlocks in a cluster, between locks whose roots are two different members.

use std::future::IntoFuture as _;

use rm_rwlock::AcquireError;
use rm_test_support::net::within;

use super::trio::Trio;
use super::{LEASE, LONG};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deadlock_across_two_members_is_detected_even_after_one_dies() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let (x, y) = (trio.lock_of("a"), trio.lock_of("b"));
    let one = trio.client("one", "a").await;
    let other = trio.client("other", "b").await;
    for round in 0..2 {
        let (t, u) = (one.lock_transaction(), other.lock_transaction());
        let held = one
            .rw_lock(&x)
            .write_owned()
            .transaction(&t)
            .await
            .expect("free");
        let theirs = other
            .rw_lock(&y)
            .write_owned()
            .transaction(&u)
            .await
            .expect("free");
        let first = one.rw_lock(&y).write_owned().transaction(&t).timeout(LONG);
        let second = other
            .rw_lock(&x)
            .write_owned()
            .transaction(&u)
            .timeout(LONG);
        let first = tokio::spawn(first.into_future());
        let second = tokio::spawn(second.into_future());
        if round == 1 {
            trio.kill("b").await;
            trio.until_members().await;
        }
        let second = within("the younger is denied", second)
            .await
            .expect("no panic");
        assert!(
            matches!(second, Err(AcquireError::WouldDeadlock { .. })),
            "{second:?}"
        );
        drop(theirs);
        let first = within("the other is served", first)
            .await
            .expect("no panic");
        drop(first.expect("granted"));
        drop(held);
    }
}
