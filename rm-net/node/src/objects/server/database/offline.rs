//! Offline operations on a stopped server's data directory: restoring a backup and renaming the
//! server.
//!
//! A restore builds the new database in a subdirectory and moves it into place when it is complete.
//! The restored database gets a new identity, so that other servers do not mistake it for the lost
//! database.
//!
//! A backup holds the state that all of its servers had on disk at one moment, as after a power
//! failure. A transaction coordinator keeps a commit record until every participant has applied its
//! part of the transaction. The restore therefore commits a prepared part if and only if the backup
//! contains that record.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use prost::Message as _;
use rm_process::FixedPath;
use rm_txn::{Attempt, PartState, ServerId, Storage as _, Version};
use rusqlite::{Connection, OptionalExtension as _, params_from_iter};
use thiserror::Error;

use super::check::open_read_only;
use super::dump::{TableRows, quoted};
use super::files::{FILES, NEEDS_LOG};
use super::{FILE, Log, ServerName, fresh_id, since_2020};
use crate::data_dir::LockedDir;
use crate::error::StartError;
use crate::objects::server::{Change, Participant, Participants, Rejected};
use crate::sys::durable::{create_private, create_private_dir, found, sync_dir};
use crate::sys::os;

/// The subdirectory in which a restore builds the database.
const STAGING: &str = "restoring";
/// Maximum number of keys to report for objects whose changes are lost in a restore.
const LOST_KEYS_MAX: usize = 100;

/// The reason why a data directory was not changed.
#[derive(Debug, Error)]
pub enum OfflineError {
    /// The directory cannot be opened or locked.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A database operation failed.
    #[error(transparent)]
    Database(#[from] rusqlite::Error),
    /// The change was refused because of the input or the state of the directory. Contains the
    /// reason.
    #[error("{0}")]
    Refused(String),
}

/// The result of a restore.
#[derive(Debug, Default)]
pub struct RestoreReport {
    /// The number of objects in the restored database.
    pub objects: u64,
    /// The number of transactions that were in flight and are now committed.
    pub committed: u64,
    /// The number of transactions that were in flight and are now aborted.
    pub aborted: u64,
    /// The number of transactions that stay prepared because their coordinator is not in the
    /// backup.
    pub undecided: u64,
    /// The other object servers that the restored database knows.
    pub peers: Vec<String>,
    /// The directory to which the previous database was moved.
    pub replaced: Option<PathBuf>,
    /// The number of objects that differ between the previous database and the restored one, and
    /// the first few of their keys.
    pub lost: Option<(u64, Vec<Vec<u8>>)>,
}

/// A restore in progress. Dropping it leaves the server's database unchanged.
#[derive(Debug)]
pub struct Restore {
    name: String,
    staging: PathBuf,
    /// The transaction coordinators whose records are in the backup.
    coordinators: BTreeSet<ServerId>,
    commits: BTreeMap<(ServerId, Attempt), Version>,
    database: Option<Connection>,
    dir: LockedDir,
}

impl Restore {
    /// Locks the data directory, and prepares to restore the server `name` into it.
    ///
    /// # Errors
    /// Fails if the directory is in use, belongs to another server, or has a database and `replace`
    /// is `false`.
    pub fn begin(dir: &Path, name: &str, replace: bool) -> Result<Self, OfflineError> {
        let dir = LockedDir::take(FixedPath::new(dir))?;
        if !replace && dir.file(FILE).exists() {
            let text = "it already has an object database: add --force to replace the database";
            return Err(OfflineError::Refused(text.into()));
        }
        let staging = dir.file(STAGING);
        found(fs::remove_dir_all(&staging))?;
        create_private_dir(&staging)?;
        let restore = Self {
            name: name.into(),
            staging,
            coordinators: BTreeSet::new(),
            commits: BTreeMap::new(),
            database: None,
            dir,
        };
        restore.check_name().map(|()| restore)
    }

