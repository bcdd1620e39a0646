//! The database of an object server. One SQLite file holds the objects and the transaction records.
//! Only this module uses SQLite.
//!
//! All changes between [`Log::begin`] and [`Log::commit`] form one atomic, synced write. The first
//! disk error is saved, and `commit` reports it. Until then, the [`Storage`] methods continue with
//! default values, and their results are discarded.
//!
//! SQLite appends a commit to its write-ahead log and then syncs the log. If the sync fails, this
//! process keeps seeing the old state, but the commit may be recovered at the next start. The
//! outcome of the failed commit is unknown ([`InDoubt`]) until a successful write overwrites it.
//!
//! | Table | Contents |
//! |---|---|
//! | `meta` | format, identity, incarnation, highest version, and the horizon (the timestamp up to which outcomes were discarded) |
//! | `objects` | key, version and value; a lock's high-water mark stores its token as the version |
//! | `parts` | this server's parts of transactions that other servers coordinate; a part is kept until its attempt and all earlier attempts have ended |
//! | `commits` | transactions that this server has committed and that a participant has not acknowledged yet |
//! | `outcomes` | the last million committed transactions |
//! | `over` | for each transaction coordinator, the attempt number below which all attempts have ended |
//! | `places` | the last known addresses of other object servers |
//! | `owners` | the identity of each other server's database, by server name |

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use prost::Message as _;
use rm_txn::{
    Attempt, CommitRecord, InDoubt, Part, PartId, PartRecord, PartState, Records, ServerId,
    TransactionId, Version,
};
use rusqlite::ffi::SQLITE_CANTOPEN;
use rusqlite::types::FromSql;
use rusqlite::{Connection, ErrorCode, OptionalExtension as _, Params, Row, params};

pub(super) use self::check::{ServerName, inspect};
pub(super) use self::dump::DatabaseSnapshot;
use self::files::Checkpoints;
pub(super) use self::files::DatabaseFiles;
use self::identity::Lineage;
pub(super) use self::identity::OwnerRecord;
use super::participants::{Job, Participants};
use crate::data_dir::LockedDir;
use crate::objects::wire::{self, pb};

/// The name of the database file in the data directory.
pub(crate) const FILE: &str = "objects.db";
const FORMAT: i64 = 1;
/// The time from the Unix epoch to 2020-01-01.
const TO_2020: Duration = Duration::from_secs(1_577_836_800);

const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS objects (key BLOB PRIMARY KEY, version INTEGER NOT NULL, value BLOB) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS parts (
        coordinator BLOB, stamp INTEGER, client INTEGER, run INTEGER NOT NULL, number INTEGER NOT NULL, state INTEGER NOT NULL,
        part BLOB, version INTEGER, PRIMARY KEY (coordinator, stamp, client)) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS commits (
        run INTEGER, number INTEGER, stamp INTEGER NOT NULL, client INTEGER NOT NULL, version INTEGER NOT NULL,
        owed BLOB NOT NULL, PRIMARY KEY (run, number)) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS outcomes (
        place INTEGER PRIMARY KEY, stamp INTEGER NOT NULL, client INTEGER NOT NULL, version INTEGER NOT NULL);
    CREATE INDEX IF NOT EXISTS outcomes_by_id ON outcomes (stamp, client);
    CREATE TABLE IF NOT EXISTS over (coordinator BLOB PRIMARY KEY, run INTEGER NOT NULL, number INTEGER NOT NULL) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS places (home BLOB PRIMARY KEY, node TEXT NOT NULL, address TEXT NOT NULL) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS owners (
        node TEXT PRIMARY KEY, home BLOB NOT NULL, generation INTEGER NOT NULL, version INTEGER NOT NULL) WITHOUT ROWID;
";

/// The version that is stored for a refused transaction. No committed transaction has this version.
const REFUSED: Version = 0;

/// The value of the `state` column in the `parts` table when a transaction part is prepared. The
/// next two constants represent the other states.
const PREPARED: i64 = 0;
const DONE: i64 = 1;
/// The state of a committed transaction part whose changes the application's `Participant` has not
/// applied yet.
const APPLYING: i64 = 2;

/// The open database.
#[derive(Debug)]
pub(crate) struct Log {
    database: Connection,
    pub(super) files: Arc<DatabaseFiles>,
    checkpoints: Checkpoints,
    lineage: Lineage,
    id: ServerId,
    run: u64,
    /// The highest timestamp of any transaction whose outcome record was discarded.
    horizon: u64,
    /// The number of stored outcomes.
    outcomes: i64,
    /// An upper bound on the version at which any object was deleted.
    last_deletion: Version,
    /// The total size of the values that the current batch has loaded.
    loaded: std::cell::Cell<usize>,
    /// The first error since the last [`begin`](Self::begin).
    failed: RefCell<Option<rusqlite::Error>>,
    is_writing: bool,
    participants: Participants,
    /// Jobs for the application's `Participant` implementations. They start once the current write
    /// is on disk.
    jobs: Vec<Job>,
    /// The transactions that the current write commits.
    decided: Vec<TransactionId>,
    in_doubt: InDoubt,
    /// The lock on the data directory, or `None` if the node holds that lock. It is released after
    /// the database is closed.
    pub(super) dir_lock: Option<LockedDir>,
}

