//! The locks of `rm_loom::app::steps::parking_lot`.

use std::panic::{AssertUnwindSafe, catch_unwind};

use rm_loom::app::Model;
use rm_loom::app::steps::atomic::{AtomicBool, Ordering::SeqCst};
use rm_loom::app::steps::parking_lot::{Mutex, RwLock, RwLockUpgradableReadGuard};

use super::model_local::pair;
use super::model_mutexes::assert_fails;

/// Increments the count through an upgrade, and asserts that no writer has intervened.
fn increment_by_upgrade(count: &RwLock<u8>) {
    let reader = count.upgradable_read();
    let before = *reader;

    let mut writer = RwLockUpgradableReadGuard::upgrade(reader);
    assert_eq!(*writer, before);
    *writer += 1;
}

#[test]
fn race_between_a_read_and_a_write_is_found() {
    let scenario = pair::<RwLock<u8>>(async |_, count, _| {
        let before = *count.read();
        assert_eq!(*count.write(), before, "changed");
        *count.write() += 1;
    });
    assert_fails("changed", scenario);
}

#[test]
fn no_writer_interrupts_an_upgrade() {
    let rivals: [fn(&RwLock<u8>); 3] = [
        |count| *count.write() += 1,
        |count| _ = count.try_write().map(|mut writer| *writer += 1),
        increment_by_upgrade,
    ];
    for rival in rivals {
        let scenario = pair(async move |_, count, index| match index {
            0 => increment_by_upgrade(&count),
            _ => rival(&count),
        });
        Model::lenient().exhaustive().check(scenario);
    }
}

#[test]
fn upgradable_reader_admits_readers_but_no_writer() {
    let lock = RwLock::new(0);
    let _upgradable = lock.upgradable_read();
    assert!(lock.try_read().is_some() && lock.try_write().is_none());
}

#[test]
fn try_read_fails_behind_a_waiting_writer() {
    let scenario = pair::<RwLock<()>>(async |_, lock, index| match index {
        0 => drop((lock.read(), lock.try_read().expect("refused"))),
        _ => drop(lock.write()),
    });
    assert_fails("refused", scenario);
}

#[test]
fn upgradable_reader_reads_again_while_a_writer_waits() {
    let scenario = pair::<RwLock<()>>(async |_, lock, index| match index {
        0 => drop((lock.upgradable_read(), lock.read())),
        _ => drop(lock.write()),
    });
    Model::lenient().exhaustive().check(scenario);
}

#[test]
fn lock_stays_locked_during_an_upgrade() {
    let scenario = pair::<(RwLock<()>, AtomicBool)>(async |_, state, index| {
        let (lock, is_held) = &*state;
        if index == 1 {
            let seen = [is_held.load(SeqCst), lock.is_locked(), is_held.load(SeqCst)];
            return assert_ne!(seen, [true, false, true]);
        }

        let reader = lock.upgradable_read();
        is_held.store(true, SeqCst);
        let _writer = RwLockUpgradableReadGuard::upgrade(reader);
        is_held.store(false, SeqCst);
    });
    Model::lenient().exhaustive().check(scenario);
}

#[test]
fn failed_try_does_not_hold_the_lock() {
    let scenario = pair::<(RwLock<()>, AtomicBool)>(async |_, state, index| {
        let (lock, has_written) = &*state;
        if index == 1 {
            let writer = lock.try_write();
            return has_written.store(writer.is_some(), SeqCst);
        }

        drop(lock.read());
        if lock.is_locked() {
            let _reader = lock.read();
            assert!(has_written.load(SeqCst), "the lock had no holder");
        }
    });
    Model::lenient().exhaustive().check(scenario);
}

#[test]
fn paused_holder_is_visible() {
    let scenario = pair::<Mutex<()>>(async |_, mutex, index| match index {
        0 => drop(mutex.lock()),
        _ => assert!(!mutex.is_locked(), "seen"),
    });
    assert_fails("seen", scenario);
}

#[test]
fn failure_names_the_line_of_the_caller() {
    let scenario = pair::<Mutex<()>>(async |_, mutex, _| drop((mutex.lock(), mutex.lock())));
    assert_fails(file!(), scenario);
}

#[test]
fn panic_does_not_poison() {
    let (mutex, lock) = (Mutex::new(1), RwLock::new(2));
    let _ = catch_unwind(AssertUnwindSafe(|| {
        let _guards = (mutex.lock(), lock.write());
        panic!("caught");
    }));

    assert_eq!((*mutex.lock(), *lock.read()), (1, 2));
    assert!(mutex.try_lock().is_some() && lock.try_write().is_some());
    assert_eq!((mutex.into_inner(), lock.into_inner()), (1, 2));
}
