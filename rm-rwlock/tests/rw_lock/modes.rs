//! Tests of mode compatibility and of guard conversions.

use std::time::{Duration, Instant};

use rm_core::error::LostReason;
use rm_rwlock::doc::{block_on, domain};
use rm_rwlock::{AcquireError, RwLock, UpgradeError};

use crate::common::{World, step};

#[test]
fn upgradable_reader_coexists_with_readers_but_not_with_another() {
    let lock = RwLock::new(&domain(), "x");
    block_on(async {
        let upgradable = lock.upgradable_read().await.expect("free");
        let reader = lock.try_read().await.expect("shared");
        let second = lock.try_upgradable_read().await;
        assert!(matches!(second, Err(AcquireError::Busy { .. })));
        assert!(lock.try_upgradable_read_cached().is_none());
        assert!(lock.try_write_cached().is_none());
        drop((upgradable, reader));
        assert!(lock.try_upgradable_read_cached().is_some());
    });
}

#[test]
fn owned_guards_outlive_their_lock_handle() {
    let domain = domain();
    let name = || RwLock::new(&domain, "x");
    block_on(async {
        let guards = (
            name().try_read_owned().await.expect("free"),
            name().try_upgradable_read_owned().await.expect("shared"),
        );
        assert!(name().try_write_owned().await.is_err());
        assert!(name().try_write_cached_owned().is_none());
        drop(guards);
        drop(name().upgradable_read_owned().await.expect("free"));
        drop(name().write_owned().await.expect("free"));
    });
    drop(name().try_read_cached_owned().expect("cached"));
    drop(name().try_upgradable_read_cached_owned().expect("cached"));
    drop(name().try_write_cached_owned().expect("cached"));
}

#[test]
fn upgrade_waits_for_current_readers_and_blocks_new_ones() {
    let lock = RwLock::new(&domain(), "x");
    let reader = lock.try_read_cached().expect("free");
    let upgradable = lock.try_upgradable_read_cached().expect("shared");
    let mut upgrading = step(upgradable.upgrade());
    assert!(upgrading.is_pending());
    assert!(lock.try_read_cached().is_none(), "new readers are blocked");
    drop(reader);
    let writer = upgrading
        .ready()
        .expect("the last reader has released the lock");
    assert!(lock.try_read_cached().is_none(), "the writer is exclusive");
    drop(writer);
    assert!(lock.try_write_cached().is_some());
}

#[test]
fn upgrade_takes_priority_over_an_older_writer() {
    let lock = RwLock::new(&domain(), "x");
    let upgradable = lock.try_upgradable_read_cached().expect("free");
    let mut writing = step(lock.write());
    assert!(writing.is_pending());
    let writer = step(upgradable.upgrade()).ready().expect("goes first");
    assert!(writing.is_pending());
    drop(writer);
    assert!(writing.ready().is_ok());
}

#[test]
fn upgraded_writer_has_a_higher_token_than_earlier_readers() {
    let lock = RwLock::new(&domain(), "x");
    let upgradable = lock.try_upgradable_read_cached().expect("free");
    let before = upgradable.fence();
    let reader = lock.try_read_cached().expect("shared").fence();
    let writer = step(upgradable.upgrade()).ready().expect("alone");
    assert!(writer.fence() > before && writer.fence() > reader);
    assert_eq!(writer.fence() % 2, 1);
    let written = writer.fence();
    drop(writer);
    let after = lock.try_read_cached().expect("free").fence();
    assert!(after > written);
}

#[test]
fn failed_try_upgrade_returns_the_guard() {
    let lock = RwLock::new(&domain(), "x");
    let reader = lock.try_read_cached().expect("free");
    let upgradable = lock.try_upgradable_read_cached().expect("shared");
    let error = step(upgradable.try_upgrade())
        .ready()
        .expect_err("a reader");
    assert!(matches!(error.why, AcquireError::Busy { .. }));
    assert_eq!(
        error.to_string(),
        "cannot upgrade the lock: busy: held by a node"
    );
    let upgradable = error.into_guard();
    assert!(upgradable.is_valid());
    assert!(lock.try_upgradable_read_cached().is_none(), "still held");
    drop(reader);
    assert!(step(upgradable.try_upgrade()).ready().is_ok());
}

#[test]
fn timed_out_upgrade_returns_the_guard() {
    let world = World::root();
    let lock = world.lock("x");
    let _reader = lock.try_read_cached().expect("free");
    let upgradable = lock.try_upgradable_read_cached().expect("shared");
    let mut upgrading = step(upgradable.upgrade().timeout(Duration::from_nanos(5)));
    assert!(upgrading.is_pending());
    world.sleep(5);
    let Err(UpgradeError { guard, why }) = upgrading.ready() else {
        panic!("a reader holds the lock");
    };
    assert!(matches!(why, AcquireError::Timeout { .. }));
    assert!(guard.is_valid());
    assert!(
        lock.try_read_cached().is_some(),
        "readers are admitted again"
    );
}