impl Drop for Log {
    fn drop(&mut self) {
        if self.database.is_autocommit() {
            self.refresh_witness();
        }
        self.prepare_to_close();
    }
}

/// The name and last known address of another object server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectServerAddress {
    pub(crate) node: String,
    pub(crate) address: String,
}

// SQLite integers are signed 64-bit values, so a `u64` is stored with the same bit pattern.
const fn out(number: u64) -> i64 {
    number.cast_signed()
}

fn number(row: &Row<'_>, column: usize) -> rusqlite::Result<u64> {
    Ok(row.get::<_, i64>(column)?.cast_unsigned())
}

fn server(bytes: &[u8]) -> ServerId {
    // A malformed identity maps to 0, which matches no server.
    ServerId(bytes.try_into().map_or(0, u128::from_be_bytes))
}

fn server_at(row: &Row<'_>, column: usize) -> rusqlite::Result<ServerId> {
    Ok(server(&row.get::<_, Vec<u8>>(column)?))
}

/// Reads the ID of a part from the first three columns.
fn part_id(row: &Row<'_>) -> rusqlite::Result<PartId> {
    Ok(PartId {
        coordinator: server_at(row, 0)?,
        transaction: transaction(row, 1)?,
    })
}

fn transaction(row: &Row<'_>, column: usize) -> rusqlite::Result<TransactionId> {
    Ok(TransactionId {
        stamp: number(row, column)?,
        client: number(row, column + 1)?,
    })
}

fn attempt(row: &Row<'_>, column: usize) -> rusqlite::Result<Attempt> {
    Ok(Attempt {
        run: number(row, column)?,
        number: number(row, column + 1)?,
    })
}

impl Log {
    /// Opens or creates the database in `dir`. Each call starts a new incarnation (a numbered run
    /// of the server).
    pub(crate) fn open(
        dir: &Path,
        fresh: ServerId,
        participants: Participants,
    ) -> rusqlite::Result<Self> {
        let files = DatabaseFiles::prepare(dir).map_err(|error| failure(SQLITE_CANTOPEN, error))?;
        let has_log = files.has_log();
        let mut log = Self {
            database: files.connect()?,
            files: Arc::new(files),
            checkpoints: Checkpoints::default(),
            lineage: Lineage::default(),
            dir_lock: None,
            id: fresh,
            run: 0,
            horizon: 0,
            outcomes: 0,
            last_deletion: 0,
            loaded: std::cell::Cell::new(0),
            failed: RefCell::default(),
            is_writing: false,
            participants,
            jobs: Vec::new(),
            decided: Vec::new(),
            in_doubt: InDoubt::default(),
        };
        log.load(has_log)?;
        Ok(log)
    }

    fn load(&mut self, has_log: bool) -> rusqlite::Result<()> {
        // After a failed sync, SQLite's recovery may have read a commit that exists only in the
        // page cache. Syncing the log again would not write that commit to disk, but a checkpoint
        // copies it into the database file and syncs that file.
        let checkpoint = "PRAGMA wal_checkpoint(FULL)";
        match self.database.query_row(checkpoint, [], |_| Ok(())) {
            Err(error) if !is_out_of_space(&error) => return Err(error),
            _ => {}
        }
        self.database.execute_batch(SCHEMA)?;
        check::check_usable(&self.database, has_log)?;
        self.load_identity(self.meta::<i64>("format")?.is_none())?;
        self.load_outcomes()?;
        self.next_run()?;
        self.checkpoint();
        Ok(())
    }

    /// Starts a new incarnation (a numbered run of the server) and records its number on disk.
    /// Repairs the write-ahead log first, if necessary.
    pub(crate) fn next_run(&mut self) -> rusqlite::Result<()> {
        let result = self.write_next_run();
        self.files.note_write(&result);
        result
    }

    fn write_next_run(&mut self) -> rusqlite::Result<()> {
        if !self.database.is_autocommit() {
            // An SQLite transaction is still open because an earlier rollback failed, so retry the
            // rollback.
            self.database.execute_batch("ROLLBACK")?;
        }
        let was_repaired = self.repair_files()?;
        let former = self.meta::<i64>("run")?.unwrap_or(0);
        // Also use the clock, so that a restored older copy of the database does not reuse
        // incarnation numbers.
        let clock = i64::try_from(since_2020().as_millis()).unwrap_or(0);
        let run = clock.max(former + 1);
        self.set_meta("run", run)?;
        self.run = run.cast_unsigned();
        self.in_doubt.on_synced_write();
        if was_repaired {
            self.checkpoint();
        }
        Ok(())
    }

