//! Groups A and J of the classic scenarios: the lifecycle of domains, resources and requests, and
//! resource names. The tests run on complete domains.

use std::cell::Cell;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::id::{BadName, ResourceKey};
use rm_core::runtime::{AcquireError, Handle};
use rm_rwlock::{RwLock, RwLockType};
use rm_tests::star::{Asking, Star};

#[test]
fn a1_a_new_domain_has_nothing() {
    let nodes = Star::new(1);
    for node in [0, 1] {
        let totals = nodes.domain(node).totals();
        assert_eq!((totals.resources, totals.holds, totals.waiting), (0, 0, 0));
    }
}

#[test]
fn a3_a4_a_resource_is_created_when_named_and_evicted_when_unused() {
    let nodes = Star::new(0);
    let lock = nodes.lock(0, "x");
    let same = nodes.lock(0, "x");
    assert_eq!(nodes.domain(0).totals().resources, 1);
    drop((lock, same));
    // The first sweep marks the resource as unused, and the second evicts it.
    Driver::of(nodes.domain(0)).sweep();
    Driver::of(nodes.domain(0)).sweep();
    assert_eq!(nodes.domain(0).totals().resources, 0);
}

#[test]
fn a5_a11_the_root_of_a_resource_has_its_capital_and_a_debtor_nothing() {
    let nodes = Star::new(1);
    let key = ResourceKey::new(b"x").expect("a name");
    for (node, is_root) in [(0, true), (1, false)] {
        let handle: Handle<RwLockType> = nodes.domain(node).resource(&key).expect("room");
        handle.with_owner(|owner| {
            assert_eq!(owner.is_root(), is_root);
            assert_eq!(owner.cached() == owner.capital(), is_root);
        });
    }
}

#[test]
fn a13_a_request_for_the_whole_capital_is_granted_and_released() {
    let nodes = Star::new(0);
    let lock = nodes.lock(0, "x");
    let guard = nodes.ask(lock.write()).guard();
    assert!(guard.is_valid());
    drop(guard);
    assert!(lock.try_write_cached().is_some());
}

#[test]
fn a14_a_domain_that_was_shut_down_denies_new_requests() {
    let nodes = Star::new(0);
    nodes.domain(0).shut_down();
    let denied = nodes.ask(nodes.lock(0, "x").read_owned()).outcome();
    assert_eq!(denied.err(), Some(AcquireError::ShuttingDown));
}

#[test]
fn dlm_a5_names_have_1_to_255_bytes_of_any_value_and_a_prefix_is_another_name() {
    let nodes = Star::new(0);
    let lock = |name: &[u8]| RwLock::new(nodes.domain(0), name);
    for name in [&[7][..], &[7; 255], b"a\0b", b"\xff\xfe", b"a", b"a\0"] {
        let lock = lock(name);
        let _first = nodes.ask(lock.write()).guard();
        assert!(
            nodes.ask(lock.try_write()).outcome().is_err(),
            "the same name"
        );
        assert!(
            !nodes
                .ask(RwLock::new(nodes.domain(0), [name, b"!"].concat()).try_write())
                .waits()
        );
    }
    let _short = nodes.ask(lock(b"ab").write_owned()).guard();
    let mut longer = nodes.ask(lock(b"abc").write_owned());
    assert!(longer.holds(), "another lock");
    for (name, bad) in [
        (&[][..], BadName::Empty),
        (&[7; 256], BadName::TooLong { bytes: 256 }),
    ] {
        let refused = nodes.ask(lock(name).write_owned()).outcome();
        assert_eq!(refused.err(), Some(AcquireError::BadName(bad)));
    }
}

#[test]
fn dlm_a9_an_available_lock_is_granted_at_the_first_poll_and_others_later() {
    let nodes = Star::new(1);
    let lock = nodes.lock(1, "x");
    drop(nodes.ask(lock.write()));
    assert!(lock.try_write_cached().is_some(), "no message was needed");
    let reader = nodes.ask(lock.read()).guard();
    let mut writer = nodes.ask(lock.write());
    assert!(writer.waits());
    drop(reader);
    assert!(writer.holds());
}

