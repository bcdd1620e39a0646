//! Tests of the handle and the guard that all resource types share.

use core::task::Poll;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use rm_types::doc::{block_on, domain};
use rm_types::{AcquireError, Lock, LostReason, OwnedLockGuard};

use crate::conflict_tables::{poll, run, two_clients};
use crate::tables::{Intention, Mode};

fn local() -> Lock<Intention> {
    Lock::new(&domain().with_type(Intention), "x")
}

fn hold(lock: &Lock<Intention>, mode: Mode) -> OwnedLockGuard<Intention> {
    block_on(lock.acquire_owned(mode)).expect("free")
}

#[test]
fn unregistered_type_is_an_error() {
    let lock = Lock::<Intention>::new(&domain(), "x");
    let error = block_on(lock.acquire(Mode::S)).expect_err("not registered");
    assert_eq!(
        error,
        AcquireError::NotRegistered {
            type_name: "intention"
        }
    );
}

#[test]
fn every_cached_mode_is_acquired_without_the_mutex() {
    let lock = local();
    for mode in [Mode::IS, Mode::IX, Mode::S, Mode::SIX, Mode::X] {
        // The first request may change the class, and the second one opens the fast path.
        let visits = [(); 3].map(|()| rm_core::testing::visits(|| drop(hold(&lock, mode))));
        assert!(visits[0] > 0 && visits[2] == 0, "{mode:?}: {visits:?}");
    }
}

#[test]
fn second_of_two_upgrades_fails_and_the_first_succeeds() {
    let lock = local();
    let [mut first, mut second] = [(); 2].map(|()| hold(&lock, Mode::IS));
    let mut upgrade = first.convert(Mode::X);
    assert!(poll(&mut upgrade).is_pending());
    assert!(matches!(
        block_on(second.convert(Mode::X)),
        Err(AcquireError::WouldDeadlock { .. })
    ));
    drop(second);
    assert_eq!(block_on(upgrade), Ok(()));
}

#[test]
fn dropping_a_granted_conversion_undoes_only_an_upgrade() {
    for (to, result) in [(Mode::X, Mode::S), (Mode::IX, Mode::IX)] {
        let lock = local();
        let [mut guard, other] = [(); 2].map(|()| hold(&lock, Mode::S));
        let mut conversion = guard.convert(to);
        assert!(poll(&mut conversion).is_pending());
        drop(other);
        drop(conversion);
        assert_eq!(guard.mode(), result);
        assert!(block_on(lock.try_acquire(result)).is_ok());
    }
}

#[test]
fn only_a_shared_mode_can_be_shared() {
    assert!(hold(&local(), Mode::IX).share().is_some());
    assert!(hold(&local(), Mode::SIX).share().is_none());
}

#[test]
fn loss_signal_reports_a_release() {
    for mode in [Mode::IS, Mode::S, Mode::X] {
        let lock = local();
        let guard = hold(&lock, mode);
        let mut signal = guard.loss_signal();
        assert!(poll(&mut signal).is_pending());
        drop(guard);
        assert_eq!(poll(&mut signal), Poll::Ready(None), "{mode:?}");
    }
}

#[test]
fn loss_signal_reports_a_loss_after_a_conversion() {
    let (mut network, [lock, _]) = two_clients::<Intention>();
    drop(run(&mut network, lock.acquire(Mode::IS)));
    let mut guard = hold(&lock, Mode::IS);
    let early = guard.loss_signal();
    run(&mut network, guard.convert(Mode::X)).expect("free");
    network.expire_lease(0);
    let late = guard.loss_signal();
    drop(guard);
    assert_eq!(
        [early, late].map(block_on),
        [Some(LostReason::LeaseExpired); 2]
    );
}

#[test]
fn only_the_panic_of_a_writer_marks_the_value_as_possibly_stale() {
    let lock = local();
    // A label keeps a request off the fast path.
    for request in [
        lock.acquire(Mode::X),
        lock.acquire(Mode::X).label("slow"),
        lock.acquire(Mode::S),
    ] {
        hold(&lock, Mode::X).set_value("1").expect("a writer");
        let guard = block_on(request).expect("free");
        let is_writer = guard.mode() == Mode::X;
        let _ = catch_unwind(AssertUnwindSafe(move || {
            let _guard = guard;
            resume_unwind(Box::new(()))
        }));
        let value = hold(&lock, Mode::IS).value().expect("valid");
        assert_eq!(value.expect("written").may_be_stale(), is_writer);
    }
}
