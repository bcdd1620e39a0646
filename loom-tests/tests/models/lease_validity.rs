//! Models of the atomic lease deadline, which the session extends and every lock operation checks.

use std::sync::Arc;

use rm_core::runtime::LeaseDeadline;
use rm_core::time::Time;
use rm_loom::check::{Bound, check};
use rm_loom::engine::{join, thread};

const fn at(nanos: u64) -> Time {
    Time::from_nanos(nanos)
}

#[test]
fn expired_lease_stays_expired() {
    check(
        "lease_validity::expired_lease_stays_expired",
        Bound::Full,
        || {
            let lease = Arc::new(LeaseDeadline::until(at(10)));
            let session = Arc::clone(&lease);
            let thread = thread::spawn(move || session.extend(at(100)));
            let was_good = lease.is_good(at(10));
            join(thread);
            assert_eq!(
                lease.is_good(at(10)),
                was_good,
                "the validity should not change once observed"
            );
            assert_eq!(lease.deadline().is_some(), was_good);
        },
    );
}

#[test]
fn threads_agree_once_one_observes_expiry() {
    check(
        "lease_validity::threads_agree_once_one_observes_expiry",
        Bound::Full,
        || {
            let lease = Arc::new(LeaseDeadline::until(at(10)));
            let (session, other) = (Arc::clone(&lease), Arc::clone(&lease));
            let extending = thread::spawn(move || session.extend(at(100)));
            let asking = thread::spawn(move || other.is_good(at(10)));
            let here = lease.is_good(at(10));
            let there = join(asking);
            join(extending);
            let now = lease.is_good(at(10));
            assert!(
                !now || (here && there),
                "the lease became valid again after expiring"
            );
        },
    );
}

#[test]
fn later_of_two_deadlines_wins() {
    check(
        "lease_validity::later_of_two_deadlines_wins",
        Bound::Full,
        || {
            let lease = Arc::new(LeaseDeadline::until(at(10)));
            let session = Arc::clone(&lease);
            let thread = thread::spawn(move || session.extend(at(30)));
            let _ = lease.extend(at(20));
            join(thread);
            assert_eq!(lease.deadline(), Some(at(30)));
        },
    );
}

#[test]
fn ended_lease_stays_ended() {
    check(
        "lease_validity::ended_lease_stays_ended",
        Bound::Full,
        || {
            let lease = Arc::new(LeaseDeadline::until(at(10)));
            let session = Arc::clone(&lease);
            let thread = thread::spawn(move || session.extend(at(100)));
            lease.end();
            join(thread);
            assert_eq!(lease.deadline(), None);
            assert!(!lease.is_good(at(5)));
        },
    );
}
