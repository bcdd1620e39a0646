//! What the holders of a semaphore observe while several nodes wait for it.

use rm_types::semaphore::OwnedPermit;

use super::net::{Net, TICK, wanted};

/// The nodes of six waiters.
const SIX: [usize; 6] = [2, 3, 2, 3, 2, 3];

/// Acquires 100 permits on node 1, each with a promise to yield within 100 ticks.
fn hold_with_promises(net: &Net) -> Vec<OwnedPermit> {
    let request = || net.slots[1].acquire_owned(1).yields_within(TICK * 100);
    (0..100).map(|_| net.granted(request())).collect()
}

#[test]
fn six_waiters_make_six_holders_yield() {
    let net = Net::new(&[0, 0, 0], 100);
    let mut held = net.hold(1, 100);
    let _waiting = net.queue(SIX);
    net.ticks(40);

    held.retain(|permit| wanted(permit).is_none());
    assert_eq!(held.len(), 94);
}

#[test]
fn holder_is_not_wanted_while_enough_permits_are_idle() {
    let net = Net::new(&[0, 0, 0], 100);
    let mut held = net.hold(1, 100);
    held.truncate(2);

    let _waiting = net.queue(SIX);
    for _ in 0..40 {
        net.ticks(1);
        assert_eq!(wanted(&held[0]), None);
    }
}

#[test]
fn enough_releases_in_time_save_the_other_holders() {
    let net = Net::new(&[0, 0, 0], 100);
    let mut held = hold_with_promises(&net);
    let _waiting = net.queue(SIX);
    while !held[0].is_wanted() {
        net.ticks(1);
    }

    // Less than a round trip remains until the promises expire.
    net.ticks(99);
    held.truncate(94);
    net.ticks(200);
    assert!(held.iter().all(OwnedPermit::is_valid));
}

#[test]
fn every_holder_is_notified_and_every_broken_promise_ends() {
    let net = Net::new(&[0, 0, 0], 100);
    let held = hold_with_promises(&net);
    let _waiting = net.queue(SIX);
    net.ticks(40);
    assert!(held.iter().all(OwnedPermit::is_wanted));

    net.ticks(100);
    assert!(!held.iter().any(OwnedPermit::is_valid));
}

#[test]
fn wanted_names_a_request_that_still_waits() {
    let net = Net::new(&[0, 0, 0], 10);
    let mut large = net.granted(net.slots[1].acquire_owned(10));
    let mut waiting = net.queue([2, 3].repeat(5));
    net.ticks(40);
    assert_eq!(wanted(&large).as_deref(), Some("waiter 0"));

    drop(waiting.remove(0));
    net.ticks(40);
    let part = large.split(1).expect("the permit has ten units");
    assert_eq!(wanted(&part).as_deref(), Some("waiter 1"));
}
