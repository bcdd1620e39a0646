//! Models of a type from a conflict table, whose modes take turns on the fast path.

use rm_core::modes::ConflictTable as _;
use rm_core::runtime::AcquireError;
use rm_loom::check::{Bound, check};
use rm_loom::engine::{block_on, join, thread};
use rm_loom::local::Local;
use rm_loom::lock::ModelLock as _;
use rm_loom::matrix;
use rm_loom::subject::AllModes;
use rm_types::Lock;

rm_core::lock_type! {
    struct Journal { id: 5_001, name: "journal" }
    enum Mode {
        Read: read, conflicts [Append];
        Append: write, conflicts [Read];
    }
}

rm_loom::models! { mod suite for table Journal }

#[test]
fn suite_converts_on_the_shared_fast_path() {
    let upgrades = matrix::upgrades::<Local<AllModes<Journal>>>();
    assert!(upgrades.contains(&[Mode::Read, Mode::Read, Mode::Append]));
}

rm_core::lock_type! {
    /// A table that needs several groups of compatibility classes.
    struct Ring { id: 5_002, name: "ring" }
    enum Side {
        North: write, conflicts [East, West];
        East: write, conflicts [North, South];
        South: write, conflicts [East, Up];
        Up: write, conflicts [South, West];
        West: write, conflicts [Up, North];
    }
}

#[test]
fn suite_sees_the_conflicts_of_every_class_group() {
    type RingLock = Local<AllModes<Ring>>;
    for [one, other] in matrix::pairs::<RingLock>() {
        let (seen, stated) = (RingLock::conflict(one, other), Ring::conflict(one, other));
        assert_eq!(seen, stated, "{one:?} and {other:?}");
    }
}

/// Returns a lock whose fast path is open for readers.
fn open_for_readers() -> Lock<Journal> {
    let lock = Lock::new(&rm_core::doc::domain().with_type(Journal), "x");
    for _ in 0..2 {
        drop(block_on(lock.acquire(Mode::Read)));
    }
    lock
}

#[test]
fn reader_does_not_enter_a_fast_path_that_reopened_for_appenders() {
    check(
        "conflict_table::reader_does_not_enter_a_fast_path_that_reopened_for_appenders",
        Bound::Given,
        || {
            let lock = open_for_readers();
            let other = lock.clone();
            let reader = thread::spawn(move || other.try_acquire_cached_owned(Mode::Read));
            // The first request changes the class, and the second one reopens the fast path.
            drop(block_on(lock.try_acquire(Mode::Append)));
            let appender = lock.try_acquire_cached(Mode::Append);
            assert!(join(reader).is_none() || appender.is_none());
        },
    );
}

#[test]
fn one_of_two_fast_path_readers_converts() {
    check(
        "conflict_table::one_of_two_fast_path_readers_converts",
        Bound::Given,
        || {
            let lock = open_for_readers();
            let [first, second] = [(); 2].map(|()| {
                let mut guard = lock.try_acquire_cached_owned(Mode::Read).expect("cached");
                async move { guard.convert(Mode::Append).await }
            });
            let other = thread::spawn(move || block_on(first));
            let mut outcomes = [block_on(second), join(other)];
            outcomes.sort_by_key(Result::is_err);
            assert!(matches!(
                outcomes,
                [Ok(()), Err(AcquireError::WouldDeadlock { .. })]
            ));
            assert!(block_on(lock.try_acquire(Mode::Read)).is_ok());
        },
    );
}

#[test]
fn loss_signal_races_release() {
    check(
        "conflict_table::loss_signal_races_release",
        Bound::Full,
        || {
            let guard = open_for_readers()
                .try_acquire_cached_owned(Mode::Read)
                .expect("cached");
            let signal = guard.loss_signal();
            let holder = thread::spawn(move || drop(guard));
            assert_eq!(block_on(signal), None);
            join(holder);
        },
    );
}

#[test]
fn default_lock_works_in_a_model() {
    check(
        "conflict_table::default_lock_works_in_a_model",
        Bound::Given,
        || {
            let lock = rm_rwlock::RwLock::default();
            let request = lock.write_owned();
            let other = thread::spawn(move || block_on(request).is_ok());
            assert!(block_on(lock.write()).is_ok());
            assert!(join(other));
        },
    );
}
