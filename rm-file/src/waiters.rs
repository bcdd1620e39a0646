//! Cancelable waits for file locks. A request can end before it is granted, because it times out or
//! its future is dropped.
//!
//! A blocking lock call cannot be canceled, so a helper thread for each file waits on behalf of
//! these requests. The thread joins the cross-process queue. At the head of the queue, it polls the
//! lock for the oldest pending request. It exits when no requests remain. One timer thread, shared
//! by all files, expires async requests that have a timeout.
//!
//! A forked child inherits none of these threads, so the statics in this module start out empty in
//! the child.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use rm_process::{ProcessLocal, Unpoisoned as _};

use crate::error::FileLockError;
use crate::guard::FileGuard;
use crate::lock::FileRequest;
use crate::queue::Head;

/// The minimum and maximum delay between lock attempts at the head of the queue.
const PAUSES: (Duration, Duration) = (Duration::from_micros(50), Duration::from_millis(10));

/// The pending requests for each file. A file has an entry while its helper thread runs.
static FILES: ProcessLocal<Mutex<BTreeMap<PathBuf, FileQueue>>> = ProcessLocal::new(Mutex::default);
/// Signaled when a helper thread leaves its file's queue or finds other waiters ahead of it.
static SETTLED: ProcessLocal<Condvar> = ProcessLocal::new(Condvar::new);

/// The maximum time that a new request waits for an idle helper thread to leave the queue.
const LEAVING_MAX: Duration = Duration::from_millis(250);

/// This process's requests for one file.
#[derive(Default)]
struct FileQueue {
    slots: VecDeque<Arc<FileSlot>>,
    /// Whether the helper thread is blocked in the kernel behind another waiter.
    is_behind: bool,
}

/// The deadlines of pending requests.
static DEADLINES: ProcessLocal<Mutex<Deadlines>> = ProcessLocal::new(Mutex::default);
static EARLIER: ProcessLocal<Condvar> = ProcessLocal::new(Condvar::new);

type Done = Result<FileGuard, FileLockError>;

/// A pending request. Dropping it cancels the request.
#[derive(Debug)]
pub(crate) struct FileWaiter {
    slot: Arc<FileSlot>,
    /// The request's key in the [deadline table](DEADLINES), if it has a timeout.
    ends: Option<(Instant, u64)>,
}

#[derive(Debug)]
struct FileSlot {
    request: FileRequest,
    state: Mutex<FileSlotState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
enum FileSlotState {
    #[default]
    Waits,
    /// The request is pending and has a task to wake.
    Polled(Waker),
    Done(Done),
    /// The request timed out, was canceled, or has delivered its result.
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
    pub(crate) fn new(request: FileRequest) -> Result<Self, FileLockError> {
        let path = request.lock.path.resolved().to_path_buf();
        let slot = Arc::new(FileSlot {
            request,
            state: Mutex::default(),
            changed: Condvar::new(),
        });
        let mut files = lock(&FILES);
        let is_new = !files.contains_key(&path);
        if is_new {
            let of = slot.request.lock.path.clone();
            // The new thread cannot read the file's entry until this thread unlocks `FILES`.
            start("rm-file", move || serve(of.resolved())).map_err(|error| slot.failed(error))?;
        }
        let waiting = files.entry(path).or_default();
        waiting.slots.push_back(Arc::clone(&slot));
        SETTLED.notify_all();
        drop(files);
        Ok(Self { slot, ends: None })
    }

    /// Blocks until the request completes. Returns `None` on timeout.
    pub(crate) fn block(self, by: Option<Instant>) -> Option<Done> {
        let mut state = lock(&self.slot.state);
        loop {
            if let FileSlotState::Done(done) = std::mem::take(&mut *state) {
                *state = FileSlotState::Over;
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
                *state = FileSlotState::Over;
                Poll::Ready(Some(done))
            }
            FileSlotState::Over => {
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
        deadlines.count += 1;
        let key = (by, deadlines.count);
        deadlines.all.insert(key, Arc::downgrade(&self.slot));
        self.ends = Some(key);
        if deadlines.has_thread {
            EARLIER.notify_one();
        } else {
            start("rm-file-timer", run_timer).map_err(|error| self.slot.failed(error))?;
            deadlines.has_thread = true;
        }
        Ok(())
    }
}

impl Drop for FileWaiter {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut *lock(&self.slot.state), FileSlotState::Over);
        // Wake the helper thread, which holds up other waiters until it notices the cancellation.
        self.slot.changed.notify_all();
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
    }
}

impl FileSlot {
    fn waits(&self) -> bool {
        matches!(
            *lock(&self.state),
            FileSlotState::Waits | FileSlotState::Polled(_)
        )
    }

