//! A write-back cache of byte ranges.
//!
//! Each dirty extent has a write guard, and a task that waits until the guard is wanted. Requests of
//! this cache notify that task too, so overlapping accesses need no special handling.

use std::ops::{Range, RangeInclusive};
use std::sync::{Arc, Mutex, MutexGuard};

use rm_net::types::byte_range::OwnedGuard;
use rm_net::{AcquireError, ByteRange};
use tokio::sync::watch;

use super::disk::Disk;

/// One process's cache of a [`Disk`]. Call [`sync`](Self::sync) before the process exits.
pub(crate) struct WriteBack {
    lock: ByteRange,
    state: Arc<CacheState>,
    /// The signal to flush everything. The task of each extent has a receiver.
    flush: watch::Sender<()>,
}

struct CacheState {
    disk: Arc<Disk>,
    dirty: Mutex<Vec<Extent>>,
    discarded: Mutex<Vec<RangeInclusive<u64>>>,
}

struct Extent {
    guard: Arc<OwnedGuard>,
    bytes: Vec<u8>,
}

impl WriteBack {
    pub(crate) fn new(lock: ByteRange, disk: Arc<Disk>) -> Self {
        let state = Arc::new(CacheState {
            disk,
            dirty: Mutex::default(),
            discarded: Mutex::default(),
        });
        let flush = watch::Sender::new(());
        Self { lock, state, flush }
    }

    pub(crate) async fn read(&self, range: Range<u64>) -> Result<Vec<u8>, AcquireError> {
        if let Some(cached) = find(&mut locked(&self.state.dirty), &range) {
            return Ok(cached.to_vec());
        }

        let _guard = self.lock.read(range.clone()).await?;
        Ok(self.state.disk.read(range).await)
    }

    pub(crate) async fn write(&self, start: u64, bytes: &[u8]) -> Result<(), AcquireError> {
        let range = start..start + bytes.len() as u64;
        if let Some(cached) = find(&mut locked(&self.state.dirty), &range) {
            cached.copy_from_slice(bytes);
            return Ok(());
        }

        let guard = self.lock.write_owned(range).await?;
        self.state
            .keep(guard, bytes.to_vec(), self.flush.subscribe());
        Ok(())
    }

    /// Flushes all dirty data. Fails with the ranges that were discarded since the last call.
    pub(crate) async fn sync(&mut self) -> Result<(), Vec<RangeInclusive<u64>>> {
        self.flush.send_replace(());
        self.flush.closed().await;

        let discarded = std::mem::take(&mut *locked(&self.state.discarded));
        discarded.is_empty().then_some(()).ok_or(discarded)
    }
}

impl CacheState {
    fn keep(self: &Arc<Self>, guard: OwnedGuard, bytes: Vec<u8>, flush: watch::Receiver<()>) {
        let guard = Arc::new(guard);
        let task = Arc::clone(self).write_back(Arc::clone(&guard), flush);
        locked(&self.dirty).push(Extent { guard, bytes });
        tokio::spawn(task);
    }

    async fn write_back(self: Arc<Self>, guard: Arc<OwnedGuard>, mut flush: watch::Receiver<()>) {
        let part = tokio::select! {
            part = wanted_part(&guard) => part,
            _ = flush.changed() => guard.range(),
        };

        let is_own = |extent: &mut Extent| Arc::ptr_eq(&extent.guard, &guard);
        let extent = locked(&self.dirty).extract_if(.., is_own).next();
        let mut bytes = extent.expect("only this task removes the extent").bytes;
        let mut guard = Arc::into_inner(guard).expect("the extent had the only other reference");

        // The bytes on both sides stay dirty. Their new tasks learn of any other waiters.
        let first = *guard.range().start();
        if let Ok(after) = guard.split_at(part.end() + 1) {
            let tail = bytes.split_off((part.end() + 1 - first) as usize);
            self.keep(after, tail, flush.clone());
        }
        if let Ok(wanted) = guard.split_at(*part.start()) {
            let head = bytes.drain(..(part.start() - first) as usize).collect();
            self.keep(guard, head, flush.clone());
            guard = wanted;
        }

        // The guard can be lost after this check, so the disk checks the token too.
        let write = self.disk.write(*part.start(), &bytes, guard.fence());
        if !guard.is_valid() || write.await.is_err() {
            locked(&self.discarded).push(part);
        }
    }
}

/// Waits until a part of the guard is wanted. Returns the whole range after a loss or for a shutdown.
async fn wanted_part(guard: &OwnedGuard) -> RangeInclusive<u64> {
    while guard.wanted().await.is_ok_and(|waiter| !waiter.is_shutdown) {
        if let Some(part) = guard.wanted_ranges().into_iter().next() {
            return part;
        }
    }
    guard.range()
}

/// Returns the bytes of `range` if one valid extent has all of them.
fn find<'a>(dirty: &'a mut [Extent], range: &Range<u64>) -> Option<&'a mut [u8]> {
    dirty.iter_mut().find_map(|Extent { guard, bytes }| {
        let index = |offset: u64| Some(offset.checked_sub(*guard.range().start())? as usize);
        let found = bytes.get_mut(index(range.start)?..index(range.end)?)?;
        guard.is_valid().then_some(found)
    })
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of the mutex panics")
}
