//! Requests of this process that may end before they are granted: with a time-out, or because their future is dropped.
//!
//! A thread that waits in the kernel cannot be called back. So one thread for each file on which such requests wait does that for
//! them: it stands in the queue of all processes, and at the head tries the file for the first of them that still wants it. It ends
//! with the last one. One more thread, for all files, ends what is awaited with a time-out.
//!
//! A forked child has none of these threads, so it starts with empty statics of its own.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use rm_process::{ProcessLocal, Unpoisoned as _};

use crate::error::FileLockError;
use crate::guard::FileGuard;
use crate::lock::FileRequest;
use crate::queue::Head;

/// The pauses between two tries at the head of the queue: the first, and the longest.
const PAUSES: (Duration, Duration) = (Duration::from_micros(50), Duration::from_millis(10));

/// Those who wait, by file. A file is here while its thread runs.
static FILES: ProcessLocal<Mutex<BTreeMap<PathBuf, FileQueue>>> = ProcessLocal::new(Mutex::default);
/// A thread has left the queue of its file, or has found others before it there.
static SETTLED: ProcessLocal<Condvar> = ProcessLocal::new(Condvar::new);

/// A newcomer waits no longer than this for a thread that is about to leave the queue.
const LEAVING_MAX: Duration = Duration::from_millis(250);

/// The requests of this process for one file.
#[derive(Default)]
struct FileQueue {
    slots: VecDeque<Arc<FileSlot>>,
    /// Their thread waits in the kernel, behind somebody else.
    is_behind: bool,
}

/// The times at which requests end.
static DEADLINES: ProcessLocal<Mutex<Deadlines>> = ProcessLocal::new(Mutex::default);
static EARLIER: ProcessLocal<Condvar> = ProcessLocal::new(Condvar::new);

type Done = Result<FileGuard, FileLockError>;

/// A request that waits. It is withdrawn when this is dropped.
#[derive(Debug)]
pub(crate) struct FileWaiter {
    slot: Arc<FileSlot>,
    /// Its place among the [deadlines](DEADLINES), if it has a time.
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
    /// In a task, which is to be woken.
    Polled(Waker),
    Done(Done),
    /// Its time is over, or nobody wants it any more.
    Over,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

impl FileWaiter {
    /// # Errors
    /// Where the system gives no thread.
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
            // It looks at the file only when this one lets go of the lock.
            start("rm-file", move || serve(of.resolved())).map_err(|error| slot.failed(error))?;
        }
        let waiting = files.entry(path).or_default();
        waiting.slots.push_back(Arc::clone(&slot));
        SETTLED.notify_all();
        drop(files);
        Ok(Self { slot, ends: None })
    }

    /// Blocks until it is done. `None`: its time is over.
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

    /// Looks whether it is done. `None`: its time is over.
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
                // Dropping a waker may drop a task, with what that waits for.
                drop(state);
                Poll::Pending
            }
        }
    }

    /// Ends it then, if it is not done before.
    ///
    /// # Errors
    /// Where the system gives no thread.
    pub(crate) fn end_at(&mut self, by: Instant) -> Result<(), FileLockError> {
        let mut deadlines = lock(&DEADLINES);
        deadlines.count += 1;
        let key = (by, deadlines.count);
        deadlines.all.insert(key, Arc::downgrade(&self.slot));
        self.ends = Some(key);
        if deadlines.has_thread {
            EARLIER.notify_one();
        } else {
            start("rm-file-timer", keep_time).map_err(|error| self.slot.failed(error))?;
            deadlines.has_thread = true;
        }
        Ok(())
    }
}

impl Drop for FileWaiter {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut *lock(&self.slot.state), FileSlotState::Over);
        // Its thread is in the way of others until it knows.
        self.slot.changed.notify_all();
        // What came too late is free again: not under the lock, since that takes calls of the system.
        drop(state);
        if let Some(ends) = self.ends {
            let mut deadlines = lock(&DEADLINES);
            deadlines.all.remove(&ends);
            if deadlines.all.is_empty() {
                // Its thread ends.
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

    /// Sleeps for that time, or until nobody wants it any more.
    fn rest(&self, time: Duration) {
        let state = lock(&self.state);
        if matches!(*state, FileSlotState::Waits | FileSlotState::Polled(_)) {
            drop(self.changed.wait_timeout(state, time));
        }
    }

    /// Sets its outcome. Where nobody wants that any more, it is given back.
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

/// Serves those who wait for that file, until nobody does.
fn serve(path: &Path) {
    let set_behind = |is_behind| {
        if let Some(waiting) = lock(&FILES).get_mut(path) {
            waiting.is_behind = is_behind;
        }
        SETTLED.notify_all();
    };
    while !ends(path) {
        let head = Head::wait_telling(path, || set_behind(true));
        set_behind(false);
        let begun = Instant::now();
        while let Some(slot) = first(path) {
            let FileRequest { lock, mode, .. } = &slot.request;
            if let Some(outcome) = lock.try_take(*mode).transpose() {
                // First: whoever is told, and then tries the file again, is behind nobody.
                drop(head);
                slot.end(FileSlotState::Done(outcome));
                break;
            }
            slot.rest(pause_after(begun.elapsed()));
        }
    }
}

/// The pause after so long a wait: a job that waits for hours costs next to nothing, and nobody waits much longer for it.
fn pause_after(waited: Duration) -> Duration {
    (waited / 16).clamp(PAUSES.0, PAUSES.1)
}

/// The first who still waits for that file.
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

/// Returns whether the thread of that file is to end, as nobody waits. Who comes after that has a thread of its own.
fn ends(path: &Path) -> bool {
    let mut files = lock(&FILES);
    let ends = files.get(path).is_none_or(FileQueue::is_over);
    if ends {
        files.remove(path);
        SETTLED.notify_all();
    }
    ends
}

/// Waits for the thread of that file to leave the queue, if it stands there for nobody any more: a newcomer would take it
/// for somebody who waits.
pub(crate) fn let_leave(path: &Path) {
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

/// Requests that end at a time, each with a number of its own.
#[derive(Default)]
struct Deadlines {
    all: BTreeMap<(Instant, u64), Weak<FileSlot>>,
    count: u64,
    has_thread: bool,
}

/// Ends what is late, until nothing has a time any more.
fn keep_time() {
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
    thread::Builder::new().name(name.into()).spawn(work)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::future::{Future as _, IntoFuture as _};
    use std::pin::pin;

    use super::*;
    use crate::FileLock;

    #[test]
    fn a_long_wait_is_cheap_and_a_short_one_is_short() {
        let ms = Duration::from_millis;
        assert!(pause_after(ms(16)) <= ms(1));
        assert!(pause_after(ms(3_600_000)) >= ms(10));
    }

    #[test]
    fn the_time_of_a_request_that_is_over_is_forgotten() {
        let folder = tempfile::tempdir().expect("a folder");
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
            thread::yield_now();
        }
    }
}
