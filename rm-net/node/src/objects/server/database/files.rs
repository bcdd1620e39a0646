//! Manages the database files: sets their permissions, detects deleted or replaced files, and
//! checkpoints the write-ahead log.
//!
//! SQLite keeps writing to a file that was deleted or replaced, and those writes are lost in a
//! crash. Each commit therefore checks that the paths still refer to the open files. If the log was
//! deleted, its contents are copied into the database file through the descriptor that is still
//! open.
//!
//! A copy of the database file without its log looks like an intact, older database. To detect such
//! a copy, each checkpoint writes a *needs-log marker* into the database file, and then records the
//! marker's deletion only in the log. The marker is therefore visible only if the log is missing.
//!
//! Never open these files with `std::fs` while SQLite has them open: closing any descriptor
//! releases all of the process's `fcntl` locks on the file.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use rm_process::Unpoisoned as _;
use rusqlite::config::DbConfig;
use rusqlite::ffi::SQLITE_CANTOPEN;
use rusqlite::{Connection, OpenFlags};
use thiserror::Error;

use super::{FILE, Log, failure, out};
use crate::sys::durable::{found, make_private};
use crate::sys::os::file::{inode, private_options};

const LOG_TARGET: &str = "rm_net::objects::home::log::files";

/// The names of the database file, its write-ahead log, and the index of that log.
pub(super) const FILES: [&str; 3] = [FILE, "objects.db-wal", "objects.db-shm"];
/// The `meta` key of the needs-log marker, which is visible only if the write-ahead log is missing.
/// Its value is the number of the incarnation that wrote it.
pub(super) const NEEDS_LOG: &str = "needs_log";
/// The write-ahead log is checkpointed each time it grows by this many bytes, and is then truncated
/// to this size.
const CHECKPOINT_BYTES: u64 = 4 << 20;
/// Writes are refused while the write-ahead log is larger than both this limit and the database
/// file. Only a long-running reader lets the log grow that large.
const LOG_BYTES_MAX: u64 = 1 << 30;
/// How long to wait for a lock that another process holds on the database.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// A reason why the open database files can no longer be written.
#[derive(Debug, Error)]
pub(crate) enum FileFault {
    #[error("the file {} is gone or was replaced", .0.display())]
    Database(PathBuf),
    #[error("the file {} was deleted or replaced", .0.display())]
    Log(PathBuf),
    #[error(
        "the write-ahead log has reached {} MiB because another process keeps reading {FILE}: stop that process",
        .0 >> 20
    )]
    LogTooLarge(u64),
}

impl From<FileFault> for rusqlite::Error {
    fn from(fault: FileFault) -> Self {
        failure(SQLITE_CANTOPEN, fault)
    }
}

/// The size of the write-ahead log and its limit, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogSize {
    pub(crate) bytes: u64,
    pub(crate) limit: u64,
}

/// The state of the database files, which the writer shares with backups and health checks.
#[derive(Debug)]
pub(crate) struct DatabaseFiles {
    dir: PathBuf,
    /// The device and inode of each of [`FILES`] when it was opened.
    opened: Mutex<[Option<(u64, u64)>; 3]>,
    /// The error of the last write, if it failed.
    last_error: Mutex<Option<String>>,
    /// Held during each commit.
    commits: Mutex<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

impl DatabaseFiles {
    /// Creates the database file if necessary, and makes all files private to this user. SQLite
    /// gives a new log the permissions of the database file.
    pub(super) fn prepare(dir: &Path) -> io::Result<Self> {
        let mut options = private_options();
        options.write(true).create_new(true);
        match options.open(dir.join(FILE)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => FILES.iter().for_each(|name| make_private(&dir.join(name))),
        }
        Ok(Self {
            dir: dir.into(),
            opened: Mutex::default(),
            last_error: Mutex::default(),
            commits: Mutex::default(),
        })
    }

    /// Returns the data directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn has_log(&self) -> bool {
        self.path(FILES[1]).exists()
    }