    fn failed(&self, error: io::Error) -> FileLockError {
        self.request.lock.failed(error)
    }

    /// Sleeps for `time`, or until the request ends.
    fn rest(&self, time: Duration) {
        let state = lock(&self.state);
        if matches!(*state, FileSlotState::Waits | FileSlotState::Polled(_)) {
            drop(self.changed.wait_timeout(state, time));
        }
    }

    /// Sets the request's outcome. If the request has already ended, drops the outcome, which
    /// releases any lock.
    fn end(&self, outcome: FileSlotState) {
        let mut state = lock(&self.state);
        if matches!(*state, FileSlotState::Over | FileSlotState::Done(_)) {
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
fn serve(path: &Path) {
    let set_behind = |is_behind| {
        if let Some(waiting) = lock(&FILES).get_mut(path) {
            waiting.is_behind = is_behind;
        }
        SETTLED.notify_all();
    };
    while !ends(path) {
        let head = Head::wait_with_callback(path, || set_behind(true));
        set_behind(false);
        let begun = Instant::now();
        while let Some(slot) = first(path) {
            let FileRequest { lock, mode, .. } = &slot.request;
            if let Some(outcome) = lock.try_take(*mode).transpose() {
                // Leave the queue first, so that the caller does not find it occupied if it locks
                // the file again immediately.
                drop(head);
                slot.end(FileSlotState::Done(outcome));
                break;
            }
            slot.rest(pause_after(begun.elapsed()));
        }
    }
}

/// Returns the delay before the next attempt. The delay grows with `waited`, so long waits use
/// little CPU and short waits are barely prolonged.
fn pause_after(waited: Duration) -> Duration {
    (waited / 16).clamp(PAUSES.0, PAUSES.1)
}

/// Returns the oldest pending request for the file.
fn first(path: &Path) -> Option<Arc<FileSlot>> {
    let mut files = lock(&FILES);
    let waiting = &mut files.get_mut(path)?.slots;
    while let Some(slot) = waiting.front() {
        if slot.waits() {
            return Some(Arc::clone(slot));
        }
        waiting.pop_front();
    }
    None
}

/// Returns `true` if no requests remain and the file's helper thread must exit. A later request
/// starts a new thread.
fn ends(path: &Path) -> bool {
    let mut files = lock(&FILES);
    let ends = files.get(path).is_none_or(FileQueue::is_over);
    if ends {
        files.remove(path);
        SETTLED.notify_all();
    }
    ends
}

/// Waits for the file's helper thread to leave the queue if it has no requests left. Otherwise a
/// new request would mistake the thread for a waiter.
pub(crate) fn wait_for_helper_exit(path: &Path) {
    let leaves = |waiting: &FileQueue| !waiting.is_behind && waiting.is_over();
    drop(
        SETTLED.wait_timeout_while(lock(&FILES), LEAVING_MAX, |files| {
            files.get(path).is_some_and(leaves)
        }),
    );
}

impl FileQueue {
    fn is_over(&self) -> bool {
        !self.slots.iter().any(|slot| slot.waits())
    }
}

/// Request deadlines, each keyed by its time and a unique sequence number.
#[derive(Default)]
struct Deadlines {
    all: BTreeMap<(Instant, u64), Weak<FileSlot>>,
    count: u64,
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
            }
            deadlines = lock(&DEADLINES);
        } else {
            deadlines = EARLIER.wait_timeout(deadlines, left).unpoisoned().0;
        }
    }
    deadlines.has_thread = false;
}

fn start(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    rm_process::spawn_thread(name, work)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::future::{Future as _, IntoFuture as _};
    use std::pin::pin;

    use super::*;
    use crate::FileLock;

    #[test]
    fn retry_delay_grows_with_wait_time() {
        let ms = Duration::from_millis;
        assert!(pause_after(ms(16)) <= ms(1));
        assert!(pause_after(ms(3_600_000)) >= ms(10));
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
