//! Tests of acquiring several locks together.

use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::id::{BadName, ResourceKey};
use rm_core::resource::ResourceType as _;
use rm_rwlock::all::{LOCKS_MAX, LockAllError, LockSpec, LostLock, lock_all, try_lock_all};
use rm_rwlock::doc::block_on;
use rm_rwlock::{AcquireError, LockMode, RwLockType};

use crate::common::{World, step};

#[test]
fn locks_are_sorted_and_deduplicated_to_the_strongest_mode() {
    let world = World::root();
    let names = [
        LockSpec::write("b"),
        LockSpec::read("c"),
        LockSpec::read("a"),
        LockSpec::upgradable("c"),
        LockSpec::read("b"),
    ];
    let guards = step(lock_all(&world.domain, names)).ready().expect("free");
    let taken: Vec<_> = guards
        .iter()
        .map(|(name, one)| (name, one.mode()))
        .collect();
    let expected: [(&[u8], LockMode); 3] = [
        (b"a", LockMode::Read),
        (b"b", LockMode::Write),
        (b"c", LockMode::Upgradable),
    ];
    assert_eq!(taken, expected);
    assert!(
        guards
            .get("b")
            .is_some_and(|guard| guard.as_write().is_some())
    );
    assert!(guards.get("d").is_none());
    assert!(guards.is_valid() && guards.valid_for().is_none());
}

#[test]
fn failure_names_the_lock_and_releases_the_others() {
    let world = World::root();
    let (held, names) = (world.lock("b"), || ["a", "b", "c"].map(LockSpec::write));
    let _writer = held.try_write_cached().expect("free");
    let error = step(try_lock_all(&world.domain, names())).ready();
    let error = error.expect_err("`b` is held");
    assert_eq!(error.to_string(), "lock 'b': busy: held by a node");
    assert!(matches!(
        error,
        LockAllError::Lock { name, why: AcquireError::Busy { .. } } if name == b"b"
    ));
    assert!(world.lock("a").try_write_cached().is_some());
    assert!(world.lock("c").try_write_cached().is_some());
}

#[test]
fn later_lock_is_not_requested_until_the_earlier_one_is_held() {
    let world = World::root();
    let (first, second) = (world.lock("a"), world.lock("b"));
    let writer = first.try_write_cached().expect("free");
    let mut locking = step(lock_all(&world.domain, ["b", "a"].map(LockSpec::write)));
    assert!(locking.is_pending());
    assert!(
        second.try_write_cached().is_some(),
        "it has not been requested yet"
    );
    drop(writer);
    assert_eq!(locking.ready().expect("free").len(), 2);
}

#[test]
fn timeout_covers_all_locks_and_names_the_blocked_one() {
    let world = World::root();
    let (first, second) = (world.lock("a"), world.lock("b"));
    let writer = first.try_write_cached().expect("free");
    let _other = second.try_write_cached().expect("free");
    let names = ["a", "b"].map(LockSpec::write);
    let mut locking = step(lock_all(&world.domain, names).timeout(Duration::from_secs(3_600)));
    assert!(locking.is_pending());
    drop(writer);
    assert!(locking.is_pending(), "`b` is held");
    world.sleep(3_600_000_000_000);
    let Err(LockAllError::Lock { name, why }) = locking.ready() else {
        panic!("`b` is held");
    };
    assert_eq!(name, b"b");
    assert!(matches!(why, AcquireError::Timeout { .. }));
    assert!(first.try_write_cached().is_some(), "all or none");
}

#[test]
fn overflowing_timeout_means_no_timeout() {
    let world = World::root();
    let locking = lock_all(&world.domain, [LockSpec::write("a")]).timeout(Duration::MAX);
    assert!(step(locking).ready().is_ok());
}

#[test]
fn invalid_name_is_reported_and_no_lock_is_held() {
    let world = World::root();
    let names = [
        LockSpec::write("a"),
        LockSpec::write(""),
        LockSpec::write([b'n'; 300]),
    ];
    let error = step(lock_all(&world.domain, names)).ready();
    let why = AcquireError::BadName(BadName::Empty);
    assert_eq!(
        error.expect_err("no name"),
        LockAllError::Lock { name: vec![], why }
    );
    assert!(world.lock("a").try_write_cached().is_some());
}

