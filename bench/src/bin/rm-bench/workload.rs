//! The operations whose instructions are counted.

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
    /// Requests of those tasks for one of a semaphore's eight permits.
    FullSemaphore,
    /// Requests of those tasks for two shared modes that exclude each other.
    RivalModes,
}

impl Workload {
    const ALL: [(Self, &str); 8] = [
        (Self::Read, "read"),
        (Self::Write, "write"),
        (Self::ReadByMutex, "read-by-mutex"),
        (Self::Labeled, "labeled-read"),
        (Self::Upgrade, "upgrade"),
        (Self::Contended, "contended-request"),
        (Self::FullSemaphore, "full-semaphore"),
        (Self::RivalModes, "rival-modes"),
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
        Workload::Contended | Workload::FullSemaphore | Workload::RivalModes => {
            lock.contend(workload, count);
        }
    }
}

async fn repeat_labeled<S: Subject>(lock: &S, count: u64) {
    for _ in 0..count {
        lock.read_labeled().await;
    }
}
