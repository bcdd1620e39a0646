//! Tests that guards behave across processes as users of local read-write locks expect. They cover
//! upgradable guards as in `async-lock` and `parking_lot`, downgrades as in `tokio`, recursive
//! reads, acquiring several locks together, and data protected by a lock.
//!
//! `n0` is the root. The other nodes represent processes that borrow from it.

use rm_core::runtime::AcquireError;
use rm_rwlock::all::{LockSpec, lock_all, try_lock_all};
use rm_rwlock::guarded::{DataGuard, Guarded, OpenRefused};
use rm_tests::star::{Asking, Star};

#[test]
fn upgradable_guard_admits_remote_readers_but_no_other_upgradable_guard() {
    let nodes = Star::new(2);
    let (here, there) = (nodes.lock(1, "x"), nodes.lock(2, "x"));
    let _upgradable = nodes.ask(here.upgradable_read()).guard();
    let _reader = nodes.ask(there.try_read()).guard();
    let second = nodes.ask(there.try_upgradable_read()).outcome();
    assert!(matches!(second, Err(AcquireError::Busy { .. })));
    assert!(nodes.ask(there.try_write()).outcome().is_err());
}

#[test]
fn upgrade_waits_for_a_remote_reader_and_no_writer_intervenes() {
    let nodes = Star::new(2);
    let (here, there) = (nodes.lock(1, "x"), nodes.lock(2, "x"));
    let upgradable = nodes.ask(here.upgradable_read()).guard();
    let reader = nodes.ask(there.read()).guard();
    let mut writing = nodes.ask(there.write());
    let mut upgrading = nodes.ask(upgradable.upgrade());
    assert!(writing.waits() && upgrading.waits());
    drop(reader);
    nodes.settle();
    let writer = upgrading.guard();
    assert!(writing.waits());
    drop(writer);
    nodes.settle();
    assert!(writing.holds());
}

#[test]
fn cancelled_upgrade_unblocks_remote_readers() {
    let nodes = Star::new(2);
    let (here, there) = (nodes.lock(1, "x"), nodes.lock(2, "x"));
    let upgradable = nodes.ask(here.upgradable_read()).guard();
    let _reader = nodes.ask(there.read()).guard();
    let mut upgrading = nodes.ask(upgradable.upgrade());
    assert!(upgrading.waits());
    drop(upgrading);
    nodes.settle();
    assert!(nodes.ask(there.try_read()).holds());
    assert!(
        nodes.ask(there.upgradable_read()).holds(),
        "the upgradable slot is free"
    );
}

#[test]
fn try_upgrade_blocked_by_a_remote_reader_returns_the_guard() {
    let nodes = Star::new(2);
    let (here, there) = (nodes.lock(1, "x"), nodes.lock(2, "x"));
    let upgradable = nodes.ask(here.upgradable_read()).guard();
    let reader = nodes.ask(there.read()).guard();
    let error = nodes.ask(upgradable.try_upgrade()).outcome();
    let error = error.expect_err("a reader blocks the upgrade");
    assert!(matches!(error.why, AcquireError::Busy { .. }));
    drop(reader);
    assert!(nodes.ask(error.into_guard().try_upgrade()).holds());
}

#[test]
fn downgrade_admits_remote_readers_but_no_writer() {
    let nodes = Star::new(2);
    let (here, there) = (nodes.lock(1, "x"), nodes.lock(2, "x"));
    let writer = nodes.ask(here.write()).guard();
    let mut reading = nodes.ask(there.read());
    let mut writing = nodes.ask(there.write());
    assert!(reading.waits());
    let reader = writer.downgrade();
    nodes.settle();
    assert!(reading.holds() && writing.waits());
    drop((reader, reading));
    nodes.settle();
    assert!(writing.holds());
}