#[test]
fn dlm_g11_releasing_a_lost_guard_is_not_an_error() {
    let nodes = Star::new(2);
    let (first, second) = (nodes.lock(1, "x"), nodes.lock(2, "x"));
    let lost = nodes.ask(first.write()).guard();
    nodes.disconnect(1);
    assert!(!lost.is_valid());
    let guard = nodes.ask(second.write()).guard();
    drop(lost);
    nodes.settle();
    assert!(guard.is_valid());
    assert!(nodes.lock(0, "x").try_read_cached().is_none());
}

#[test]
fn dlm_g12_a_request_that_is_dropped_before_its_grant_was_seen_leaves_no_hold() {
    let nodes = Star::new(1);
    let lock = nodes.lock(1, "x");
    for is_in_flight in [true, false] {
        let asking = Asking::begin(lock.write());
        if !is_in_flight {
            nodes.settle();
        }
        drop(asking);
        nodes.settle();
        assert_eq!(nodes.domain(1).totals().holds, 0);
    }
    assert!(lock.try_write_cached().is_some(), "the credit is cached");
}

#[test]
fn j1_ten_locks_are_held_concurrently_and_released() {
    let nodes = Star::new(1);
    let locks: Vec<_> = (0..10)
        .map(|n| nodes.lock(1, &format!("file/{n}")))
        .collect();
    let guards: Vec<_> = locks
        .iter()
        .map(|lock| nodes.ask(lock.write()).guard())
        .collect();
    assert!(guards.iter().all(|guard| guard.is_valid()));
    assert_eq!(nodes.domain(1).totals().holds, 10);
    drop(guards);
    assert_eq!(nodes.domain(1).totals().holds, 0);
}

#[test]
fn j2_three_concurrent_requests_on_one_handle_are_served_in_turn() {
    let nodes = Star::new(1);
    let lock = nodes.lock(1, "x");
    let mut all = [0; 3].map(|_| Some(nodes.ask(lock.write())));
    for turn in 0..3 {
        let waiting = all[turn..].iter_mut().flatten();
        let states: Vec<_> = waiting.map(|asking| asking.holds()).collect();
        assert_eq!(states.iter().filter(|&&holds| holds).count(), 1);
        assert!(states[0], "the oldest request holds the lock");
        all[turn] = None;
        nodes.settle();
    }
}

#[test]
fn j3_a_refusal_ends_the_request_and_leaves_nothing() {
    let nodes = Star::with(1, |mut settings| {
        settings.resources_max = 1;
        settings
    });
    let _only = nodes.lock(0, "other");
    let refused = nodes.ask(nodes.lock(1, "x").write_owned()).outcome();
    assert_eq!(refused.err(), Some(AcquireError::Refused));
    let totals = nodes.domain(1).totals();
    assert_eq!((totals.holds, totals.waiting), (0, 0));
}

#[test]
fn dlm_b7_a_request_overtakes_only_those_within_its_priority_duration() {
    let nodes = Star::new(0);
    let lock = nodes.lock(0, "x");
    nodes.advance(Duration::from_secs(10));
    let held = nodes.ask(lock.write()).guard();
    let mut old = nodes.ask(lock.write());
    nodes.advance(Duration::from_millis(600));
    let mut young = nodes.ask(lock.write());
    nodes.advance(Duration::from_millis(300));
    let mut urgent = nodes.ask(lock.write().priority(Duration::from_millis(500)));
    drop(held);
    assert!(
        old.holds() && young.waits() && urgent.waits(),
        "a request 900 ms older is not overtaken"
    );
    drop(old);
    assert!(
        urgent.holds() && young.waits(),
        "a request 300 ms older is overtaken"
    );
    drop(urgent);
    assert!(young.holds());
}

#[test]
fn j5_a_reader_notified_of_a_writer_releases_and_reads_the_new_version() {
    let nodes = Star::new(2);
    let (reads, writes) = (
        nodes.lock(1, "configuration"),
        nodes.lock(2, "configuration"),
    );
    let version = Cell::new(1);
    let reader = nodes.ask(reads.read()).guard();
    let mut told = nodes.ask(reader.wanted());
    assert!(told.waits() && !reader.is_wanted());
    let writer = nodes.ask(writes.write().label("new version"));
    let waiter = told
        .outcome()
        .expect("the reader is notified and its lock is not lost");
    assert_eq!(waiter.label, "new version");
    drop(reader);
    let mut again = nodes.ask(reads.read());
    assert!(again.waits());
    let writer = writer.guard();
    version.set(2);
    drop(writer);
    nodes.settle();
    assert!(again.holds() && version.get() == 2);
}
