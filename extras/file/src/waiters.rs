//! Cancelable waits for file locks. A request can end before it is granted, because it times out or
//! its future is dropped.
//!
//! A helper thread for each file waits on behalf of these requests, oldest first. The thread is
//! unparked when its current request ends, and exits when no requests remain. One timer thread,
//! shared by all files, expires async requests that have a timeout.
//!
//! A forked child inherits none of these threads, so the statics in this module start out empty in
//! the child.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

use rm_process::{ProcessLocal, Unpoisoned as _, spawn_thread};

use crate::error::FileLockError;
use crate::guard::FileGuard;
use crate::kind::LockKind;
use crate::lock::FileRequest;
use crate::system::FileId;

/// The pending requests for each file. A file has an entry while its helper thread runs.
static FILES: ProcessLocal<Mutex<BTreeMap<FileKey, FileQueue>>> = ProcessLocal::new(Mutex::default);
/// Signaled when a helper thread exits or gets a new request.
static SETTLED: ProcessLocal<Condvar> = ProcessLocal::new(Condvar::new);
/// The next request's sequence number. Accesses are relaxed, because `FILES` orders them.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// The maximum time that canceling a file's last request waits for the helper thread to exit.
const LEAVING_MAX: Duration = Duration::from_millis(250);

/// Locks of different kinds need not conflict, so each kind has its own helper thread.
type FileKey = (FileId, LockKind);

/// This process's requests for one file.
struct FileQueue {
    /// The requests by sequence number.
    slots: BTreeMap<u64, Arc<FileSlot>>,
    helper: Thread,
}

/// The deadlines of pending requests.
static DEADLINES: ProcessLocal<Mutex<Deadlines>> = ProcessLocal::new(Mutex::default);
static EARLIER: ProcessLocal<Condvar> = ProcessLocal::new(Condvar::new);

type Done = Result<FileGuard, FileLockError>;

/// A pending request. Dropping it cancels the request.
#[derive(Debug)]
pub(crate) struct FileWaiter {
    slot: Arc<FileSlot>,
    key: FileKey,
    number: u64,
    /// The request's key in the [deadline table](DEADLINES), if it has a timeout.
    ends: Option<(Instant, u64)>,
}

#[derive(Debug)]
struct FileSlot {
    request: FileRequest,
    state: Mutex<FileSlotState>,
    changed: Condvar,
    helper: Thread,
}

#[derive(Debug, Default)]
enum FileSlotState {
    #[default]
    Waits,
    /// The request is pending and has a task to wake.
    Polled(Waker),
    Done(Done),
    /// The caller has taken the result.
    Delivered,
    /// The request timed out or was canceled.
    Over,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

impl FileWaiter {
    /// Queues `request`, starting the file's helper thread if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the thread cannot be spawned.
    pub(crate) fn new(request: FileRequest, file: FileId) -> Result<Self, FileLockError> {
        let key = (file, request.lock.kind);
        let mut files = lock(&FILES);
        let queue = match files.entry(key) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                // The new thread cannot read the file's entry until this thread unlocks `FILES`.
                let helper = spawn_thread("rm-file", move || serve(key));
                let helper = helper.map_err(|error| request.failed(error))?;
                entry.insert(FileQueue {
                    slots: BTreeMap::new(),
                    helper: helper.thread().clone(),
                })
            }
        };
        let slot = Arc::new(FileSlot {
            request,
            state: Mutex::default(),
            changed: Condvar::new(),
            helper: queue.helper.clone(),
        });
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        queue.slots.insert(number, Arc::clone(&slot));
        drop(files);
        SETTLED.notify_all();
        Ok(Self {
            slot,
            key,
            number,
            ends: None,
        })
    }

    /// Blocks until the request completes. Returns `None` on timeout.
    pub(crate) fn block(self, by: Option<Instant>) -> Option<Done> {
        let mut state = lock(&self.slot.state);
        loop {
            if let FileSlotState::Done(done) = std::mem::take(&mut *state) {
                *state = FileSlotState::Delivered;
                return Some(done);
            }
            let left = by.map(|by| by.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO) {
                return None;
            }
            let left = left.unwrap_or(Duration::MAX);
            state = self.slot.changed.wait_timeout(state, left).unpoisoned().0;
        }
    }

    /// Polls the request. Resolves to `None` on timeout.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<Option<Done>> {
        let waker = cx.waker().clone();
        let mut state = lock(&self.slot.state);
        let former = std::mem::take(&mut *state);
        match former {
            FileSlotState::Done(done) => {
                *state = FileSlotState::Delivered;
                Poll::Ready(Some(done))
            }
            FileSlotState::Delivered | FileSlotState::Over => {
                *state = FileSlotState::Over;
                Poll::Ready(None)
            }
            FileSlotState::Waits | FileSlotState::Polled(_) => {
                *state = FileSlotState::Polled(waker);
                // Unlock before dropping the old waker, which may drop a task and its pending
                // requests.
                drop(state);
                Poll::Pending
            }
        }
    }

    /// Makes the request time out at `by`.
    ///
    /// # Errors
    ///
    /// Fails if the timer thread cannot be spawned.
    pub(crate) fn end_at(&mut self, by: Instant) -> Result<(), FileLockError> {
        let mut deadlines = lock(&DEADLINES);
        let key = (by, self.number);
        deadlines.all.insert(key, Arc::downgrade(&self.slot));
        self.ends = Some(key);
        if deadlines.has_thread {
            EARLIER.notify_one();
        } else {
            spawn_thread("rm-file-timer", run_timer)
                .map_err(|error| self.slot.request.failed(error))?;
            deadlines.has_thread = true;
        }
        Ok(())
    }
}

