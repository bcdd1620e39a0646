//! Tests of accessing guarded data through `DataGuard` and `Exclusive`.

use std::cell::Cell;
use std::time::Duration;

use rm_rwlock::guarded::{
    DataGuard, DataReadGuard, DataWriteGuard, Exclusive, Guarded, OwnedDataWriteGuard, PartOf,
    PartOfAlone, PartOfMut,
};
use rm_rwlock::{AcquireError, RwLock};

use crate::common::{World, step};

type Pair = (String, u8);

fn pair(world: &World) -> Guarded<Pair> {
    Guarded::new(world.lock("x"), ("a".into(), 1))
}

fn read<T>(data: &Guarded<T>) -> DataReadGuard<'_, T> {
    step(data.read()).ready().expect("free")
}

fn write<T>(data: &Guarded<T>) -> DataWriteGuard<'_, T> {
    step(data.write()).ready().expect("free")
}

#[test]
fn a_writer_that_downgrades_lets_readers_see_what_it_wrote() {
    let world = World::root();
    let data = pair(&world);
    let mut writer = write(&data);
    writer.1 = 2;
    let reader = DataGuard::downgrade(writer);
    assert_eq!((read(&data).1, reader.1), (2, 2));
    assert!(data.try_write_cached().is_none());
}

#[test]
fn data_marked_by_a_writer_stays_current_after_a_downgrade() {
    let world = World::root();
    let data = pair(&world);
    let writer = write(&data);
    DataGuard::mark_current(&writer);
    assert!(DataGuard::is_current(&DataGuard::downgrade(writer)));
}

#[test]
fn upgraded_reader_modifies_the_data_after_other_readers_leave() {
    let world = World::root();
    let data = pair(&world);
    let seen = step(data.upgradable_read()).ready().expect("free");
    let other = read(&data);
    let mut upgrading = step(DataGuard::upgrade(seen));
    assert!(upgrading.is_pending());
    drop(other);
    upgrading.ready().expect("alone").1 = 2;
    assert_eq!(read(&data).1, 2);
}

#[test]
fn guard_from_a_failed_upgrade_reopens_the_data() {
    let world = World::root();
    let data = pair(&world);
    let seen = data.try_upgradable_read_cached().expect("free");
    let _other = read(&data);
    let failed = step(DataGuard::try_upgrade(seen))
        .ready()
        .expect_err("read");
    assert!(matches!(failed.why, AcquireError::Busy { .. }));
    assert_eq!(data.open(failed.guard).expect("still held").1, 1);
}

#[test]
fn upgrade_fails_and_keeps_its_guard_while_a_lost_reader_is_in_use() {
    let mut world = World::debtor();
    let data = pair(&world);
    world.begin_session();
    world.grant_all("x");
    let _former = read(&data);
    world.end_session();
    world.begin_session();
    world.grant_all("x");
    let seen = data.try_upgradable_read_cached().expect("granted again");
    let failed = step(DataGuard::upgrade(seen)).ready().expect_err("in use");
    assert!(matches!(failed.why, AcquireError::Busy { .. }));
    assert!(failed.guard.is_valid());
}

#[test]
fn mapped_data_keeps_the_lock() {
    let world = World::root();
    let data = pair(&world);
    let name: DataReadGuard<'_, str, PartOf<Pair, str>> =
        DataGuard::map(read(&data), |pair| pair.0.as_str());
    assert_eq!(&*name, "a");
    assert!(data.try_write_cached().is_none());
    drop(name);
    assert!(data.try_write_cached().is_some());
}

#[test]
fn nested_map_modifies_the_data_in_place() {
    let world = World::root();
    let data = pair(&world);
    let name = DataGuard::map_mut(write(&data), |pair| &mut pair.0);
    let mut letters: DataWriteGuard<'_, str, PartOfMut<Pair, str>> =
        DataGuard::map_mut(name, |name| name.as_mut_str());
    letters.make_ascii_uppercase();
    drop(letters);
    assert_eq!(read(&data).0, "A");
}

#[test]
fn failed_filter_map_returns_the_whole_data() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), vec![1]);
    let all = DataGuard::filter_map(read(&data), |all| all.get(1))
        .expect_err("there is only one element");
    assert_eq!(*all, [1]);
    drop(all);
    let mut all = DataGuard::filter_map_mut(write(&data), |all| all.get_mut(1)).expect_err("one");
    all.push(2);
    let second = DataGuard::filter_map_mut(all, |all| all.get_mut(1));
    assert_eq!(*second.expect("there are two"), 2);
}

#[test]
fn mapped_read_can_shorten_a_static_lifetime() {
    fn shorter<'a, 'b>(
        open: DataReadGuard<'b, &'static str>,
    ) -> impl std::ops::Deref<Target = &'a str> + 'b
    where
        'a: 'b,
    {
        DataGuard::map::<&'a str>(open, |text| text)
    }
    let world = World::root();
    let data = Guarded::new(world.lock("x"), "a");
    assert_eq!(*shorter(read(&data)), "a");
}

