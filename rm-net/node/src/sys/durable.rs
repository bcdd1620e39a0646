//! File locks and synced file replacement, shared by the data directory and fenced files.
//!
//! A failed sync may discard the data that it was meant to write, and a second sync then succeeds
//! without writing anything. After a failure, a caller must therefore rewrite the temporary file
//! and rename it again, instead of repeating only the sync.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rm_process::Process;

use crate::sys::os;
pub use crate::sys::os::file::sync_dir;
pub(crate) use crate::sys::os::file::{create_private_dir, make_private};

/// An exclusive `flock`, held until it is dropped in the process that took it.
#[derive(Debug)]
pub(crate) struct ExclusiveFlock {
    file: File,
    owner: Process,
}

impl ExclusiveFlock {
    /// Locks the file at `path`, creating it if necessary. Returns `None` if it is already locked.
    pub(crate) fn try_take(path: &Path) -> io::Result<Option<Self>> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).write(true);
        Self::try_lock(options.open(path)?)
    }

    /// Locks an open file. Returns `None` if it is already locked.
    pub(crate) fn try_lock(file: File) -> io::Result<Option<Self>> {
        let owner = Process::current();
        Ok(os::file::try_lock(&file)?.then(|| Self { file, owner }))
    }

    /// Returns the locked file.
    pub(crate) const fn file(&self) -> &File {
        &self.file
    }

    /// Returns the metadata of the locked file, even if its path now names another file.
    pub(crate) fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }
}

impl Drop for ExclusiveFlock {
    fn drop(&mut self) {
        // Closing the file does not unlock it while a forked child has a copy of the descriptor.
        // Conversely, an explicit unlock in that child would release the parent's lock.
        if self.owner.is_current() {
            os::file::unlock(&self.file);
        }
    }
}

/// Writes `bytes` to the temporary file for `path` (see [`staged`]) and syncs it. Leaves `path`
/// itself unchanged.
pub(crate) fn stage(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_synced(File::create(staged(path))?, bytes)
}

/// Like [`stage`], for a file that only its owner can use.
pub(crate) fn stage_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_synced(create_private(&staged(path))?, bytes)
}

fn write_synced(mut file: File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()
}

/// Creates or truncates a file. A newly created file is accessible only to its owner.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = os::file::private_options();
    options.write(true).create(true).truncate(true).open(path)
}

/// Returns the temporary path to which new content is written before it is renamed to `path`.
pub(crate) fn staged(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

/// Renames the staged file to `path` and syncs the directory.
///
/// After an error, `path` has either the old or the new content, and a crash may change which one.
pub(crate) fn publish(path: &Path) -> io::Result<()> {
    fs::rename(staged(path), path)?;
    path.parent().map_or(Ok(()), sync_dir)
}

/// Converts the error for a missing file into `None`.
pub(crate) fn found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_a_lock_releases_it_although_a_child_has_a_copy_of_the_descriptor() {
        let dir = tempfile::tempdir().expect("a directory");
        let take = || ExclusiveFlock::try_take(&dir.path().join("lock")).expect("usable");
        let first = take().expect("free");
        let _copy = first.file.try_clone().expect("a descriptor");
        assert!(take().is_none());
        drop(first);
        assert!(take().is_some());
    }
}
