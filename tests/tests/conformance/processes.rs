//! Scenarios F4 and J8 and the multiprocess tests of fasteners, run over real sockets. The server
//! and each client use their own handle.
//!
//! In most tests, tasks stand in for processes. Their critical sections yield partway through,
//! so overlapping holders are detected.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rm_rwlock::RwLock;
use rm_test_support::net::process::{Process, Turns};
use rm_test_support::net::{Cluster, TIMEOUT, background_reads, defaults, until_async, within};
use tokio::task::{JoinSet, yield_now};

/// Starts a server and its clients. Returns a handle to one lock at each node, the server's first.
async fn start(clients: usize) -> (Cluster, Vec<RwLock>) {
    let cluster = Cluster::start().await;
    let mut locks = vec![cluster.server.rw_lock("x")];
    for number in 0..clients {
        let read_path = [defaults, background_reads][number % 2];
        let client = cluster.client_with(&format!("c{number}"), read_path).await;
        locks.push(client.rw_lock("x"));
    }
    (cluster, locks)
}

/// Waits for all tasks.
async fn finish(mut tasks: JoinSet<()>) {
    let all = async {
        while let Some(done) = tasks.join_next().await {
            done.expect("no task panicked");
        }
    };
    tokio::time::timeout(TIMEOUT, all).await.expect("in time");
}

/// Adds `number` to the counter non-atomically, yielding between the read and the write.
async fn add(counter: &AtomicU64, number: u64) {
    // Relaxed: the lock orders these accesses, which is the property under test.
    let before = counter.load(Ordering::Relaxed);
    yield_now().await;
    counter.store(before + number, Ordering::Relaxed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f4_ten_at_the_server_and_ten_at_a_client_add_and_no_sum_is_lost() {
    let (_cluster, locks) = start(1).await;
    let sums = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
    let mut tasks = JoinSet::new();
    for number in 0..20 {
        let (lock, sums) = (locks[number % locks.len()].clone(), Arc::clone(&sums));
        tasks.spawn(async move {
            let guard = lock.write().await.expect("granted");
            add(&sums[number % 2], number as u64 / 2).await;
            drop(guard);
        });
    }
    finish(tasks).await;
    for sum in sums.iter() {
        // Relaxed: all tasks have finished.
        assert_eq!(sum.load(Ordering::Relaxed), 45);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fasteners_f2_twenty_tasks_lock_ten_times_each_without_overlap() {
    let (_cluster, locks) = start(3).await;
    let visits = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for number in 0..20 {
        let (lock, visits) = (locks[number % locks.len()].clone(), Arc::clone(&visits));
        tasks.spawn(async move {
            for _ in 0..10 {
                let guard = lock.write().await.expect("granted");
                add(&visits, 1).await;
                drop(guard);
            }
        });
    }
    finish(tasks).await;
    // Relaxed: all tasks have finished.
    assert_eq!(visits.load(Ordering::Relaxed), 200);
}

/// The reads overlap, so the lock becomes free only because the writer's barrier pin stops them.
#[tokio::test]
async fn writer_is_not_starved_by_processes_that_read_continuously() {
    let (cluster, locks) = start(1).await;
    let mut readers = [37, 53, 71].map(|millis| {
        let turns = Turns {
            writes: false,
            hold: Duration::from_millis(millis),
            pause: Duration::ZERO,
        };
        Process::flood(&cluster.endpoint, turns)
    });
    for reader in &mut readers {
        let _: u32 = reader.heard("goes").await;
    }

    let write = within("the writer is granted", locks[1].write().into_future());
    drop(write.await.expect("granted"));
}

#[tokio::test]
async fn barrier_pin_of_a_remote_writer_stops_a_reader_with_cached_credit() {
    let (_cluster, locks) = start(2).await;
    let early = locks[1].read().await.expect("granted");
    let writer = tokio::spawn(locks[2].write_owned().into_future());

    let is_stopped = || async { locks[1].try_read().await.is_err() };
    until_async("a later reader is denied", is_stopped).await;
    assert!(!writer.is_finished());

    drop(early);
    let outcome = within("the writer is granted", writer).await;
    drop(outcome.expect("no panic").expect("granted"));
}

/// A log of entries into and exits from the critical section. The flag is `true` for a writer.
type Log = Arc<Mutex<Vec<(bool, usize)>>>;

async fn visit(lock: RwLock, writes: bool, number: usize, log: Log) {
    let note = || {
        log.lock()
            .expect("no thread panicked")
            .push((writes, number))
    };
    if writes {
        let guard = lock.write().await.expect("granted");
        note();
        yield_now().await;
        note();
        drop(guard);
    } else {
        let guard = lock.read().await.expect("granted");
        note();
        yield_now().await;
        note();
        drop(guard);
    }
}

/// Runs the given numbers of readers and writers once each, and asserts that no writer overlapped
/// with another holder.
async fn visit_once(readers: usize, writers: usize) {
    let (_cluster, locks) = start(3).await;
    let log = Log::default();
    let mut tasks = JoinSet::new();
    for number in 0..readers + writers {
        let writes = number % 2 == 0 && number / 2 < writers || number >= 2 * readers;
        tasks.spawn(visit(
            locks[number % locks.len()].clone(),
            writes,
            number,
            Arc::clone(&log),
        ));
    }
    finish(tasks).await;
    let log = log.lock().expect("no thread panicked");
    assert_eq!(log.len(), 2 * (readers + writers));
    assert_eq!(
        log.iter().filter(|(writes, _)| *writes).count(),
        2 * writers
    );
    let mut inside = Vec::new();
    for &(writes, number) in log.iter() {
        match inside.iter().position(|&(_, other)| other == number) {
            Some(index) => drop(inside.swap_remove(index)),
            None => inside.push((writes, number)),
        }
        let has_writer = inside.iter().any(|(writes, _)| *writes);
        assert!(!has_writer || inside.len() == 1, "{log:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fasteners_f3_f6_ten_readers_and_ten_writers_never_meet() {
    visit_once(10, 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fasteners_f7_nine_readers_and_a_writer_never_meet() {
    visit_once(9, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fasteners_f8_ten_writers_never_meet() {
    visit_once(0, 10).await;
}

/// The protected data has two halves, which are consistent only while the lock is held.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn j8_five_readers_see_consistent_and_monotonic_versions_from_five_writers() {
    let (_cluster, locks) = start(4).await;
    let halves = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
    let mut tasks = JoinSet::new();
    for number in 0..5 {
        let (lock, halves) = (locks[number % locks.len()].clone(), Arc::clone(&halves));
        tasks.spawn(async move {
            for _ in 0..20 {
                let guard = lock.write().await.expect("granted");
                add(&halves[0], 1).await;
                add(&halves[1], 1).await;
                drop(guard);
            }
        });
    }
    for number in 0..5 {
        let (lock, halves) = (locks[number % locks.len()].clone(), Arc::clone(&halves));
        tasks.spawn(async move {
            let mut last = 0;
            for _ in 0..20 {
                let guard = lock.read().await.expect("granted");
                // Relaxed: the lock orders these accesses, which is the property under test.
                let first = halves[0].load(Ordering::Relaxed);
                yield_now().await;
                let second = halves[1].load(Ordering::Relaxed);
                assert_eq!(first, second, "both halves have the same version");
                assert!(first >= last, "versions never decrease");
                last = first;
                drop(guard);
            }
        });
    }
    finish(tasks).await;
    // Relaxed: all tasks have finished.
    assert_eq!(halves[0].load(Ordering::Relaxed), 100);
}
