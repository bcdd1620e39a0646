//! The lock of a file, and requests for it.

use std::fs::File;
use std::future::{Future, IntoFuture};
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use crate::error::{FileLockError, Holder};
use crate::guard::FileGuard;
use crate::queue::{self, Head};
use crate::system::{self, Mode};
use crate::waiters::{self, FileWaiter};

/// A lock on a file, between all processes and threads of this host.
///
/// It is a path and two settings: clone it, or make another one for the same path, as you like.
#[derive(Clone, Debug)]
pub struct FileLock {
    path: Arc<Path>,
    any_file_system: bool,
}

impl FileLock {
    /// The lock of the file at `path`, which is made when it is first locked. Its folder must be there.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into().into(),
            any_file_system: false,
        }
    }

    /// Takes files of network file systems, too: if the server or the connection fails, such a lock may be lost unnoticed.
    #[must_use]
    pub const fn any_file_system(mut self) -> Self {
        self.any_file_system = true;
        self
    }

    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Locks it beside other readers.
    pub fn read(&self) -> FileRequest {
        self.request(Mode::Read)
    }

    /// Locks it alone.
    pub fn write(&self) -> FileRequest {
        self.request(Mode::Write)
    }

    /// Locks it beside other readers, if nobody is in the way.
    pub fn try_read(&self) -> FileRequest {
        self.read().timeout(Duration::ZERO)
    }

    /// Locks it alone, if nobody is in the way.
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

    /// Opens the file, where it may be locked like that.
    pub(crate) fn open(&self, mode: Mode) -> Result<File, FileLockError> {
        let failed = |error| self.failed(error);
        let path = || self.path.to_path_buf();
        let (file, is_writable) = system::open(&self.path).map_err(failed)?;
        if mode == Mode::Write && !is_writable {
            return Err(FileLockError::ReadOnly { path: path() });
        }
        if !self.any_file_system && system::is_remote(&file).map_err(failed)? {
            return Err(FileLockError::NetworkFileSystem { path: path() });
        }
        Ok(file)
    }

    /// Locks the file if it is free, whoever waits.
    pub(crate) fn try_take(&self, mode: Mode) -> Result<Option<FileGuard>, FileLockError> {
        loop {
            let file = self.open(mode)?;
            if !system::try_lock(&file, mode).map_err(|error| self.failed(error))? {
                return Ok(None);
            }
            if let Some(guard) = self.hold(file, mode) {
                return Ok(Some(guard));
            }
        }
    }

    /// Waits for the file in the kernel.
    fn take(&self, mode: Mode) -> Result<FileGuard, FileLockError> {
        loop {
            let file = self.open(mode)?;
            system::lock(&file, mode).map_err(|error| self.failed(error))?;
            if let Some(guard) = self.hold(file, mode) {
                return Ok(guard);
            }
        }
    }

    /// The guard of a file that was locked. `None`: the path names another one by now.
    fn hold(&self, file: File, mode: Mode) -> Option<FileGuard> {
        let is_there = system::is_at(&file, &self.path);
        let guard = FileGuard::new(file, self.path.to_path_buf(), mode);
        is_there.then_some(guard)
    }

    pub(crate) fn failed(&self, error: io::Error) -> FileLockError {
        FileLockError::System {
            path: self.path.to_path_buf(),
            source: Arc::new(error),
        }
    }
}

/// A request for a file lock: [await](IntoFuture) it, or call [`blocking`](Self::blocking).
#[derive(Clone, Debug)]
#[must_use = "nothing is locked before it is awaited, or `blocking` is called"]
pub struct FileRequest {
    pub(crate) lock: FileLock,
    pub(crate) mode: Mode,
    timeout: Option<Duration>,
}

impl FileRequest {
    /// Waits no longer than that.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Blocks this thread until the file is locked.
    ///
    /// # Errors
    /// [`Busy`](FileLockError::Busy) and [`Timeout`](FileLockError::Timeout) where somebody else has it; others where it cannot be
    /// locked.
    pub fn blocking(self) -> Result<FileGuard, FileLockError> {
        match self.begin()? {
            FirstAttempt::Done(done) => done,
            FirstAttempt::Waits(Some(timeout)) => {
                let by = Instant::now().checked_add(timeout);
                let waiter = FileWaiter::new(self.clone())?;
                waiter.block(by).unwrap_or_else(|| Err(self.is_late()))
            }
            FirstAttempt::Waits(None) => {
                let _head = Head::wait(&self.lock.path);
                self.lock.take(self.mode)
            }
        }
    }

    /// Tries once.
    fn begin(&self) -> Result<FirstAttempt, FileLockError> {
        if self.timeout == Some(Duration::ZERO) {
            waiters::let_leave(&self.lock.path);
        }
        if !queue::is_waited_for(&self.lock.path)
            && let Some(guard) = self.lock.try_take(self.mode)?
        {
            return Ok(FirstAttempt::Done(Ok(guard)));
        }
        if self.timeout == Some(Duration::ZERO) {
            return Ok(FirstAttempt::Done(Err(FileLockError::Busy {
                path: self.lock.path.to_path_buf(),
                holders: self.holders(),
            })));
        }
        Ok(FirstAttempt::Waits(self.timeout))
    }

    fn is_late(&self) -> FileLockError {
        FileLockError::Timeout {
            path: self.lock.path.to_path_buf(),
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

/// The future of a request for a file lock. It needs no runtime.
///
/// **Cancel safety.** Dropping it withdraws the request; if the file was locked meanwhile, it is free again.
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Pending {
    request: FileRequest,
    waiter: Option<FileWaiter>,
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
                    this.waiter = Some(waiter);
                }
            }
        }
        let waiter = this.waiter.as_ref().expect("it was made above");
        waiter
            .poll(cx)
            .map(|done| done.unwrap_or_else(|| Err(this.request.is_late())))
    }
}
