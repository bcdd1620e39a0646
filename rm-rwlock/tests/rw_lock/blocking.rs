//! Tests of the lock's blocking API.

use std::cell::RefCell;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rm_rwlock::all::{LockSpec, lock_all, try_lock_all};
use rm_rwlock::{AcquireError, RwLock};

use crate::common::World;

/// Spins until a request is waiting for the lock that `guard` holds.
fn until_wanted(guard: &rm_rwlock::OwnedWriteGuard) {
    while !guard.is_wanted() {
        thread::yield_now();
    }
}

#[test]
fn blocked_thread_is_woken_by_a_release_on_another_thread() {
    let world = World::root();
    let lock = world.lock("x");
    let writer = lock.try_write_cached_owned().expect("free");
    thread::scope(|scope| {
        let waiting = scope.spawn(|| lock.read().blocking().map(|reader| reader.fence()));
        until_wanted(&writer);
        let written = writer.fence();
        drop(writer);
        let read = waiting.join().expect("no panic").expect("released");
        assert!(read > written);
    });
}

#[test]
fn blocked_thread_is_woken_by_its_timeout() {
    let world = World::root();
    let lock = world.lock("x");
    let writer = lock.try_write_cached_owned().expect("free");
    thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            let asking = lock.write().timeout(Duration::from_nanos(5));
            asking.blocking().map(drop)
        });
        until_wanted(&writer);
        world.sleep(5);
        let error = waiting.join().expect("no panic").expect_err("held");
        assert!(matches!(error, AcquireError::Timeout { .. }));
    });
}

#[test]
fn upgrading_thread_is_woken_by_the_last_reader() {
    let world = World::root();
    let lock = world.lock("x");
    let reader = lock.try_read_cached_owned().expect("free");
    thread::scope(|scope| {
        let (tx, rx) = mpsc::channel();
        let lock = &lock;
        let upgrading = scope.spawn(move || {
            let upgradable = lock.upgradable_read().blocking().expect("shared");
            tx.send(()).expect("the receiver exists");
            upgradable.upgrade().blocking().map(drop).is_ok()
        });
        rx.recv().expect("the other thread holds the lock");
        while !reader.is_wanted() {
            thread::yield_now();
        }
        drop(reader);
        assert!(upgrading.join().expect("no panic"));
    });
}

#[test]
fn lock_all_can_block() {
    let world = World::root();
    let names = ["a", "b"].map(LockSpec::write);
    let guards = lock_all(&world.domain, names.clone()).blocking();
    let guards = guards.expect("free");
    assert!(try_lock_all(&world.domain, names).blocking().is_err());
    drop(guards);
}

#[test]
fn thread_local_destructor_can_block() {
    struct Last(RwLock);
    impl Drop for Last {
        fn drop(&mut self) {
            assert!(self.0.read().blocking().is_ok());
        }
    }
    thread_local! {
        static LAST: RefCell<Option<Last>> = const { RefCell::new(None) };
    }
    let lock = World::root().lock("x");
    let last = lock.clone();
    let ending = thread::spawn(move || {
        LAST.with(|own| *own.borrow_mut() = Some(Last(last.clone())));
        // The blocking call creates thread-local state, which is destroyed before the destructor of
        // `LAST` runs.
        drop(last.read().blocking());
    });
    ending.join().expect("the thread did not panic");
    assert!(lock.try_write_cached().is_some());
}
