//! Models of the resource table. A resource that is created or evicted while the domain's state
//! changes must not miss the change.
//!
//! Each model races the first use of a lock against one call from the session driver or the
//! sweeper.

use rm_core::driver::Driver;
use rm_core::runtime::Role;
use rm_loom::check::{Bound, check};
use rm_loom::engine::{join, thread};
use rm_loom::pair::ROOT;
use rm_loom::rw::RwMode::Write;
use rm_loom::rw::{RwNode, RwPair};

/// Races the first use of the lock `x` on `node` against `change`, and waits for both to finish.
fn first_use_races(node: &RwNode, change: impl FnOnce(&RwNode) + Send + 'static) {
    let other = node.clone();
    let thread = thread::spawn(move || change(&other));
    drop(node.lock());
    join(thread);
}

#[test]
fn new_resource_observes_creditor() {
    check("table::new_resource_observes_creditor", Bound::Full, || {
        let pair = RwPair::apart();
        let joining = pair.clone();
        first_use_races(&pair.debtor, move |_| joining.join());
        let creditor = pair.debtor.with_owner(|owner| owner.creditor());
        assert_eq!(creditor, Some(ROOT));
    });
}

#[test]
fn new_resource_observes_session_end() {
    check(
        "table::new_resource_observes_session_end",
        Bound::Full,
        || {
            let pair = RwPair::default();
            let ending = pair.clone();
            first_use_races(&pair.debtor, move |_| ending.creditor_down());
            let creditor = pair.debtor.with_owner(|owner| owner.creditor());
            assert_eq!(creditor, None);
        },
    );
}

#[test]
fn a_first_request_reaches_a_creditor_that_comes_up() {
    check(
        "table::a_first_request_reaches_a_creditor_that_comes_up",
        Bound::Full,
        || {
            let pair = RwPair::apart();
            let joining = pair.clone();
            let thread = thread::spawn(move || joining.join());
            let asking = pair.debtor_asks(Write).expect_waiting();
            join(thread);
            pair.settle();
            drop(asking.expect_woken().expect("granted"));
            pair.assert_idle();
        },
    );
}

#[test]
fn new_resource_observes_grace_period_end() {
    check(
        "table::new_resource_observes_grace_period_end",
        Bound::Full,
        || {
            let role = Role::Root {
                epoch: 1,
                grace: true,
            };
            let node = RwNode::new("root", role);
            first_use_races(&node, |node| Driver::of(node.domain()).end_grace());
            node.with_owner(|owner| assert_eq!(owner.cached(), owner.capital()));
        },
    );
}

#[test]
fn new_resource_observes_new_epoch() {
    check(
        "table::new_resource_observes_new_epoch",
        Bound::Full,
        || {
            let node = RwNode::root();
            first_use_races(&node, |node| Driver::of(node.domain()).on_epoch(2));
            let epoch = node.with_owner(|owner| owner.last_loan().epoch);
            assert_eq!(epoch, 2);
        },
    );
}

#[test]
fn two_first_uses_make_one_resource() {
    check(
        "table::two_first_uses_make_one_resource",
        Bound::Full,
        || {
            let node = RwNode::root();
            let other = node.clone();
            let thread = thread::spawn(move || other.lock());
            let here = node.lock();
            let there = join(thread);
            let (here, there) = (here.resource(), there.resource());
            let (here, there) = (
                here.expect("the name should be valid"),
                there.expect("the name should be valid"),
            );
            assert!(core::ptr::eq(&raw const **here, &raw const **there));
            assert_eq!(node.domain().totals().resources, 1);
        },
    );
}

#[test]
fn sweep_keeps_used_resources_and_counters() {
    check(
        "table::sweep_keeps_used_resources_and_counters",
        Bound::Full,
        || {
            let node = RwNode::root();
            let first = node.ask(Write).expect_ready().expect("free");
            let fence = first.fence();
            drop(first);
            let sweeping = node.clone();
            let thread = thread::spawn(move || Driver::of(sweeping.domain()).sweep());
            let second = node.ask(Write).expect_ready().expect("free");
            join(thread);
            assert!(
                second.fence() > fence,
                "tokens should increase across a sweep"
            );
            Driver::of(node.domain()).sweep();
            assert!(
                node.lock().try_read_cached().is_none(),
                "the lock should be held"
            );
            drop(second);
            assert!(node.lock().try_read_cached().is_some());
        },
    );
}

#[test]
fn sweep_loses_no_incoming_want() {
    check("table::sweep_loses_no_incoming_want", Bound::Full, || {
        let pair = RwPair::default();
        // Create the resource and leave it idle.
        drop(pair.root.lock());
        let asking = pair.debtor_asks(Write).expect_waiting();
        let root = pair.root.clone();
        let thread = thread::spawn(move || Driver::of(root.domain()).sweep());
        pair.carry_up();
        join(thread);
        pair.settle();
        drop(asking.expect_woken().expect("granted"));
        pair.assert_idle();
    });
}
