//! The locks under comparison: ours, two async locks and two blocking locks.
//!
//! Each operation acquires and releases the lock. The locks guard only `()`, so nothing but the
//! lock is measured. The blocking locks show the extra cost of being async.

use std::sync::Arc;
use std::time::Instant;

use rm_bench::service::{Service, SharedLock, hold};
use rm_core::id::PeerId;
use rm_core::item::Item;
use rm_core::owner::Settings;
use rm_core::runtime::{Acquire, Ask, Domain, DomainSettings, Host, Observer, Role};
use rm_core::time::Time;
use rm_rwlock::{RwCredit, RwLock, RwLockType};
use rm_types::{Semaphore, SemaphoreType};

use crate::observer::Counts;
use crate::workload::{Workload, repeat};

/// A lock under test.
pub(crate) trait Subject: Sync {
    /// Whether the lock supports upgradable reads.
    const UPGRADES: bool = false;

    /// The workloads that [`contend`](Self::contend) supports.
    const CONTENDS: &[Workload] = &[];

    async fn read(&self);

    async fn write(&self);

    /// Acquires a read lock without the fast path, if the lock has one.
    async fn read_by_mutex(&self) {
        self.read().await;
    }

    /// Acquires a read lock with a label, if the lock has labels.
    async fn read_labeled(&self) {
        self.read().await;
    }

    /// Acquires an upgradable read lock and upgrades it without releasing it.
    async fn upgrade(&self) {
        unreachable!("this lock does not support upgrades");
    }

    /// Serves `count` requests of 64 tasks, on the current thread.
    fn contend(&self, _workload: Workload, _count: u64) {
        unreachable!("this lock has no contended workload");
    }
}

/// The number of permits of a semaphore.
const PERMITS: u64 = 8;