    /// Declares that the backup contains all records from the transaction coordinator whose
    /// database identity is `server`.
    pub fn add_coordinator(&mut self, server: ServerId) {
        self.coordinators.insert(server);
    }

    /// Adds a chunk of the backup. The chunk comes from the server `name`, and `server` is the
    /// identity of that server's database.
    ///
    /// # Errors
    /// Fails if the chunk is damaged or cannot be inserted.
    pub fn add_chunk(
        &mut self,
        name: &str,
        server: ServerId,
        chunk: &[u8],
    ) -> Result<(), OfflineError> {
        let damaged = || OfflineError::Refused("the backup is damaged".into());
        let rows = TableRows::decode(chunk).map_err(|_| damaged())?;
        if rows.columns.is_empty() {
            return Err(damaged());
        }
        let each_row = rows.cells.chunks_exact(rows.columns.len());
        for row in each_row.clone().filter(|_| rows.table == "commits") {
            let number = |name| {
                let column = rows.columns.iter().position(|column| column == name);
                let integer = column.and_then(|column| row[column].integer);
                integer.map(i64::cast_unsigned).ok_or_else(damaged)
            };
            let attempt = Attempt {
                run: number("run")?,
                number: number("number")?,
            };
            self.commits.insert((server, attempt), number("version")?);
        }
        if name != self.name {
            return Ok(());
        }
        let columns: Vec<_> = rows.columns.iter().map(|name| quoted(name)).collect();
        let (table, values) = (quoted(&rows.table), vec!["?"; columns.len()].join(", "));
        let columns = columns.join(", ");
        let sql = format!("INSERT INTO {table} ({columns}) VALUES ({values})");
        let mut insert = self.staged()?.prepare(&sql).map_err(|error| {
            OfflineError::Refused(format!("{error}: use the rmctl that made the backup"))
        })?;
        for row in each_row {
            insert.execute(params_from_iter(row))?;
        }
        Ok(())
    }

    /// Loads the contents from a copy of `objects.db`, and from the write-ahead log next to that
    /// copy.
    ///
    /// # Errors
    /// Fails if the copy is damaged or cannot be read.
    pub fn add_database(&mut self, path: &Path) -> Result<(), OfflineError> {
        let mut log = path.as_os_str().to_owned();
        log.push("-wal");
        for (from, to) in [(path, FILES[0]), (Path::new(&log), FILES[1])] {
            if let Some(mut from) = found(fs::File::open(from))? {
                io::copy(&mut from, &mut fs::File::create(self.staging.join(to))?)?;
            }
        }
        let sql = "PRAGMA quick_check(1)";
        let verdict: String = self.staged()?.query_row(sql, [], |row| row.get(0))?;
        if verdict != "ok" {
            let text = format!("the copy is damaged: {verdict}");
            return Err(OfflineError::Refused(text));
        }
        Ok(())
    }

    /// Returns the database that is being built, with an open transaction.
    fn staged(&mut self) -> rusqlite::Result<&Connection> {
        let database = match self.database.take() {
            Some(database) => database,
            None => {
                let path = self.staging.join(FILE);
                let is_new = !path.exists();
                if is_new {
                    // Opening the database creates the tables of the current schema. The
                    // placeholder identity is deleted below.
                    Log::open(&self.staging, ServerId(0), Participants::default())?;
                }
                let database = Connection::open(path)?;
                database.execute_batch("BEGIN")?;
                if is_new {
                    database.execute_batch("DELETE FROM meta")?;
                }
                database
            }
        };
        Ok(self.database.insert(database))
    }

