//! The cross-process wait queue of a lock, implemented with locks on a [queue file](queue_file).
//!
//! Each waiter takes a shared `fcntl` lock on byte 0 of the queue file, and then waits for an
//! exclusive `flock` on the file. The holder of that `flock` is the head of the queue. The head
//! publishes its process ID by locking the byte at that offset, acquires the actual lock, and
//! leaves the queue. The last waiter removes the queue file. If that waiter is killed, the file
//! remains until the lock is next used.
//!
//! A waiter that gets the `flock` out of turn, according to its [ticket](crate::ticket), releases
//! the `flock` and waits again.
//!
//! # Invariants
//!
//! * The queue affects only ordering, never mutual exclusion. A request that cannot use the queue
//!   *bypasses* it, and waits for the lock directly, as `flock(1)` does.
//! * The queue cannot block a free lock. A waiter bypasses the queue if the head is suspended, or
//!   if the head leaves the lock free for any other reason.
//! * A reader that runs under a lock on the same file bypasses the queue, because the writers in
//!   the queue may be waiting for that reader to finish.
//!
//! # Other requests that bypass the queue
//!
//! * The lock is free and the request cannot wait, because it is a try or its timeout has expired.
//! * The queue file cannot be used. The directory is read-only, an unrelated file has the name, or
//!   the lock file's permission bits deny access to the queue file's owner.
//! * The lock has no queue. This applies to descriptors, `fcntl` locks, devices and pipes.
//!
//! A reader counts as nested if it inherited the locked descriptor, or if an ancestor in its PID
//! namespace holds the lock. A call through `ssh` or a daemon is not recognized. Without `/proc`,
//! every reader counts as nested.
//!
//! # Limits
//!
//! A suspended waiter keeps its place only if it resumes before it becomes the head. Links to one
//! file from different directories have separate queues. In a sticky directory, the queue file
//! remains until a waiter has the permission to remove it. A forked child of a killed waiter keeps
//! that waiter's place until the child calls `exec` or exits.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rm_process::FixedPath;

use crate::kernel_wait::KernelWait;
use crate::kind::{LockKind, Mode};
use crate::ofd::{self, FileRegion};
use crate::system::{self, FileId, LockableFile};
use crate::ticket::{ArrivalTicket, PID_LIMIT};
use crate::{processes, queue_file};

/// The shortest interval at which a waiter checks whether it should bypass the queue.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The longest interval between checks. The interval doubles while the lock is held.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The number of consecutive checks that must find the lock free. A single check proves nothing,
/// because the lock is also free while it passes from one holder to the next.
const FREE_CHECKS_MAX: u32 = 4;
/// Maximum number of attempts to join a queue whose file keeps being removed.
const JOINS_MAX: usize = 64;

/// The wait queue of an open lock file.
pub(crate) struct FileWaitQueue<'a> {
    path: PathBuf,
    lock_path: &'a FixedPath,
    /// The lock file, which the caller has not locked.
    lock: &'a LockableFile,
    kind: LockKind,
}

/// The position at the head of the queue. Dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct Head {
    /// The lock file that the queue belongs to.
    pub(crate) lock: FileId,
    /// Holds the `flock`. It must be dropped first, so that `_entry` can remove the queue file.
    _turn: LockableFile,
    _entry: QueueRegistration,
}

/// A waiter's lock on byte 0 of the queue file.
#[derive(Debug)]
struct QueueRegistration {
    file: LockableFile,
    path: PathBuf,
    /// Keeps `path` valid, which is derived from this path.
    _lock_path: FixedPath,
}

/// The state of a waiter's periodic checks.
struct BypassChecks {
    due: Instant,
    interval: Duration,
    times_free: u32,
    was_head_stopped: bool,
    /// Whether the waiter is a reader that has not yet searched for an enclosing lock. The search
    /// is slow, so short waits skip it.
    may_be_nested: bool,
}

impl<'a> FileWaitQueue<'a> {
    /// Returns the queue for `lock`, or `None` if the lock cannot have one.
    pub(crate) fn of(
        lock_path: &'a FixedPath,
        lock: &'a LockableFile,
        kind: LockKind,
    ) -> Option<Self> {
        if !ofd::IS_SUPPORTED || matches!(kind, LockKind::Fcntl { .. }) {
            return None;
        }
        let path = queue_file::path(lock_path.resolved(), lock)?;
        Some(Self {
            path,
            lock_path,
            lock,
            kind,
        })
    }

    /// Returns `true` if the queue has waiters, so that a new request must wait behind them.
    pub(crate) fn has_waiters(&self) -> bool {
        self.open_if_used()
            .is_some_and(|file| !is_head_stopped(&file))
    }

    /// Returns `true` if a request that cannot wait must fail for the sake of the waiters. That is
    /// the case only for a reader that would prolong the time for which other readers block them.
    pub(crate) fn refuses(&self, mode: Mode) -> bool {
        let head = self.open_if_used().and_then(|file| head_pid(&file));
        mode == Mode::Read
            && head.is_some_and(|pid| !processes::is_stopped(pid))
            && self.is_lock_held()
            && !processes::may_run_under_lock(self.lock.id())
    }

