//! Tests of graceful shutdown for an owner that is alone, in a star or in a chain. They also cover
//! known bugs in which credit is returned too early.

use rm_core::error::Denied;
use rm_core::testing::cluster::{Asked, Cluster, Outcome};
use rm_rwlock::credit::RwLockType;
use rm_types::{SemaphoreType, Units};

use crate::{
    ALL, D2, D3, D4, L, Lock, M, NONE, READ, T, all_but, assert_ledgers, cache, chain, shares, star,
};

#[track_caller]
fn assert_denied(lock: &Lock, asked: Asked) {
    let denied = Outcome::Denied(Denied::ShuttingDown);
    assert_eq!(lock.outcome(asked), &denied);
}

#[test]
fn a6_an_owner_without_credit_shuts_down_immediately() {
    let mut lock = Cluster::star(&RwLockType::default(), 1);
    lock.shut_down_gracefully(D2);
    assert!(lock.is_shutdown_complete(D2));
    assert_eq!(lock.settle(), 0);
}

#[test]
fn a14_an_owner_denies_requests_after_a_graceful_shutdown() {
    let mut lock = star();
    cache(&mut lock, T, ALL);
    lock.shut_down_gracefully(T);
    assert!(lock.is_shutdown_complete(T));
    let later = lock.acquire(T, READ);
    assert_denied(&lock, later);
    assert_ledgers(&lock, [(T, ALL, NONE, NONE)]);
}

#[test]
fn e1_e2_a_client_that_shuts_down_returns_its_cached_credit_in_one_message() {
    let mut lock = star();
    cache(&mut lock, D2, ALL);
    lock.shut_down_gracefully(D2);
    assert!(
        lock.is_shutdown_complete(D2),
        "the client does not wait for a response"
    );
    assert_eq!(lock.settle(), 1);
    assert_ledgers(&lock, [(T, ALL, NONE, NONE)]);
    // The root then serves another client as before.
    cache(&mut lock, D3, ALL);
    lock.shut_down_gracefully(D3);
    assert_eq!(lock.settle(), 1);
    assert_ledgers(&lock, [(T, ALL, NONE, NONE)]);
}

#[test]
fn e3_a_server_that_shuts_down_recalls_cached_credit() {
    let mut lock = star();
    cache(&mut lock, D2, ALL);
    lock.shut_down_gracefully(T);
    assert!(!lock.is_shutdown_complete(T));
    assert_eq!(lock.settle(), 2);
    assert!(lock.is_shutdown_complete(T));
    assert_ledgers(&lock, [(T, ALL, NONE, NONE)]);
    let later = lock.acquire(D2, READ);
    assert_eq!(lock.settle(), 2);
    assert_denied(&lock, later);
    lock.shut_down_gracefully(D2);
    assert!(lock.is_shutdown_complete(D2));
}

#[test]
fn i9_the_root_has_all_credit_after_readers_release_and_shut_down() {
    let mut lock = star();
    let reads = [lock.acquire(D2, READ), lock.acquire(D3, READ)];
    lock.settle();
    assert_ledgers(
        &lock,
        [
            (T, all_but(2), NONE, shares(2)),
            (D2, NONE, READ, NONE),
            (D3, NONE, READ, NONE),
        ],
    );
    for (node, read) in [D2, D3].into_iter().zip(reads) {
        lock.release(read);
        lock.shut_down_gracefully(node);
    }
    assert_eq!(lock.settle(), 2);
    assert_ledgers(&lock, [(T, ALL, NONE, NONE)]);
}

#[test]
fn i11_three_readers_that_shut_down_while_holding_return_credit_on_release() {
    let mut lock = star();
    let nodes = [D2, D3, D4];
    let reads = nodes.map(|node| lock.acquire(node, READ));
    lock.settle();
    for node in nodes {
        lock.shut_down_gracefully(node);
    }
    assert_eq!(lock.settle(), 0);
    assert!(nodes.iter().all(|&node| !lock.is_shutdown_complete(node)));
    for read in reads {
        lock.release(read);
    }
    assert_eq!(lock.settle(), 3);
    assert!(nodes.iter().all(|&node| lock.is_shutdown_complete(node)));
    assert_ledgers(&lock, [(T, ALL, NONE, NONE)]);
}

/// Guards against a relay returning credit that it has lent to its own debtor.
#[test]
fn k6_a_relay_that_shuts_down_waits_for_the_writer_below_it() {
    let mut lock = chain();
    let below = lock.acquire(L, ALL);
    lock.settle();
    lock.shut_down_gracefully(M);
    let above = lock.acquire(T, ALL);
    lock.settle();
    assert!(lock.holds(below) && lock.waits(above));
    assert!(!lock.is_shutdown_complete(M) && lock.is_recalled(L));
    lock.release(below);
    assert_eq!(lock.settle(), 2);
    assert!(lock.holds(above) && lock.is_shutdown_complete(M));
}

/// Guards against an owner returning credit that is still held.
#[test]
fn k7_an_owner_that_shuts_down_waits_for_its_holder() {
    let mut lock = star();
    let holder = lock.acquire(D2, ALL);
    lock.settle();
    lock.shut_down_gracefully(D2);
    let other = lock.acquire(D3, ALL);
    lock.settle();
    assert!(lock.holds(holder) && lock.waits(other) && !lock.is_shutdown_complete(D2));
    lock.release(holder);
    lock.settle();
    assert!(lock.holds(other) && lock.is_shutdown_complete(D2));
}

/// Guards against a request failing because its recall reaches a debtor that is shutting down.
#[test]
fn k9_a_recall_that_crosses_the_return_of_a_shutdown_fails_no_request() {
    let mut lock = star();
    cache(&mut lock, D2, ALL);
    lock.shut_down_gracefully(D2);
    let write = lock.acquire(D3, ALL);
    lock.deliver(D3, T);
    // The recall reaches a debtor that has no credit left, and the return reaches the root after
    // the recall was sent.
    lock.deliver(T, D2);
    lock.deliver(D2, T);
    lock.deliver(T, D3);
    assert!(lock.holds(write));
    assert_eq!(lock.settle(), 0);
}

#[test]
fn k9_a_recall_of_a_holder_that_shuts_down_is_satisfied_on_release() {
    let mut lock = star();
    let holder = lock.acquire(D2, ALL);
    lock.settle();
    let write = lock.acquire(D3, ALL);
    lock.settle();
    lock.shut_down_gracefully(D2);
    let tried = lock.try_acquire(T, READ);
    lock.settle();
    assert!(matches!(
        lock.outcome(tried),
        Outcome::Denied(Denied::Busy { .. })
    ));
    lock.release(holder);
    assert_eq!(lock.settle(), 2);
    assert!(lock.holds(write) && lock.is_shutdown_complete(D2));
}

/// A debtor with continuously overlapping holds would keep its credit forever if the shutdown were
/// ordered after all of its requests.
#[test]
fn k6_a_debtor_in_constant_use_still_returns_its_credit() {
    let mut units = Cluster::chain(&SemaphoreType::with_units(4), 1);
    let first = units.acquire(M, Units(4));
    units.settle();
    units.shut_down_gracefully(T);
    units.settle();
    let next = units.acquire(M, Units(4));
    units.settle();
    units.release(first);
    units.settle();
    assert!(
        !units.holds(next),
        "the request is younger than the shutdown"
    );
    assert!(units.is_shutdown_complete(T));
    let denied = Outcome::Denied(Denied::ShuttingDown);
    assert_eq!(units.outcome(next), &denied);
}
