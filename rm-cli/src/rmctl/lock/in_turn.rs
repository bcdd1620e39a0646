//! Locks of the types other than the read-write lock. Several locks are acquired in name order
//! under one deadline.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use rm_core::id::ResourceKey;
use rm_core::runtime::{AcquireError, PathFence};
use rm_node::Client;
use rm_node::internal::any_lock::{AnyGuard, AnyMode};
use rm_rwlock::all::{LockAllError, LostLock};

/// The shortest timeout of a request that may wait.
const LAST_CHANCE: Duration = Duration::from_nanos(1);

/// How long a request waits before the locks that precede it are watched. Watching them during every
/// round trip would take quadratic time.
const WATCH_DELAY: Duration = Duration::from_millis(100);

/// The held locks and their names.
#[derive(Debug)]
pub(crate) struct GuardsInTurn {
    held: Vec<(Vec<u8>, Box<dyn AnyGuard>)>,
}

impl GuardsInTurn {
    /// Acquires all the locks. If one fails or the future is dropped, any locks acquired so far are
    /// released. A `wait` of zero makes try requests.
    pub(crate) async fn take(
        client: &Client,
        names: &[ResourceKey],
        lock: AnyMode,
        label: Option<&str>,
        wait: Option<Duration>,
    ) -> Result<Self, LockAllError> {
        let started = Instant::now();
        let mut guards = Self {
            held: Vec::with_capacity(names.len()),
        };
        for name in names {
            // A request whose time is up is still not a try request.
            let left = |wait: Duration| {
                wait.saturating_sub(started.elapsed())
                    .max(wait.min(LAST_CHANCE))
            };
            let request =
                lock.acquire(client.domain(), name, label, wait.map(left), Duration::ZERO);

            // A forced release waits for the guards that it has revoked.
            let lost = async {
                tokio::time::sleep(WATCH_DELAY).await;
                guards.lost().await
            };
            let guard = tokio::select! {
                guard = request => guard,
                LostLock { name, why } = lost => {
                    let why = AcquireError::SessionLost(why);
                    return Err(LockAllError::Lock { name, why });
                }
            };

            let guard = guard.map_err(|why| LockAllError::Lock {
                name: name.as_bytes().to_vec(),
                why: why.waited_in_all(started.elapsed()),
            })?;
            guards.held.push((name.as_bytes().to_vec(), guard));
        }
        Ok(guards)
    }

    /// Returns each lock name with its fencing token.
    pub(crate) fn fences(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let held = self.held.iter();
        held.map(|(name, guard)| (&name[..], guard.fence()))
    }

    /// Returns the tokens of all levels of a path, or an empty list for another type.
    pub(crate) fn path_fences(&self) -> Vec<PathFence> {
        let held = self.held.iter();
        held.flat_map(|(_, guard)| guard.path_fences()).collect()
    }

    /// Returns how much longer all the locks are valid, or `None` if no lease limits them.
    pub(crate) fn valid_for(&self) -> Option<Duration> {
        let held = self.held.iter();
        held.filter_map(|(_, guard)| guard.valid_for()).min()
    }

    /// Returns `true` unless all the locks are lost.
    pub(crate) fn has_valid_lock(&self) -> bool {
        let mut held = self.held.iter();
        held.any(|(_, guard)| guard.valid_for() != Some(Duration::ZERO))
    }

    /// Waits until any of the locks is lost.
    pub(crate) async fn lost(&self) -> LostLock {
        let held = self.held.iter();
        let mut losses = Vec::from_iter(held.map(|(name, guard)| (name, guard.loss_signal())));
        let first = poll_fn(|cx| {
            for (name, lost) in &mut losses {
                if let Poll::Ready(Some(why)) = Pin::new(lost).poll(cx) {
                    let name = name.clone();
                    return Poll::Ready(LostLock { name, why });
                }
            }
            Poll::Pending
        });
        first.await
    }
}