#[test]
fn owned_open_data_outlives_all_other_handles() {
    let world = World::root();
    let data = pair(&world);
    let mut open: OwnedDataWriteGuard<Pair> = step(data.write_owned()).ready().expect("free");
    drop(data);
    open.1 = 2;
    assert_eq!(open.1, 2);
}

#[test]
fn guarded_request_times_out() {
    let world = World::root();
    let data = pair(&world);
    let _writer = write(&data);
    let mut reading = step(data.read().timeout(Duration::from_nanos(5)));
    assert!(reading.is_pending());
    world.sleep(5);
    let error = reading.ready().expect_err("a writer holds the lock");
    assert!(matches!(error, AcquireError::Timeout { .. }));
}

#[test]
fn only_the_last_handle_can_unwrap_the_data() {
    let world = World::root();
    let mut data = pair(&world);
    let open = step(data.read_owned()).ready().expect("free");
    assert!(data.get_mut().is_none());
    let mut data = data.into_inner().expect_err("it is open");
    drop(open);
    data.get_mut().expect("the only handle").1 = 2;
    let other = data.clone();
    let data = data.into_inner().expect_err("there is another handle");
    drop(other);
    assert_eq!(data.into_inner().expect("the only handle").1, 2);
}

#[test]
fn guarded_data_can_be_unsized() {
    let world = World::root();
    let data = Guarded::new(world.lock("x"), [1, 2]);
    let slice: Guarded<[u8]> = data.clone().unsize(|data| data);
    let mut writer = step(slice.write()).ready().expect("free");
    writer.reverse();
    assert!(data.try_read_cached().is_none());
    drop(writer);
    assert_eq!(*read(&data), [2, 1]);
}

#[test]
fn exclusive_data_need_not_be_sync() {
    const fn assert_send_sync_clone<T: Send + Sync + Clone>(_: &T) {}
    const fn is_sent<T: Send>(_: &T) {}
    let world = World::root();
    let data = Exclusive::new(world.lock("x"), Cell::new(1));
    assert_send_sync_clone(&data);
    let open = step(data.write()).ready().expect("free");
    is_sent(&open);
    open.set(2);
    assert!(data.try_write_cached().is_none());
    let mut waiting = step(data.write_owned());
    assert!(waiting.is_pending());
    drop(open);
    assert_eq!(waiting.ready().expect("its turn").get(), 2);
}

#[test]
fn mapped_exclusive_data_is_modified_in_place() {
    let world = World::root();
    let data = Exclusive::new(world.lock("x"), (Cell::new(1), 1));
    let open = step(data.write()).ready().expect("free");
    *DataGuard::map_mut(open, |pair| &mut pair.1) = 2;
    assert_eq!(data.into_inner().expect("the only handle").1, 2);
}

#[test]
fn mapped_exclusive_data_has_a_nameable_type() {
    type Name<'a> = DataWriteGuard<'a, str, PartOfAlone<(String, Cell<u8>), str>>;
    let world = World::root();
    let data = Exclusive::new(world.lock("x"), (String::from("a"), Cell::new(1)));
    let open = step(data.write()).ready().expect("free");
    let mut name: Name<'_> = DataGuard::map_mut(open, |pair| pair.0.as_mut_str());
    name.make_ascii_uppercase();
    drop(name);
    assert_eq!(data.into_inner().expect("the only handle").0, "A");
}

#[test]
fn exclusive_data_can_be_unsized() {
    let world = World::root();
    let data = Exclusive::new(world.lock("x"), [1, 2]);
    let slice: Exclusive<[u8]> = data.clone().unsize(|data| data);
    let mut writer = step(slice.write()).ready().expect("free");
    writer.reverse();
    assert!(data.try_write_cached().is_none());
    drop(writer);
    drop(slice);
    assert_eq!(data.into_inner().expect("the only handle"), [2, 1]);
}

#[test]
fn default_locks_are_independent() {
    let (one, other) = (RwLock::default(), RwLock::default());
    let _held = one.try_write_cached().expect("free");
    assert!(one.clone().try_read_cached().is_none());
    assert!(other.try_write_cached().is_some());
}

#[test]
fn request_for_a_default_lock_times_out() {
    let lock = RwLock::default();
    let _held = lock.try_write_cached().expect("free");
    let outcome = lock.read().timeout(Duration::from_millis(1)).blocking();
    assert!(matches!(outcome, Err(AcquireError::Timeout { .. })));
}

#[test]
fn holder_of_a_default_lock_is_named() {
    let lock = RwLock::default();
    let _held = lock.try_write_cached().expect("free");
    let error = lock.try_read().blocking().expect_err("held");
    assert_eq!(error.to_string(), "busy: held by this process");
}
