//! The hold of a file lock.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::io::{FdFlags, fcntl_getfd, fcntl_setfd};

use crate::system::{self, Mode};

/// A file that is locked until the last [share](Self::share) of this is dropped, or the process dies.
#[derive(Debug)]
#[must_use = "the lock is free once this is dropped"]
pub struct FileGuard(Arc<LockedFile>);

#[derive(Debug)]
struct LockedFile {
    file: File,
    path: PathBuf,
    mode: Mode,
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // Closing would not do: a forked process has a copy.
        system::unlock(&self.file);
    }
}

impl FileGuard {
    pub(crate) fn new(file: File, path: PathBuf, mode: Mode) -> Self {
        Self(Arc::new(LockedFile { file, path, mode }))
    }

    /// The mode in which it is locked.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.0.mode
    }

    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// Another part of the same hold, for whoever needs the lock meanwhile: it waits for nobody, not for a writer that waits either.
    pub fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }

    /// Returns whether the path still names the locked file. Where somebody deleted or replaced that, newcomers lock another one.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        system::is_at(&self.0.file, &self.0.path)
    }

    /// Lets programs that are started from here on keep the file locked, if this process dies before them. Dropping the guard frees
    /// it for them, too.
    ///
    /// # Errors
    /// Where the system refuses that.
    pub fn inherit(&self) -> io::Result<()> {
        let flags = fcntl_getfd(&self.0.file)?;
        fcntl_setfd(&self.0.file, flags - FdFlags::CLOEXEC)?;
        Ok(())
    }
}
