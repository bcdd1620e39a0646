//! Tests of data protected by a lock.

use rm_core::id::GroupId;
use rm_rwlock::AcquireError;
use rm_rwlock::guarded::{DataGuard, Guarded, OpenRefused};

use crate::common::{World, step};

#[test]
fn readers_share_the_data_and_a_writer_modifies_it() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), vec![1]);
    let first = step(data.read()).ready().expect("free");
    let second = step(data.read()).ready().expect("shared");
    assert_eq!((first.len(), second.len()), (1, 1));
    let mut writing = Box::pin(step(data.write()));
    assert!(writing.is_pending());
    drop((first, second));
    let mut writer = writing.ready().expect("its turn");
    writer.push(2);
    drop(writer);
    assert_eq!(*step(data.clone().read()).ready().expect("free"), [1, 2]);
}

#[test]
fn lost_guard_with_open_data_excludes_the_next_holder() {
    let mut world = World::debtor();
    let data = Guarded::new(world.lock("x"), 1);
    world.begin_session();
    world.grant_all("x");
    let mut former = step(data.write()).ready().expect("granted");
    world.end_session();
    assert!(!DataGuard::guard(&former).is_valid());
    world.begin_session();
    world.grant_all("x");

    let guard = data.lock().try_write_cached_owned().expect("granted again");
    let refused = data
        .open(guard)
        .expect_err("the lost guard is still in use");
    assert_eq!(refused.why, OpenRefused::InUse);
    *former = 2;
    drop(former);
    let opened = data.open(refused.guard).expect("the data is not open");
    assert_eq!(*opened, 2);
}

#[test]
fn request_fails_as_busy_while_a_lost_guard_has_the_data_open() {
    let mut world = World::debtor();
    let data = Guarded::new(world.lock("x"), 1);
    world.begin_session();
    world.grant_all("x");
    let _former = step(data.write()).ready().expect("granted");
    world.end_session();
    world.begin_session();
    world.grant_all("x");
    let error = step(data.read()).ready().expect_err("in use");
    assert_eq!(
        error.to_string(),
        "busy: held by this process \"a lost guard that is still in use\""
    );
    assert!(
        data.lock().try_write_cached().is_some(),
        "the failed request released its guard"
    );
}

#[test]
fn lost_guard_cannot_open_the_data() {
    let mut world = World::debtor();
    let data = Guarded::new(world.lock("x"), 1);
    world.begin_session();
    world.grant_all("x");
    let guard = data.lock().try_read_cached().expect("granted");
    world.end_session();
    let refused = data.open(guard).expect_err("lost");
    assert!(matches!(refused.why, OpenRefused::Lost(_)));
}

#[test]
fn guard_of_another_lock_cannot_open_the_data() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), 1);
    let other = world.lock("y");
    let guard = other.try_write_cached().expect("free");
    let refused = data
        .open(guard)
        .expect_err("the guard belongs to another lock");
    assert_eq!(refused.why, OpenRefused::OtherLock);
    assert!(matches!(
        AcquireError::from(refused),
        AcquireError::BadRequest { .. }
    ));
}

#[test]
fn group_members_cannot_open_the_data_in_conflicting_modes() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), 1);
    let group = GroupId(1);
    let reader = step(data.lock().read().group(group)).ready().expect("free");
    let writer = step(data.lock().write().group(group)).ready();
    let writer = writer.expect("same group");
    let reading = data.open(reader).expect("the data is not open");
    let refused = data
        .open(writer)
        .expect_err("another member is reading the data");
    assert_eq!(refused.why, OpenRefused::InUse);
    drop(reading);
    assert!(data.open(refused.guard).is_ok());
}

#[test]
fn data_is_current_until_another_writer_holds_the_lock() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), 1);
    let open = || step(data.read()).ready().expect("free");
    let reader = open();
    assert!(!DataGuard::is_current(&reader), "never marked");
    DataGuard::mark_current(&reader);
    drop(reader);
    assert!(DataGuard::is_current(&open()), "only readers since");
    drop(world.lock("x").try_write_cached().expect("free"));
    assert!(!DataGuard::is_current(&open()), "a writer since");
}

#[test]
fn data_marked_by_a_writer_is_current_for_the_next_holder() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), 1);
    for _ in 0..2 {
        let writer = step(data.write()).ready().expect("free");
        DataGuard::mark_current(&writer);
    }
    assert!(DataGuard::is_current(
        &step(data.read()).ready().expect("free")
    ));
    let writer = step(data.write()).ready().expect("free");
    assert!(
        DataGuard::is_current(&writer),
        "this writer has not written yet"
    );
    drop(writer);
    let reader = step(data.read()).ready().expect("free");
    assert!(
        !DataGuard::is_current(&reader),
        "the last writer did not mark the data"
    );
}

#[test]
fn data_marked_by_a_reader_is_stale_after_a_concurrent_upgrade() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), 1);
    let lock = world.lock("x");
    let upgradable = lock.try_upgradable_read_cached().expect("free");
    let reader = step(data.read()).ready().expect("shared");
    DataGuard::mark_current(&reader);
    drop(reader);
    drop(step(upgradable.upgrade()).ready().expect("alone"));
    let reader = step(data.read()).ready().expect("free");
    assert!(!DataGuard::is_current(&reader));
}

#[test]
fn closing_the_data_keeps_the_guard() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), 1);
    let guard = data.lock().try_upgradable_read_cached().expect("free");
    let seen = data.open(guard).expect("the data is not open");
    let writer = step(DataGuard::close(seen).upgrade())
        .ready()
        .expect("alone");
    *data.open(writer).expect("the data is not open") += 1;
    assert_eq!(*step(data.read()).ready().expect("free"), 2);
}
