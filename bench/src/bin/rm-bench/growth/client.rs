//! The workloads that count the work of a client and of its server together.

use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::fake::FakeHost;
use rm_core::id::PeerId;
use rm_core::runtime::{Domain, LeaseDeadline, Role};
use rm_core::time::Time;
use rm_rwlock::RwLock;
use rm_types::ByteRangeType;
use rm_types::byte_range::{ByteRange, Mode};

use super::fake_host::{node, pass, root};
use super::measured;

/// The ID under which each node knows the other.
const PEER: PeerId = PeerId(1);
const ROUND_TRIP: Duration = Duration::from_micros(100);
/// The number of round trips after which a request counts as stuck.
const ROUND_TRIPS_MAX: usize = 100_000;

/// A server and its client.
struct Pair([(Domain, Arc<FakeHost>); 2]);

impl Pair {
    fn new() -> Self {
        let [server, client] = [root("server"), node("client", Role::Debtor)]
            .map(|(domain, host)| (domain.with_type(ByteRangeType::default()), host));
        let lease = Arc::new(LeaseDeadline::until(Time::MAX));
        Driver::of(&client.0).on_creditor_up(PEER, lease);
        Self([server, client])
    }

    /// Returns the server's handle and the client's handle of one lock.
    fn locks<L>(&self, new: fn(&Domain, &'static str) -> L) -> [L; 2] {
        self.0.each_ref().map(|(domain, _)| new(domain, "hot"))
    }

    fn round_trip(&self) {
        let [server, client] = &self.0;
        for ((sender, host), (receiver, _)) in [(client, server), (server, client)] {
            pass(sender, host, ROUND_TRIP);
            for (_, item) in host.said() {
                Driver::of(receiver)
                    .deliver(PEER, item)
                    .expect("the message is valid");
            }
        }
    }

    /// Submits a request that has to wait.
    fn submit<R: IntoFuture>(&self, request: R) -> Pin<Box<R::IntoFuture>> {
        let mut request = Box::pin(request.into_future());
        assert!(poll(request.as_mut()).is_pending());
        self.round_trip();
        request
    }

    /// Exchanges messages until `request` is granted.
    fn finish<T, E>(&self, request: impl IntoFuture<Output = Result<T, E>>) -> T {
        let mut request = pin!(request.into_future());
        for _ in 0..ROUND_TRIPS_MAX {
            match poll(request.as_mut()) {
                Poll::Ready(Ok(guard)) => return guard,
                Poll::Ready(Err(_)) => break,
                Poll::Pending => self.round_trip(),
            }
        }
        panic!("the request is not granted");
    }
}

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

pub(super) fn queue(count: usize) {
    let pair = Pair::new();
    let [rival, lock] = pair.locks(RwLock::new);
    let holder = pair.finish(rival.write());
    let acquire = async |position| match position % 10 {
        0 => lock.write().await.map(drop),
        _ => lock.read().await.map(drop),
    };
    let queue = || Vec::from_iter((0..count).map(|position| pair.submit(acquire(position))));

    measured(|| {
        for canceled in queue() {
            drop(canceled);
            pair.round_trip();
        }

        let (waiting, last) = (queue(), pair.submit(rival.write()));
        drop(holder);
        for request in waiting {
            pair.finish(request);
        }
        drop(pair.finish(last));
    });
}

pub(super) fn held_ranges(count: usize, mode: Mode) {
    let pair = Pair::new();
    let [rival, file] = pair.locks(ByteRange::new);
    // The rival holds one byte, so that the server lends each range separately.
    let last_byte = pair.finish(rival.write(u64::MAX..));
    let acquire = |index: u64| {
        let first = (index * 7_919 % 1_000_003) * 8_192;
        match mode {
            Mode::Read => pair.finish(file.read(first..=first + (1 << 32))),
            Mode::Write => pair.finish(file.write(first..first + 4_096)),
        }
    };

    measured(|| {
        let guards: Vec<_> = (0..count as u64).map(acquire).collect();
        drop(last_byte);
        let whole = pair.submit(rival.write(..));
        drop(guards);
        drop(pair.finish(whole));
    });
}

pub(super) fn waiting_ranges(count: usize) {
    let pair = Pair::new();
    let [holder, waiter] = pair.locks(ByteRange::new);
    let ranges = || (0..count as u64).map(|index| 10 * index..10 * index + 5);
    let guards = Vec::from_iter(ranges().map(|range| pair.finish(holder.write(range))));

    measured(|| {
        let waiting = Vec::from_iter(ranges().map(|range| pair.submit(waiter.write(range))));
        drop(guards);
        for request in waiting {
            drop(pair.finish(request));
        }
    });
}
