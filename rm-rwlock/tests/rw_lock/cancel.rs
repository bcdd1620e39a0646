//! Cancellation tests. Each request is dropped at three points: before its first poll, while it
//! waits, and after it was granted but before it is polled again.

use core::future::IntoFuture;

use rm_core::runtime::{Handle, Resource};
use rm_rwlock::all::{AllGuards, AnyGuard, LockAll, LockSpec, LockingAll, lock_all};
use rm_rwlock::guarded::{DataGuard, Guarded};
use rm_rwlock::{
    Acquiring, OwnedReadGuard, OwnedUpgradableGuard, OwnedWriteGuard, Read, ReadGuard, Request,
    RwLock, RwLockType, Upgradable, UpgradableGuard, Upgrade, Upgrading, Write, WriteGuard,
};

use crate::common::{World, step};

/// Checks that dropping the request created by `ask` leaves the lock free. The request is dropped
/// before its first poll, while it waits, and after it was granted.
fn assert_cancellation_leaves_no_state<I: IntoFuture>(world: &World, ask: impl Fn(&RwLock) -> I) {
    let lock = world.lock("x");
    drop(ask(&lock).into_future());
    assert!(lock.try_write_cached().is_some(), "before the first poll");

    let blocker = lock.try_write_cached().expect("free");
    let mut asking = step(ask(&lock));
    assert!(asking.is_pending());
    drop(asking);
    drop(blocker);
    assert!(lock.try_write_cached().is_some(), "while it waited");

    let blocker = lock.try_write_cached().expect("free");
    let mut asking = step(ask(&lock));
    assert!(asking.is_pending());
    drop(blocker);
    drop(asking);
    assert!(lock.try_write_cached().is_some(), "after the grant");
    assert_eq!(world.domain.totals().waiting, 0);
}

#[test]
fn dropped_read_request_leaves_no_state() {
    assert_cancellation_leaves_no_state(&World::root(), RwLock::read_owned);
}

#[test]
fn dropped_upgradable_read_request_leaves_no_state() {
    assert_cancellation_leaves_no_state(&World::root(), RwLock::upgradable_read_owned);
}

#[test]
fn dropped_write_request_leaves_no_state() {
    assert_cancellation_leaves_no_state(&World::root(), RwLock::write_owned);
}

#[test]
fn dropped_lock_all_request_leaves_no_state() {
    let world = World::root();
    let names = || {
        [
            LockSpec::read("a"),
            LockSpec::write("x"),
            LockSpec::write("z"),
        ]
    };
    assert_cancellation_leaves_no_state(&world, |_| lock_all(&world.domain, names()));
    assert!(world.lock("a").try_write_cached().is_some());
    assert!(world.lock("z").try_write_cached().is_some());
}

#[test]
fn dropped_guarded_data_request_leaves_no_state() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), 0);
    let open = |data: Guarded<i32>| async move { data.write().await.map(drop) };
    assert_cancellation_leaves_no_state(&world, |_| open(data.clone()));
}

#[test]
fn dropping_a_lost_future_has_no_effect() {
    let mut world = World::debtor();
    world.begin_session();
    world.grant_all("x");
    let lock = world.lock("x");
    let writer = lock.try_write_cached().expect("granted");
    let mut first = step(writer.lost());
    assert!(first.is_pending());
    drop(first);
    drop(writer.lost());
    let mut again = step(writer.lost());
    assert!(again.is_pending());
    world.end_session();
    let _why = again.ready();
    assert!(!writer.is_valid());
}

#[test]
fn dropping_the_lost_future_of_several_guards_has_no_effect() {
    let mut world = World::debtor();
    world.begin_session();
    world.grant_all("x");
    world.grant_all("y");
    let names = [LockSpec::write("x"), LockSpec::read("y")];
    let guards = step(lock_all(&world.domain, names))
        .ready()
        .expect("cached");
    let mut first = step(guards.lost());
    assert!(first.is_pending());
    drop(first);
    let mut again = step(guards.lost());
    assert!(again.is_pending());
    world.end_session();
    assert_eq!(again.ready().name, b"x");
}

#[test]
fn dropping_a_waiting_upgrade_admits_readers() {
    let lock = World::root().lock("x");
    let _reader = lock.try_read_cached().expect("free");
    let mut upgrading = step(lock.try_upgradable_read_cached().expect("shared").upgrade());
    assert!(upgrading.is_pending());
    assert!(lock.try_read_cached().is_none());
    drop(upgrading);
    assert!(lock.try_read_cached().is_some());
}

#[test]
fn handles_requests_and_guards_are_send_sync_and_unpin() {
    fn bounds<T: Send + Sync + Unpin>() {}
    type Borrowed<'a> = &'a Resource<RwLockType>;
    type Owned = Handle<RwLockType>;
    bounds::<RwLock>();
    bounds::<(ReadGuard<'_>, UpgradableGuard<'_>, WriteGuard<'_>)>();
    bounds::<(OwnedReadGuard, OwnedUpgradableGuard, OwnedWriteGuard)>();
    bounds::<(Request<Read, Borrowed<'_>>, Request<Write, Owned>)>();
    bounds::<(Acquiring<Upgradable, Borrowed<'_>>, Acquiring<Write, Owned>)>();
    bounds::<(Upgrade<Borrowed<'_>>, Upgrading<Owned>)>();
    bounds::<(LockAll, LockingAll, AllGuards, AnyGuard)>();
    bounds::<(Guarded<u8>, DataGuard<u8, Write, Owned>)>();
}

#[test]
fn method_futures_are_send() {
    fn sendable<T: Send>(_: T) {}
    let world = World::root();
    let lock = world.lock("x");
    let data = Guarded::new(lock.clone(), 0);
    let guard = lock.try_write_cached().expect("free");
    sendable(guard.lost());
    sendable(guard.wanted());
    sendable(guard.release());
    sendable(data.read());
    sendable(data.write());
    let guards = step(lock_all(&world.domain, [LockSpec::read("x")])).ready();
    let guards = guards.expect("free");
    sendable(guards.lost());
    sendable(guards.release());
}

#[cfg(not(debug_assertions))]
#[test]
fn plain_request_and_guard_are_small() {
    type Borrowed<'a> = &'a Resource<RwLockType>;
    assert!(size_of::<Request<Read, Borrowed<'_>>>() <= 48);
    assert!(size_of::<ReadGuard<'_>>() <= 32);
}