/// Serves `count` requests, of which `writes` percent write.
fn contend(lock: impl SharedLock, writes: u64, count: u64) {
    let service = Service {
        tasks: 64,
        writes,
        work: 0,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime
        .expect("a runtime")
        .block_on(service.run(&Arc::new(lock), count));
}

/// An object-safe interface to any lock under test.
pub(crate) trait Lock {
    /// Returns `true` if the lock supports `workload`.
    fn can(&self, workload: Workload) -> bool;

    /// Runs `count` operations on the current thread.
    fn repeat(&self, workload: Workload, count: u64);
}

impl<S: Subject> Lock for S {
    fn can(&self, workload: Workload) -> bool {
        match workload {
            Workload::Read | Workload::Write | Workload::ReadByMutex | Workload::Labeled => true,
            Workload::Upgrade => S::UPGRADES,
            Workload::Contended | Workload::FullSemaphore | Workload::RivalModes => {
                S::CONTENDS.contains(&workload)
            }
        }
    }

    fn repeat(&self, workload: Workload, count: u64) {
        pollster::block_on(repeat(self, workload, count));
    }
}

/// The names of all locks, ours first.
pub(crate) const NAMES: [&str; 5] = ["ours", "tokio", "async-lock", "parking_lot", "std"];

/// The name under which our lock runs with an INFO-level subscriber and a counting observer. This
/// variant must run in a separate process, because the subscriber is global.
pub(crate) const WATCHED: &str = "ours-watched";

/// The name of our lock type from a conflict table. It reads in mode S and writes in mode X.
pub(crate) const TABLE: &str = "ours-table";

/// Creates the lock called `name`.
pub(crate) fn named(name: &str) -> Option<Box<dyn Lock>> {
    Some(match name {
        "ours" => Box::new(Ours::new(None)),
        WATCHED => Box::new(Ours::new(Some(Counts::listen()))),
        TABLE => Box::new(FromTable::new()),
        "tokio" => Box::new(tokio::sync::RwLock::new(())),
        "async-lock" => Box::new(async_lock::RwLock::new(())),
        "parking_lot" => Box::new(parking_lot::RwLock::new(())),
        "std" => Box::new(std::sync::RwLock::new(())),
        _ => return None,
    })
}

/// A lock on a standalone node, configured as the network crate would configure it.
struct Ours(RwLock);

fn standalone(observer: Option<Arc<Counts>>) -> Domain {
    let settings = DomainSettings::new("bench", Settings::default());
    let role = Role::Root {
        epoch: 1,
        grace: false,
    };
    let host = Arc::new(Alone {
        start: Instant::now(),
        observer,
    });
    Domain::new(settings, role, host)
}

impl Ours {
    fn new(observer: Option<Arc<Counts>>) -> Self {
        let domain = standalone(observer).with_type(RwLockType::default());
        Self(RwLock::new(&domain, "bench"))
    }
}

impl Subject for Ours {
    const UPGRADES: bool = true;
    const CONTENDS: &[Workload] = &[
        Workload::Contended,
        Workload::FullSemaphore,
        Workload::RivalModes,
    ];

    fn contend(&self, workload: Workload, count: u64) {
        match workload {
            Workload::FullSemaphore => {
                let domain = SemaphoreType::register(standalone(None));
                contend(Semaphore::new(&domain, "bench", PERMITS), 0, count);
            }
            Workload::RivalModes => contend(FromTable::new(), 50, count),
            _ => contend(self.0.clone(), 5, count),
        }
    }

    async fn read(&self) {
        drop(self.0.read().await.expect("granted"));
    }

    async fn write(&self) {
        drop(self.0.write().await.expect("granted"));
    }

    /// Bypasses the fast path, so that the lock's owner records the read as a separate hold.
    async fn read_by_mutex(&self) {
        let resource = self.0.resource().expect("the name is valid");
        let ask = Ask::new(RwCredit::READ);
        drop(Acquire::new(&**resource, ask).await.expect("granted"));
    }

    async fn read_labeled(&self) {
        drop(self.0.read().label("report").await.expect("granted"));
    }

    async fn upgrade(&self) {
        let reader = self.0.upgradable_read().await.expect("granted");
        drop(reader.upgrade().await.expect("no other holder exists"));
    }
}

rm_core::lock_type! {
    /// The modes of SQL Server, which need several class groups.
    struct Intention { id: 6_000, name: "intention" }
    enum Mode {
        IS: read, conflicts [X, SchM, BU];
        S: read, conflicts [IX, SIX, X, SchM, BU];
        U: read, conflicts [U, IX, SIX, X, SchM, BU];
        IX: write, conflicts [S, U, SIX, X, SchM, BU];
        SIX: write, conflicts [S, U, IX, SIX, X, SchM, BU];
        X: write, conflicts [IS, S, U, IX, SIX, X, SchM, BU];
        SchS: read, conflicts [SchM];
        SchM: write, conflicts [IS, S, U, IX, SIX, X, SchS, SchM, BU];
        BU: write, conflicts [IS, S, U, IX, SIX, X, SchM];
    }
}

/// A lock from a conflict table, on a standalone node.
struct FromTable(rm_types::Lock<Intention>);

impl FromTable {
    fn new() -> Self {
        Self(rm_types::Lock::new(
            &standalone(None).with_type(Intention),
            "bench",
        ))
    }
}

impl SharedLock for FromTable {
    async fn serve(&self, is_write: bool, work: u64) {
        let mode = if is_write { Mode::IX } else { Mode::S };
        hold(self.0.acquire(mode).await.expect("granted"), work).await;
    }
}

impl Subject for FromTable {
    async fn read(&self) {
        drop(self.0.acquire(Mode::S).await.expect("granted"));
    }

    async fn write(&self) {
        drop(self.0.acquire(Mode::X).await.expect("granted"));
    }

    async fn read_labeled(&self) {
        drop(
            self.0
                .acquire(Mode::S)
                .label("report")
                .await
                .expect("granted"),
        );
    }

    async fn read_by_mutex(&self) {
        let resource = self.0.resource().expect("the name is valid");
        drop(
            Acquire::new(&**resource, Ask::new(Mode::S.into()))
                .await
                .expect("granted"),
        );
    }
}

impl Subject for tokio::sync::RwLock<()> {
    const CONTENDS: &[Workload] = &[Workload::Contended, Workload::FullSemaphore];

    fn contend(&self, workload: Workload, count: u64) {
        match workload {
            Workload::FullSemaphore => {
                contend(tokio::sync::Semaphore::new(PERMITS as usize), 0, count);
            }
            _ => contend(Self::new(()), 5, count),
        }
    }

    async fn read(&self) {
        drop(self.read().await);
    }

    async fn write(&self) {
        drop(self.write().await);
    }
}

impl Subject for async_lock::RwLock<()> {
    const UPGRADES: bool = true;

    async fn read(&self) {
        drop(self.read().await);
    }

    async fn write(&self) {
        drop(self.write().await);
    }

    async fn upgrade(&self) {
        let reader = self.upgradable_read().await;
        drop(async_lock::RwLockUpgradableReadGuard::upgrade(reader).await);
    }
}

impl Subject for parking_lot::RwLock<()> {
    const UPGRADES: bool = true;

    async fn read(&self) {
        drop(self.read());
    }

    async fn write(&self) {
        drop(self.write());
    }

    async fn upgrade(&self) {
        let reader = self.upgradable_read();
        drop(parking_lot::RwLockUpgradableReadGuard::upgrade(reader));
    }
}

impl Subject for std::sync::RwLock<()> {
    async fn read(&self) {
        drop(self.read().expect("the lock is not poisoned"));
    }

    async fn write(&self) {
        drop(self.write().expect("the lock is not poisoned"));
    }
}

/// The `Host` implementation for a standalone node. It provides only a clock and an optional
/// observer.
#[derive(Debug)]
struct Alone {
    start: Instant,
    observer: Option<Arc<Counts>>,
}

impl Host for Alone {
    fn now(&self) -> Time {
        Time::ZERO.after(self.start.elapsed())
    }

    fn stamp_now(&self) -> Time {
        self.now()
    }

    fn queue(&self, _: PeerId, _: Item) {}

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {}

    fn observer(&self) -> Option<Arc<dyn Observer>> {
        let observer = self.observer.clone();
        observer.map(|observer| observer as Arc<dyn Observer>)
    }
}