    /// Completes the database and moves it into place.
    ///
    /// # Errors
    /// Fails if the contents are not this server's object database, or cannot be written.
    pub fn finish(mut self) -> Result<RestoreReport, OfflineError> {
        self.remove_identity()?;
        // This placeholder keeps committed transaction parts pending, so that the server passes
        // them to the application's real participants when it starts.
        let mut participants = Participants::default();
        participants.add(b"", Arc::new(DeferredParticipant));
        let mut log = Log::open(&self.staging, fresh_id()?, participants)?;
        log.set_meta("node", &self.name)?;
        let mut report = self.resolve(&mut log)?;
        report.peers = log.owners()?.into_keys().collect();
        report.objects = super::DatabaseSnapshot::open(&log.files)?.count()?;
        drop(log);
        if self.staging.join(FILES[1]).exists() {
            return Err(io::Error::other("the new database could not be written in full").into());
        }
        report.lost = self.differences().ok();
        report.replaced = self.set_aside()?;
        let aside = report.replaced.as_deref();
        self.install(aside).map_err(|error| match aside {
            Some(aside) => io::Error::other(format!(
                "{error}; the previous database is now in {}: repeat the restore before you start \
                 the server",
                aside.display()
            )),
            None => error,
        })?;
        Ok(report)
    }

    fn remove_identity(&mut self) -> Result<(), OfflineError> {
        let name = self.name.clone();
        let database = self.staged()?;
        let meta = "SELECT CAST(value AS TEXT) FROM meta WHERE name = ?";
        let meta = |key| database.query_row(meta, [key], |row| row.get::<_, String>(0));
        if meta("format").is_err() {
            let text = "the copy is empty, or is not an object database";
            return Err(OfflineError::Refused(text.into()));
        }
        if let Some(owner) = meta("node").optional()?.filter(|owner| *owner != name) {
            let text = format!("the copy belongs to the server '{owner}', not to '{name}'");
            return Err(OfflineError::Refused(text));
        }
        database.execute("DELETE FROM meta WHERE name IN ('home', ?)", [NEEDS_LOG])?;
        // Delete the commit records too. Their participants expect the previous database identity,
        // so the restored database cannot complete these commits.
        database.execute_batch("DELETE FROM commits; COMMIT")?;
        self.database = None;
        Ok(())
    }

    /// Commits or aborts each prepared transaction part if its coordinator is included in the
    /// backup.
    fn resolve(&self, log: &mut Log) -> rusqlite::Result<RestoreReport> {
        let mut report = RestoreReport::default();
        log.begin();
        for part in log.records()?.parts {
            if !matches!(part.state, PartState::Prepared(_)) {
                continue;
            }
            if let Some(version) = self.commits.get(&(part.id.coordinator, part.attempt)) {
                let _ = log.apply(part.id, *version);
                report.committed += 1;
            } else if self.coordinators.contains(&part.id.coordinator) {
                log.abandon(part.id);
                report.aborted += 1;
            } else {
                report.undecided += 1;
            }
        }
        log.commit().map(|()| report)
    }

    /// Compares the previous database with the restored one.
    fn differences(&self) -> rusqlite::Result<(u64, Vec<Vec<u8>>)> {
        let previous = open_read_only(&self.dir.file(FILE))?;
        let restored = self.staging.join(FILE);
        previous.execute("ATTACH ? AS restored", [restored.to_string_lossy()])?;
        let mut changed = previous.prepare(
            "SELECT key FROM main.objects AS a FULL JOIN restored.objects AS b USING (key)
             WHERE a.version IS NOT b.version AND coalesce(a.value, b.value) IS NOT NULL",
        )?;
        let (mut rows, mut count, mut keys) = (changed.query([])?, 0, Vec::new());
        while let Some(row) = rows.next()? {
            count += 1;
            if keys.len() < LOST_KEYS_MAX {
                keys.push(row.get(0)?);
            }
        }
        Ok((count, keys))
    }

