//! File lock handles and requests.

use std::future::{Future, IntoFuture};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use rm_process::{FixedPath, ProcessBound};

use crate::acquire::FileAttempt;
use crate::error::FileLockError;
use crate::guard::FileGuard;
use crate::kind::{LockKind, Mode};
use crate::processes;
use crate::waiters::FileWaiter;

/// A read-write lock on a file, shared by all processes and threads on this host. See the [crate
/// documentation](crate) for an example.
///
/// The value holds only a path and its settings. You can clone it, create another one for the same
/// path, or use it in a forked child, whose requests then compete with the parent's.
#[derive(Clone, Debug)]
pub struct FileLock {
    pub(crate) path: FixedPath,
    pub(crate) kind: LockKind,
    pub(crate) any_file_system: bool,
}

impl FileLock {
    /// Creates a handle for the file or directory at `path`. A missing file is created when it is
    /// first locked, but its directory must already exist.
    ///
    /// A relative path is resolved now. Changing the working directory later does not change which
    /// file is locked.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: FixedPath::new(path),
            kind: LockKind::Both,
            any_file_system: false,
        }
    }

    /// Selects the system calls that lock the file. The default is [`LockKind::Both`].
    #[must_use]
    pub const fn kind(mut self, kind: LockKind) -> Self {
        self.kind = kind;
        self
    }

    /// Allows locking files on FUSE and network file systems. Such a lock can be lost silently if
    /// the file server or the connection fails.
    #[must_use]
    pub const fn any_file_system(mut self) -> Self {
        self.any_file_system = true;
        self
    }

    /// Returns the path as it was passed to [`new`](Self::new).
    #[must_use]
    pub fn path(&self) -> &Path {
        self.path.given()
    }

    /// Requests a shared lock.
    pub fn read(&self) -> FileRequest {
        self.request(Mode::Read)
    }

    /// Requests an exclusive lock.
    pub fn write(&self) -> FileRequest {
        self.request(Mode::Write)
    }

    /// Requests a shared lock, failing with [`FileLockError::Busy`] instead of waiting.
    pub fn try_read(&self) -> FileRequest {
        self.read().timeout(Duration::ZERO)
    }

    /// Requests an exclusive lock, failing with [`FileLockError::Busy`] instead of waiting.
    pub fn try_write(&self) -> FileRequest {
        self.write().timeout(Duration::ZERO)
    }

    fn request(&self, mode: Mode) -> FileRequest {
        FileRequest {
            lock: self.clone(),
            mode,
            timeout: None,
        }
    }
}

/// A request for a file lock. [Await](IntoFuture) it or call [`blocking`](Self::blocking).
#[derive(Clone, Debug)]
#[must_use = "a request does nothing unless you await it or call `blocking`"]
pub struct FileRequest {
    pub(crate) lock: FileLock,
    pub(crate) mode: Mode,
    timeout: Option<Duration>,
}

impl FileRequest {
    /// Sets the maximum time to wait for the lock.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets the timeout to the time that remains until `deadline`.
    pub fn deadline(self, deadline: Instant) -> Self {
        self.timeout(deadline.saturating_duration_since(Instant::now()))
    }

    /// Blocks this thread until the file is locked.
    ///
    /// # Errors
    ///
    /// Returns [`Busy`](FileLockError::Busy) or [`Timeout`](FileLockError::Timeout) if the lock is
    /// not available in time, and another [`FileLockError`] if the file cannot be locked.
    ///
    /// # Panics
    ///
    /// Panics in a tokio task. Await the request there, or call this method in `spawn_blocking`.
    #[track_caller]
    pub fn blocking(self) -> Result<FileGuard, FileLockError> {
        rm_process::assert_may_block();
        if self.is_try() {
            return self.finish();
        }
        match (self.first_attempt()?, self.timeout) {
            (FileAttempt::Granted(guard), _) => Ok(guard),
            (FileAttempt::Blocked(_), None) => self.wait(),
            (FileAttempt::Blocked(file), Some(_)) => {
                let waiter = FileWaiter::new(self.clone(), file)?;
                waiter.block(self.expiry()).unwrap_or_else(|| self.finish())
            }
        }
    }

    fn is_try(&self) -> bool {
        self.timeout == Some(Duration::ZERO)
    }

    /// Returns the time at which a wait that starts now times out.
    fn expiry(&self) -> Option<Instant> {
        Instant::now().checked_add(self.timeout?)
    }

    /// Completes a request that has no time left.
    fn finish(&self) -> Result<FileGuard, FileLockError> {
        let holders = match self.last_attempt()? {
            FileAttempt::Granted(guard) => return Ok(guard),
            FileAttempt::Blocked(file) => processes::holders(file),
        };
        let path = self.lock.path().to_path_buf();
        Err(match self.timeout.filter(|_| !self.is_try()) {
            Some(after) => FileLockError::Timeout {
                path,
                after,
                holders,
            },
            None => FileLockError::Busy { path, holders },
        })
    }
}

impl IntoFuture for FileRequest {
    type Output = Result<FileGuard, FileLockError>;
    type IntoFuture = Pending;

    fn into_future(self) -> Pending {
        Pending {
            request: self,
            waiter: None,
        }
    }
}

/// A future that acquires a file lock. It works with any async runtime.
///
/// **Cancel safety.** Dropping the future cancels the request. If the lock has already been
/// granted, it is released. A lock call cannot be withdrawn from the kernel, so a background thread
/// keeps waiting. The next request for the same lock reuses that thread. Otherwise the thread
/// releases the lock as soon as it gets it.
///
/// If the request is waiting when the process forks, it stays with the parent. The child's copy
/// fails with [`FileLockError::Inherited`], and dropping that copy has no effect.
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Pending {
    request: FileRequest,
    waiter: Option<ProcessBound<FileWaiter>>,
}

impl Future for Pending {
    type Output = Result<FileGuard, FileLockError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if this.waiter.is_none() {
            if this.request.is_try() {
                return Poll::Ready(this.request.finish());
            }
            let mut waiter = match this.request.first_attempt()? {
                FileAttempt::Granted(guard) => return Poll::Ready(Ok(guard)),
                FileAttempt::Blocked(file) => FileWaiter::new(this.request.clone(), file)?,
            };
            if let Some(expiry) = this.request.expiry() {
                waiter.end_at(expiry)?;
            }
            this.waiter = Some(ProcessBound::new(waiter));
        }
        let waiter = this.waiter.as_ref().expect("the waiter was created above");
        if ProcessBound::is_inherited(waiter) {
            let path = this.request.lock.path().to_path_buf();
            return Poll::Ready(Err(FileLockError::Inherited { path }));
        }
        let outcome = ready!(waiter.poll(cx));
        this.waiter = None;
        Poll::Ready(outcome.unwrap_or_else(|| this.request.finish()))
    }
}
