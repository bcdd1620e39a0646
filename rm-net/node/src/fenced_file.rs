//! A file that rejects writes with stale fencing tokens. It applies the rule of
//! [`rm_rwlock::fencing`] to files.
//!
//! A fenced file consists of four files in one directory:
//!
//! * `NAME` holds the content. It is always complete, and any program may read it.
//! * `NAME.fence` holds the [`HighWaterMark`] (the *mark*), which rejects stale writers.
//! * `NAME.last-write` holds the [`LastWrite`], which rejects stale readers.
//! * `NAME.lock` is locked with `flock` while a process raises the mark or replaces the content.
//!   It is never replaced, because a lock on a replaced file would not exclude other writers.
//!
//! A write takes the following steps, and syncs each one to disk before starting the next:
//!
//! 1. Take the lock, read the mark, and compare the token with it.
//! 2. Write the new content to a temporary file.
//! 3. Write the new mark and rename it to `NAME.fence`. An unchanged mark is written too, because
//!    an earlier write may have failed to sync it.
//! 4. Write the token and rename it to `NAME.last-write`.
//! 5. Rename the new content to `NAME`.
//!
//! A crash after step 1 or 2 changes nothing. A crash after step 3 or 4 leaves the new mark and the
//! old content, so older tokens are rejected while the same token and later ones are accepted. The
//! next writer overwrites any leftover temporary files. The content is replaced *last*, so its
//! token never exceeds the tokens in the other two files.
//!
//! For the same reason, a reader needs no lock. It reads the content first and `NAME.last-write`
//! second. If that token does not exceed the reader's, neither does the content's token.
//!
//! Writers never wait. If the file is locked, the write fails with [`FencedFileError::Busy`]. The
//! distributed lock that issued the token already excludes other valid holders, so the competing
//! process must have lost its lock, and it may stay paused for hours.
//!
//! Each write creates a new file with default permissions. Use fenced files only on local file
//! systems, because a network file server may drop the `flock` of a client that it cannot reach.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rm_process::FixedPath;
use rm_rwlock::fencing::{HighWaterMark, LastWrite, Refused};
use thiserror::Error;

use crate::sys::durable::{ExclusiveFlock, found, publish, stage, sync_dir};

/// Maximum size of the high-water mark file: twenty digits and a newline.
const MARK_BYTES_MAX: u64 = 21;
/// How long a raise waits for the lock file, which a concurrent reader may have locked.
const RAISE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which a raise retries the lock file.
const RAISE_RETRY_DELAY: Duration = Duration::from_millis(2);

/// A file that is replaced atomically and rejects writes with stale fencing tokens.
///
/// The methods block on disk I/O. In async code, call them through `tokio::task::spawn_blocking`.
///
/// # Examples
///
/// ```
/// use rm_net::fenced_file::{FencedFile, FencedFileError};
///
/// # let dir = tempfile::tempdir()?;
/// # std::env::set_current_dir(&dir)?;
/// let file = FencedFile::new("volumes.json")?;
/// file.raise_mark(105)?; // before a read that feeds a write
/// assert_eq!(file.read(105)?, None);
/// assert!(matches!(file.write(101, b"late"), Err(FencedFileError::Refused { .. })));
/// file.write(105, b"{}")?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct FencedFile {
    content: PathBuf,
    mark: PathBuf,
    last_write: PathBuf,
    lock: PathBuf,
    /// The resolved directory. It is kept alive so that the paths in the other fields stay valid.
    dir: FixedPath,
}

/// The steps of a write. A step is reported after it has been synced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteStep {
    Admitted,
    ContentStaged,
    MarkStaged,
    MarkRaised,
    WriteRecorded,
    Replaced,
}

/// A hook that is called after each step. An error aborts the write at that point, which simulates
/// a crash.
type Hook<'a> = &'a mut dyn FnMut(WriteStep) -> io::Result<()>;