#[test]
fn busy_lock_is_temporary_and_too_many_locks_are_not() {
    let world = World::root();
    let _guard = step(world.lock("a").write_owned()).ready().expect("free");
    let busy = step(try_lock_all(&world.domain, [LockSpec::read("a")])).ready();
    assert!(busy.expect_err("busy").is_temporary());
    assert!(
        !LockAllError::TooMany {
            names: LOCKS_MAX + 1
        }
        .is_temporary()
    );
}

#[test]
fn limit_applies_to_distinct_names() {
    let world = World::root();
    let names = |count: usize| (0..count).map(|one| LockSpec::read(one.to_string()));
    let error = step(lock_all(&world.domain, names(LOCKS_MAX + 1))).ready();
    let names_asked = LOCKS_MAX + 1;
    assert_eq!(
        error.expect_err("too many"),
        LockAllError::TooMany { names: names_asked }
    );
    let twice = names(LOCKS_MAX).chain(names(LOCKS_MAX));
    let guards = lock_all(&world.domain, twice).blocking();
    assert_eq!(guards.expect("free").len(), LOCKS_MAX);
}

fn largest_set() -> impl Iterator<Item = LockSpec> {
    (0..LOCKS_MAX).map(|number| LockSpec::write(number.to_string()))
}

#[test]
fn large_set_is_acquired_in_batches() {
    let world = World::root();
    let mut locking = step(lock_all(&world.domain, largest_set()));
    assert!(locking.is_pending());
    assert_eq!(world.domain.totals().holds, 32);
}

#[test]
fn large_set_is_fetched_in_batches_without_waiting_for_answers() {
    let mut world = World::debtor();
    world.begin_session();
    let mut locking = step(lock_all(&world.domain, largest_set()));
    for batches in 1..=32 {
        assert!(locking.is_pending());
        let requested = LOCKS_MAX.min(1 + 32 * batches);
        assert_eq!(world.domain.totals().waiting, requested as u64);
    }
}

#[test]
fn empty_request_succeeds_without_locks() {
    let world = World::root();
    let guards = step(lock_all(&world.domain, [])).ready().expect("nothing");
    assert!(guards.is_empty() && guards.is_valid());
    assert!(step(guards.lost()).is_pending());
    assert_eq!(block_on(guards.release()), Ok(()));
}

#[test]
fn the_label_is_shown_for_each_lock() {
    let world = World::root();
    let names = ["a", "b"].map(LockSpec::write);
    let guards = step(lock_all(&world.domain, names).label("move 7")).ready();
    let _guards = guards.expect("free");
    for name in ["a", "b"] {
        let lock = world.lock(name);
        let error = step(lock.try_read()).ready().expect_err("held");
        assert_eq!(error.to_string(), "busy: held by here (write) \"move 7\"");
    }
}

#[test]
fn first_lost_lock_is_reported_and_invalidates_the_set() {
    let mut world = World::debtor();
    world.begin_session();
    world.grant_all("a");
    world.grant_all("b");
    let names = [LockSpec::write("b"), LockSpec::read("a")];
    let guards = step(lock_all(&world.domain, names))
        .ready()
        .expect("granted");
    let mut lost = step(guards.lost());
    assert!(lost.is_pending() && guards.is_valid());
    world.end_session();
    let why = LostReason::LeaseExpired;
    let name = b"a".to_vec();
    assert_eq!(lost.ready(), LostLock { name, why });
    drop(lost);
    assert!(!guards.is_valid());
    assert_eq!(guards.valid_for(), Some(Duration::ZERO));
    let answer = block_on(guards.release()).expect_err("lost");
    assert_eq!(answer.name, b"a");
}

#[test]
fn separated_guards_are_released_individually() {
    let world = World::root();
    let names = ["a", "b"].map(LockSpec::write);
    let guards = step(lock_all(&world.domain, names)).ready().expect("free");
    let mut guards = guards.into_iter();
    drop(guards.next());
    assert!(world.lock("a").try_write_cached().is_some());
    assert!(world.lock("b").try_write_cached().is_none());
}