    /// Opens the read-write connection, and records the device and inode of each file that it uses.
    pub(super) fn connect(&self) -> rusqlite::Result<Connection> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let database = Connection::open_with_flags(self.dir.join(FILE), flags)?;
        database.busy_timeout(BUSY_TIMEOUT)?;
        database.pragma_update(None, "synchronous", "FULL")?;
        // On macOS, a plain sync leaves the data in the drive's cache.
        database.pragma_update(None, "fullfsync", true)?;
        let mode: String = database.query_row("PRAGMA journal_mode = WAL", [], |row| row.get(0))?;
        if mode != "wal" {
            let text = format!("SQLite cannot use a write-ahead log here (journal mode '{mode}')");
            return Err(failure(SQLITE_CANTOPEN, text));
        }
        database.pragma_update(None, "wal_autocheckpoint", 0)?;
        database.pragma_update(None, "journal_size_limit", out(CHECKPOINT_BYTES))?;
        database.set_prepared_statement_cache_capacity(64);
        // The first read opens the log.
        database.query_row("SELECT count(*) FROM sqlite_schema", [], |_| Ok(()))?;
        let identity = |name| fs::metadata(self.path(name)).map(|metadata| inode(&metadata).id());
        *lock(&self.opened) = FILES.map(|name| identity(name).ok());
        Ok(database)
    }

    /// Opens a read-only connection.
    pub(super) fn connect_reader(&self) -> rusqlite::Result<Connection> {
        self.check()?;
        Connection::open_with_flags(self.dir.join(FILE), OpenFlags::SQLITE_OPEN_READ_ONLY)
    }

    /// Returns the path of one of [`FILES`]. If the database file is a symbolic link, SQLite keeps
    /// the other two files next to the link's target.
    fn path(&self, name: &str) -> PathBuf {
        let database = self.dir.join(FILE);
        if name == FILE || !database.is_symlink() {
            return self.dir.join(name);
        }
        let mut path = database.canonicalize().unwrap_or(database).into_os_string();
        path.push(name.trim_start_matches(FILE));
        path.into()
    }

    /// Checks that the paths still name the open files, and that the log is within its limit.
    pub(crate) fn check(&self) -> Result<LogSize, FileFault> {
        let opened = *lock(&self.opened);
        let size = |index: usize, fault: fn(PathBuf) -> FileFault| {
            let path = self.path(FILES[index]);
            match fs::metadata(&path) {
                Ok(file) if Some(inode(&file).id()) == opened[index] => Ok(file.len()),
                _ => Err(fault(path)),
            }
        };
        let limit = size(0, FileFault::Database)?.max(LOG_BYTES_MAX);
        let bytes = size(1, FileFault::Log)?;
        size(2, FileFault::Log)?;
        if bytes > limit {
            return Err(FileFault::LogTooLarge(bytes));
        }
        Ok(LogSize { bytes, limit })
    }

    /// Returns the reason why the database cannot be written, or `None` if it can.
    pub(crate) fn fault(&self) -> Option<String> {
        let fault = self.check().err().map(|fault| fault.to_string());
        fault.or_else(|| lock(&self.last_error).clone())
    }

    pub(super) fn note_write(&self, result: &rusqlite::Result<()>) {
        *lock(&self.last_error) = result.as_ref().err().map(ToString::to_string);
    }

    /// Waits for the commit in progress, and blocks further commits until the guard is dropped.
    pub(crate) fn pause_commits(&self) -> MutexGuard<'_, ()> {
        lock(&self.commits)
    }
}

/// The checkpoint state of the write-ahead log.
#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    /// The size of the log at the last checkpoint, or less if the log has shrunk since.
    log_bytes: u64,
    /// Whether the needs-log marker is still in the database because deleting it failed.
    is_marked: bool,
}

impl Log {
    /// Runs a checkpoint if the log has grown enough since the last one. `bytes` is the current
    /// size of the log.
    pub(super) fn checkpoint_if_due(&mut self, bytes: u64) {
        let last = &mut self.checkpoints.log_bytes;
        if bytes <= CHECKPOINT_BYTES {
            *last = 0;
        } else if bytes > *last + CHECKPOINT_BYTES || bytes < *last {
            *last = bytes;
            self.checkpoint();
        }
    }

    /// Copies as much of the write-ahead log into the database file as active readers allow. After
    /// an error, the log still has all commits, and a later checkpoint copies them.
    pub(super) fn checkpoint(&mut self) {
        self.checkpoints.is_marked |= self.set_meta(NEEDS_LOG, out(self.run)).is_ok();
        let sql = "PRAGMA wal_checkpoint(PASSIVE)";
        if let Err(error) = self.database.query_row(sql, [], |_| Ok(())) {
            tracing::warn!(target: LOG_TARGET, %error, "cannot checkpoint the object database");
        }
        self.delete_marker();
    }

    fn delete_marker(&mut self) {
        if self.checkpoints.is_marked {
            self.checkpoints.is_marked = self.delete_meta(NEEDS_LOG).is_err();
        }
    }

    /// Prepares for closing the database. If the needs-log marker cannot be deleted, keeps the log
    /// on disk, because the marker would otherwise make the database look incomplete.
    pub(super) fn prepare_to_close(&mut self) {
        self.delete_marker();
        if self.checkpoints.is_marked {
            let keep_log = DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
            let _ = self.database.set_db_config(keep_log, true);
        }
    }

    /// Makes the files usable again after a [`FileFault`], if possible. Returns `true` if there
    /// was a fault.
    pub(super) fn repair_files(&mut self) -> rusqlite::Result<bool> {
        let fault = match self.files.check() {
            Ok(_) => return Ok(false),
            Err(fault @ FileFault::Database(_)) => return Err(fault.into()),
            Err(fault) => fault,
        };
        self.delete_marker();
        self.database.busy_timeout(Duration::ZERO)?;
        let sql = "PRAGMA wal_checkpoint(TRUNCATE)";
        let is_busy: Result<bool, _> = self.database.query_row(sql, [], |row| row.get(0));
        self.database.busy_timeout(BUSY_TIMEOUT)?;
        if is_busy? {
            return Err(fault.into());
        }
        if matches!(fault, FileFault::Log(_)) {
            // Close the old connection by replacing it with an empty in-memory database. Reads fail
            // until a new connection is opened.
            self.database = Connection::open_in_memory()?;
            for name in &FILES[1..] {
                let removed = found(fs::remove_file(self.files.path(name)));
                removed.map_err(|error| failure(SQLITE_CANTOPEN, error))?;
            }
            self.database = self.files.connect()?;
            tracing::warn!(target: LOG_TARGET, "{fault}; the server has saved its contents and created a new one");
        }
        Ok(true)
    }
}
