//! The workload of a service: many tasks share one lock, and await while they hold it.

use core::hint::black_box;
use std::sync::Arc;

use tokio::task::{JoinSet, yield_now};

/// The tasks of a service.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// The number of tasks.
    pub tasks: u64,
    /// The percentage of requests that write.
    pub writes: u64,
    /// The number of empty loop iterations under the lock.
    pub work: u64,
}

/// A lock that the tasks can share.
pub trait SharedLock: Send + Sync + 'static {
    /// Holds the lock for one request.
    fn serve(&self, is_write: bool, work: u64) -> impl Future<Output = ()> + Send;
}

impl Service {
    /// Serves `requests` in total on the current runtime. Every run makes the same requests.
    pub async fn run(self, lock: &Arc<impl SharedLock>, requests: u64) {
        let mut tasks = JoinSet::new();
        for task in 0..self.tasks {
            let lock = Arc::clone(lock);
            let mut random = fastrand::Rng::with_seed(task);
            tasks.spawn(async move {
                for _ in (task..requests).step_by(self.tasks as usize) {
                    lock.serve(random.u64(..100) < self.writes, self.work).await;
                    yield_now().await;
                }
            });
        }
        tasks.join_all().await;
    }
}

/// Keeps a guard for `work` loop iterations and one turn of the other tasks.
pub async fn hold<G>(_guard: G, work: u64) {
    for step in 0..work {
        black_box(step);
    }
    yield_now().await;
}

impl SharedLock for rm_rwlock::RwLock {
    async fn serve(&self, is_write: bool, work: u64) {
        match is_write {
            true => hold(self.write().await.expect("granted"), work).await,
            false => hold(self.read().await.expect("granted"), work).await,
        }
    }
}

impl SharedLock for tokio::sync::RwLock<()> {
    async fn serve(&self, is_write: bool, work: u64) {
        match is_write {
            true => hold(self.write().await, work).await,
            false => hold(self.read().await, work).await,
        }
    }
}

impl SharedLock for rm_types::Semaphore {
    async fn serve(&self, _is_write: bool, work: u64) {
        hold(self.acquire(1).await.expect("granted"), work).await;
    }
}

impl SharedLock for tokio::sync::Semaphore {
    async fn serve(&self, _is_write: bool, work: u64) {
        hold(self.acquire().await.expect("granted"), work).await;
    }
}
