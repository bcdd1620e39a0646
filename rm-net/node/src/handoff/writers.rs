//! The handoff between the threads that queue messages, the reader and the writer task.
//!
//! **Invariant.** Each queued message is written without a further input. A thread that does not
//! write its own message leaves it to a thread that has yet to check the send queue.

use rm_core::sync::{AtomicBool, AtomicU64, Mutex, MutexGuard, Ordering};

use super::Signal;

/// The output buffer of a connection. Each `write` callback empties the session's send queue into
/// the socket.
pub(crate) struct SharedWriter<B, S> {
    buffer: Mutex<B>,
    /// The number of requested writes. A thread that unlocks `buffer` writes again if the number
    /// has grown. Only read-modify-write operations change it, so each one acquires all earlier
    /// ones.
    requests: AtomicU64,
    /// The writer task, which calls [`write`](Self::write) after each wakeup.
    pub(crate) task: S,
}

/// The result of an attempt to write all pending output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    All,
    /// The socket would block.
    Blocked,
    /// The connection is closed.
    Closed,
}

impl<B, S: Signal + Default> SharedWriter<B, S> {
    pub(crate) fn new(buffer: B) -> Self {
        Self {
            buffer: Mutex::new(buffer),
            requests: AtomicU64::new(0),
            task: S::default(),
        }
    }

    /// Writes the queued output, or leaves it to a thread that is already writing.
    pub(crate) fn write(&self, write: impl Fn(&mut B) -> WriteOutcome) -> WriteOutcome {
        // Either a writing thread sees this request, or this thread acquires that thread's unlock.
        self.requests.fetch_add(1, Ordering::AcqRel);
        self.serve_requests(self.buffer.try_lock(), write)
    }

    /// Writes as much as the socket accepts, and wakes the writer task for the rest.
    pub(crate) fn write_or_wake(&self, write: impl Fn(&mut B) -> WriteOutcome) {
        if self.write(write) != WriteOutcome::All {
            self.task.wake();
        }
    }

    /// Writes like [`write_or_wake`](Self::write_or_wake), but waits for any other writing thread.
    pub(crate) fn wait_and_write(&self, write: impl Fn(&mut B) -> WriteOutcome) {
        if self.serve_requests(Some(self.buffer.lock()), write) != WriteOutcome::All {
            self.task.wake();
        }
    }

    /// Calls `inspect` with the buffer.
    pub(crate) fn inspect<R>(&self, inspect: impl FnOnce(&B) -> R) -> R {
        let result = inspect(&self.buffer.lock());
        // Another thread may have found the buffer locked.
        self.task.wake();
        result
    }

    /// Writes until no request is pending, or until another thread has locked the buffer.
    #[inline]
    fn serve_requests<'a>(
        &'a self,
        mut locked: Option<MutexGuard<'a, B>>,
        write: impl Fn(&mut B) -> WriteOutcome,
    ) -> WriteOutcome {
        while let Some(mut buffer) = locked {
            // Acquire makes this write follow everything that preceded the requests that it serves.
            let served = self.requests.load(Ordering::Acquire);
            let outcome = write(&mut buffer);
            drop(buffer);

            // Unlike a load, this operation reads the latest number and releases the unlock.
            let latest = self.requests.fetch_add(0, Ordering::AcqRel);
            if outcome != WriteOutcome::All || latest == served {
                return outcome;
            }
            locked = self.buffer.try_lock();
        }
        WriteOutcome::All
    }
}

/// Whether the reader is processing input. Other threads then leave their messages to the reader.
///
/// All accesses are relaxed, because the session lock orders them. The reader clears the flag
/// before its write takes that lock. A thread that queues a message too late for that write sees
/// `false`.
#[derive(Default)]
pub(crate) struct ResponseBatch(AtomicBool);

impl ResponseBatch {
    /// Returns `true` if the reader will write the messages that the caller has queued.
    pub(crate) fn is_open(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Calls `process`, and then `write` for all messages that were queued meanwhile.
    #[inline]
    pub(crate) fn collect<R>(&self, process: impl FnOnce() -> R, write: impl FnOnce()) -> R {
        self.0.store(true, Ordering::Relaxed);
        let result = process();
        self.0.store(false, Ordering::Relaxed);
        write();
        result
    }
}