#[test]
fn uncontended_upgrade_succeeds_despite_an_expired_deadline() {
    let world = World::root();
    let lock = world.lock("x");
    let deadline = Instant::now();
    let upgradable = lock.try_upgradable_read_cached().expect("free");
    let upgraded = step(upgradable.upgrade().deadline(deadline)).ready();
    assert!(upgraded.is_ok());
}

#[test]
fn dropping_an_upgrade_releases_the_guard() {
    let lock = RwLock::new(&domain(), "x");
    let reader = lock.try_read_cached().expect("free");
    drop(lock.try_upgradable_read_cached().expect("shared").upgrade());
    assert!(
        lock.try_upgradable_read_cached().is_some(),
        "before the first poll"
    );

    let mut upgrading = step(lock.try_upgradable_read_cached().expect("shared").upgrade());
    assert!(upgrading.is_pending());
    drop(upgrading);
    assert!(
        lock.try_upgradable_read_cached().is_some(),
        "while it waited"
    );

    let mut upgrading = step(lock.try_upgradable_read_cached().expect("shared").upgrade());
    assert!(upgrading.is_pending());
    drop(reader);
    drop(upgrading);
    assert!(lock.try_write_cached().is_some(), "after it was granted");
}

#[test]
fn upgrading_a_lost_guard_fails() {
    let mut world = World::debtor();
    let lock = world.lock("x");
    world.begin_session();
    world.grant_all("x");
    let upgradable = lock.try_upgradable_read_cached().expect("granted");
    world.end_session();
    let error = step(upgradable.upgrade()).ready().expect_err("lost");
    assert!(matches!(error.why, AcquireError::SessionLost(_)));
    assert!(!error.guard.is_valid());
}

#[test]
fn upgradable_token_is_odd_and_reader_tokens_are_even() {
    let lock = RwLock::new(&domain(), "x");
    let before = lock.try_read_cached().expect("free").fence();
    let upgradable = lock.try_upgradable_read_cached().expect("shared");
    let concurrent = lock.try_read_cached().expect("shared").fence();
    assert_eq!((before % 2, concurrent % 2), (0, 0));
    assert_eq!(upgradable.fence() % 2, 1);
    // The upgradable guard's token is above the earlier reader's. A store that treated it as a
    // writer's token would therefore reject that reader.
    assert!(before < upgradable.fence() && upgradable.fence() < concurrent);
}

#[test]
fn downgrade_is_atomic() {
    let lock = RwLock::new(&domain(), "x");
    let writer = lock.try_write_cached().expect("free");
    let written = writer.fence();
    let mut writing = step(lock.write());
    let mut reading = step(lock.read());
    assert!(writing.is_pending() && reading.is_pending());
    let reader = writer.downgrade();
    assert!(reader.fence() > written);
    assert!(writing.is_pending(), "no writer can intervene");
    drop(reader);
    drop(writing.ready().expect("its turn"));
    assert!(reading.ready().is_ok());
}

#[test]
fn writer_downgrades_to_upgradable_and_upgrades_again() {
    let lock = RwLock::new(&domain(), "x");
    let writer = lock.try_write_cached().expect("free");
    let upgradable = writer.downgrade_to_upgradable();
    let reader = lock.try_read_cached().expect("shared");
    assert!(
        lock.try_upgradable_read_cached().is_none(),
        "only one upgradable reader is allowed"
    );
    let mut upgrading = step(upgradable.upgrade());
    assert!(upgrading.is_pending());
    drop(reader);
    assert!(upgrading.ready().is_ok());
}

#[test]
fn downgrading_an_upgradable_reader_admits_another() {
    let lock = RwLock::new(&domain(), "x");
    let reader = lock.try_upgradable_read_cached().expect("free").downgrade();
    let other = lock
        .try_upgradable_read_cached()
        .expect("the intent is free");
    assert!(lock.try_write_cached().is_none());
    drop((reader, other));
    assert!(lock.try_write_cached().is_some());
}

#[test]
fn a_lost_guard_that_is_downgraded_stays_lost() {
    let mut world = World::debtor();
    let lock = world.lock("x");
    world.begin_session();
    world.grant_all("x");
    let writer = lock.try_write_cached().expect("granted");
    world.end_session();
    let reader = writer.downgrade();
    assert!(!reader.is_valid());
    assert_eq!(reader.valid_for(), Some(Duration::ZERO));
}

