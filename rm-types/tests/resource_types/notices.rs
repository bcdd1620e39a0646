//! Tests of the notifications that a guard gets after it has changed.

use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;

use rm_core::testing::trial::{Deployment, Trial};
use rm_rwlock::{RwLock, RwLockType};
use rm_types::doc::{block_on, domain};
use rm_types::{
    AcquireError, ByteRange, ByteRangeType, Lock, PathLock, PathType, Semaphore, SemaphoreType,
    Units,
};

use crate::conflict_tables::poll;

fn is_ready(future: impl Future) -> bool {
    let mut cx = Context::from_waker(Waker::noop());
    pin!(future).poll(&mut cx).is_ready()
}

/// Starts a request that has to wait.
fn queued<F: Future + Unpin>(mut request: F) -> F {
    assert!(!is_ready(&mut request));
    request
}

#[test]
fn guard_lists_the_ranges_that_other_clients_want() {
    let mut network = Deployment::new(&Trial::new(ByteRangeType::default()));
    let [own, other] = ["a", "b"].map(|name| ByteRange::new(&network.connect(name), "file"));
    let request = queued(own.write(0..100));
    network.settle();
    let guard = block_on(request).expect("free");

    let waiters = [
        other.read(10..20),
        other.write(20..30),
        other.write(90..200),
    ]
    .map(queued);
    network.settle();
    assert_eq!(guard.wanted_ranges(), [10..=29, 90..=99]);

    drop(waiters);
    network.settle();
    assert_eq!(guard.wanted_ranges(), []);
}

#[test]
fn each_contended_part_of_a_split_guard_is_notified_once() {
    // With many guards, the owner finds the holders through its index.
    for bystanders in [0, 100] {
        let file = ByteRange::new(&domain(), "file");
        let hold = |at| file.try_write_cached(at..=at).expect("free");
        let _others: Vec<_> = (1_000..1_000 + bystanders).map(hold).collect();
        let mut front = file.try_write_cached(0..30).expect("free");
        let _waiters = [file.write(0..1), file.write(29..30)].map(queued);
        assert!(is_ready(front.wanted()));

        let back = front.split_at(20).expect("inside");
        let middle = front.split_at(10).expect("inside");
        let notified = || [&front, &middle, &back].map(|guard| is_ready(guard.wanted()));
        assert_eq!(notified(), [true, false, true]);
        assert_eq!(notified(), [false; 3]);
    }
}

#[test]
fn only_the_contended_part_of_a_split_guard_must_yield() {
    let mut network = Deployment::new(&Trial::new(ByteRangeType::default()));
    let file = ByteRange::new(network.server(), "file");
    let mut front =
        block_on(file.write(0..20).yields_within(Duration::from_secs(2))).expect("free");
    let _waiter = queued(file.write(0..1));

    network.pass_until(network.now().after(Duration::from_secs(1)));
    let back = front.split_at(10).expect("inside");
    network.pass_until(network.now().after(Duration::from_millis(1_500)));
    assert!(!front.is_valid(), "the split must not restart the timer");
    assert!(back.is_valid());
}

#[test]
fn merged_guard_reports_the_waiter_of_its_new_part() {
    let file = ByteRange::new(&domain(), "file");
    let [mut front, back] =
        [0..10, 10..20].map(|range| file.try_write_cached(range).expect("free"));
    let _waiter = queued(file.read(15..16));

    front.merge(back).expect("adjacent");
    assert!(is_ready(front.wanted()));
}

#[test]
fn upgraded_guard_is_notified_again() {
    let file = ByteRange::new(&domain(), "file");
    let mut guard = file.try_read_cached(0..20).expect("free");
    let _waiter = queued(file.write(0..1));
    assert!(is_ready(guard.wanted()));

    block_on(guard.upgrade(10..20)).expect("no other reader");
    assert!(is_ready(guard.wanted()));
}

#[test]
fn permit_that_yields_one_unit_for_each_notice_serves_all_waiters() {
    let slots = Semaphore::new(&domain(), "slots", 4);
    let mut permit = slots.try_acquire_cached(4).expect("free");
    let waiters = [1; 3].map(|units| queued(slots.acquire(units)));

    while is_ready(permit.wanted()) {
        permit.release(1).expect("a unit is left");
    }
    assert_eq!(permit.units(), 1);
    assert_eq!(waiters.map(is_ready), [true; 3]);
}

#[test]
fn generic_guard_reports_the_wanted_credit() {
    let lock = Lock::<SemaphoreType>::new(&domain(), "slots#8");
    let guard = block_on(lock.acquire(Units(6))).expect("free");
    let _waiter = queued(lock.acquire(Units(5)));
    assert_eq!(guard.wanted_credit(), Units(3));
}

#[test]
fn conversion_to_the_same_amount_causes_no_notice() {
    let lock = Lock::<SemaphoreType>::new(&domain(), "slots#8");
    let mut guard = block_on(lock.acquire(Units(6))).expect("free");
    let _waiter = queued(lock.acquire(Units(5)));
    assert!(is_ready(guard.wanted()));

    block_on(guard.convert(Units(6))).expect("no change");
    guard.downgrade(Units(6)).expect("no change");
    assert!(!is_ready(guard.wanted()));
}

/// Waits until the server has granted `request`.
fn granted<G, F>(network: &mut Deployment, mut request: F) -> G
where
    F: Future<Output = Result<G, AcquireError>> + Unpin,
{
    loop {
        match poll(&mut request) {
            Poll::Ready(outcome) => return outcome.expect("free"),
            Poll::Pending => network.settle(),
        }
    }
}

#[test]
fn only_a_conflicting_request_for_a_lock_without_a_cache_notifies() {
    let mut network = Deployment::new(&Trial::new(RwLockType::default()));
    let lock = RwLock::new(&network.connect_without_cache("a"), "x");
    let guard = granted(&mut network, lock.read());

    let _compatible = (queued(lock.read()), queued(lock.upgradable_read()));
    assert!(!guard.is_wanted() && !is_ready(guard.wanted()));

    let _writer = queued(lock.write());
    assert!(guard.is_wanted() && is_ready(guard.wanted()));
}

#[test]
fn only_a_conflicting_request_for_ranges_without_a_cache_notifies() {
    let mut network = Deployment::new(&Trial::new(ByteRangeType::default()));
    let file = ByteRange::new(&network.connect_without_cache("a"), "file");
    let guard = granted(&mut network, file.read(0..100));

    let _waiters = (queued(file.read(10..20)), queued(file.write(90..200)));
    assert_eq!(guard.wanted_ranges(), [90..=99]);
}

#[test]
fn request_for_a_neighboring_path_without_a_cache_notifies_no_writer() {
    let mut network = Deployment::new(&Trial::new(PathType));
    let client = network.connect_without_cache("a");
    let guard = granted(&mut network, PathLock::new(&client, "a/b").write());

    let mut neighbor = PathLock::new(&client, "a/c").write();
    while poll(&mut neighbor).is_pending() {
        assert!(!guard.is_wanted());
        network.settle();
    }
}

#[test]
fn reader_that_waits_for_a_slow_server_makes_no_reader_yield() {
    const PROMISE: Duration = Duration::from_millis(100);
    let mut network = Deployment::new(&Trial::new(RwLockType::default()));
    let lock = RwLock::new(&network.connect_without_cache("a"), "x");
    let guard = granted(&mut network, lock.read().yields_within(PROMISE));

    network.disconnect(0);
    let _reader = queued(lock.read());
    network.pass_until(network.now().after(10 * PROMISE));
    assert!(guard.is_valid());
}