    /// Moves the previous database to a new subdirectory, and returns the subdirectory's path.
    ///
    /// Two files cannot be moved atomically, so the write-ahead log is copied first. This way, the
    /// database file has its log next to it both before and after the rename.
    fn set_aside(&self) -> io::Result<Option<PathBuf>> {
        if !FILES.iter().any(|name| self.dir.file(name).exists()) {
            return Ok(None);
        }
        let name = format!("replaced-{}", since_2020().as_millis());
        let aside = self.dir.file(&name);
        create_private_dir(&aside)?;
        let moved = (|| {
            if let Some(mut log) = found(fs::File::open(self.dir.file(FILES[1])))? {
                let mut copy = create_private(&aside.join(FILES[1]))?;
                io::copy(&mut log, &mut copy)?;
                copy.sync_all()?;
            }
            sync_dir(&aside)?;
            sync_dir(self.dir.path())?;
            found(fs::rename(self.dir.file(FILE), aside.join(FILE)))
        })();
        if moved.is_err() && self.dir.file(FILE).exists() {
            let _ = fs::remove_dir_all(&aside);
        }
        moved.map(|_| Some(aside))
    }

    /// Moves the new database into place. `aside` is the directory to which the previous database
    /// was moved, if there was one.
    fn install(&self, aside: Option<&Path>) -> io::Result<()> {
        if let Some(aside) = aside {
            sync_dir(aside)?;
            sync_dir(self.dir.path())?;
            for name in &FILES[1..] {
                found(fs::remove_file(self.dir.file(name)))?;
            }
            // The previous write-ahead log must be deleted before the new database appears.
            sync_dir(self.dir.path())?;
        }
        fs::rename(self.staging.join(FILE), self.dir.file(FILE))?;
        give_to_owner(self.dir.path())?;
        sync_dir(self.dir.path())
    }

    /// Fails if the previous database belongs to a server with a different name. Succeeds if that
    /// database is too damaged to read, so that it can be replaced.
    fn check_name(&self) -> Result<(), OfflineError> {
        let (sql, name) = ("SELECT value FROM meta WHERE name = 'node'", &self.name);
        let read =
            |database: Connection| database.query_row(sql, [], |row| row.get::<_, String>(0));
        match open_read_only(&self.dir.file(FILE)).and_then(read) {
            Ok(owner) if owner != *name => Err(OfflineError::Refused(format!(
                "its objects belong to the server '{owner}', not to '{name}': check --data-dir, \
                 or run 'rmctl objects rename {owner} {name}' on it first"
            ))),
            _ => Ok(()),
        }
    }
}

impl Drop for Restore {
    fn drop(&mut self) {
        self.database = None;
        let _ = fs::remove_dir_all(&self.staging);
        let _ = give_to_owner(self.dir.path());
    }
}

/// A placeholder participant that covers all keys. Its jobs are queued but never run.
struct DeferredParticipant;

impl Participant for DeferredParticipant {
    fn check(&self, _: &[Change<'_>]) -> Result<(), Rejected> {
        Ok(())
    }

    fn apply(&self, _: &[Change<'_>]) -> io::Result<()> {
        Ok(())
    }
}

/// Renames the server that owns the database in `dir`, changing the stored name from `from` to
/// `to`.
///
/// # Errors
/// Fails if the directory is in use, has no database, or belongs to another server.
pub fn rename(dir: &Path, from: &str, to: &str) -> Result<(), OfflineError> {
    if !dir.join(FILE).exists() {
        return Err(OfflineError::Refused("it has no object database".into()));
    }
    let dir = LockedDir::take(FixedPath::new(dir))?;
    let server = ServerName {
        name: to,
        is_default: false,
        renamed_from: Some(from),
    };
    let renamed = (|| {
        let log = Log::open(dir.path(), fresh_id()?, Participants::default())?;
        if let Some(owner) = log.other_owner(server)? {
            let text = format!("its objects belong to the server '{owner}', not to '{from}'");
            return Err(OfflineError::Refused(text));
        }
        log.set_meta("node_is_default", false)?;
        Ok(log.set_meta("node", to)?)
    })();
    give_to_owner(dir.path())?;
    renamed
}

/// When running as root, gives ownership of the database files and the lock file to the owner of
/// the data directory.
fn give_to_owner(dir: &Path) -> io::Result<()> {
    let owner = fs::metadata(dir)?;
    for name in FILES.into_iter().chain([LockedDir::LOCK]) {
        found(os::file::copy_owner(&owner, &dir.join(name)))?;
    }
    Ok(())
}