    /// Blocks until the caller is at the head of the queue. Returns `None` if the caller should
    /// bypass the queue, or if `is_canceled` returns `true` after the thread was unparked.
    pub(crate) fn wait(&self, mode: Mode, is_canceled: &dyn Fn() -> bool) -> Option<Head> {
        let mut checks = BypassChecks {
            due: Instant::now() + CHECK_INTERVAL_MIN,
            interval: CHECK_INTERVAL_MIN,
            times_free: 0,
            was_head_stopped: false,
            may_be_nested: mode == Mode::Read,
        };
        for _ in 0..JOINS_MAX {
            let (entry, mut turn) = match self.join() {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                joined => joined.ok()?,
            };
            let mut ticket = ArrivalTicket::take(&entry.file);
            loop {
                let Some(conflict) = system::try_lock(&turn, LockKind::Flock, Mode::Write).ok()?
                else {
                    let Some(pause) = ticket.as_mut().and_then(ArrivalTicket::next_pause) else {
                        break;
                    };
                    turn.release();
                    thread::sleep(pause);
                    if is_canceled() || self.should_bypass(&entry.file, &mut checks) {
                        return None;
                    }
                    continue;
                };
                let call =
                    KernelWait::start(turn, (LockKind::Flock, Mode::Write), conflict).ok()?;
                turn = loop {
                    if let Some(file) = call.take_file() {
                        break file.ok()?;
                    }
                    if is_canceled() || self.should_bypass(&entry.file, &mut checks) {
                        return None;
                    }
                    thread::park_timeout(checks.due.saturating_duration_since(Instant::now()));
                };
            }
            drop(ticket);
            // The previous head may have removed the queue file, in which case new waiters use a
            // different one.
            if entry.file.is_at(&self.path) {
                ofd::set_byte(&turn, Some(Mode::Read), std::process::id().into()).ok()?;
                return Some(Head {
                    lock: self.lock.id(),
                    _turn: turn,
                    _entry: entry,
                });
            }
        }
        None
    }

    /// Registers the caller as a waiter. Opens the queue file a second time for the `flock`,
    /// because an abandoned call keeps its file open.
    fn join(&self) -> io::Result<(QueueRegistration, LockableFile)> {
        queue_file::create(&self.path, &self.lock.opened)?;
        let entry = QueueRegistration {
            file: self.open()?,
            path: self.path.clone(),
            _lock_path: self.lock_path.clone(),
        };
        ofd::set_byte(&entry.file, Some(Mode::Read), 0)?;
        Ok((entry, self.open()?))
    }

    /// Runs a check if one is due. Returns `true` if the waiter should bypass the queue.
    fn should_bypass(&self, file: &LockableFile, checks: &mut BypassChecks) -> bool {
        if Instant::now() < checks.due {
            return false;
        }
        (checks.times_free, checks.interval) = if self.is_lock_held() {
            (0, CHECK_INTERVAL_MAX.min(2 * checks.interval))
        } else {
            (checks.times_free + 1, CHECK_INTERVAL_MIN)
        };
        checks.due = Instant::now() + checks.interval;
        let may_be_nested = std::mem::take(&mut checks.may_be_nested);
        // Bypassing loses the order, so tolerate a brief suspension while the lock is held.
        let was_stopped = std::mem::replace(&mut checks.was_head_stopped, is_head_stopped(file));
        checks.times_free >= FREE_CHECKS_MAX
            || (checks.was_head_stopped && (was_stopped || checks.times_free > 0))
            || (may_be_nested && processes::may_run_under_lock(self.lock.id()))
    }

    /// Returns `true` if the lock has a holder. A `flock` can be tested only by trying to take it.
    fn is_lock_held(&self) -> bool {
        let attempt = system::try_lock(self.lock, self.kind, Mode::Write);
        self.lock.release();
        matches!(attempt, Ok(Some(_)))
    }

    fn open(&self) -> io::Result<LockableFile> {
        queue_file::open(&self.path, &self.lock.opened)
    }

    /// Opens the queue file if it has waiters. Removes a file that a killed waiter left behind.
    fn open_if_used(&self) -> Option<LockableFile> {
        let file = self.open().ok()?;
        if has_other_waiters(&file) {
            return Some(file);
        }
        remove(&file, &self.path);
        None
    }
}

impl Drop for QueueRegistration {
    fn drop(&mut self) {
        // Unregister first, so that one of two waiters that leave concurrently removes the file.
        self.file.release();
        if !has_other_waiters(&self.file) {
            remove(&self.file, &self.path);
        }
    }
}

/// Removes the file of an empty queue. The removal happens under the `flock`, so a waiter that
/// joins concurrently notices it and creates a new file.
fn remove(file: &LockableFile, path: &Path) {
    let attempt = system::try_lock(file, LockKind::Flock, Mode::Write);
    if matches!(attempt, Ok(None)) && file.is_at(path) {
        // If the removal fails, the next request retries it.
        let _ = fs::remove_file(path);
    }
}

fn has_other_waiters(file: &LockableFile) -> bool {
    ofd::find_conflict(file, Mode::Write, FileRegion::byte(0)).is_ok_and(|lock| lock.is_some())
}

fn head_pid(file: &LockableFile) -> Option<u32> {
    let pids = FileRegion {
        start: 1,
        length: PID_LIMIT - 1,
    };
    let offset = ofd::find_conflict(file, Mode::Write, pids);
    offset.ok()??.try_into().ok()
}

fn is_head_stopped(file: &LockableFile) -> bool {
    head_pid(file).is_some_and(processes::is_stopped)
}
