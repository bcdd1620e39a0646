//! A demo client process, whose tasks work on shared files under locks.
//!
//! The files are small, so the tasks use blocking I/O on the runtime's threads. The pauses are not
//! for synchronization. They widen the race windows that the locks must protect.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rm_node::Client;
use rm_node::internal::task::TaskSet;
use rm_rwlock::{AcquireError, RwLock};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::tally::{ClientLine, DemoCounts, DemoFault, Tally};
use super::{ledger, pause, volumes};
use crate::args::DemoClientArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::{output, stdin};
use crate::remote::connect::connect_as;

/// Number of tasks of each kind per client.
const AUDITORS: usize = 3;
const CREATORS: usize = 3;
/// Number of times that a client acquires its own uncontended lock between pauses.
const PRIVATE_BURST: u32 = 100;
/// Interval at which a client reports its counters.
const REPORT_EVERY: Duration = Duration::from_millis(250);

/// The context that all tasks of a client share.
#[derive(Clone, Debug)]
struct Worker {
    client: Client,
    dir: PathBuf,
    index: u32,
    tally: Arc<Tally>,
    until: Instant,
    with_locks: bool,
}

pub(crate) async fn run(args: &DemoClientArgs) -> Result<Exit, Failure> {
    let mut closed = stdin::closed();
    let name = format!("demo-client-{}", args.index);
    let client = connect_as(std::slice::from_ref(&args.endpoint), name).await?;
    let worker = Worker {
        client,
        dir: args.dir.clone(),
        index: args.index,
        tally: Arc::default(),
        until: Instant::now() + args.seconds,
        with_locks: !args.sabotage,
    };
    let mut tasks = worker.start();
    let mut reports = interval(REPORT_EVERY);
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            done = tasks.join_next() => match done {
                Some(Ok(())) => {}
                Some(Err(panic)) => return Err(Failure::new(Exit::SYSTEM, panic)),
                None => break,
            },
            _ = reports.tick() => worker.report(false)?,
            // The parent process has exited.
            _ = &mut closed => return Ok(Exit::OK),
        }
    }
    worker.client.close().await;
    worker.report(true)?;
    Ok(Exit::OK)
}

impl Worker {
    fn start(&self) -> TaskSet<()> {
        let mut tasks = TaskSet::default();
        tasks.spawn(self.clone().move_money());
        tasks.spawn(self.clone().delete_volumes());
        tasks.spawn(self.clone().use_private_lock());
        for _ in 0..AUDITORS {
            tasks.spawn(self.clone().audit());
        }
        for task in 0..CREATORS {
            tasks.spawn(self.clone().create_snapshots(task));
        }
        tasks
    }

    fn report(&self, is_finished: bool) -> Result<(), Failure> {
        let totals = self.client.totals();
        let counts = DemoCounts {
            remote_acquires: totals.asked_acquires,
            cached_acquires: totals.cached_acquires,
            ..self.tally.counts()
        };
        output::line(&output::json(&ClientLine {
            counts,
            is_finished,
        }))
    }

    /// Returns a random number generator seeded with the client index and the task number.
    fn random(&self, task: usize) -> fastrand::Rng {
        fastrand::Rng::with_seed(u64::from(self.index) << 32 | task as u64)
    }

    fn is_time_left(&self) -> bool {
        Instant::now() < self.until
    }

    async fn move_money(self) {
        let lock = self.client.rw_lock(ledger::LOCK);
        let mut random = self.random(100);
        while self.is_time_left() {
            let work = async |fence| ledger::transfer(&self.dir, fence, &mut random).await;
            let done = self.write(&lock, "move money", work).await;
            self.tally.count(done, |counts| {
                counts.writes += 1;
                counts.transfers += 1;
            });
            rest(3).await;
        }
    }

    async fn audit(self) {
        let lock = self.client.rw_lock(ledger::LOCK);
        while self.is_time_left() {
            let work = async |fence| ledger::audit(&self.dir, fence);
            let done = self.read(&lock, "audit", work).await;
            self.tally.count(done, |counts| counts.reads += 1);
            rest(1).await;
        }
    }

    async fn create_snapshots(self, task: usize) {
        let mut random = self.random(task);
        let snapshot = format!("snapshot-{}-{task}", self.index);
        while self.is_time_left() {
            let volume = random.usize(..volumes::VOLUMES);
            let lock = self.client.rw_lock(volumes::lock_name(volume));
            let work =
                async |fence| volumes::create_snapshot(&self.dir, volume, &snapshot, fence).await;
            let done = self.read(&lock, "create snapshot", work).await;
            self.tally.count(done, |counts| counts.reads += 1);
            rest(1).await;
        }
    }

    async fn delete_volumes(self) {
        let mut random = self.random(200);
        while self.is_time_left() {
            let volume = random.usize(..volumes::VOLUMES);
            let lock = self.client.rw_lock(volumes::lock_name(volume));
            let work = async |fence| volumes::delete(&self.dir, volume, fence).await;
            let done = self.write(&lock, "delete volume", work).await;
            self.tally.count(done, |counts| counts.writes += 1);
            rest(20).await;
        }
    }

    /// Repeatedly acquires an uncontended lock, which is cached after the first acquisition.
    async fn use_private_lock(self) {
        let lock = self.client.rw_lock(format!("demo/private/{}", self.index));
        while self.is_time_left() {
            for _ in 0..PRIVATE_BURST {
                if let Err(error) = lock.write().await {
                    self.tally.count(Err(error.into()), |_| {});
                }
            }
            rest(1).await;
        }
    }

    /// Runs `work` under a read lock, then checks that the guard is still valid.
    async fn read(
        &self,
        lock: &RwLock,
        label: &str,
        work: impl AsyncFnOnce(Option<u64>) -> Result<(), DemoFault>,
    ) -> Result<(), DemoFault> {
        if !self.with_locks {
            return work(None).await;
        }
        let guard = lock.read().label(label).await?;
        work(Some(guard.fence())).await?;
        still_valid(guard.is_valid(), label)
    }

    /// Runs `work` under a write lock, then checks that the guard is still valid. Also records the
    /// time spent waiting for the lock.
    async fn write(
        &self,
        lock: &RwLock,
        label: &str,
        work: impl AsyncFnOnce(Option<u64>) -> Result<(), DemoFault>,
    ) -> Result<(), DemoFault> {
        if !self.with_locks {
            return work(None).await;
        }
        let asked = Instant::now();
        let guard = lock.write().label(label).await?;
        self.tally.on_writer_wait(asked.elapsed());
        work(Some(guard.fence())).await?;
        still_valid(guard.is_valid(), label)
    }
}

async fn rest(pauses: u32) {
    for _ in 0..pauses {
        pause().await;
    }
}

impl From<AcquireError> for DemoFault {
    fn from(error: AcquireError) -> Self {
        Self::Failure(format!("cannot acquire a lock: {error}"))
    }
}

fn still_valid(is_valid: bool, label: &str) -> Result<(), DemoFault> {
    let lost = || DemoFault::Failure(format!("the lock was lost during '{label}'"));
    is_valid.then_some(()).ok_or_else(lost)
}
