//! The steps that acquire a lock: open the file, pass the wait queue, and lock the file.
//!
//! If the path no longer names the file once it is locked, the steps are repeated.

use std::io::{self, ErrorKind};
use std::thread;

use crate::error::FileLockError;
use crate::guard::FileGuard;
use crate::kernel_wait::{KernelWait, release_abandoned};
use crate::kind::{LockKind, Mode};
use crate::lock::FileRequest;
use crate::open::{self, FileSystemClass};
use crate::queue::{FileWaitQueue, Head};
use crate::system::{self, FileId, LockConflict, LockableFile};

/// The result of an attempt that does not wait.
pub(crate) enum FileAttempt {
    Granted(FileGuard),
    Blocked(FileId),
}

impl FileRequest {
    /// Locks the file if it is available and has no waiters.
    pub(crate) fn first_attempt(&self) -> Result<FileAttempt, FileLockError> {
        self.attempt(|file| {
            let has_waiters = self.queue(file).is_some_and(|queue| queue.has_waiters());
            Ok(!has_waiters && self.try_lock(file)?.is_none())
        })
    }

    /// Makes the attempt of a request that cannot wait, or cannot wait any longer. It succeeds if
    /// the lock is free, even if the lock has waiters.
    pub(crate) fn last_attempt(&self) -> Result<FileAttempt, FileLockError> {
        self.attempt(|file| {
            let queue = self.queue(file);
            if queue.is_some_and(|queue| queue.refuses(self.mode)) {
                return Ok(false);
            }
            // Each abandoned call of this process can make one attempt fail.
            for _ in 0..=release_abandoned(file.id()) {
                if self.try_lock(file)?.is_none() {
                    return Ok(true);
                }
                release_abandoned(file.id());
            }
            Ok(false)
        })
    }

    fn attempt(
        &self,
        lock: impl Fn(&LockableFile) -> Result<bool, FileLockError>,
    ) -> Result<FileAttempt, FileLockError> {
        loop {
            let file = self.open()?;
            if !lock(&file)? {
                return Ok(FileAttempt::Blocked(file.id()));
            }
            if let Some(guard) = self.guard(file) {
                return Ok(FileAttempt::Granted(guard));
            }
        }
    }

    /// Blocks until the file is locked.
    pub(crate) fn wait(&self) -> Result<FileGuard, FileLockError> {
        loop {
            let file = self.open()?;
            let _head = self
                .queue(&file)
                .and_then(|queue| queue.wait(self.mode, &|| false));
            while let Some(conflict) = self.try_lock(&file)? {
                system::wait(&file, conflict).map_err(|error| self.failed(error))?;
            }
            if let Some(guard) = self.guard(file) {
                return Ok(guard);
            }
        }
    }

    /// Blocks until the file is locked, or returns `None` if `is_canceled` returns `true` after the
    /// thread was unparked. The queue position stays in `head`, where another request can use it.
    pub(crate) fn wait_unless(
        &self,
        is_canceled: &dyn Fn() -> bool,
        head: &mut Option<Head>,
    ) -> Result<Option<FileGuard>, FileLockError> {
        let failed = |error| self.failed(error);
        loop {
            let mut file = self.open()?;
            head.take_if(|head| head.lock != file.id());
            if head.is_none() {
                *head = self
                    .queue(&file)
                    .and_then(|queue| queue.wait(self.mode, is_canceled));
            }
            if is_canceled() {
                return Ok(None);
            }
            while let Some(conflict) = self.try_lock(&file)? {
                let purpose = (self.lock.kind, self.mode);
                let call = KernelWait::start(file, purpose, conflict).map_err(failed)?;
                file = loop {
                    if is_canceled() {
                        return Ok(None);
                    }
                    match call.take_file() {
                        Some(file) => break file.map_err(failed)?,
                        None => thread::park(),
                    }
                };
            }
            if let Some(guard) = self.guard(file) {
                return Ok(Some(guard));
            }
        }
    }

    fn open(&self) -> Result<LockableFile, FileLockError> {
        let lock = &self.lock;
        let path = || lock.path().to_path_buf();
        let needs_write = self.mode == Mode::Write && matches!(lock.kind, LockKind::Fcntl { .. });
        let denied = [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem];
        match open::open(lock.path.resolved(), lock.kind, self.mode) {
            Ok((file, class)) if lock.any_file_system || class == FileSystemClass::Local => {
                LockableFile::new(file).map_err(|error| self.failed(error))
            }
            Ok(_) => Err(FileLockError::NetworkFileSystem { path: path() }),
            Err(error)
                if needs_write
                    && denied.contains(&error.kind())
                    && lock.path.resolved().exists() =>
            {
                Err(FileLockError::ReadOnly { path: path() })
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    fn queue<'a>(&'a self, file: &'a LockableFile) -> Option<FileWaitQueue<'a>> {
        FileWaitQueue::of(&self.lock.path, file, self.lock.kind)
    }

    fn try_lock(&self, file: &LockableFile) -> Result<Option<LockConflict>, FileLockError> {
        system::try_lock(file, self.lock.kind, self.mode).map_err(|error| self.failed(error))
    }

    /// Wraps a locked file in a guard. Returns `None` if the path no longer refers to that file.
    fn guard(&self, file: LockableFile) -> Option<FileGuard> {
        let path = &self.lock.path;
        file.is_at(path.resolved())
            .then(|| FileGuard::new(file, path.clone(), self.mode))
    }

    pub(crate) fn failed(&self, error: io::Error) -> FileLockError {
        FileLockError::system(self.lock.path(), error)
    }
}
