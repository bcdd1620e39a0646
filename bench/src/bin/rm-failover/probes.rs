//! Probes that measure how clients experience a member's failure.

use std::fmt::{self, Display, Formatter};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rm_net::Client;
use rm_rwlock::RwLock;
use tokio::task::JoinSet;

/// Intervals between cached reads, between alternating writes, and between checks of the view.
const PAUSE: Duration = Duration::from_micros(200);
const TURN: Duration = Duration::from_millis(5);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A timeout that no request should reach.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A latency histogram.
#[derive(Clone, Debug)]
pub(crate) struct Spread(Histogram<u64>);

impl Spread {
    pub(crate) fn new() -> Self {
        Self(Histogram::new(3).expect("three digits"))
    }

    fn add(&mut self, took: Duration) {
        self.0
            .record(took.as_nanos() as u64)
            .expect("the histogram resizes automatically");
    }
}

/// Formats the median and the maximum.
impl Display for Spread {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let at = |quantile| Duration::from_nanos(self.0.value_at_quantile(quantile));
        write!(f, "{:.2?} ({:.2?})", at(0.5), at(1.0))
    }
}

/// A thread that continuously reads cached locks.
pub(crate) struct CachedUse {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

struct Shared {
    spread: Mutex<Spread>,
    is_over: AtomicBool,
}

impl CachedUse {
    pub(crate) fn start<'n>(client: &Client, names: impl Iterator<Item = &'n String>) -> Self {
        let locks: Vec<RwLock> = names.map(|name| client.rw_lock(name)).collect();
        let shared = Arc::new(Shared {
            spread: Mutex::new(Spread::new()),
            is_over: AtomicBool::new(false),
        });
        let its = Arc::clone(&shared);
        let thread = thread::spawn(move || its.use_all(&locks));
        Self { shared, thread }
    }

    /// Returns the measurements collected until now and resets them.
    pub(crate) fn mark(&self) -> Spread {
        let mut spread = self.shared.spread();
        std::mem::replace(&mut *spread, Spread::new())
    }

    /// Stops the thread. Returns the measurements since the last call to `mark`.
    ///
    /// # Panics
    ///
    /// Panics if a lock was no longer cached.
    pub(crate) fn end(self) -> Spread {
        // Relaxed is enough, because the flag publishes no other data.
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.thread.join().expect("all locks stayed cached");
        self.shared.spread().clone()
    }
}

impl Shared {
    fn spread(&self) -> std::sync::MutexGuard<'_, Spread> {
        self.spread.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn use_all(&self, locks: &[RwLock]) {
        for lock in locks.iter().cycle() {
            if self.is_over.load(Ordering::Relaxed) {
                return;
            }
            let began = Instant::now();
            let read = lock.try_read_cached().is_some();
            let took = began.elapsed();
            assert!(read, "the lock is no longer cached");
            self.spread().add(took);
            thread::sleep(PAUSE);
        }
    }
}

/// A task that acquires write locks whose root (the member that manages them) is not killed. Two
/// clients alternate on each lock, so every acquire involves the root.
pub(crate) struct Turns {
    is_over: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<Result<Spread, String>>,
}

impl Turns {
    pub(crate) fn start(clients: [Client; 2], names: Vec<String>) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let its = Arc::clone(&is_over);
        let task = tokio::spawn(async move {
            let mut spread = Spread::new();
            let mut turn = 0;
            // Relaxed is enough, because the flag publishes no other data.
            while !its.load(Ordering::Relaxed) {
                let name = &names[turn / 2 % names.len()];
                let lock = clients[turn % 2].rw_lock(name);
                let began = Instant::now();
                let written = lock.write().timeout(TIMEOUT).await;
                drop(written.map_err(|error| error.to_string())?);
                spread.add(began.elapsed());
                turn += 1;
                tokio::time::sleep(TURN).await;
            }
            Ok(spread)
        });
        Self { is_over, task }
    }

    /// Stops the task and returns the wait times.
    ///
    /// # Errors
    ///
    /// Fails if an acquire failed.
    pub(crate) async fn end(self) -> Result<Spread, String> {
        // Relaxed is enough, because the flag publishes no other data.
        self.is_over.store(true, Ordering::Relaxed);
        self.task.await.map_err(|error| error.to_string())?
    }
}

/// Returns the time until the client's view of the cluster no longer contains `member`.
pub(crate) async fn view_without(client: &Client, member: &str, since: Instant) -> Duration {
    loop {
        let view = client.domain().view();
        let members = view.iter().flat_map(|view| view.members());
        if !members.into_iter().any(|it| it.name == member.as_bytes()) {
            return since.elapsed();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Read-locks each of `names` alongside its current reader, and returns the times from `since`
/// until the grants.
///
/// # Errors
///
/// Fails if a read lock could not be acquired.
pub(crate) async fn reads(
    client: &Client,
    names: impl Iterator<Item = String>,
    since: Instant,
) -> Result<Spread, String> {
    let mut tasks = JoinSet::new();
    for name in names {
        let lock = client.rw_lock(name);
        tasks.spawn(async move {
            let read = lock.read().timeout(TIMEOUT).await;
            read.map(|_| since.elapsed()).map_err(|it| it.to_string())
        });
    }
    spread(tasks).await
}

/// Write-locks each of `names`, and returns the times from `since` until the grants.
///
/// # Errors
///
/// Fails if a write lock could not be acquired.
pub(crate) async fn writes(
    client: &Client,
    names: Vec<String>,
    since: Instant,
) -> Result<Spread, String> {
    let mut tasks = JoinSet::new();
    for name in names {
        let lock = client.rw_lock(name);
        tasks.spawn(async move {
            let written = lock.write().timeout(TIMEOUT).await;
            written
                .map(|_| since.elapsed())
                .map_err(|it| it.to_string())
        });
    }
    spread(tasks).await
}

async fn spread(mut tasks: JoinSet<Result<Duration, String>>) -> Result<Spread, String> {
    let mut spread = Spread::new();
    while let Some(took) = tasks.join_next().await {
        spread.add(took.map_err(|error| error.to_string())??);
    }
    Ok(spread)
}