    /// Returns the transactions with an unknown outcome. Their commit reported an error, but SQLite
    /// may still recover it from disk at the next start.
    pub(crate) const fn in_doubt(&self) -> &InDoubt {
        &self.in_doubt
    }

    pub(crate) const fn id(&self) -> ServerId {
        self.id
    }

    pub(crate) const fn run(&self) -> u64 {
        self.run
    }

    fn meta<T: FromSql>(&self, name: &str) -> rusqlite::Result<Option<T>> {
        check::meta(&self.database, name)
    }

    fn set_meta(&self, name: &str, value: impl rusqlite::ToSql) -> rusqlite::Result<()> {
        let sql = "INSERT OR REPLACE INTO meta VALUES (?, ?)";
        let mut statement = self.database.prepare_cached(sql)?;
        statement.execute(params![name, value]).map(drop)
    }

    /// Returns a number from the `meta` table, or 0 if the entry does not exist.
    fn meta_number(&self, name: &str) -> rusqlite::Result<u64> {
        Ok(self.meta::<i64>(name)?.unwrap_or(0).cast_unsigned())
    }

    fn delete_meta(&self, name: &str) -> rusqlite::Result<()> {
        let sql = "DELETE FROM meta WHERE name = ?";
        self.database.execute(sql, [name]).map(drop)
    }

    /// Runs `f` as one atomic, synced write. Must be called between batches.
    fn atomically(
        &mut self,
        f: impl FnOnce(&mut Self) -> rusqlite::Result<()>,
    ) -> rusqlite::Result<()> {
        self.files.check()?;
        self.database.execute_batch("BEGIN IMMEDIATE")?;
        let result = f(self).and_then(|()| self.database.execute_batch("COMMIT"));
        if !self.database.is_autocommit() {
            let _ = self.database.execute_batch("ROLLBACK");
        }
        result
    }

    /// Returns the records that the state machine needs at startup.
    pub(crate) fn records(&self) -> rusqlite::Result<Records> {
        let sql = "SELECT coordinator, stamp, client, run, number, state, part FROM parts";
        let parts = self.all(sql, [], |row| {
            let state = match row.get::<_, i64>(5)? {
                PREPARED => PartState::Prepared(Arc::new(part_of(&row.get::<_, Vec<u8>>(6)?)?)),
                APPLYING => PartState::Applying(Arc::new(part_of(&row.get::<_, Vec<u8>>(6)?)?)),
                _ => PartState::Done,
            };
            Ok(PartRecord {
                id: part_id(row)?,
                attempt: attempt(row, 3)?,
                state,
            })
        })?;

        let sql = "SELECT run, number, stamp, client, version, owed FROM commits";
        let commits = self.all(sql, [], |row| {
            Ok(CommitRecord {
                attempt: attempt(row, 0)?,
                transaction: transaction(row, 2)?,
                version: number(row, 4)?,
                owed: row.get::<_, Vec<u8>>(5)?.chunks(16).map(server).collect(),
            })
        })?;

        let sql = "SELECT coordinator, run, number FROM over";
        let over = self.all(sql, [], |row| Ok((server_at(row, 0)?, attempt(row, 1)?)))?;
        Ok(Records {
            version: self.meta_number("version")?,
            parts,
            commits,
            over,
        })
    }

    /// Begins a batch. A batch that writes nothing causes no disk write.
    pub(crate) fn begin(&mut self) {
        self.loaded.set(0);
        self.failed.take();
    }

