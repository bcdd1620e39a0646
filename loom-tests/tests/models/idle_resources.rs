//! Models in which idle resources are compacted and then used again. Every request must reach the
//! same `Owner`, and that owner's state must be intact.
//!
//! In each model, the debtor caches credit for the lock `x`, which is not currently in use.

use core::task::Poll;
use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::runtime::LeaseDeadline;
use rm_loom::check::{Bound, check};
use rm_loom::engine::{join, thread};
use rm_loom::pair::{DEBTOR, LEASE_END, ROOT};
use rm_loom::rw::RwMode::Write;
use rm_loom::rw::{RwNode, RwPair};

/// Returns a pair of nodes in which the debtor has cached all the credit in a compact ledger. The
/// next sweep moves that ledger from the resource's cell to its table shard.
fn used_once() -> RwPair {
    let pair = RwPair::default();
    drop(pair.debtor_holds(Write));
    pair
}

/// Returns a pair of nodes in which the debtor has cached all the credit in a full-size ledger. The
/// next sweep compacts that ledger.
fn drowsy() -> RwPair {
    let pair = used_once();
    // A second use expands the compact ledger.
    drop(
        pair.debtor
            .lock()
            .try_write_cached()
            .expect("the credit should be cached"),
    );
    for node in [&pair.root, &pair.debtor] {
        Driver::of(node.domain()).sweep();
    }
    pair
}

/// Returns a pair of nodes that have both compacted their ledgers.
fn resting() -> RwPair {
    let pair = drowsy();
    for node in [&pair.root, &pair.debtor] {
        Driver::of(node.domain()).sweep();
    }
    pair
}

/// Runs `change` on another thread and `here` on this one, then joins the thread.
fn race<R>(
    pair: &RwPair,
    change: impl FnOnce(&RwPair) + Send + 'static,
    here: impl FnOnce() -> R,
) -> R {
    let other = pair.clone();
    let thread = thread::spawn(move || change(&other));
    let result = here();
    join(thread);
    result
}

fn sweep(node: &RwNode) {
    Driver::of(node.domain()).sweep();
}

#[test]
fn sweep_skips_resource_with_live_handle() {
    check(
        "idle_resources::sweep_skips_resource_with_live_handle",
        Bound::Full,
        || {
            let pair = drowsy();
            race(
                &pair,
                |pair| sweep(&pair.debtor),
                || {
                    let lock = pair.debtor.lock();
                    let guard = lock
                        .try_write_cached()
                        .expect("the credit should be cached");
                    let other = pair.debtor.lock();
                    assert!(other.try_read_cached().is_none(), "the lock should be held");
                    drop(guard);
                },
            );
            pair.assert_idle();
        },
    );
}

#[test]
fn lock_is_not_compacted_while_handle_is_in_use() {
    check(
        "idle_resources::lock_is_not_compacted_while_handle_is_in_use",
        Bound::Full,
        || {
            let pair = drowsy();
            let lock = pair.debtor.lock();
            race(
                &pair,
                |pair| sweep(&pair.debtor),
                || {
                    let guard = lock
                        .try_write_cached()
                        .expect("the credit should be cached");
                    assert!(lock.try_read_cached().is_none(), "the lock should be held");
                    assert!(guard.is_valid());
                    drop(guard);
                },
            );
            drop(
                lock.try_write_cached()
                    .expect("the credit should still be cached"),
            );
            pair.assert_idle();
        },
    );
}

#[test]
fn concurrent_reactivations_share_one_resource() {
    check(
        "idle_resources::concurrent_reactivations_share_one_resource",
        Bound::Full,
        || {
            let pair = resting();
            let there = pair.clone();
            let thread = thread::spawn(move || there.debtor.ask(Write).poll());
            let mut asking = pair.debtor.ask(Write);
            let here = asking.poll();
            let there = join(thread);
            assert!(
                here.is_ready() != there.is_ready(),
                "exactly one request should be granted"
            );
        },
    );
}

fn recall_beside_a_sweep(pair: &RwPair) {
    let writing = pair.root.ask(Write).expect_waiting();
    let sweeping = |pair: &RwPair| sweep(&pair.debtor);
    race(pair, sweeping, || pair.carry_down());
    pair.settle();
    drop(
        writing
            .expect_woken()
            .expect("the credit has been recalled"),
    );
    pair.assert_idle();
}

#[test]
fn a_recall_races_a_sweep() {
    check(
        "idle_resources::a_recall_races_a_sweep",
        Bound::Full,
        || recall_beside_a_sweep(&drowsy()),
    );
}

#[test]
fn a_recall_races_the_sweep_of_a_compact_cell() {
    check(
        "idle_resources::a_recall_races_the_sweep_of_a_compact_cell",
        Bound::Full,
        || recall_beside_a_sweep(&used_once()),
    );
}

#[test]
fn a_recall_races_the_release_of_a_compact_hold() {
    check(
        "idle_resources::a_recall_races_the_release_of_a_compact_hold",
        Bound::Full,
        || {
            let pair = RwPair::default();
            let guard = pair.debtor_holds(Write);
            let writing = pair.root.ask(Write).expect_waiting();
            race(
                &pair,
                |pair| {
                    pair.carry_down();
                },
                || drop(guard),
            );
            pair.settle();
            drop(
                writing
                    .expect_woken()
                    .expect("the credit has been recalled"),
            );
            pair.assert_idle();
        },
    );
}

