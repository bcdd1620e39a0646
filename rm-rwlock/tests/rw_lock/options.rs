//! Tests of request options (priority, group and `yields_within`), and of the notifications that
//! holders receive.

use core::future::{Future, IntoFuture};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::pin::pin;

use rm_core::id::GroupId;
use rm_rwlock::RwLock;
use rm_rwlock::doc::{block_on, domain};

/// A duration longer than any test takes.
const LONG: Duration = Duration::from_secs(3600);

#[test]
fn priority_request_overtakes_an_earlier_one() {
    let lock = RwLock::new(&domain(), "x");
    let held = block_on(lock.write().into_future()).expect("free");
    let mut first = pin!(lock.write().into_future());
    let mut second = pin!(lock.write().priority(LONG).into_future());
    let mut cx = Context::from_waker(Waker::noop());
    assert!(first.as_mut().poll(&mut cx).is_pending());
    assert!(second.as_mut().poll(&mut cx).is_pending());
    drop(held);
    assert!(first.as_mut().poll(&mut cx).is_pending());
    assert!(second.as_mut().poll(&mut cx).is_ready());
}

#[test]
fn group_members_read_and_write_concurrently() {
    let lock = RwLock::new(&domain(), "x");
    let group = GroupId(1);
    block_on(async {
        let reader = lock.read().group(group).await.expect("free");
        let writer = lock.write().group(group).await.expect("same group");
        assert!(lock.try_read().await.is_err(), "not a group member");
        drop(writer);
        let other = lock.try_read().await.expect("the group only reads now");
        drop((reader, other));
    });
    assert!(lock.try_write_cached().is_some(), "all credit was released");
}

#[test]
fn writer_is_notified_of_the_first_waiting_reader_only() {
    let lock = RwLock::new(&domain(), "x");
    let writer = block_on(lock.write().into_future()).expect("free");
    assert!(!writer.is_wanted());
    let mut cx = Context::from_waker(Waker::noop());
    let mut wanted = Box::pin(writer.wanted());
    assert!(wanted.as_mut().poll(&mut cx).is_pending());
    let mut reading = pin!(lock.read().label("report").into_future());
    assert!(reading.as_mut().poll(&mut cx).is_pending());
    assert!(writer.is_wanted());
    let Poll::Ready(Ok(waiter)) = wanted.as_mut().poll(&mut cx) else {
        panic!("a reader is waiting");
    };
    drop(wanted);
    assert_eq!(
        (
            waiter.node.as_str(),
            waiter.mode.as_str(),
            waiter.label.as_str()
        ),
        ("example", "read", "report")
    );
    let mut wanted = pin!(writer.wanted());
    let mut second = pin!(lock.read().into_future());
    assert!(second.as_mut().poll(&mut cx).is_pending());
    assert!(
        wanted.as_mut().poll(&mut cx).is_pending(),
        "no second notification"
    );
}

#[test]
fn notification_is_kept_until_the_holder_asks() {
    let lock = RwLock::new(&domain(), "x");
    let writer = block_on(lock.write().into_future()).expect("free");
    let mut reading = pin!(lock.read().into_future());
    let mut cx = Context::from_waker(Waker::noop());
    assert!(reading.as_mut().poll(&mut cx).is_pending());
    let waiter = block_on(writer.wanted()).expect("still held");
    assert_eq!(waiter.mode, "read");
}
