//! Locks of the types other than the read-write lock. Several locks are acquired in name order
//! under one deadline.

use std::fmt::Debug;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use rm_core::error::LostReason;
use rm_core::id::ResourceKey;
use rm_core::modes::DeclaredType;
use rm_core::runtime::AcquireError;
use rm_node::Client;
use rm_rwlock::LockMode;
use rm_rwlock::all::{LockAllError, LostLock};
use rm_types::{Lock, OwnedLockGuard, PathGuard};

use super::selection::OtherLock;

/// The guard of a lock of any type.
trait ErasedGuard: Debug {
    fn fence(&self) -> u64;
    fn valid_for(&self) -> Option<Duration>;
    fn lost(&self) -> Pin<Box<dyn Future<Output = LostReason> + '_>>;
}

macro_rules! erased_guard {
    ($($guard:ty),+) => {$(
        impl ErasedGuard for $guard {
            fn fence(&self) -> u64 {
                Self::fence(self)
            }

            fn valid_for(&self) -> Option<Duration> {
                Self::valid_for(self)
            }

            fn lost(&self) -> Pin<Box<dyn Future<Output = LostReason> + '_>> {
                Box::pin(Self::lost(self))
            }
        }
    )+};
}

erased_guard!(rm_dlm::OwnedGuard, PathGuard, OwnedLockGuard<DeclaredType>);

/// The held locks and their names.
#[derive(Debug)]
pub(crate) struct GuardsInTurn {
    held: Vec<(Vec<u8>, Box<dyn ErasedGuard>)>,
}

impl GuardsInTurn {
    /// Acquires all the locks. If one fails or the future is dropped, any locks acquired so far are
    /// released. A `wait` of zero makes try requests.
    pub(crate) async fn take(
        client: &Client,
        names: &[ResourceKey],
        lock: OtherLock,
        label: Option<&str>,
        wait: Option<Duration>,
    ) -> Result<Self, LockAllError> {
        let started = Instant::now();
        let mut held = Vec::with_capacity(names.len());
        for name in names {
            let guard = take_one(client, name, lock, label, wait.map(|wait| (started, wait))).await;
            let guard = guard.map_err(|why| LockAllError::Lock {
                name: name.as_bytes().to_vec(),
                why: why.waited_in_all(started.elapsed()),
            })?;
            held.push((name.as_bytes().to_vec(), guard));
        }
        Ok(Self { held })
    }

    /// Returns each lock name with its fencing token.
    pub(crate) fn fences(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let held = self.held.iter();
        held.map(|(name, guard)| (&name[..], guard.fence()))
    }

    /// Returns how much longer all the locks are valid, or `None` if no lease limits them.
    pub(crate) fn valid_for(&self) -> Option<Duration> {
        let held = self.held.iter();
        held.filter_map(|(_, guard)| guard.valid_for()).min()
    }

    /// Waits until any of the locks is lost.
    pub(crate) async fn lost(&self) -> LostLock {
        let losses = self.held.iter().map(|(name, guard)| (name, guard.lost()));
        let mut losses: Vec<_> = losses.collect();
        let first = poll_fn(|cx| {
            let lost = losses.iter_mut().find_map(|(name, lost)| {
                let Poll::Ready(why) = lost.as_mut().poll(cx) else {
                    return None;
                };
                let name = name.clone();
                Some(LostLock { name, why })
            });
            lost.map_or(Poll::Pending, Poll::Ready)
        });
        first.await
    }
}

async fn take_one(
    client: &Client,
    name: &ResourceKey,
    lock: OtherLock,
    label: Option<&str>,
    wait: Option<(Instant, Duration)>,
) -> Result<Box<dyn ErasedGuard>, AcquireError> {
    // The requests have the same options, but no common trait.
    macro_rules! acquire {
        ($waiting:expr, $trying:expr) => {{
            let request = match wait {
                Some((_, Duration::ZERO)) => $trying,
                Some((started, wait)) => $waiting.deadline(started + wait),
                None => $waiting,
            };
            Box::new(request.label(label.unwrap_or_default()).await?)
        }};
    }
    Ok(match lock {
        OtherLock::SixModes(mode) => {
            let lock = client.dlm_lock(name.as_bytes());
            acquire!(lock.lock_owned(mode), lock.try_lock_owned(mode))
        }
        OtherLock::Path(mode) => {
            let lock = client.path_lock(name.as_bytes());
            match mode {
                LockMode::Read => acquire!(lock.read(), lock.try_read()),
                _ => acquire!(lock.write(), lock.try_write()),
            }
        }
        OtherLock::Declared(declared, mode) => {
            let lock = Lock::<DeclaredType>::of_type(client.domain(), declared.id(), name);
            let level = declared.level(mode);
            acquire!(lock.acquire_owned(level), lock.try_acquire_owned(level))
        }
    })
}