#[test]
fn request_fails_if_an_earlier_lock_is_lost_while_waiting() {
    let mut world = World::debtor();
    world.begin_session();
    world.grant_all("a");
    let names = ["a", "b"].map(LockSpec::write);
    let mut locking = step(lock_all(&world.domain, names));
    assert!(locking.is_pending(), "`b` has not been granted");
    world.end_session();
    world.begin_session();
    world.grant_all("b");
    let why = AcquireError::SessionLost(LostReason::LeaseExpired);
    let name = b"a".to_vec();
    assert_eq!(
        locking
            .ready()
            .expect_err("another node may hold `a` by now"),
        LockAllError::Lock { name, why }
    );
    assert!(world.lock("b").try_write_cached().is_some(), "all or none");
}

#[test]
#[should_panic(expected = "not polled again")]
fn polling_a_failed_request_again_panics() {
    let world = World::root();
    let _writer = world.lock("a").try_write_cached_owned().expect("free");
    let mut locking = step(try_lock_all(&world.domain, [LockSpec::read("a")]));
    assert!(locking.ready().is_err());
    let _ = locking.poll();
}

#[test]
fn all_locks_are_fetched_before_the_first_is_granted() {
    let mut world = World::debtor();
    world.begin_session();
    let mut locking = step(lock_all(
        &world.domain,
        ["a", "b", "c"].map(LockSpec::write),
    ));
    assert!(locking.is_pending());
    assert_eq!(world.domain.totals().waiting, 3);

    world.grant_all("c");
    world.grant_all("b");
    assert!(locking.is_pending());
    let totals = world.domain.totals();
    assert_eq!((totals.waiting, totals.holds), (1, 0));

    world.grant_all("a");
    assert_eq!(locking.ready().expect("granted").len(), 3);
}

#[test]
fn prefetched_lock_counts_as_one_uncached_use() {
    let mut world = World::debtor();
    world.begin_session();
    let mut locking = step(lock_all(&world.domain, ["a", "b"].map(LockSpec::write)));
    assert!(locking.is_pending());
    world.grant_all("b");
    world.grant_all("a");

    let guards = locking.ready().expect("granted");
    let fence = |name| guards.get(name).expect("held").fence();
    assert_eq!(fence("b"), fence("a"), "a prefetch uses no token");
    let totals = world.domain.totals();
    assert_eq!((totals.asked_acquires, totals.cached_acquires), (2, 0));
}

#[test]
fn prefetch_is_not_shown_as_a_waiter() {
    let world = World::debtor();
    let mut locking = step(lock_all(&world.domain, ["a", "b"].map(LockSpec::write)));
    assert!(locking.is_pending());

    let entries = [b"a", b"b"].map(|name| {
        let key = ResourceKey::new(name).expect("a name");
        let shown = Driver::of(&world.domain).show(RwLockType::ID, &key, &|_| Default::default());
        let (view, _) = shown.expect("the resource exists");
        (view.entries.len(), view.omitted)
    });
    assert_eq!(entries, [(1, 0), (0, 0)]);
}

#[test]
fn unanswered_prefetch_is_withdrawn() {
    let world = World::debtor();
    let mut locking = step(lock_all(&world.domain, ["a", "b"].map(LockSpec::write)));
    assert!(locking.is_pending());
    assert_eq!(world.domain.totals().waiting, 2);
    world.sleep(3_000_000_000);
    assert_eq!(world.domain.totals().waiting, 1);
}

#[test]
fn later_locks_are_fetched_again_after_a_long_wait() {
    let mut world = World::debtor();
    let mut locking = step(lock_all(
        &world.domain,
        ["a", "b", "c"].map(LockSpec::write),
    ));
    assert!(locking.is_pending());
    world.sleep(3_000_000_000);

    world.begin_session();
    world.grant_all("a");
    assert!(locking.is_pending());
    assert_eq!(world.domain.totals().waiting, 2);
}