impl FencedFile {
    /// Creates a handle to the file at `path` without modifying anything on disk. The file does not
    /// have to exist, but its directory must.
    ///
    /// A relative path is resolved now, so a later change of the working directory has no effect.
    ///
    /// # Errors
    ///
    /// Returns [`FencedFileError::NoName`] if the path does not end in a file name.
    pub fn new(path: impl AsRef<Path>) -> Result<Self, FencedFileError> {
        let path = path.as_ref();
        let no_name = || FencedFileError::NoName { path: path.into() };
        let name = path.file_name().ok_or_else(no_name)?;
        let dir = match path.parent().ok_or_else(no_name)? {
            here if here.as_os_str().is_empty() => Path::new("."),
            dir => dir,
        };
        let fixed = FixedPath::new(dir);
        let dir = fixed.resolved();
        Ok(Self {
            content: dir.join(name),
            mark: dir.join(with(name.into(), ".fence")),
            last_write: dir.join(with(name.into(), ".last-write")),
            lock: dir.join(with(name.into(), ".lock")),
            dir: fixed,
        })
    }

    /// Returns the content, or `None` if the file has never been written. This needs no write
    /// access. If the content feeds a write or a cache, call [`Self::raise_mark`] first.
    ///
    /// # Errors
    ///
    /// Returns a [`FencedFileError`] if a later holder has written, or if the content or the last
    /// writer's token cannot be read. A valid guard's token is never rejected.
    pub fn read(&self, token: u64) -> Result<Option<Vec<u8>>, FencedFileError> {
        // Read the content before the last writer's token. The module documentation explains why.
        let content = found(fs::read(&self.content)).map_err(at(&self.content))?;
        let checked = LastWrite(read_number(&self.last_write)?).check_read(token);
        checked.map_err(|refused| self.refused(refused))?;
        Ok(content)
    }

    /// Replaces the content if `token` is not stale. The new content is on disk when this method
    /// returns.
    ///
    /// # Errors
    ///
    /// Returns a [`FencedFileError`] if the token is rejected, another writer has locked the file,
    /// the mark is damaged, or I/O fails. After an [`Io`](FencedFileError::Io) error, the file has
    /// either the old or the new content, never a mixture. It is safe to retry with the same token.
    pub fn write(&self, token: u64, content: &[u8]) -> Result<(), FencedFileError> {
        self.replace(token, content, &mut |_| Ok(()))
    }

    /// Raises the high-water mark without changing the content, so that the holders before `token`
    /// can no longer write. Call this before a read that feeds a write or a cache. No token is
    /// rejected. The mark is on disk when this method returns.
    ///
    /// # Errors
    ///
    /// Returns a [`FencedFileError`] if another process keeps the file locked for ten seconds, the
    /// mark is damaged, or I/O fails.
    pub fn raise_mark(&self, token: u64) -> Result<(), FencedFileError> {
        self.raise_mark_within(token, RAISE_TIMEOUT)
    }

    /// Returns the high-water mark, below which writes are rejected.
    ///
    /// # Errors
    ///
    /// Returns [`FencedFileError::Io`] if the mark cannot be read, or [`FencedFileError::Damaged`]
    /// if it is invalid.
    pub fn mark(&self) -> Result<HighWaterMark, FencedFileError> {
        HighWaterMark::stored(read_number(&self.mark)?).map_err(|_| damaged(&self.mark))
    }

    fn raise_mark_within(&self, token: u64, timeout: Duration) -> Result<(), FencedFileError> {
        let deadline = Instant::now() + timeout;
        let _locked = loop {
            // A mark that is high enough needs no lock, but its writer may not have synced it yet.
            let mark = self.mark()?;
            if mark.raise_for_load(token) == mark {
                return sync_dir(self.dir.resolved()).map_err(at(&self.mark));
            }

            match self.lock() {
                Err(FencedFileError::Busy { .. }) if Instant::now() < deadline => {
                    thread::sleep(RAISE_RETRY_DELAY);
                }
                locked => break locked?,
            }
        };

        let mark = self.mark()?.raise_for_load(token);
        let staged = stage_number(&self.mark, mark.highest());
        staged
            .and_then(|()| publish(&self.mark))
            .map_err(at(&self.mark))
    }

