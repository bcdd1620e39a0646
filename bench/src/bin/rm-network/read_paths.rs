//! Compares the ways in which a client can read its answers. The baseline of every row is a client
//! whose background thread reads them.

use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use rm_net::{Client, RwLock};
use rm_node::internal::AnswerReader;
use rustix::event::{EventfdFlags, PollFd, PollFlags, eventfd, poll};
use tokio::runtime::{Builder, Runtime};

use crate::rounds::{Rounds, line};

/// Number of rounds, and of operations per round.
const ROUNDS: usize = 21;
const OPERATIONS: u64 = 1_000;

pub(crate) fn run(endpoint: &str) {
    for (name, threads) in [("one thread", 0), ("two workers", 2)] {
        let runtime = runtime(threads);
        let clients = [true, false].map(|it| [(); 2].map(|()| connect(&runtime, endpoint, it)));
        let what = format!("read on runtime: first use, {name}");
        compare(&what, |side, round| {
            let client = clients[side][0].clone();
            in_task(&runtime, async move {
                for n in 0..OPERATIONS {
                    let lock = client.rw_lock(format!("first/{threads}/{side}/{round}/{n}"));
                    drop(lock.read().await.expect("granted"));
                }
            });
        });
        let what = format!("read on runtime: alternating, {name}");
        compare(&what, |side, _| {
            let locks = (clients[side].each_ref()).map(|it| it.rw_lock(format!("turns/{side}")));
            in_task(&runtime, async move {
                for n in 0..OPERATIONS {
                    drop(locks[(n % 2) as usize].write().await.expect("granted"));
                }
            });
        });
        for client in clients.into_iter().flatten() {
            runtime.block_on(client.close());
        }
    }
    competing(endpoint);
    blocked_thread(endpoint);
}

/// Prints the time per operation of side 0, with side 1 as the baseline. `round` gets the side and
/// the number of the round.
fn compare(what: &str, mut round: impl FnMut(usize, usize)) {
    let mut sides = [Rounds::default(), Rounds::default()];
    for number in 0..ROUNDS {
        for (side, rounds) in sides.iter_mut().enumerate() {
            let start = Instant::now();
            round(side, number);
            rounds.add(start.elapsed(), OPERATIONS);
        }
    }
    let [ours, baseline] = sides.map(Rounds::median);
    line(what, ours, baseline);
}

/// Returns a runtime with this number of workers, or a current-thread runtime for 0.
fn runtime(workers: usize) -> Runtime {
    let built = match workers {
        0 => Builder::new_current_thread().enable_all().build(),
        _ => (Builder::new_multi_thread().worker_threads(workers))
            .enable_all()
            .build(),
    };
    built.expect("a runtime")
}

fn connect(runtime: &Runtime, endpoint: &str, reads_on_runtime: bool) -> Client {
    let builder = rm_bench::client::builder(endpoint);
    let connecting = builder.read_on_runtime(reads_on_runtime).connect();
    runtime.block_on(connecting).expect("connected")
}

fn in_task(runtime: &Runtime, work: impl Future<Output = ()> + Send + 'static) {
    runtime.block_on(runtime.spawn(work)).expect("no panic");
}

/// Measures the time per change of holder, for two threads that keep requesting one write lock.
fn competing(endpoint: &str) {
    let runtimes = [runtime(0), runtime(0)];
    let clients = [true, false].map(|it| runtimes.each_ref().map(|on| connect(on, endpoint, it)));
    compare("read on runtime: competing, one thread each", |side, _| {
        // The lock protects the counter, so relaxed accesses suffice.
        let turns = AtomicU64::new(0);
        let compete = async |client: &Client, parity| {
            let lock = client.rw_lock(format!("competing/{side}"));
            loop {
                let _guard = lock.write().await.expect("granted");
                match turns.load(Ordering::Relaxed) {
                    OPERATIONS => return,
                    turn if turn % 2 == parity => turns.store(turn + 1, Ordering::Relaxed),
                    _ => {}
                }
            }
        };
        thread::scope(|scope| {
            for ((runtime, client), parity) in runtimes.iter().zip(&clients[side]).zip(0..) {
                let compete = &compete;
                scope.spawn(move || runtime.block_on(compete(client, parity)));
            }
        });
    });
    for client in clients.into_iter().flatten() {
        runtimes[0].block_on(client.close());
    }
}

/// Measures an uncached acquire and release with the calls that the Python package makes.
fn blocked_thread(endpoint: &str) {
    let connect = |()| {
        let builder = rm_bench::client::builder(endpoint);
        let connecting = builder.cache_for(Duration::ZERO).connect();
        pollster::block_on(connecting).expect("connected")
    };
    let clients = [(); 2].map(connect);
    compare("blocked thread reads: uncached write", |side, _| {
        let lock = clients[side].rw_lock(format!("blocked/{side}"));
        for _ in 0..OPERATIONS {
            acquire_blocking(&lock, side == 0);
        }
    });
    for client in clients {
        pollster::block_on(client.close());
    }
}

/// A descriptor that becomes readable when a request is woken.
struct Notifier(OwnedFd);

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }
}

/// Acquires and releases `lock`. If `offers` is set, the thread offers to read the answer itself.
fn acquire_blocking(lock: &RwLock, offers: bool) {
    let mut request = pin!(lock.write().into_future());
    let mut guard = None;
    let mut is_done = |waker: &Waker| {
        if guard.is_none()
            && let Poll::Ready(granted) = request.as_mut().poll(&mut Context::from_waker(waker))
        {
            guard = Some(granted.expect("granted"));
        }
        guard.is_some()
    };
    let mut reader = None;
    if offers {
        reader = AnswerReader::offer(|| is_done(Waker::noop())).1;
    } else {
        is_done(Waker::noop());
    }
    let descriptor = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK);
    let notifier = Arc::new(Notifier(descriptor.expect("a descriptor")));
    let waker = Waker::from(Arc::clone(&notifier));
    while !is_done(&waker) {
        let mut watched = vec![PollFd::new(&notifier.0, PollFlags::IN)];
        watched.extend(reader.as_ref().map(|it| PollFd::new(it, PollFlags::IN)));
        poll(&mut watched, None).expect("valid descriptors");
        if reader.is_some() {
            // Replace the waker, so that this thread does not notify itself.
            is_done(Waker::noop());
            reader = reader.and_then(AnswerReader::read);
        }
        if !is_done(&waker) {
            let _ = rustix::io::read(&notifier.0, &mut [0; 8]);
        }
    }
}
