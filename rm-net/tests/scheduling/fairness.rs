//! Real-time tests of starvation freedom. Separate processes flood a lock with reads or writes,
//! while one client repeatedly requests the other mode and measures its wait.
//!
//! The simulator checks the exact bound on waiting time (`docs/concepts/credit-model.md`). These
//! tests hold the lock for 50 ms at a time, which may take longer on a busy machine, so they allow
//! a wait of ten times that. A lock that admits readers as they arrive would keep a writer waiting
//! far longer.

use std::time::Duration;

use rm_rwlock::RwLock;
use rm_test_support::net::process::{Process, Turns};
use rm_test_support::net::{Cluster, assert_no_panics, within};
use tokio::task::JoinHandle;

const HOLD: Duration = Duration::from_millis(50);
/// The number of requests made by the client whose wait is measured.
const TIMES: u32 = 20;
/// The extra wait that is allowed on top of the theoretical bound, because the machine may be busy.
const SLACK: Duration = HOLD.saturating_mul(8);

/// Readers that hold the lock half of the time.
const READERS: Turns = Turns {
    writes: false,
    hold: HOLD,
    pause: HOLD,
};
/// A reader that reacquires the lock immediately after releasing it.
const READER_WITHOUT_A_GAP: Turns = Turns {
    writes: false,
    hold: HOLD,
    pause: Duration::ZERO,
};
/// Writers that request the lock again immediately after releasing it.
const WRITERS: Turns = Turns {
    writes: true,
    hold: Duration::from_millis(10),
    pause: Duration::ZERO,
};
/// The writer whose wait is measured.
const WRITER: Turns = Turns {
    writes: true,
    hold: Duration::from_millis(1),
    pause: Duration::ZERO,
};
const READER: Turns = Turns {
    writes: false,
    ..WRITER
};

/// Gives the contender at `index` its own hold time, which is less than twice the one in `turns`.
/// With equal hold times, the contenders would queue behind the client whose wait is measured and
/// then all release the lock together.
fn with_staggered_hold(turns: Turns, index: u32) -> Turns {
    Turns {
        hold: turns.hold + turns.hold * (index % 8) / 9,
        ..turns
    }
}

/// Starts `count` processes that keep acquiring the lock.
async fn flood_of_processes(cluster: &Cluster, count: u32, turns: Turns) -> Vec<Process> {
    let start = |index| Process::flood(&cluster.endpoint, with_staggered_hold(turns, index));
    let mut processes: Vec<_> = (0..count).map(start).collect();
    for process in &mut processes {
        let _: u32 = process.heard("goes").await;
    }
    processes
}

/// Tasks in this process that keep acquiring the lock. They are aborted on drop.
struct Tasks(Vec<JoinHandle<()>>);

impl Tasks {
    fn start(lock: &RwLock, count: u32, turns: Turns) -> Self {
        let start = |index| {
            let (lock, turns) = (lock.clone(), with_staggered_hold(turns, index));
            tokio::spawn(async move { turns.go_on(&lock).await })
        };
        Self((0..count).map(start).collect())
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

/// Acquires the contended lock repeatedly, and asserts that no wait exceeds `bound` plus the slack
/// for a busy machine.
async fn assert_waits(lock: &RwLock, turns: Turns, bound: Duration) {
    for time in 0..TIMES {
        let waited = within("the lock is granted", turns.take(lock)).await;
        assert!(
            waited < bound + SLACK,
            "turn {time}: waited for {waited:?}, but the bound is {bound:?}"
        );
        // Vary the delay, so that each request arrives at a different point during the time that
        // another contender holds the lock.
        tokio::time::sleep(HOLD * (time % 7) / 7).await;
    }
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_writer_among_eight_processes_that_read_half_of_the_time_is_not_starved() {
    let cluster = Cluster::start().await;
    let _readers = flood_of_processes(&cluster, 8, READERS).await;
    let writer = cluster.client("writer").await;
    assert_waits(&writer.rw_lock("x"), WRITER, 2 * HOLD).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writer_is_not_starved_by_a_process_that_reads_continuously() {
    let cluster = Cluster::start().await;
    let _reader = flood_of_processes(&cluster, 1, READER_WITHOUT_A_GAP).await;
    let writer = cluster.client("writer").await;
    assert_waits(&writer.rw_lock("x"), WRITER, 2 * HOLD).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_among_four_writing_processes_waits_only_for_earlier_requests() {
    let cluster = Cluster::start().await;
    let _writers = flood_of_processes(&cluster, 4, WRITERS).await;
    let reader = cluster.client("reader").await;
    assert_waits(&reader.rw_lock("x"), READER, 10 * WRITERS.hold).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writer_is_not_starved_by_local_reading_tasks() {
    let cluster = Cluster::start().await;
    let client = cluster.client("client").await;
    let lock = client.rw_lock("x");
    // Together, the readers hold the lock continuously.
    let _readers = Tasks::start(&lock, 8, READER_WITHOUT_A_GAP);
    assert_waits(&lock, WRITER, 2 * HOLD).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_among_local_writing_tasks_waits_only_for_earlier_requests() {
    let cluster = Cluster::start().await;
    let client = cluster.client("client").await;
    let lock = client.rw_lock("x");
    let _writers = Tasks::start(&lock, 4, WRITERS);
    assert_waits(&lock, READER, 10 * WRITERS.hold).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writer_is_not_starved_by_local_and_remote_readers() {
    let cluster = Cluster::start().await;
    let _processes = flood_of_processes(&cluster, 4, READER_WITHOUT_A_GAP).await;
    let client = cluster.client("client").await;
    let lock = client.rw_lock("x");
    let _tasks = Tasks::start(&lock, 4, READERS);
    assert_waits(&lock, WRITER, 2 * HOLD).await;
}