#[test]
fn release_reports_whether_the_guard_was_still_valid() {
    let mut world = World::debtor();
    let lock = world.lock("x");
    world.begin_session();
    world.grant_all("x");
    let writer = lock.try_write_cached().expect("granted");
    assert_eq!(block_on(writer.release()), Ok(()));
    let writer = lock.try_write_cached().expect("it was released");
    world.end_session();
    assert_eq!(block_on(writer.release()), Err(LostReason::LeaseExpired));
}

#[test]
fn unpolled_release_still_releases() {
    let lock = RwLock::new(&domain(), "x");
    drop(lock.try_write_cached().expect("free").release());
    assert!(lock.try_write_cached().is_some());
}

#[test]
fn last_time_limit_wins_and_a_try_never_waits() {
    let world = World::root();
    let lock = world.lock("x");
    let _writer = lock.try_write_cached().expect("free");
    let long = Duration::from_secs(3_600);
    let short = Duration::from_nanos(5);
    let mut reading = step(lock.read().deadline(Instant::now() + long).timeout(short));
    assert!(reading.is_pending());
    world.sleep(5);
    assert!(matches!(reading.ready(), Err(AcquireError::Timeout { .. })));
    let mut trying = step(
        lock.try_read()
            .timeout(long)
            .deadline(Instant::now() + long),
    );
    assert!(matches!(trying.ready(), Err(AcquireError::Busy { .. })));
}

#[test]
fn expired_deadline_grants_a_free_lock_but_does_not_wait() {
    let world = World::root();
    let lock = world.lock("x");
    let passed = Instant::now();
    let writer = step(lock.write().deadline(passed)).ready().expect("free");
    let mut late = step(lock.read().deadline(passed));
    assert!(late.is_pending(), "the timer has not run");
    world.sleep(0);
    assert!(matches!(late.ready(), Err(AcquireError::Timeout { .. })));
    drop(writer);
}

#[test]
fn recursive_read_bypasses_a_waiting_writer() {
    let lock = RwLock::new(&domain(), "x");
    let first = step(lock.read()).ready().expect("free");
    let mut writing = step(lock.write());
    assert!(writing.is_pending());
    let second = first.read_recursive();
    let third = second.read_recursive();
    assert_eq!(first.fence(), third.fence());
    drop(first);
    drop(third);
    assert!(writing.is_pending() && second.is_valid());
    drop(second);
    assert!(writing.ready().is_ok());
}

#[test]
fn guards_that_share_a_hold_are_lost_together() {
    let mut world = World::debtor();
    let lock = world.lock("x");
    world.begin_session();
    world.grant_all("x");
    let first = lock.try_read_cached_owned().expect("granted");
    let second = first.read_recursive();
    world.end_session();
    assert!(!first.is_valid() && !second.is_valid());
    drop(first);
    assert_eq!(block_on(second.release()), Err(LostReason::LeaseExpired));
}

#[test]
fn an_upgradable_guard_is_not_upgraded_while_others_share_its_hold() {
    let lock = RwLock::new(&domain(), "x");
    let upgradable = lock.try_upgradable_read_cached().expect("free");
    let recursive = upgradable.read_recursive();
    let error = step(upgradable.upgrade()).ready().expect_err("shared");
    assert!(matches!(error.why, AcquireError::BadRequest { .. }));
    let upgradable = error.into_guard();
    drop(recursive);
    assert!(step(upgradable.upgrade()).ready().is_ok());
}

#[test]
fn an_upgradable_guard_that_shares_its_hold_may_become_a_plain_reader() {
    let lock = RwLock::new(&domain(), "x");
    let upgradable = lock.try_upgradable_read_cached().expect("free");
    let recursive = upgradable.read_recursive();
    let reader = upgradable.downgrade();
    drop(
        lock.try_upgradable_read_cached()
            .expect("the intent is free"),
    );
    drop(reader);
    assert!(recursive.is_valid() && lock.try_write_cached().is_none());
    drop(recursive);
    assert!(lock.try_write_cached().is_some());
}

#[test]
fn downgraded_guard_reports_the_writer_behind_a_reader() {
    let lock = RwLock::new(&domain(), "x");
    let first = step(lock.write()).ready().expect("free");
    let mut holder = step(lock.write());
    let mut reader = step(lock.read());
    let mut writer = step(lock.write());
    assert!(holder.is_pending() && reader.is_pending() && writer.is_pending());
    drop(first);

    let guard = holder.ready().expect("released");
    assert_eq!(step(guard.wanted()).ready().expect("valid").mode, "read");
    let guard = guard.downgrade();
    assert_eq!(step(guard.wanted()).ready().expect("valid").mode, "write");
    assert!(step(guard.wanted()).is_pending());
}
