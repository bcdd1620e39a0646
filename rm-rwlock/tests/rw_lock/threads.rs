//! Multi-threaded tests of the lock. If the lock's memory ordering were wrong, readers could see
//! partially written data.
//!
//! Run natively, the tests in this file are only smoke tests. Miri (`cargo xtask miri`) makes them
//! rigorous. It tries several schedules, lets loads return stale values where the orderings allow
//! it, and reports any data race on the protected data.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

use rm_rwlock::RwLock;
use rm_rwlock::doc::domain;
use rm_rwlock::guarded::Guarded;

/// Iterations per thread. Miri is about a thousand times slower.
const TURNS: u64 = if cfg!(miri) { 3 } else { 3_000 };

/// Two numbers that are equal whenever no write is in progress.
///
/// All accesses are relaxed loads and stores, so only the lock provides ordering.
struct Pair {
    lock: RwLock,
    first: AtomicU64,
    second: AtomicU64,
}

impl Pair {
    fn write(&self) {
        let _writer = self.lock.write().blocking().expect("granted");
        self.increment();
    }

    fn upgrade(&self) {
        let reader = self.lock.upgradable_read().blocking().expect("granted");
        let _writer = reader.upgrade().blocking().expect("the readers finish");
        self.increment();
    }

    fn increment(&self) {
        for number in [&self.first, &self.second] {
            number.store(number.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        }
    }

    fn read(&self) -> u64 {
        let _reader = self.lock.read().blocking().expect("granted");
        let first = self.first.load(Ordering::Relaxed);
        assert_eq!(first, self.second.load(Ordering::Relaxed));
        first
    }
}

#[test]
fn concurrent_threads_never_see_a_torn_write() {
    let pair = Pair {
        lock: RwLock::new(&domain(), "pair"),
        first: AtomicU64::new(0),
        second: AtomicU64::new(0),
    };
    thread::scope(|scope| {
        scope.spawn(|| (0..TURNS).for_each(|_| pair.write()));
        scope.spawn(|| (0..TURNS).for_each(|_| pair.upgrade()));
        let read_in_turn = || {
            let mut last = 0;
            for _ in 0..TURNS {
                let now = pair.read();
                assert!(now >= last, "the value never decreases");
                last = now;
            }
        };
        scope.spawn(read_in_turn);
        read_in_turn();
    });
    assert_eq!(pair.read(), 2 * TURNS);
}

#[test]
fn write_is_visible_after_the_guard_is_dropped_on_another_thread() {
    let data = Guarded::new(RwLock::new(&domain(), "data"), 0);
    thread::scope(|scope| {
        let (guards, to_drop) = mpsc::channel();
        scope.spawn(|| to_drop.into_iter().for_each(drop));
        for turn in 1..=TURNS {
            let guard = data.lock().write().blocking().expect("granted");
            let mut opened = data.open(guard).expect("held");
            *opened += 1;
            guards.send(opened).expect("the receiver exists");
            let guard = data.lock().read().blocking().expect("granted");
            assert_eq!(*data.open(guard).expect("held"), turn);
        }
        drop(guards);
    });
}