impl Drop for FileWaiter {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut *lock(&self.slot.state), FileSlotState::Over);
        let is_canceled = !matches!(state, FileSlotState::Delivered);
        // If the lock was granted in the meantime, release it outside the mutex, because releasing
        // makes system calls.
        drop(state);
        if let Some(ends) = self.ends {
            let mut deadlines = lock(&DEADLINES);
            deadlines.all.remove(&ends);
            if deadlines.all.is_empty() {
                // Let the timer thread exit.
                EARLIER.notify_one();
            }
        }
        let mut files = lock(&FILES);
        if let Some(queue) = files.get_mut(&self.key) {
            queue.slots.remove(&self.number);
        }
        if is_canceled {
            self.slot.helper.unpark();
            // Let an idle helper thread leave the cross-process queue. Otherwise the next request
            // would mistake the thread for a waiter, and an exit would leave the queue file behind.
            drop(SETTLED.wait_timeout_while(files, LEAVING_MAX, |files| {
                files
                    .get(&self.key)
                    .is_some_and(|queue| queue.slots.is_empty())
            }));
        }
    }
}

impl FileSlot {
    fn waits(&self) -> bool {
        matches!(
            *lock(&self.state),
            FileSlotState::Waits | FileSlotState::Polled(_)
        )
    }

    /// Sets the request's outcome. If the request has already ended, drops the outcome, which
    /// releases any lock.
    fn end(&self, outcome: FileSlotState) {
        let mut state = lock(&self.state);
        if !matches!(*state, FileSlotState::Waits | FileSlotState::Polled(_)) {
            drop(state);
            drop(outcome);
            return;
        }
        let former = std::mem::replace(&mut *state, outcome);
        drop(state);
        self.changed.notify_all();
        if let FileSlotState::Polled(waker) = former {
            waker.wake();
        }
    }
}

/// Serves the requests for a file until none remain.
fn serve(key: FileKey) {
    while !ends(key) {
        let mut head = None;
        while let Some(slot) = first(key) {
            let outcome = slot.request.wait_unless(&|| !slot.waits(), &mut head);
            if let Some(outcome) = outcome.transpose() {
                // Leave the queue first, because the caller may exit or lock the file again.
                head = None;
                slot.end(FileSlotState::Done(outcome));
            }
        }
    }
}

/// Returns the oldest pending request for the file.
fn first(key: FileKey) -> Option<Arc<FileSlot>> {
    let mut files = lock(&FILES);
    let slots = &mut files.get_mut(&key)?.slots;
    loop {
        let oldest = slots.first_entry()?;
        if oldest.get().waits() {
            return Some(Arc::clone(oldest.get()));
        }
        oldest.remove();
    }
}

/// Returns `true` if no requests remain and the file's helper thread must exit. A later request
/// starts a new thread.
fn ends(key: FileKey) -> bool {
    let mut files = lock(&FILES);
    let ends = files.get(&key).is_none_or(|queue| queue.slots.is_empty());
    if ends {
        files.remove(&key);
        SETTLED.notify_all();
    }
    ends
}

/// Request deadlines, each keyed by its time and a unique sequence number.
#[derive(Default)]
struct Deadlines {
    all: BTreeMap<(Instant, u64), Weak<FileSlot>>,
    has_thread: bool,
}

/// Expires overdue requests until no deadlines remain.
fn run_timer() {
    let mut deadlines = lock(&DEADLINES);
    while let Some(next) = deadlines.all.first_entry() {
        let left = next.key().0.saturating_duration_since(Instant::now());
        if left.is_zero() {
            let slot = next.remove().upgrade();
            drop(deadlines);
            if let Some(slot) = slot {
                slot.end(FileSlotState::Over);
                slot.helper.unpark();
            }
            deadlines = lock(&DEADLINES);
        } else {
            deadlines = EARLIER.wait_timeout(deadlines, left).unpoisoned().0;
        }
    }
    deadlines.has_thread = false;
}

#[cfg(test)]
mod tests {
    use std::future::{Future as _, IntoFuture as _};
    use std::pin::pin;

    use super::*;
    use crate::FileLock;

    #[test]
    fn canceled_request_behind_a_waiting_one_is_freed() {
        let folder = tempfile::tempdir().expect("the directory should be accessible");
        let request = FileLock::new(folder.path().join("job")).write();
        let _guard = request.clone().blocking().expect("free");
        let [_first, second] =
            [(); 2].map(|()| FileWaiter::new(request.clone(), (0, 0)).expect("queued"));
        let slot = Arc::downgrade(&second.slot);
        drop(second);
        assert_eq!(slot.strong_count(), 0);
    }

    #[test]
    fn finished_request_removes_its_deadline() {
        let folder = tempfile::tempdir().expect("the directory should be accessible");
        let lock_of_all = FileLock::new(folder.path().join("job"));
        let guard = lock_of_all.write().blocking().expect("free");
        for _ in 0..3 {
            let request = lock_of_all.read().timeout(Duration::from_secs(3600));
            let mut waiting = pin!(request.into_future());
            let mut cx = Context::from_waker(Waker::noop());
            assert!(waiting.as_mut().poll(&mut cx).is_pending());
            assert_eq!(lock(&DEADLINES).all.len(), 1);
        }
        drop(guard);
        while lock(&DEADLINES).has_thread {
            std::thread::yield_now();
        }
    }
}
