//! The lock workloads and their multi-threaded timing.
//!
//! Each thread polls its own loop with the same minimal executor, which parks while a future is
//! pending. No runtime scheduler is measured, and all locks run under the same conditions.

use core::time::Duration;
use std::sync::Barrier;
use std::time::Instant;

use crate::subject::Subject;

/// The operation that a thread repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    Read,
    Write,
    /// Reads that bypass the fast path.
    ReadByMutex,
    /// Reads with a label.
    Labeled,
    /// An upgradable read that is then upgraded to a write.
    Upgrade,
    /// Requests of the tasks of a [service](rm_bench::service).
    Contended,
}

impl Workload {
    const ALL: [(Self, &str); 6] = [
        (Self::Read, "read"),
        (Self::Write, "write"),
        (Self::ReadByMutex, "read-by-mutex"),
        (Self::Labeled, "labeled-read"),
        (Self::Upgrade, "upgrade"),
        (Self::Contended, "contended-request"),
    ];

    pub(crate) fn name(self) -> &'static str {
        let of = Self::ALL.iter().find(|(workload, _)| *workload == self);
        of.expect("all are listed").1
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        let named = Self::ALL.iter().find(|(_, known)| *known == name);
        named.map(|(workload, _)| *workload)
    }
}

/// Runs `count` operations of `workload`.
pub(crate) async fn repeat<S: Subject>(lock: &S, workload: Workload, count: u64) {
    match workload {
        Workload::Read => {
            for _ in 0..count {
                lock.read().await;
            }
        }
        Workload::Write => {
            for _ in 0..count {
                lock.write().await;
            }
        }
        Workload::ReadByMutex => {
            // Cached credit may have just been used through the fast path.
            lock.read().await;
            for _ in 0..count {
                lock.read_by_mutex().await;
            }
        }
        // Boxing keeps this large future from affecting the code of the other loops.
        Workload::Labeled => Box::pin(repeat_labeled(lock, count)).await,
        Workload::Upgrade => {
            for _ in 0..count {
                lock.upgrade().await;
            }
        }
        Workload::Contended => lock.contend(count),
    }
}

async fn repeat_labeled<S: Subject>(lock: &S, count: u64) {
    for _ in 0..count {
        lock.read_labeled().await;
    }
}

/// Returns the time from the first thread's start until the last thread has finished `count`
/// operations.
pub(crate) fn spent<S: Subject>(
    lock: &S,
    workload: Workload,
    threads: usize,
    count: u64,
) -> Duration {
    let barrier = Barrier::new(threads);
    let work = || {
        barrier.wait();
        let start = Instant::now();
        pollster::block_on(repeat(lock, workload, count));
        (start, Instant::now())
    };
    if threads == 1 {
        let (start, end) = work();
        return end - start;
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let spans = threads
            .into_iter()
            .map(|thread| thread.join().expect("no panic"));
        let (first, last) = spans
            .reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
            .expect("there are threads");
        last - first
    })
}
