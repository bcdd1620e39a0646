//! Models that race the timer against grants and cancellations.

use core::future::IntoFuture;
use core::time::Duration;

use rm_core::driver::Driver;
use rm_core::owner::Thresholds;
use rm_core::runtime::Role;
use rm_core::time::Time;
use rm_loom::check::{Bound, check};
use rm_loom::engine::{block_on, join, thread};
use rm_loom::rw::RwMode::{Read, Write};
use rm_loom::rw::RwNode;
use rm_rwlock::AcquireError;

const TIMEOUT: Duration = Duration::from_nanos(10);

fn assert_idle(node: &RwNode) {
    let totals = node.domain().totals();
    assert_eq!((totals.holds, totals.waiting), (0, 0));
    node.with_owner(|owner| assert_eq!(owner.cached(), owner.capital()));
}

/// Requests a read lock with a timeout of [`TIMEOUT`], and returns `true` if it was granted.
fn read_in_time(node: &RwNode) -> bool {
    let lock = node.lock();
    let asked = lock.read().timeout(TIMEOUT).into_future();
    match block_on(asked) {
        Ok(_) => true,
        Err(AcquireError::Timeout { .. }) => false,
        Err(error) => panic!("expected a grant or a timeout, got: {error}"),
    }
}

/// Fires the node's timer at the deadline of a request made at time zero.
fn pass_time(node: &RwNode) {
    let now = Time::ZERO.after(TIMEOUT);
    node.set_clock(now);
    Driver::of(node.domain()).on_deadline(now);
}

#[test]
fn a_deadline_races_the_grant() {
    check("deadline::a_deadline_races_the_grant", Bound::Given, || {
        let node = RwNode::root();
        let held = node.ask(Write).expect_ready().expect("free");
        let (late, timer) = (node.clone(), node.clone());
        let asking = thread::spawn(move || read_in_time(&late));
        let ticking = thread::spawn(move || pass_time(&timer));
        drop(held);
        join(asking);
        join(ticking);
        assert_idle(&node);
    });
}

#[test]
fn deadline_wakes_blocked_waiter() {
    check(
        "deadline::deadline_wakes_blocked_waiter",
        Bound::Full,
        || {
            let node = RwNode::root();
            let held = node.ask(Write).expect_ready().expect("free");
            let late = node.clone();
            let asking = thread::spawn(move || read_in_time(&late));
            // Do not fire the timer until it has been set.
            while Driver::of(node.domain()).next_deadline().is_none() {
                thread::yield_now();
            }
            pass_time(&node);
            assert!(!join(asking), "the lock is still held");
            drop(held);
            assert_idle(&node);
        },
    );
}

#[test]
fn cut_walk_races_a_cancellation() {
    check(
        "deadline::cut_walk_races_a_cancellation",
        Bound::Given,
        || {
            let role = Role::Root {
                epoch: 1,
                grace: false,
            };
            let node = RwNode::with_thresholds("root", role, Thresholds::TINY);
            let held = node.ask(Write).expect_ready().expect("free");

            // A walk serves one reader, and the last reader is parked.
            let mut readers = [Read; 3].map(|mode| node.ask(mode));
            for reader in &mut readers {
                assert!(reader.poll().is_pending());
            }
            let [first, canceled, parked] = readers;

            let timer = node.clone();
            let releasing = thread::spawn(move || {
                drop(held);
                pass_time(&timer);
            });
            drop(canceled);
            join(releasing);
            pass_time(&node);

            let guards = [first, parked].map(|reader| reader.expect_woken().expect("granted"));
            drop(guards);
            assert_idle(&node);
        },
    );
}
