//! Models that race a debtor's holds against lease expiry. Every holder must be notified, the loss
//! must be permanent, and releasing a lost hold must be harmless.

use rm_loom::check::{Bound, check};
use rm_loom::engine::{block_on, join, thread};
use rm_loom::pair::LEASE_END;
use rm_loom::rw::RwMode::{Read, Write};
use rm_loom::rw::{RwHeld, RwPair};
use rm_rwlock::{AcquireError, LostReason};

/// Returns a pair of nodes, and a read hold on the debtor node.
fn holding() -> (RwPair, RwHeld) {
    let pair = RwPair::default();
    let held = pair.debtor_holds(Read);
    (pair, held)
}

/// Asserts that no lost credit remains in the debtor's ledger.
fn assert_nothing_borrowed(pair: &RwPair) {
    let totals = pair.debtor.domain().totals();
    assert_eq!((totals.holds, totals.waiting), (0, 0));
    pair.debtor.with_owner(|owner| {
        assert!(owner.borrowed() == &Default::default());
        assert_eq!(owner.creditor(), None);
    });
}

#[test]
fn holder_is_notified_when_lease_expires() {
    check(
        "lease::holder_is_notified_when_lease_expires",
        Bound::Full,
        || {
            let (pair, held) = holding();
            let thread = thread::spawn(move || {
                assert_eq!(block_on(held.lost()), LostReason::LeaseExpired);
                assert!(!held.is_valid());
            });
            pair.debtor.set_clock(LEASE_END);
            // The next access to the lock detects the expiry and notifies all holders.
            assert!(pair.debtor.lock().try_read_cached().is_none());
            join(thread);
            assert_nothing_borrowed(&pair);
        },
    );
}

#[test]
fn holder_is_notified_when_session_ends() {
    check(
        "lease::holder_is_notified_when_session_ends",
        Bound::Full,
        || {
            let (pair, held) = holding();
            let thread = thread::spawn(move || {
                assert_eq!(block_on(held.lost()), LostReason::SessionEnded);
            });
            pair.creditor_down();
            join(thread);
            assert_nothing_borrowed(&pair);
        },
    );
}

#[test]
fn hold_is_never_valid_after_lease_expires() {
    check(
        "lease::hold_is_never_valid_after_lease_expires",
        Bound::Full,
        || {
            let (pair, held) = holding();
            let clock = pair.debtor.clone();
            let thread = thread::spawn(move || clock.set_clock(LEASE_END));
            let first = held.is_valid();
            let second = held.is_valid();
            assert!(first || !second, "lost, and valid again");
            join(thread);
            assert!(!held.is_valid(), "the clock is past the lease");
            drop(held);
            assert_nothing_borrowed(&pair);
        },
    );
}

#[test]
fn an_extension_and_the_end_of_a_lease_agree() {
    check(
        "lease::an_extension_and_the_end_of_a_lease_agree",
        Bound::Full,
        || {
            let (pair, held) = holding();
            pair.debtor.set_clock(LEASE_END);
            let trust = pair.trust.clone();
            let longer = LEASE_END.after(core::time::Duration::from_nanos(10));
            let thread = thread::spawn(move || trust.extend(longer));
            let first = held.is_valid();
            join(thread);
            assert_eq!(held.is_valid(), first, "the validity should not change");
            assert_eq!(pair.trust.deadline().is_some(), first);
        },
    );
}

#[test]
fn a_release_races_the_end_of_the_lease() {
    check(
        "lease::a_release_races_the_end_of_the_lease",
        Bound::Full,
        || {
            let (pair, held) = holding();
            let thread = thread::spawn(move || drop(held));
            pair.debtor.set_clock(LEASE_END);
            assert!(pair.debtor.lock().try_write_cached().is_none());
            join(thread);
            assert_nothing_borrowed(&pair);
        },
    );
}

#[test]
fn a_release_races_the_end_of_the_session() {
    check(
        "lease::a_release_races_the_end_of_the_session",
        Bound::Full,
        || {
            let (pair, held) = holding();
            let thread = thread::spawn(move || drop(held));
            pair.creditor_down();
            join(thread);
            assert_nothing_borrowed(&pair);
        },
    );
}

#[test]
fn canceled_request_races_lease_expiry() {
    check(
        "lease::canceled_request_races_lease_expiry",
        Bound::Full,
        || {
            let pair = RwPair::default();
            let waiting = pair.debtor_asks(Write).expect_waiting();
            // The request is granted but not polled again.
            pair.settle();
            let thread = thread::spawn(move || drop(waiting));
            pair.debtor.set_clock(LEASE_END);
            assert!(pair.debtor.lock().try_write_cached().is_none());
            join(thread);
            assert_nothing_borrowed(&pair);
        },
    );
}

#[test]
fn a_grant_races_the_end_of_the_session() {
    check(
        "lease::a_grant_races_the_end_of_the_session",
        Bound::Full,
        || {
            let pair = RwPair::default();
            let asking = pair.debtor_asks(Read).expect_waiting();
            pair.carry_up();
            let thread = thread::spawn(move || match block_on(asking.into_future()) {
                Ok(held) => drop(held),
                Err(AcquireError::SessionLost(LostReason::SessionEnded)) => {}
                Err(error) => panic!("expected a grant or a lost session, got: {error}"),
            });
            pair.carry_down();
            pair.creditor_down();
            join(thread);
            assert_nothing_borrowed(&pair);
        },
    );
}

// Shuttle rejects single-threaded models.
#[cfg(rm_loom)]
#[test]
fn grant_observed_after_lease_expiry_is_invalid() {
    check(
        "lease::grant_observed_after_lease_expiry_is_invalid",
        Bound::Full,
        || {
            let pair = RwPair::default();
            let asking = pair.debtor_asks(Read).expect_waiting();
            pair.settle();
            pair.debtor.set_clock(LEASE_END);
            let lost = asking.expect_woken().expect_err("the lease has expired");
            let reason = LostReason::LeaseExpired;
            assert_eq!(lost, AcquireError::SessionLost(reason));
        },
    );
}

#[test]
fn grant_after_lease_expiry_is_not_protocol_violation() {
    check(
        "lease::grant_after_lease_expiry_is_not_protocol_violation",
        Bound::Full,
        || {
            let pair = RwPair::default();
            let asking = pair.debtor_asks(Read).expect_waiting();
            pair.carry_up();
            let debtor = pair.debtor.clone();
            let thread = thread::spawn(move || {
                debtor.set_clock(LEASE_END);
                assert!(debtor.lock().try_read_cached().is_none());
            });
            // Panics if the debtor reports a protocol violation by the creditor.
            pair.carry_down();
            join(thread);
            drop(asking);
            assert_nothing_borrowed(&pair);
        },
    );
}
