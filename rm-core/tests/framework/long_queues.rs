//! Tests of many requests for one lock.

mod access;
#[cfg(feature = "testing")]
mod agents;
mod blocks;
mod timeouts;
mod transactions;
mod tries;
mod weights;

use core::future::IntoFuture;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;

use rm_core::id::GroupId;
use rm_core::runtime::AcquireError;

use crate::net::Net;

const MS: Duration = Duration::from_millis(1);

fn start<R: IntoFuture>(request: R) -> Pin<Box<R::IntoFuture>> {
    let mut request = Box::pin(request.into_future());
    assert!(poll(&mut request).is_pending());
    request
}

fn poll<F: Future>(request: &mut Pin<Box<F>>) -> Poll<F::Output> {
    request
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()))
}

fn granted<T, E>(request: &mut Pin<Box<impl Future<Output = Result<T, E>>>>) -> T {
    match poll(request) {
        Poll::Ready(Ok(guard)) => guard,
        Poll::Ready(Err(_)) | Poll::Pending => panic!("the request is not granted"),
    }
}

/// Starts a request, a millisecond after the previous one.
fn start_next<R: IntoFuture>(net: &Net, request: R) -> Pin<Box<R::IntoFuture>> {
    net.network.clock.advance(MS);
    start(request)
}

/// Completes a request that no holder blocks.
fn get<G, R: IntoFuture<Output = Result<G, AcquireError>>>(net: &mut Net, request: R) -> G {
    net.network.clock.advance(MS);
    crate::net::now(net, request.into_future()).expect("the lock is free")
}

/// Lets `steps` times `step` pass, and delivers all messages and probes after each step.
fn run(net: &mut Net, steps: u32, step: Duration) {
    for _ in 0..steps {
        net.deliver_probes();
        net.advance(step);
    }
    net.deliver_probes();
}

/// The agent in the tree of [`behind_agent`].
const AGENT: usize = 2;

/// Creates a root, its client 1, an agent, and the given number of clients of that agent. Also
/// returns the indexes of those clients.
fn behind_agent(clients: usize, seed: u64) -> (Net, core::ops::Range<usize>) {
    let creditors = [vec![0, 0], vec![AGENT; clients]].concat();
    (Net::realistic(&creditors, seed), 3..3 + clients)
}

#[test]
fn thousands_of_readers_send_few_wants() {
    let net = Net::realistic(&[0], 0);
    let lock = net.lock(1, "hot");
    let mut readers: Vec<_> = (0..5_000).map(|_| start(lock.read())).collect();
    assert_eq!(net.sent().0, 2);
    readers.reverse();
}

#[test]
fn canceling_the_oldest_of_many_readers_sends_two_messages() {
    let net = Net::realistic(&[0], 0);
    let lock = net.lock(1, "hot");
    let mut readers: Vec<_> = (0..300).map(|_| start(lock.read())).collect();
    let before = net.sent().0;
    readers.drain(..200);
    assert_eq!(net.sent().0 - before, 2 * 200);
}

#[test]
fn canceling_the_oldest_of_many_readers_sends_three_messages_under_the_exact_policy() {
    let net = Net::chain(2);
    let lock = net.lock(1, "hot");
    let mut readers: Vec<_> = (0..300).map(|_| start(lock.read())).collect();
    assert_eq!(net.sent().0, 64);
    readers.drain(..200);
    assert_eq!(net.sent().0, 64 + 3 * 200);
}

#[test]
fn parked_readers_precede_a_newer_writer_on_another_node() {
    let mut net = Net::chain(2);
    let (root, lock) = (net.lock(0, "hot"), net.lock(1, "hot"));
    let holder = root.try_write_cached().expect("the lock is free");
    let mut readers: Vec<_> = (0..300).map(|_| start(lock.read())).collect();
    readers.drain(..20);
    net.advance(Duration::from_secs(1));
    let mut writer = start(root.write());
    net.settle();
    drop(holder);
    net.settle();
    let guards: Vec<_> = readers.iter_mut().map(granted).collect();
    net.check("hot");
    assert!(guards.iter().all(|guard| guard.is_wanted()));
    drop(guards);
    net.settle();
    drop(granted(&mut writer));
}

#[test]
fn reader_passes_parked_requests_that_it_does_not_conflict_with() {
    let net = Net::chain(1);
    let lock = net.lock(0, "hot");
    let _holder = granted(&mut Box::pin(lock.upgradable_read().into_future()));
    let _waiting: Vec<_> = (0..200).map(|_| start(lock.upgradable_read())).collect();
    drop(granted(&mut Box::pin(lock.read().into_future())));
}

#[test]
fn writer_behind_parked_requests_blocks_newer_readers() {
    let net = Net::chain(1);
    let lock = net.lock(0, "hot");
    let _holder = granted(&mut Box::pin(lock.upgradable_read().into_future()));
    let _waiting: Vec<_> = (0..200).map(|_| start(lock.upgradable_read())).collect();
    let _writer = start(lock.write());
    let _reader = start(lock.read());
    net.check("hot");
}

#[test]
fn readers_in_distinct_groups_send_few_wants() {
    let net = Net::realistic(&[0], 0);
    let lock = net.lock(1, "hot");
    let mut readers: Vec<_> = (0..500)
        .map(|it| start(lock.read().group(GroupId(it))))
        .collect();
    assert_eq!(net.sent().0, 2);
    readers.reverse();
}

#[test]
fn parked_member_joins_the_hold_of_its_group() {
    let mut net = Net::chain(2);
    let lock = net.lock(1, "hot");
    let mut writers: Vec<_> = (0..=200)
        .map(|it| start(lock.write().group(GroupId(it % 200))))
        .collect();
    net.settle();
    let _guards = [0, 200].map(|it| granted(&mut writers[it]));
    assert!(poll(&mut writers[1]).is_pending());
}
