//! The hold of a file lock.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rm_process::FixedPath;
use rustix::io::{FdFlags, fcntl_getfd, fcntl_setfd};

use crate::system::{self, LockableFile, Mode};

/// A file that is locked until the last [share](Self::share) of this is dropped, or the process dies.
///
/// The lock belongs to the process that acquired it. In a forked child the guard is not
/// [valid](Self::is_valid), and dropping it only closes the child's copy of the file.
#[derive(Debug)]
#[must_use = "the lock is free once this is dropped"]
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

    /// The mode in which it is locked.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.0.mode
    }

    /// Returns the path as it was passed to [`FileLock::new`](crate::FileLock::new).
    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path.given()
    }

    /// Another part of the same hold, for whoever needs the lock meanwhile: it waits for nobody, not for a writer that waits either.
    pub fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }

    /// Returns `true` if this process holds the lock and the path still names the locked file.
    ///
    /// If the file was deleted or replaced, new requests lock a different file. A guard that was
    /// inherited through `fork` is never valid.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.0.file.is_inherited() && system::is_at(&self.0.file, self.0.path.resolved())
    }

    /// Lets programs that are started from here on keep the file locked, if this process dies before them. Dropping the guard frees
    /// it for them, too.
    ///
    /// # Errors
    /// Where the system refuses that.
    pub fn inherit(&self) -> io::Result<()> {
        let flags = fcntl_getfd(&*self.0.file)?;
        fcntl_setfd(&*self.0.file, flags - FdFlags::CLOEXEC)?;
        Ok(())
    }
}
