//! Six-mode locks (`--mode`). Several locks are acquired in name order under one deadline.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use rm_core::id::ResourceKey;
use rm_core::runtime::AcquireError;
use rm_dlm::{DlmLock, Mode, OwnedGuard};
use rm_node::Client;
use rm_rwlock::all::{LockAllError, LostLock};

use crate::args::ModeArgs;

/// The held locks and their names.
#[derive(Debug)]
pub(crate) struct SixModeGuards {
    held: Vec<(Vec<u8>, OwnedGuard)>,
}

impl SixModeGuards {
    /// Acquires all the locks. If one fails or the future is dropped, any locks acquired so far are
    /// released.
    pub(crate) async fn take(
        client: &Client,
        names: &[ResourceKey],
        mode: Mode,
        wanted: &ModeArgs,
        wait: Option<Duration>,
    ) -> Result<Self, LockAllError> {
        let started = Instant::now();
        let mut held = Vec::with_capacity(names.len());
        for name in names {
            let lock = client.dlm_lock(name.as_bytes());
            let guard = take_one(&lock, mode, wanted, wait, started).await;
            let guard = guard.map_err(|why| LockAllError::Lock {
                name: name.as_bytes().to_vec(),
                why,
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
        let losses = self
            .held
            .iter()
            .map(|(name, guard)| (name, Box::pin(guard.lost())));
        let mut losses: Vec<_> = losses.collect();
        let first = poll_fn(|cx| {
            let lost = losses.iter_mut().find_map(|(name, lost)| {
                let Poll::Ready(why) = pin!(lost).poll(cx) else {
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
    lock: &DlmLock,
    mode: Mode,
    wanted: &ModeArgs,
    wait: Option<Duration>,
    started: Instant,
) -> Result<OwnedGuard, AcquireError> {
    let mut request = match wait {
        Some(Duration::ZERO) => lock.try_lock_owned(mode),
        Some(wait) => lock.lock_owned(mode).deadline(started + wait),
        None => lock.lock_owned(mode),
    };
    if let Some(label) = &wanted.label {
        request = request.label(label);
    }
    request.await
}