    /// Removes and returns the jobs for application participants. Call this once the last write is
    /// on disk.
    pub(super) fn take_jobs(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.jobs)
    }

    /// Returns the jobs that application participants had not finished when the server stopped.
    pub(super) fn unfinished_jobs(&self) -> rusqlite::Result<Vec<Job>> {
        let sql = "SELECT coordinator, stamp, client, version, part FROM parts WHERE state = ?";
        self.all(sql, [APPLYING], |row| {
            let id = part_id(row)?;
            let part = part_of(&row.get::<_, Vec<u8>>(4)?)?;
            Ok(Job::Apply(id, number(row, 3)?, Arc::new(part)))
        })
    }

    /// Commits and syncs the current write.
    ///
    /// After an error, reads do not see the write's changes, but the write may still have reached
    /// the disk (see [`in_doubt`](Self::in_doubt)). A successful call to
    /// [`next_run`](Self::next_run) discards the failed write.
    pub(crate) fn commit(&mut self) -> rusqlite::Result<()> {
        let is_writing = std::mem::take(&mut self.is_writing);
        let decided = std::mem::take(&mut self.decided);
        let mut result = self.failed.take().map_or(Ok(()), Err);
        if is_writing && result.is_ok() {
            result = self.commit_checked(decided);
        }
        if result.is_err() {
            self.jobs.clear();
        }
        if result.is_err() && !self.database.is_autocommit() {
            // If the rollback fails too, the next write retries the rollback.
            let _ = self.database.execute_batch("ROLLBACK");
        }
        result
    }

    fn commit_checked(&mut self, decided: Vec<TransactionId>) -> rusqlite::Result<()> {
        let log = self.files.check()?;
        let exclusive = self.files.pause_commits();
        let result = self.database.execute_batch("COMMIT");
        if result.as_ref().is_err_and(|error| !is_out_of_space(error)) {
            self.in_doubt.on_failed_write(decided);
        }
        drop(exclusive);
        result.inspect(|()| self.checkpoint_if_due(log.bytes))
    }

    fn note<T: Default>(&self, result: rusqlite::Result<T>) -> T {
        result.unwrap_or_else(|error| {
            self.failed.borrow_mut().get_or_insert(error);
            T::default()
        })
    }

    fn write(&mut self, sql: &str, params: impl Params) {
        if self.failed.borrow().is_some() {
            return;
        }
        let written = (|| {
            if !self.is_writing {
                self.database.execute_batch("BEGIN IMMEDIATE")?;
                self.is_writing = true;
            }
            self.database.prepare_cached(sql)?.execute(params)
        })();
        self.note(written);
    }

    fn one<T: Default>(
        &self,
        sql: &str,
        params: impl Params,
        f: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Option<T> {
        let statement = self.database.prepare_cached(sql);
        self.note(statement.and_then(|mut statement| statement.query_row(params, f).optional()))
    }

    /// Runs a query, and converts each of its rows with `f`.
    fn all<T, C: FromIterator<T>>(
        &self,
        sql: &str,
        params: impl Params,
        f: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<C> {
        self.database.prepare(sql)?.query_map(params, f)?.collect()
    }

    /// Returns the last known addresses of other object servers.
    pub(crate) fn addresses(&self) -> rusqlite::Result<Vec<(ServerId, ObjectServerAddress)>> {
        self.all("SELECT home, node, address FROM places", [], |row| {
            let place = ObjectServerAddress {
                node: row.get(1)?,
                address: row.get(2)?,
            };
            Ok((server_at(row, 0)?, place))
        })
    }

    /// Records the address of another object server.
    pub(crate) fn note_place(&mut self, server: ServerId, place: &ObjectServerAddress) {
        self.write(
            "INSERT OR REPLACE INTO places VALUES (?, ?, ?)",
            params![server.0.to_be_bytes(), place.node, place.address],
        );
    }
}

/// Returns `true` if `error` means that a write ran out of disk space. `error` must come from the
/// most recent SQLite call, because this function also reads `errno`.
///
/// In that case nothing was committed, because SQLite writes the commit record last. A sync that
/// runs out of space has a different error code.
fn is_out_of_space(error: &rusqlite::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded};
    let cause = io::Error::last_os_error().kind();
    error.sqlite_error().is_some_and(|error| {
        let is_write = error.extended_code == rusqlite::ffi::SQLITE_IOERR_WRITE;
        error.code == ErrorCode::DiskFull
            || (is_write && matches!(cause, FileTooLarge | QuotaExceeded))
    })
}

/// Creates an error that is handled like an SQLite error with `code`.
fn failure(code: std::ffi::c_int, text: impl ToString) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(rusqlite::ffi::Error::new(code), Some(text.to_string()))
}

/// Returns the time since 2020, or zero if the clock is set to an earlier year.
fn since_2020() -> Duration {
    let since = SystemTime::now().duration_since(UNIX_EPOCH + TO_2020);
    since.unwrap_or_default()
}

/// Returns a random identity for a new database.
pub(super) fn fresh_id() -> io::Result<ServerId> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(ServerId(u128::from_be_bytes(random)))
}

fn part_of(bytes: &[u8]) -> rusqlite::Result<Part> {
    let part = pb::Part::decode(bytes).map_err(wire::BadFrame::from);
    part.and_then(wire::part_in).map_err(|error| {
        let kind = rusqlite::types::Type::Blob;
        rusqlite::Error::FromSqlConversionFailure(6, kind, Box::new(error))
    })
}

fn server_ids_out(servers: &BTreeSet<ServerId>) -> Vec<u8> {
    let bytes = servers.iter().flat_map(|server| server.0.to_be_bytes());
    bytes.collect()
}

mod check;
mod dump;
mod files;
mod find;
mod identity;
pub(crate) mod offline;
mod outcomes;
mod storage;
#[cfg(test)]
mod tests;
