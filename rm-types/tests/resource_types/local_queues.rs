//! Long queues in one process, in which a walk leaves out the requests that can only wait.

use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;

use rm_core::testing::trial::{Deployment, Trial};
use rm_types::doc::{block_on, domain};
use rm_types::{Lock, Semaphore, SemaphoreType, Units};

use crate::tables::{Intention, Mode};

fn poll<F: Future>(future: F) -> Option<F::Output> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Starts a request that has to wait.
fn queued<F: Future + Unpin>(mut request: F) -> F {
    assert!(poll(&mut request).is_none());
    request
}

/// Returns `count` modes that alternate between two shared modes, which exclude each other.
fn rivals(count: usize) -> impl Iterator<Item = Mode> {
    [Mode::IX, Mode::S].into_iter().cycle().take(count)
}

#[test]
fn large_request_behind_small_ones_notifies_a_large_holder_again() {
    // With many holds, the owner finds the large one through its index.
    for bystanders in [4, 100] {
        let slots = Semaphore::new(&domain(), "slots", bystanders + 4);
        let single = |_| slots.try_acquire_cached(1).expect("free");
        let _others: Vec<_> = (0..bystanders).map(single).collect();
        let large = slots.try_acquire_cached(4).expect("free");
        let _small = [1; 20].map(|units| queued(slots.acquire(units)));
        assert!(poll(large.wanted()).is_some());

        let _last = queued(slots.acquire(3).label("three"));
        let waiter = poll(large.wanted()).expect("more of the hold is wanted");
        assert_eq!(waiter.expect("the permit is valid").label, "three");
    }
}

#[test]
fn merged_permit_is_notified_of_a_large_request_far_back() {
    let slots = Semaphore::new(&domain(), "slots", 2);
    let [mut one, other] = [1; 2].map(|units| slots.try_acquire_cached(units).expect("free"));
    let _small = [1; 20].map(|units| queued(slots.acquire(units)));
    one.merge(other).expect("the permits are alike");
    assert!(poll(one.wanted()).is_some());

    let _last = queued(slots.acquire(2));
    assert!(poll(one.wanted()).is_some());
}

#[test]
fn request_that_found_no_free_unit_wants_more_than_an_equal_older_one() {
    let lock = Lock::<SemaphoreType>::new(&domain(), "slots#8");
    let guard = block_on(lock.acquire(Units(6))).expect("free");
    let _waiters = [Units(5); 20].map(|units| queued(lock.acquire(units)));
    assert_eq!(guard.wanted_credit(), Units(5));
}

#[test]
fn rival_modes_are_granted_in_order() {
    // The longer queue also has parked requests.
    for count in [20, 200] {
        let lock = Lock::<Intention>::new(&domain().with_type(Intention), "table");
        let mut guard = block_on(lock.acquire(Mode::S)).expect("free");
        let mut waiting: Vec<_> = (rivals(count).map(|mode| queued(lock.acquire(mode)))).collect();

        while !waiting.is_empty() {
            assert!(guard.is_wanted());
            drop(guard);
            guard = poll(waiting.remove(0)).expect("next").expect("granted");
            assert!(waiting.iter_mut().all(|request| poll(request).is_none()));
        }
    }
}

#[test]
fn compatible_mode_passes_a_queue_of_rival_modes() {
    let lock = Lock::<Intention>::new(&domain().with_type(Intention), "table");
    let _guard = block_on(lock.acquire(Mode::S)).expect("free");
    let _waiting: Vec<_> = rivals(20).map(|mode| queued(lock.acquire(mode))).collect();
    assert!(poll(lock.acquire(Mode::IS)).is_some_and(|outcome| outcome.is_ok()));
}

#[test]
fn expired_request_does_not_delay_its_repeats() {
    let mut network = Deployment::new(&Trial::new(Intention));
    let lock = Lock::<Intention>::new(network.server(), "table");
    let guard = block_on(lock.acquire(Mode::S)).expect("free");
    let mut first = queued(lock.acquire(Mode::IX).timeout(Duration::from_secs(1)));
    let waiting = [Mode::IX; 20].map(|mode| queued(lock.acquire(mode)));

    network.pass_until(network.now().after(Duration::from_secs(2)));
    assert!(poll(&mut first).is_some_and(|outcome| outcome.is_err()));
    drop(guard);
    assert!(waiting.into_iter().all(|request| poll(request).is_some()));
}

#[test]
fn repeats_keep_their_places_when_another_client_asks() {
    let mut network = Deployment::new(&Trial::new(Intention));
    let [own, other] = ["a", "b"].map(|name| Lock::<Intention>::new(&network.connect(name), "t"));
    let request = queued(own.acquire(Mode::X));
    network.settle();
    let guard = block_on(request).expect("free");
    let waiting: Vec<_> = rivals(20).map(|mode| queued(own.acquire(mode))).collect();

    network.pass_until(network.now().after(Duration::from_millis(1)));
    let mut remote = queued(other.acquire(Mode::X));
    network.settle();
    drop(guard);
    for request in waiting {
        network.settle();
        assert!(poll(&mut remote).is_none());
        assert!(poll(request).is_some());
    }
    network.settle();
    assert!(poll(&mut remote).is_some());
}
