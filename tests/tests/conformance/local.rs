//! Group B of the classic scenarios: requests at a single owner that has all of the resource's
//! credit.
//!
//! Here a conflicting request either waits or fails. No request can share conflicting credit, and
//! every waiting request acts as a barrier. The flags in Motr's tests therefore reduce to `acquire`
//! and `try_acquire`.

use rm_core::credit::Credit as _;
use rm_core::error::Denied;
use rm_core::testing::cluster::Outcome;
use rm_rwlock::credit::RwCredit;

use crate::{ALL, NONE, READ, T, all_but, assert_ledgers, shares, star};

fn is_busy(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Denied(Denied::Busy { .. }))
}

#[test]
fn b1_requests_that_do_not_conflict_are_granted_immediately() {
    let mut lock = star();
    let first = lock.acquire(T, READ);
    let second = lock.try_acquire(T, READ);
    assert!(lock.holds(first) && lock.holds(second));
    assert_ledgers(&lock, [(T, all_but(2), shares(2), NONE)]);
    lock.release(first);
    lock.release(second);
    assert_ledgers(&lock, [(T, ALL, NONE, NONE)]);
}

#[test]
fn b2_a_request_that_conflicts_with_a_local_holder_waits() {
    for (held, wanted) in [(ALL, ALL), (ALL, READ), (READ, ALL)] {
        let mut lock = star();
        let first = lock.acquire(T, held);
        let second = lock.acquire(T, wanted);
        assert!(lock.holds(first) && lock.waits(second));
        lock.release(first);
        assert!(lock.holds(second));
        assert_ledgers(&lock, [(T, ALL.less(&wanted), wanted, NONE)]);
    }
}

#[test]
fn b2_a_try_that_conflicts_with_a_local_holder_is_busy() {
    for (held, wanted) in [(ALL, ALL), (ALL, READ), (READ, ALL)] {
        let mut lock = star();
        let first = lock.acquire(T, held);
        let second = lock.try_acquire(T, wanted);
        assert!(lock.holds(first) && is_busy(lock.outcome(second)));
        assert_ledgers(&lock, [(T, ALL.less(&held), held, NONE)]);
    }
}

/// The upgradable reader holds the single intent unit, which represents the right to upgrade. Plain
/// readers do not need it.
#[test]
fn b3_b4_a_compatible_holder_blocks_nothing_and_a_reader_takes_one_share() {
    let mut lock = star();
    let upgradable = lock.acquire(T, RwCredit::UPGRADABLE);
    let read = lock.acquire(T, READ);
    assert!(lock.holds(upgradable) && lock.holds(read));
    let both = RwCredit {
        shares: 2,
        intent: 1,
    };
    assert_ledgers(&lock, [(T, ALL.less(&both), both, NONE)]);
}

#[test]
fn b5_b6_a_waiting_request_blocks_younger_conflicting_requests() {
    let mut lock = star();
    let early = lock.acquire(T, READ);
    let write = lock.acquire(T, ALL);
    let late = lock.acquire(T, READ);
    assert!(lock.waits(write) && lock.waits(late));
    assert_ledgers(&lock, [(T, all_but(1), READ, NONE)]);
    lock.release(early);
    assert!(lock.holds(write) && lock.waits(late));
    lock.release(write);
    assert!(lock.holds(late));
    assert_eq!(lock.granted(), [early, write, late]);
}

#[test]
fn b7_a_try_behind_an_older_waiting_request_is_busy_and_does_not_delay_it() {
    let mut lock = star();
    let early = lock.acquire(T, READ);
    let write = lock.acquire(T, ALL);
    let late = lock.try_acquire(T, READ);
    assert!(is_busy(lock.outcome(late)), "although shares are free");
    lock.release(early);
    assert!(lock.holds(write));
}

#[test]
fn b8_waiting_requests_are_granted_in_the_order_in_which_they_were_made() {
    let mut lock = star();
    let all = [0; 4].map(|_| lock.acquire(T, ALL));
    for (index, &write) in all.iter().enumerate() {
        assert_eq!(lock.granted(), &all[..=index]);
        lock.release(write);
    }
}

#[test]
fn b9_a_request_beyond_the_capital_is_refused() {
    let mut lock = star();
    let more = ALL.join(&READ).expect("a number");
    let asked = lock.acquire(T, more);
    assert_eq!(lock.outcome(asked), &Outcome::Denied(Denied::Refused));
    assert_ledgers(&lock, [(T, ALL, NONE, NONE)]);
}

#[test]
fn b10_an_owner_that_was_shut_down_denies_waiting_and_new_requests() {
    let mut lock = star();
    let held = lock.acquire(T, ALL);
    let waiting = lock.acquire(T, READ);
    lock.shut_down(T);
    let later = lock.acquire(T, READ);
    assert!(!lock.holds(held), "its hold is lost");
    for denied in [waiting, later] {
        assert_eq!(lock.outcome(denied), &Outcome::Denied(Denied::ShuttingDown));
    }
}
