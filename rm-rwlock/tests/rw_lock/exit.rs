//! Tests of what a process's threads see during a graceful shutdown, and while one of them exits.

use core::task::Waker;
use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

use rm_core::driver::Driver;
use rm_core::runtime::Scope;
use rm_core::sync::thread_number;
use rm_rwlock::AcquireError;

use crate::common::{World, step, step_of};

/// A task that records whether it was woken.
#[derive(Default)]
struct Task(AtomicBool);

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Task {
    fn new() -> (Arc<Self>, Waker) {
        let task = Arc::<Self>::default();
        (Arc::clone(&task), task.into())
    }

    fn is_woken(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

fn exit_on_this_thread(world: &World) {
    drop(Driver::of(&world.domain).shut_down_at_exit(thread_number(), Duration::ZERO));
}

fn exit_on_another_thread(world: &World) {
    std::thread::scope(|scope| drop(scope.spawn(|| exit_on_this_thread(world))));
}

#[test]
fn waiting_request_is_woken_and_fails_only_after_the_delay() {
    let world = World::root();
    let lock = world.lock("x");
    let _blocker = lock.try_write_cached().expect("free");
    let (task, waker) = Task::new();
    let mut request = step_of(lock.write(), waker);
    assert!(request.is_pending());

    exit_on_another_thread(&world);
    assert!(!task.is_woken());
    assert!(request.is_pending());

    Driver::of(&world.domain).end_exit_delay();
    assert!(task.is_woken());
    assert_eq!(request.ready().err(), Some(AcquireError::ShuttingDown));
}

#[test]
fn new_request_is_woken_and_fails_only_after_the_delay() {
    let world = World::root();
    exit_on_another_thread(&world);

    let lock = world.lock("x");
    let (task, waker) = Task::new();
    let mut request = step_of(lock.try_write(), waker);
    assert!(request.is_pending() && !task.is_woken());

    Driver::of(&world.domain).end_exit_delay();
    assert!(task.is_woken());
    assert_eq!(request.ready().err(), Some(AcquireError::ShuttingDown));
}

#[test]
fn waiting_upgrade_fails_only_after_the_delay() {
    let world = World::root();
    let lock = world.lock("x");
    let _reader = lock.try_read_cached().expect("free");
    let mut upgrade = step(
        step(lock.upgradable_read())
            .ready()
            .expect("free")
            .upgrade(),
    );
    assert!(upgrade.is_pending());

    exit_on_another_thread(&world);
    assert!(upgrade.is_pending());

    Driver::of(&world.domain).end_exit_delay();
    assert!(upgrade.ready().is_err());
}

#[test]
fn holder_is_notified_only_after_the_delay() {
    let world = World::root();
    let lock = world.lock("x");
    let guard = lock.try_write_cached().expect("free");
    let (task, waker) = Task::new();
    let mut wanted = step_of(guard.wanted(), waker);
    assert!(wanted.is_pending());

    exit_on_another_thread(&world);
    assert!(!task.is_woken() && wanted.is_pending());

    Driver::of(&world.domain).end_exit_delay();
    assert!(task.is_woken() && wanted.ready().is_ok());
}

#[test]
fn request_of_the_exiting_thread_fails_immediately() {
    let world = World::root();
    exit_on_this_thread(&world);

    let denied = step(world.lock("x").write_owned()).ready();
    assert_eq!(denied.err(), Some(AcquireError::ShuttingDown));
}

#[test]
fn graceful_shutdown_is_reported_once_to_a_holder_that_is_already_wanted() {
    let mut world = World::debtor();
    world.begin_session();
    let lock = world.lock("x");
    let mut request = step(lock.write());
    assert!(request.is_pending());
    world.grant_all("x");
    let guard = request.ready().expect("granted");

    let mut follower = step(lock.write());
    assert!(follower.is_pending());
    assert!(!step(guard.wanted()).ready().expect("held").is_shutdown);
    let (task, waker) = Task::new();
    let mut wanted = step_of(guard.wanted(), waker);
    assert!(wanted.is_pending());

    drop(
        world
            .domain
            .shut_down_gracefully(Scope::Everything, Duration::ZERO),
    );
    assert!(task.is_woken() && wanted.ready().expect("held").is_shutdown);
    assert!(step(guard.wanted()).is_pending());
}
