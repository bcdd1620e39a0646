//! Tests of panics in user code, namely wakers and `tracing` subscribers. Such a panic must not
//! affect other tasks or leak a hold.

mod common;

use core::future::IntoFuture as _;
use core::pin::pin;
use core::task::{Context, Waker};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Wake;

use rm_rwlock::RwLock;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use self::common::{World, step_of};

/// A task that counts its wakeups, or panics when it is woken.
#[derive(Default)]
struct Task {
    panics: bool,
    woken: AtomicU64,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        assert!(!self.panics, "deliberate panic in a waker");
        self.woken.fetch_add(1, Ordering::Relaxed);
    }
}

/// Drops a write guard with `drop_it` while three readers wait. The first reader's waker panics,
/// and the other two must still be woken.
fn assert_other_waiters_are_woken(drop_it: impl FnOnce(rm_rwlock::OwnedWriteGuard)) {
    let lock = World::root().lock("x");
    let writer = lock.try_write_cached_owned().expect("free");
    let tasks = [true, false, false].map(|panics| {
        Arc::new(Task {
            panics,
            ..Task::default()
        })
    });
    let ask = |task: &Arc<Task>| step_of(lock.read(), Waker::from(Arc::clone(task)));
    let mut readers = tasks.each_ref().map(ask);
    assert!(readers.iter_mut().all(|reader| reader.is_pending()));
    drop_it(writer);
    let woken = tasks.map(|task| task.woken.load(Ordering::Relaxed));
    assert_eq!(woken, [0, 1, 1]);
    for mut reader in readers {
        drop(reader.ready().expect("granted"));
    }
    assert!(lock.try_write_cached().is_some());
}

#[test]
fn panicking_waker_does_not_block_other_waiters() {
    assert_other_waiters_are_woken(drop);
}

#[test]
fn dropping_a_guard_during_unwinding_does_not_abort() {
    assert_other_waiters_are_woken(|guard| {
        let fault = catch_unwind(AssertUnwindSafe(move || {
            let _guard = guard;
            panic!("deliberate panic in a holder");
        }));
        let fault = fault.expect_err("it panicked");
        assert_eq!(fault.downcast_ref(), Some(&"deliberate panic in a holder"));
    });
}

/// A subscriber that panics on every event, span update and span close.
struct Faulty;

impl Subscriber for Faulty {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {
        panic!("deliberate panic in a subscriber");
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {
        panic!("deliberate panic in a subscriber");
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}

    fn try_close(&self, _: Id) -> bool {
        panic!("deliberate panic in a subscriber");
    }
}

fn take_turns(lock: &RwLock) {
    let mut cx = Context::from_waker(Waker::noop());
    let writer = lock.try_write_cached_owned().expect("free");
    let mut granted = pin!(lock.read().label("waits").into_future());
    let mut cancelled = Box::pin(lock.write().into_future());
    assert!(granted.as_mut().poll(&mut cx).is_pending());
    assert!(cancelled.as_mut().poll(&mut cx).is_pending());
    drop(writer);
    assert!(granted.as_mut().poll(&mut cx).is_ready());
    drop(cancelled);
}

#[test]
fn panicking_subscriber_does_not_leak_a_hold() {
    let lock = World::root().lock("x");
    tracing::subscriber::with_default(Faulty, || take_turns(&lock));
    assert!(lock.try_write_cached().is_some());
}
