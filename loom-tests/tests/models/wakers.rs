//! Models of reentrant wakers. A waker is arbitrary user code, so it may use the same lock when it
//! is woken or dropped.
//!
//! One model also checks that a pending future that moves to another task wakes the new task.

use core::future::Future;
use core::task::{Context, Waker};
use std::pin::pin;
use std::sync::Arc;
use std::task::Wake;

use rm_loom::check::{Bound, check};
use rm_loom::engine::{block_on, join, thread};
use rm_loom::lock::ModelLock;
use rm_loom::rw::RwMode::{Read, Write};
use rm_loom::rw::{RwHeld, RwLocal};

/// A waker that uses the lock from inside `wake`.
struct Eager(RwLocal);

impl Wake for Eager {
    fn wake(self: Arc<Self>) {
        drop(self.0.take_cached(Read));
    }
}

/// A waker that holds a guard until it is dropped.
struct Holder(#[expect(dead_code, reason = "held, not used")] RwHeld);

impl Wake for Holder {
    fn wake(self: Arc<Self>) {}
}

fn read(model: &RwLocal) -> RwHeld {
    model.ask(Read).expect_ready().expect("free")
}

#[test]
fn a_waker_may_use_the_lock_when_it_is_woken() {
    check(
        "wakers::a_waker_may_use_the_lock_when_it_is_woken",
        Bound::Full,
        || {
            let model = RwLocal::new();
            let held = read(&model);
            let waker = Waker::from(Arc::new(Eager(model.clone())));
            let mut writing = pin!(model.ask(Write).into_future());
            let mut cx = Context::from_waker(&waker);
            assert!(writing.as_mut().poll(&mut cx).is_pending());
            let other = model.clone();
            let thread = thread::spawn(move || drop(other.take_cached(Read)));
            drop(held);
            join(thread);
            assert!(writing.as_mut().poll(&mut cx).is_ready());
        },
    );
}

#[test]
fn a_waker_may_use_the_lock_when_its_slot_is_freed() {
    check(
        "wakers::a_waker_may_use_the_lock_when_its_slot_is_freed",
        Bound::Full,
        || {
            let model = RwLocal::new();
            let (first, second) = (read(&model), read(&model));
            let waker = Waker::from(Arc::new(Holder(second)));
            {
                let mut cx = Context::from_waker(&waker);
                let lost = pin!(first.lost());
                assert!(lost.poll(&mut cx).is_pending());
            }
            // The lock's waiter slot now holds the last reference to the waker.
            drop(waker);
            let other = model.clone();
            let thread = thread::spawn(move || drop(read(&other)));
            drop(first);
            join(thread);
            model.assert_idle();
        },
    );
}

#[test]
fn waker_may_use_lock_when_replaced() {
    check(
        "wakers::waker_may_use_lock_when_replaced",
        Bound::Full,
        || {
            let model = RwLocal::new();
            let (first, second) = (read(&model), read(&model));
            let mut writing = pin!(model.ask(Write).into_future());
            let waker = Waker::from(Arc::new(Holder(second)));
            let mut cx = Context::from_waker(&waker);
            assert!(writing.as_mut().poll(&mut cx).is_pending());
            drop(waker);
            let thread = thread::spawn(move || drop(first));
            drop(block_on(writing).expect("both readers have released the lock"));
            join(thread);
            model.assert_idle();
        },
    );
}

#[test]
fn moved_future_is_woken_through_latest_waker() {
    check(
        "wakers::moved_future_is_woken_through_latest_waker",
        Bound::Full,
        || {
            let model = RwLocal::new();
            let held = read(&model);
            let writing = model.ask(Write).expect_waiting();
            let thread = thread::spawn(move || {
                drop(block_on(writing.into_future()).expect("granted"));
            });
            drop(held);
            join(thread);
            model.assert_idle();
        },
    );
}
