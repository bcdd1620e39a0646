//! The guard for a file lock.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;
use std::sync::Arc;

use rm_process::FixedPath;
use rustix::io::{FdFlags, fcntl_getfd, fcntl_setfd};

use crate::kind::Mode;
use crate::system::LockableFile;

/// A guard that keeps a file locked. The lock is released when the guard and all its
/// [shares](Self::share) are dropped, or when the process exits.
///
/// The lock belongs to the process that acquired it. In a forked child the guard is not
/// [valid](Self::is_valid), and dropping it only closes the child's copy of the file.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
pub struct FileGuard(Arc<LockedFile>);

#[derive(Debug)]
struct LockedFile {
    file: LockableFile,
    path: FixedPath,
    mode: Mode,
}

impl FileGuard {
    pub(crate) fn new(file: LockableFile, path: FixedPath, mode: Mode) -> Self {
        Self(Arc::new(LockedFile { file, path, mode }))
    }

    /// Returns the mode in which the file is locked.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.0.mode
    }

    /// Returns the path as it was passed to [`FileLock::new`](crate::FileLock::new).
    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path.given()
    }

    /// Returns another guard that shares this guard's lock. This never waits, even if a writer is
    /// queued.
    pub fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }

    /// Returns `true` if this process holds the lock and the path still names the locked file.
    ///
    /// If the file was deleted or replaced, new requests lock a different file. A guard that was
    /// inherited through `fork` is never valid.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.0.file.is_inherited() && self.0.file.is_at(self.0.path.resolved())
    }

    /// Lets programs started after this call inherit the lock, so that the file stays locked if
    /// this process dies before they exit. Dropping the guard still releases the lock, even if
    /// those programs are running.
    ///
    /// # Errors
    ///
    /// Fails if the close-on-exec flag cannot be cleared.
    pub fn inherit(&self) -> io::Result<()> {
        let flags = fcntl_getfd(&*self.0.file)?;
        fcntl_setfd(&*self.0.file, flags - FdFlags::CLOEXEC)?;
        Ok(())
    }

    /// Returns the descriptor that holds the lock. This method is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.0.file.as_fd()
    }
}