#[test]
fn compact_ledger_stays_in_cell_while_handle_exists() {
    check(
        "idle_resources::compact_ledger_stays_in_cell_while_handle_exists",
        Bound::Full,
        || {
            let pair = used_once();
            race(
                &pair,
                |pair| sweep(&pair.debtor),
                || {
                    let (lock, other) = (pair.debtor.lock(), pair.debtor.lock());
                    let guard = lock
                        .try_write_cached()
                        .expect("the credit should be cached");
                    assert!(other.try_read_cached().is_none(), "the lock should be held");
                    drop(guard);
                },
            );
            pair.assert_idle();
        },
    );
}

#[test]
fn a_want_races_a_sweep() {
    check("idle_resources::a_want_races_a_sweep", Bound::Full, || {
        let pair = drowsy();
        let writing = pair.root.ask(Write).expect_waiting();
        pair.settle();
        drop(
            writing
                .expect_woken()
                .expect("the credit has been recalled"),
        );
        sweep(&pair.root);
        let asking = pair.debtor_asks(Write).expect_waiting();
        let sweeping = |pair: &RwPair| sweep(&pair.root);
        race(&pair, sweeping, || pair.carry_up());
        pair.settle();
        drop(
            asking
                .expect_woken()
                .expect("there should be no competing request"),
        );
        pair.assert_idle();
    });
}

#[test]
fn idle_credit_is_invalid_after_session_ends() {
    check(
        "idle_resources::idle_credit_is_invalid_after_session_ends",
        Bound::Full,
        || {
            let pair = resting();
            race(&pair, RwPair::creditor_down, || {
                let lock = pair.debtor.lock();
                let guard = lock.try_write_cached();
                // The order of these reads matters, because the session may end between them.
                let is_over = pair.trust.deadline().is_none();
                let is_valid = guard.is_some_and(|guard| guard.is_valid());
                assert!(!(is_over && is_valid), "valid after its session");
            });
            pair.debtor.with_owner(|owner| {
                assert!(owner.borrowed() == &Default::default());
                assert_eq!(owner.creditor(), None);
            });
        },
    );
}

#[test]
fn earlier_sweep_takes_nothing_from_new_session() {
    check(
        "idle_resources::earlier_sweep_takes_nothing_from_new_session",
        Bound::Given,
        || {
            let pair = RwPair::apart();
            let sweeping = |pair: &RwPair| sweep(&pair.debtor);
            race(&pair, sweeping, || {
                pair.join();
                drop(pair.debtor_holds(Write));
                sweep(&pair.debtor);
                sweep(&pair.debtor);
            });
            pair.assert_idle();
        },
    );
}

#[test]
fn idle_loan_is_reclaimed_when_session_ends() {
    check(
        "idle_resources::idle_loan_is_reclaimed_when_session_ends",
        Bound::Full,
        || {
            let pair = resting();
            let down = |pair: &RwPair| _ = Driver::of(pair.root.domain()).on_debtor_down(DEBTOR);
            let (early, asking) = race(&pair, down, || {
                let mut asking = pair.root.ask(Write);
                (asking.poll(), asking)
            });
            let held = match early {
                Poll::Ready(held) => held,
                Poll::Pending => asking.expect_woken(),
            };
            drop(held.expect("the debtor is gone"));
            pair.root
                .with_owner(|owner| assert_eq!(owner.cached(), owner.capital()));
        },
    );
}

#[test]
fn idle_credit_is_not_granted_after_shutdown() {
    check(
        "idle_resources::idle_credit_is_not_granted_after_shutdown",
        Bound::Full,
        || {
            let pair = resting();
            let stop = |pair: &RwPair| pair.debtor.domain().shut_down();
            race(&pair, stop, || {
                drop(pair.debtor.lock().try_write_cached());
            });
            let late = pair.debtor.lock().try_read_cached().is_some();
            assert!(!late, "granted after the node stopped");
            assert_eq!(pair.debtor.domain().totals().holds, 0);
        },
    );
}

fn next_session_beside_a_sweep(pair: &RwPair) {
    let ended = |pair: &RwPair| {
        pair.creditor_down();
        Driver::of(pair.root.domain()).on_debtor_down(DEBTOR);
    };
    race(pair, ended, || sweep(&pair.debtor));
    let lease = Arc::new(LeaseDeadline::until(LEASE_END));
    Driver::of(pair.debtor.domain()).on_creditor_up(ROOT, lease);
    assert!(pair.debtor.lock().try_read_cached().is_none());
    drop(pair.debtor_holds(Write));
    pair.assert_idle();
}

#[test]
fn idle_credit_is_not_restored_in_next_session() {
    check(
        "idle_resources::idle_credit_is_not_restored_in_next_session",
        Bound::Full,
        || next_session_beside_a_sweep(&drowsy()),
    );
}

#[test]
fn compact_cell_is_not_restored_in_next_session() {
    check(
        "idle_resources::compact_cell_is_not_restored_in_next_session",
        Bound::Full,
        || next_session_beside_a_sweep(&used_once()),
    );
}

#[test]
fn a_first_loan_races_a_request_at_the_root() {
    check(
        "idle_resources::a_first_loan_races_a_request_at_the_root",
        Bound::Given,
        || {
            let pair = RwPair::default();
            let mut below = pair.debtor_asks(Write).expect_waiting();
            let carry = |pair: &RwPair| assert_eq!(pair.carry_up(), 1);
            let (early, above) = race(&pair, carry, || {
                let mut above = pair.root.ask(Write);
                (above.poll(), above)
            });
            pair.settle();
            let late = below.poll();
            assert!(!(early.is_ready() && late.is_ready()), "two writers");
            let has_waited = early.is_pending();
            drop((early, late, below));
            pair.settle();
            if has_waited {
                drop(
                    above
                        .expect_woken()
                        .expect("the recall should follow the grant"),
                );
            }
            pair.assert_idle();
        },
    );
}
