//! File lock handles and requests.

use std::fs::File;
use std::future::{Future, IntoFuture};
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use rm_process::{FixedPath, ProcessBound};

use crate::error::{FileLockError, Holder};
use crate::guard::FileGuard;
use crate::queue::{self, Head};
use crate::system::{self, LockableFile, Mode};
use crate::waiters::{self, FileWaiter};

/// A read-write lock on a file, shared by all processes and threads on this host. See the [crate
/// documentation](crate) for an example.
///
/// The value holds only a path and its settings. You can clone it, create another one for the same
/// path, or use it in a forked child, whose requests then compete with the parent's.
#[derive(Clone, Debug)]
pub struct FileLock {
    pub(crate) path: FixedPath,
    any_file_system: bool,
}

impl FileLock {
    /// Creates a handle for the file at `path`. The file is created when it is first locked, but
    /// its directory must already exist.
    ///
    /// A relative path is resolved now. Changing the working directory later does not change which
    /// file is locked.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: FixedPath::new(path),
            any_file_system: false,
        }
    }

    /// Allows locking files on network file systems. Such a lock can be lost silently if the file
    /// server or the connection fails.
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

    /// Opens the file and checks that it can be locked in `mode`.
    pub(crate) fn open(&self, mode: Mode) -> Result<File, FileLockError> {
        let failed = |error| self.failed(error);
        let path = || self.path().to_path_buf();
        let (file, is_writable) = system::open(self.path.resolved()).map_err(failed)?;
        if mode == Mode::Write && !is_writable {
            return Err(FileLockError::ReadOnly { path: path() });
        }
        if !self.any_file_system && system::is_remote(&file).map_err(failed)? {
            return Err(FileLockError::NetworkFileSystem { path: path() });
        }
        Ok(file)
    }

    /// Locks the file if it is available, ignoring the wait queue.
    pub(crate) fn try_take(&self, mode: Mode) -> Result<Option<FileGuard>, FileLockError> {
        loop {
            let file = self.open(mode)?;
            if !system::try_lock(&file, mode).map_err(|error| self.failed(error))? {
                return Ok(None);
            }
            if let Some(guard) = self.hold(LockableFile::new(file), mode) {
                return Ok(Some(guard));
            }
        }
    }

    /// Blocks in the kernel until the file is locked.
    fn take(&self, mode: Mode) -> Result<FileGuard, FileLockError> {
        loop {
            let file = LockableFile::new(self.open(mode)?);
            system::lock(&file, mode).map_err(|error| self.failed(error))?;
            if let Some(guard) = self.hold(file, mode) {
                return Ok(guard);
            }
        }
    }

    /// Wraps a locked file in a guard. Returns `None` if the path no longer refers to that file.
    fn hold(&self, file: LockableFile, mode: Mode) -> Option<FileGuard> {
        let is_there = system::is_at(&file, self.path.resolved());
        let guard = FileGuard::new(file, self.path.clone(), mode);
        is_there.then_some(guard)
    }

    pub(crate) fn failed(&self, error: io::Error) -> FileLockError {
        FileLockError::System {
            path: self.path().to_path_buf(),
            source: Arc::new(error),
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
    pub fn blocking(self) -> Result<FileGuard, FileLockError> {
        match self.begin()? {
            FirstAttempt::Done(done) => done,
            FirstAttempt::Waits(Some(timeout)) => {
                let by = Instant::now().checked_add(timeout);
                let waiter = FileWaiter::new(self.clone())?;
                waiter.block(by).unwrap_or_else(|| Err(self.is_late()))
            }
            FirstAttempt::Waits(None) => {
                let _head = Head::wait(self.lock.path.resolved());
                self.lock.take(self.mode)
            }
        }
    }

    /// Makes one attempt to lock the file.
    fn begin(&self) -> Result<FirstAttempt, FileLockError> {
        if self.timeout == Some(Duration::ZERO) {
            waiters::wait_for_helper_exit(self.lock.path.resolved());
        }
        if !queue::has_waiters(self.lock.path.resolved())
            && let Some(guard) = self.lock.try_take(self.mode)?
        {
            return Ok(FirstAttempt::Done(Ok(guard)));
        }
        if self.timeout == Some(Duration::ZERO) {
            return Ok(FirstAttempt::Done(Err(FileLockError::Busy {
                path: self.lock.path().to_path_buf(),
                holders: self.holders(),
            })));
        }
        Ok(FirstAttempt::Waits(self.timeout))
    }

    fn is_late(&self) -> FileLockError {
        FileLockError::Timeout {
            path: self.lock.path().to_path_buf(),
            after: self.timeout.unwrap_or_default(),
            holders: self.holders(),
        }
    }

    fn holders(&self) -> Vec<Holder> {
        let file = self.lock.open(Mode::Read);
        file.map_or_else(|_| Vec::new(), |file| system::holders(&file))
    }
}

enum FirstAttempt {
    Done(Result<FileGuard, FileLockError>),
    Waits(Option<Duration>),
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
/// granted, it is released.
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
            match this.request.begin()? {
                FirstAttempt::Done(done) => return Poll::Ready(done),
                FirstAttempt::Waits(timeout) => {
                    let mut waiter = FileWaiter::new(this.request.clone())?;
                    if let Some(by) = timeout.and_then(|it| Instant::now().checked_add(it)) {
                        waiter.end_at(by)?;
                    }
                    this.waiter = Some(ProcessBound::new(waiter));
                }
            }
        }
        let waiter = this.waiter.as_ref().expect("the waiter was created above");
        if ProcessBound::is_inherited(waiter) {
            let path = this.request.lock.path().to_path_buf();
            return Poll::Ready(Err(FileLockError::Inherited { path }));
        }
        waiter
            .poll(cx)
            .map(|done| done.unwrap_or_else(|| Err(this.request.is_late())))
    }
}