#[test]
fn uncontended_downgrade_and_upgrade_send_no_messages() {
    let nodes = Star::new(1);
    let lock = nodes.lock(1, "x");
    let writer = nodes.ask(lock.write()).guard();
    let upgradable = writer.downgrade_to_upgradable();
    assert_eq!(nodes.settle(), 0);
    let upgrading = Asking::begin(upgradable.upgrade());
    assert_eq!(nodes.settle(), 0);
    drop(upgrading.guard().downgrade());
    assert_eq!(nodes.settle(), 0);
}

#[test]
fn recursive_read_bypasses_a_remote_writer_and_sends_no_messages() {
    let nodes = Star::new(2);
    let (here, there) = (nodes.lock(1, "x"), nodes.lock(2, "x"));
    let first = nodes.ask(here.read()).guard();
    let mut writing = nodes.ask(there.write());
    assert!(
        nodes.ask(here.read()).waits(),
        "a plain second read would deadlock"
    );
    nodes.settle();
    let second = first.read_recursive();
    assert_eq!(nodes.settle(), 0);
    drop(first);
    nodes.settle();
    assert!(writing.waits() && second.is_valid());
    drop(second);
    nodes.settle();
    assert!(writing.holds());
}

#[test]
fn two_processes_that_name_several_locks_in_opposite_orders_both_get_them() {
    let nodes = Star::new(2);
    let names = ["a", "b"].map(LockSpec::write);
    let mut turned = names.clone();
    turned.reverse();
    let mut first = Asking::begin(lock_all(nodes.domain(1), names));
    let mut second = Asking::begin(lock_all(nodes.domain(2), turned));
    // Each lock is requested only after the previous one is acquired, so this takes several rounds.
    for _ in 0..2 {
        nodes.settle();
        let _waits = (first.waits(), second.waits());
    }
    nodes.settle();
    assert!(
        first.holds() != second.holds(),
        "exactly one request has all its locks"
    );
    let (winner, mut loser) = if first.holds() {
        (first, second)
    } else {
        (second, first)
    };
    drop(winner);
    for _ in 0..2 {
        nodes.settle();
        let _waits = loser.waits();
    }
    nodes.settle();
    assert!(loser.holds());
}

#[test]
fn a_try_for_several_locks_leaves_none_held_in_any_process() {
    let nodes = Star::new(2);
    let there = nodes.lock(2, "b");
    let _held = nodes.ask(there.write()).guard();
    let mut trying = nodes.ask(try_lock_all(
        nodes.domain(1),
        ["a", "b"].map(LockSpec::write),
    ));
    if trying.waits() {
        nodes.settle();
    }
    assert!(trying.outcome().is_err());
    let free = nodes.lock(2, "a");
    assert!(nodes.ask(free.try_write()).holds());
}

#[test]
fn data_is_current_until_another_process_has_written() {
    let nodes = Star::new(2);
    let data = Guarded::new(nodes.lock(1, "x"), 1);
    let there = nodes.lock(2, "x");
    let is_current = || DataGuard::is_current(&nodes.ask(data.read()).guard());
    DataGuard::mark_current(&nodes.ask(data.write()).guard());
    assert!(is_current());
    drop(nodes.ask(there.read()).guard());
    assert!(is_current(), "the other only read");
    drop(nodes.ask(there.write()).guard());
    assert!(!is_current(), "the other may have written");
}

#[test]
fn data_opened_by_a_lost_guard_cannot_be_opened_in_the_next_session() {
    let nodes = Star::new(1);
    let data = Guarded::new(nodes.lock(1, "x"), 1);
    let former = nodes.ask(data.write()).guard();
    nodes.disconnect(1);
    assert!(!DataGuard::guard(&former).is_valid());
    assert!(
        nodes.ask(nodes.lock(0, "x").try_write()).holds(),
        "the lock is available again"
    );
    nodes.connect(1);
    let guard = nodes.ask(data.lock().write()).guard();
    let refused = data
        .open(guard)
        .expect_err("the lost guard still has the data open");
    assert_eq!(refused.why, OpenRefused::InUse);
    drop(former);
    assert!(data.open(refused.guard).is_ok());
}
