//! Locks on files that the caller has already opened.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use crate::error::FileLockError;
use crate::kind::{LockKind, Mode};
use crate::open::FileSystemClass;
use crate::{processes, system};

/// A lock on an open file, such as a descriptor that was inherited from a shell.
///
/// There is no guard. The lock lasts until [`unlock`](Self::unlock) is called, or until every
/// process has closed its copies of the descriptor. Requests bypass the wait queue. Errors name the
/// file as `/dev/fd/N`.
///
/// Locking the file again converts the lock. As with `flock(2)`, a conversion that has to wait or
/// that fails releases the previous lock, unless the kind is [`LockKind::Fcntl`].
///
/// # Examples
///
/// ```
/// use rm_file::{DescriptorLock, Mode};
///
/// let file = tempfile::tempfile()?;
/// let lock = DescriptorLock::new(&file);
/// lock.try_lock(Mode::Write)?;
/// lock.unlock()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct DescriptorLock<'a> {
    file: &'a File,
    kind: LockKind,
    any_file_system: bool,
}

impl<'a> DescriptorLock<'a> {
    /// Creates a handle for `file`, without locking it.
    #[must_use]
    pub const fn new(file: &'a File) -> Self {
        Self {
            file,
            kind: LockKind::Both,
            any_file_system: false,
        }
    }

    /// Selects the system calls that lock the file. With the default, [`LockKind::Both`], a shared
    /// lock on a write-only descriptor does not exclude `fcntl` users that arrive later.
    #[must_use]
    pub const fn kind(mut self, kind: LockKind) -> Self {
        self.kind = kind;
        self
    }

    /// Allows FUSE and network file systems, which can lose a lock silently.
    #[must_use]
    pub const fn any_file_system(mut self) -> Self {
        self.any_file_system = true;
        self
    }

    /// Locks the file without waiting.
    ///
    /// # Errors
    ///
    /// Returns [`Busy`](FileLockError::Busy) if another lock conflicts with `mode`, and another
    /// [`FileLockError`] if the file cannot be locked.
    pub fn try_lock(&self, mode: Mode) -> Result<(), FileLockError> {
        self.lock_while(mode, || false)
    }

    /// Blocks this thread in the kernel until the file is locked.
    ///
    /// `should_wait` is called before the wait, and again whenever a signal interrupts the wait. To
    /// implement a timeout, send the thread a signal whose handler does not have `SA_RESTART`.
    ///
    /// # Errors
    ///
    /// Returns [`Busy`](FileLockError::Busy) if `should_wait` returns `false`, and another
    /// [`FileLockError`] if the file cannot be locked.
    pub fn lock_while(
        &self,
        mode: Mode,
        mut should_wait: impl FnMut() -> bool,
    ) -> Result<(), FileLockError> {
        let failed = |error| FileLockError::system(self.path(), error);
        if !self.any_file_system
            && FileSystemClass::of(self.file).map_err(failed)? != FileSystemClass::Local
        {
            return Err(FileLockError::NetworkFileSystem { path: self.path() });
        }
        while let Some(conflict) = system::try_lock(self.file, self.kind, mode).map_err(failed)? {
            if !should_wait() {
                let file = self.file.metadata().map_err(failed)?;
                return Err(FileLockError::Busy {
                    path: self.path(),
                    holders: processes::holders((file.dev(), file.ino())),
                });
            }
            system::wait(self.file, conflict).map_err(failed)?;
        }
        Ok(())
    }

    /// Releases the lock. Does nothing if the file is not locked.
    ///
    /// # Errors
    ///
    /// Fails if the file does not support this kind of lock.
    pub fn unlock(&self) -> Result<(), FileLockError> {
        system::unlock(self.file, self.kind)
            .map_err(|error| FileLockError::system(self.path(), error))
    }

    fn path(&self) -> PathBuf {
        format!("/dev/fd/{}", self.file.as_raw_fd()).into()
    }
}
