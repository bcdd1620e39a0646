//! Models of conversions and holder notifications. No notification may be lost, and a canceled
//! conversion must not retain credit.

use std::sync::Arc;

use rm_loom::by_hand::ByHand;
use rm_loom::check::{Bound, check};
use rm_loom::engine::{block_on, join, thread};
use rm_loom::lock::ModelLock;
use rm_loom::rw::RwMode::{Read, Write};
use rm_loom::rw::{RwHeld, RwLocal, RwNode, RwPair};
use rm_rwlock::RwCredit;

fn read(model: &RwLocal) -> RwHeld {
    model.ask(Read).expect_ready().expect("free")
}

#[test]
fn conversion_is_woken_by_grant() {
    check("holds::conversion_is_woken_by_grant", Bound::Full, || {
        let model = RwLocal::new();
        let (mut first, second) = (read(&model), read(&model));
        let thread = thread::spawn(move || drop(second));
        let all = *first.resource().capital();
        block_on(first.convert(all)).expect("there should be no other holder");
        assert_eq!(first.credit(), all);
        join(thread);
        drop(first);
        model.assert_idle();
    });
}

#[test]
fn canceled_conversion_races_grant() {
    check(
        "holds::canceled_conversion_races_grant",
        Bound::Full,
        || {
            let model = RwLocal::new();
            let (mut first, second) = (read(&model), read(&model));
            let all = *first.resource().capital();
            let converting = ByHand::new(first.convert(all)).expect_waiting();
            let thread = thread::spawn(move || drop(second));
            drop(converting);
            join(thread);
            assert_eq!(
                first.credit(),
                RwCredit::READ,
                "the hold should be unchanged"
            );
            drop(read(&model));
            drop(first);
            model.assert_idle();
        },
    );
}

#[test]
fn a_conversion_races_the_end_of_its_session() {
    check(
        "holds::a_conversion_races_the_end_of_its_session",
        Bound::Full,
        || {
            let pair = RwPair::default();
            let mut held = pair.debtor_holds(Read);
            let other = pair.root_holds(Read);
            let ending = pair.clone();
            let thread = thread::spawn(move || ending.creditor_down());
            let all = *held.resource().capital();
            let outcome = block_on(held.convert(all));
            assert!(
                outcome.is_err(),
                "a reader on the root blocks the conversion"
            );
            assert_eq!(
                held.credit(),
                RwCredit::default(),
                "the hold should be lost"
            );
            join(thread);
            drop((held, other));
        },
    );
}

#[test]
fn holder_is_notified_of_waiter() {
    check("holds::holder_is_notified_of_waiter", Bound::Full, || {
        let model = RwLocal::new();
        let held = read(&model);
        let other = model.clone();
        let thread = thread::spawn(move || drop(block_on(other.acquire(Write))));
        let waiter = block_on(held.wanted()).expect("the hold should not be lost");
        assert_eq!(waiter.mode, "write");
        drop(held);
        join(thread);
        model.assert_idle();
    });
}

#[test]
fn wait_for_consumed_notice_ends_on_loss() {
    check(
        "holds::wait_for_consumed_notice_ends_on_loss",
        Bound::Full,
        || {
            let node = RwNode::root();
            let held = Arc::new(node.ask(Read).expect_ready().expect("free"));
            let told = Arc::clone(&held);
            let thread = thread::spawn(move || drop(block_on(told.wanted())));
            let mut here = ByHand::new(held.wanted());
            let writing = node.ask(Write).expect_waiting();
            // This poll may consume the only notification. Both futures are notified when the hold
            // is lost.
            drop(here.poll());
            node.domain().shut_down();
            join(thread);
            drop((here, writing));
        },
    );
}

#[test]
fn a_notice_races_the_release() {
    check("holds::a_notice_races_the_release", Bound::Full, || {
        let model = RwLocal::new();
        let held = read(&model);
        let watching = held.wanted();
        let mut watching = ByHand::new(watching);
        let is_pending = watching.poll().is_pending();
        assert!(is_pending, "there should be no waiter yet");
        let other = model.clone();
        let thread = thread::spawn(move || drop(block_on(other.acquire(Write))));
        drop(watching);
        drop(held);
        join(thread);
        model.assert_idle();
    });
}

#[test]
fn node_is_notified_of_returned_credit() {
    check(
        "holds::node_is_notified_of_returned_credit",
        Bound::Full,
        || {
            let pair = RwPair::default();
            drop(pair.debtor_holds(Read));
            let writing = pair.root.ask(Write).expect_waiting();
            let lock = pair.debtor.lock();
            let resource = lock.resource().expect("x is a valid resource name");
            let leaving = resource.leaving();
            let other = pair.clone();
            let thread = thread::spawn(move || other.carry_down());
            block_on(leaving);
            join(thread);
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
fn node_is_notified_of_lost_credit() {
    check(
        "holds::node_is_notified_of_lost_credit",
        Bound::Full,
        || {
            let pair = RwPair::default();
            drop(pair.debtor_holds(Read));
            let lock = pair.debtor.lock();
            let resource = lock.resource().expect("x is a valid resource name");
            let leaving = resource.leaving();
            let other = pair.clone();
            let thread = thread::spawn(move || other.creditor_down());
            block_on(leaving);
            join(thread);
        },
    );
}