    fn replace(
        &self,
        token: u64,
        content: &[u8],
        reached: Hook<'_>,
    ) -> Result<(), FencedFileError> {
        let _locked = self.lock()?;
        let mark = self.mark()?.admit_write(token);
        let mark = mark.map_err(|refused| self.refused(refused))?;
        self.replace_locked(mark, content, reached)
            .map_err(at(&self.content))
    }

    /// Performs steps 2 to 5 of a write (see the module documentation). The caller holds the lock
    /// and has checked the token.
    fn replace_locked(
        &self,
        mark: HighWaterMark,
        content: &[u8],
        reached: Hook<'_>,
    ) -> io::Result<()> {
        reached(WriteStep::Admitted)?;
        stage(&self.content, content)?;
        reached(WriteStep::ContentStaged)?;

        stage_number(&self.mark, mark.highest())?;
        reached(WriteStep::MarkStaged)?;
        publish(&self.mark)?;
        reached(WriteStep::MarkRaised)?;

        stage_number(&self.last_write, mark.highest())?;
        publish(&self.last_write)?;
        reached(WriteStep::WriteRecorded)?;

        publish(&self.content)?;
        reached(WriteStep::Replaced)
    }

    fn lock(&self) -> Result<ExclusiveFlock, FencedFileError> {
        let lock = ExclusiveFlock::try_take(&self.lock).map_err(at(&self.lock))?;
        lock.ok_or_else(|| FencedFileError::Busy {
            path: self.content.clone(),
            lock: self.lock.clone(),
        })
    }

    fn refused(&self, why: Refused) -> FencedFileError {
        FencedFileError::Refused {
            path: self.content.clone(),
            why,
        }
    }
}

/// Reads a file that contains one token. Returns 0 if the file does not exist.
fn read_number(path: &Path) -> Result<u64, FencedFileError> {
    let Some(file) = found(File::open(path)).map_err(at(path))? else {
        return Ok(0);
    };

    // Read one extra byte to detect an oversized file.
    let mut text = String::new();
    match file.take(MARK_BYTES_MAX + 1).read_to_string(&mut text) {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(damaged(path)),
        Err(error) => return Err(at(path)(error)),
    }

    let digits = text.strip_suffix('\n').ok_or_else(|| damaged(path))?;
    digits.parse().map_err(|_| damaged(path))
}

fn stage_number(path: &Path, number: u64) -> io::Result<()> {
    stage(path, format!("{number}\n").as_bytes())
}

fn damaged(path: &Path) -> FencedFileError {
    FencedFileError::Damaged { path: path.into() }
}

fn with(mut name: OsString, ending: &str) -> OsString {
    name.push(ending);
    name
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> FencedFileError {
    move |source| FencedFileError::Io {
        path: path.into(),
        source,
    }
}

/// An error returned when reading or writing a fenced file.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum FencedFileError {
    /// Another process is writing the file, or was paused during a write. Nothing was written.
    #[error(
        "{} is being written by another process, which may have been paused during the \
         write: try again, or find the process that has {} open and stop it", path.display(), lock.display()
    )]
    Busy {
        /// The path of the fenced file.
        path: PathBuf,
        /// The path of the lock file.
        lock: PathBuf,
    },
    /// The stored high-water mark or last writer's token is invalid. Nothing was written.
    #[error(
        "{} is damaged: replace its content with one line containing an odd number higher \
         than every token issued so far, such as the token of a newly acquired write guard", path.display()
    )]
    Damaged {
        /// The path of the invalid file.
        path: PathBuf,
    },
    /// An I/O operation on the file or its directory failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The path of the affected file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The path does not name a file.
    #[error("{} does not name a file: specify the path of a file in an existing directory", path.display())]
    NoName {
        /// The rejected path.
        path: PathBuf,
    },
    /// The fencing token was rejected. Nothing was written.
    #[error("{}: {why}", path.display())]
    Refused {
        /// The path of the fenced file.
        path: PathBuf,
        /// The reason for the rejection.
        why: Refused,
    },
}

#[cfg(test)]
mod tests;
