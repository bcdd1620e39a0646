//! Tracks the database's identity and checks that a server has opened the right database.
//!
//! A database records the name of its server. Two kinds of *witness* keep an [`OwnerRecord`] that
//! states which database belongs to that name: the other object servers, and the file
//! `objects.json` in the data directory. If a database does not match a witness's record, it is
//! *suspended* until an operator accepts it. Accepting or restoring a database begins a new
//! *generation*, which overrides all witness records from earlier generations.
//!
//! Whenever a database may have missed transactions, its version counter skips ahead to the current
//! time in microseconds. No earlier database can have reached that number, because the counter
//! increases by only one per transaction.
//!
//! # Limits of the detection
//!
//! Only peers can detect a blank directory or a file system that was rolled back.
//!
//! - A server with an empty database waits up to 2 s for its peers. If none that knows its name
//!   answers, it starts at version 1, and suspends its objects when such a peer returns.
//! - A peer learns a server's highest version only in a transaction that involves both. A copy goes
//!   undetected if it lacks only later single-server transactions, or a commit whose acknowledgment
//!   never arrived.
//! - Peers save the versions that they know every 10 s, so a restarted peer may forget the latest.
//! - A copy serves its objects until a peer that knows a newer state connects. The peer misses the
//!   copy if the original had prepared a transaction of another coordinator, the copy acknowledged
//!   that commit first, and the commit's version is at least the one that the peer knows.
//! - A directory that is rolled back or overwritten in place does not count as a copy. Its versions
//!   do not skip ahead, and a peer detects it only while its version is below the known one.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::time::Duration;

use rm_txn::{Attempt, ServerId, TransactionId, Version};
use rusqlite::params;
use serde::{Deserialize, Serialize};

use super::check::{self, ServerName};
use super::{FILE, Log, number, out, server, server_at, since_2020};
use crate::sys::clock::stamp_now;
use crate::sys::durable::{publish, stage_private};
use crate::sys::inode::created;
use crate::sys::os::file::inode;

const LOG_TARGET: &str = "rm_net::objects::home::log::identity";

/// The file that records which database belongs in the data directory.
const WITNESS: &str = "objects.json";
/// How far the version counter skips ahead if it already exceeds the current time in microseconds.
const VERSIONS_SKIPPED: Version = 1_000_000_000;
/// The name of the `meta` entry that lists the version ranges that were skipped because the
/// database is a copy.
const SKIPPED: &str = "skipped";
/// Maximum number of ranges in [`SKIPPED`]. Each copy adds one, and the oldest is dropped.
const SKIPPED_RANGES_MAX: usize = 16;
/// The clock skew to tolerate when deciding whether a transaction may be older than this database.
/// The outcome of such a transaction is reported as unknown.
const CLOCK_MARGIN: Duration = Duration::from_secs(10);

/// A record of which database last belonged to a server name. Other servers and the data directory
/// keep such records to detect a replaced or outdated database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OwnerRecord {
    pub(crate) server: ServerId,
    pub(crate) generation: u64,
    /// A version that the database is known to have reached.
    pub(crate) version: Version,
}

/// An [`OwnerRecord`] in JSON.
#[derive(Deserialize, Serialize)]
struct WitnessFile {
    database: String,
    generation: u64,
    version: Version,
}

/// In-memory information about the database's history, such as its generation.
#[derive(Debug, Default)]
pub(super) struct Lineage {
    generation: u64,
    /// Transactions with a timestamp before this one may have been committed by a previous database
    /// of this server.
    complete_since: u64,
    /// The record that this process last wrote to [`WITNESS`].
    witnessed: Option<OwnerRecord>,
}

impl Log {
    /// Loads the database's identity. If none is stored, stores the identity that was passed to
    /// `open`.
    pub(super) fn load_identity(&mut self, is_new: bool) -> rusqlite::Result<()> {
        self.lineage.generation = self.meta_number("generation")?;
        self.lineage.complete_since = self.meta_number("complete_since")?;
        if let Some(known) = self.meta::<Vec<u8>>("home")? {
            self.id = server(&known);
            return Ok(());
        }
        self.atomically(|log| {
            log.set_meta("format", super::FORMAT)?;
            log.set_meta("home", log.id.0.to_be_bytes())?;
            if is_new {
                // `complete_since` affects only outcome queries, so a client with a slow clock can
                // still commit.
                return log.set_complete_since(Duration::ZERO);
            }
            // A database that has data but no identity was prepared for a restore.
            tracing::warn!(target: LOG_TARGET, "the object database was restored: later changes are lost");
            log.begin_generation()
        })
    }

    /// Returns the name of the database's owner if the database belongs to a different server.
    /// Returns `None` if `server` owns the database or is the renamed owner.
    pub(crate) fn other_owner(&self, server: ServerName<'_>) -> rusqlite::Result<Option<String>> {
        let other = check::other_owner(&self.database, server)?;
        let name = server.name;
        if let (None, Some(owner)) = (&other, self.meta::<String>("node")?)
            && owner != name
        {
            tracing::warn!(target: LOG_TARGET, "the server was renamed: the objects {owner}:KEY are now {name}:KEY");
        }
        Ok(other)
    }

    /// Stores the server's name in the database, and checks the database against the identity
    /// recorded in `objects.json`.
    pub(crate) fn claim(&mut self, server: ServerName<'_>) -> rusqlite::Result<()> {
        let witnessed = self.read_witness();
        let file = self.file_identity();
        self.atomically(|log| {
            log.set_meta("node", server.name)?;
            log.set_meta("node_is_default", server.is_default)?;
            if let Some(record) = witnessed {
                log.compare(record, "the data directory")?;
            }
            let known = log.meta::<String>("file")?;
            if known.is_some_and(|known| known != file) {
                tracing::warn!(
                    target: LOG_TARGET,
                    "the object database is a copy, and lacks any changes that the original has \
                     made since; versions skip ahead so that none repeats"
                );
                let mut skipped = log.skipped()?;
                skipped.insert(0, log.skip_ahead()?);
                skipped.truncate(SKIPPED_RANGES_MAX);
                log.set_meta(SKIPPED, ranges_out(&skipped))?;
            }
            log.set_meta("file", &file)
        })?;
        self.write_witness();
        Ok(())
    }

    /// Returns a string that distinguishes the database file from its copies. The inode number
    /// alone is not enough, because it can be reused as soon as the original is deleted.
    fn file_identity(&self) -> String {
        let Ok(file) = fs::metadata(self.files.dir().join(FILE)) else {
            return String::new();
        };
        let created = created(&file).unwrap_or_default();
        format!("{} {}", inode(&file).number, created.as_nanos())
    }

    /// Returns a description of the mismatch if this database conflicts with the record `known`.
    /// `witness` names the server or directory that supplied the record.
    pub(crate) fn contradiction(
        &self,
        known: OwnerRecord,
        witness: &str,
    ) -> rusqlite::Result<Option<String>> {
        let own = self.owner_record()?;
        let is_behind = known.generation > own.generation
            || known.version > own.version
            || self.skipped()?.iter().any(|it| it.contains(&known.version));
        let found = if own.generation > known.generation {
            return Ok(None);
        } else if own.server != known.server {
            "another object database"
        } else if is_behind {
            "a newer state of the object database"
        } else {
            return Ok(None);
        };
        Ok(Some(format!("{witness} remembers {found}")))
    }

    /// Returns the version ranges that this database skipped after detecting that it is a copy.
    /// Only the original database can have used these versions.
    fn skipped(&self) -> rusqlite::Result<Vec<Range<Version>>> {
        let text = self.meta::<String>(SKIPPED)?;
        let ranges = text.and_then(|text| serde_json::from_str(&text).ok());
        Ok(ranges.unwrap_or_default())
    }

    /// Records, as part of the current write, that this database has acknowledged the commit with
    /// `version`.
    ///
    /// The transaction coordinator will record that this database has reached `version`, so the
    /// database's own record must agree. Otherwise the two records would conflict if an operator
    /// had resolved the transaction manually, or if the database had been moved while the
    /// transaction was prepared.
    pub(crate) fn note_acknowledged(&mut self, version: Version) {
        let sql = "INSERT OR REPLACE INTO meta VALUES (?, ?)";
        if version > self.note(self.meta_number("version")) {
            return self.write(sql, params!["version", out(version)]);
        }
        let mut skipped = self.note(self.skipped());
        if let Some(range) = skipped.iter_mut().find(|it| it.contains(&version)) {
            range.start = version + 1;
            self.write(sql, params![SKIPPED, ranges_out(&skipped)]);
        }
    }

    /// Returns the commit version of `attempt` if the attempt has committed and `participant` has
    /// not acknowledged it yet.
    pub(crate) fn owed_version(&self, participant: ServerId, attempt: Attempt) -> Option<Version> {
        let sql = "SELECT version, owed FROM commits WHERE run = ? AND number = ?";
        let (version, owed) = self.one(sql, [out(attempt.run), out(attempt.number)], |row| {
            Ok((number(row, 0)?, row.get::<_, Vec<u8>>(1)?))
        })?;
        let is_owed = owed.chunks(16).any(|id| server(id) == participant);
        is_owed.then_some(version)
    }

    fn compare(&self, known: OwnerRecord, witness: &str) -> rusqlite::Result<()> {
        let reason = self.contradiction(known, witness)?;
        reason.map_or(Ok(()), |reason| self.suspend(&reason, known.generation))
    }

    /// Marks the database as suspended because it conflicts with an owner record from `generation`.
    pub(crate) fn suspend(&self, reason: &str, generation: u64) -> rusqlite::Result<()> {
        let highest = generation.max(self.meta_number("contradicted")?);
        self.set_meta("contradicted", out(highest))?;
        self.set_meta("suspended", reason)
    }

    /// Returns why the database is suspended.
    pub(crate) fn suspension(&self) -> rusqlite::Result<Option<String>> {
        self.meta("suspended")
    }

    /// Makes this database the valid one for its server name, overriding the records kept by other
    /// servers and in the data directory. The caller must then rebuild the state machine.
    pub(crate) fn accept(&mut self) -> rusqlite::Result<()> {
        let before = self.lineage.generation;
        let accepted = self.atomically(Self::begin_generation);
        accepted.inspect_err(|_| self.lineage.generation = before)?;
        self.write_witness();
        Ok(())
    }

    fn begin_generation(&mut self) -> rusqlite::Result<()> {
        let contradicted = self.meta_number("contradicted")?;
        let known = contradicted.max(self.lineage.generation);
        self.lineage.generation = micros_since_2020().max(known.saturating_add(1));
        self.set_meta("generation", out(self.lineage.generation))?;
        self.delete_meta("suspended")?;
        self.delete_meta(SKIPPED)?;
        self.set_meta("file", self.file_identity())?;
        self.skip_ahead().map(drop)
    }

    /// Advances the version counter and the horizon (the timestamp up to which outcomes are
    /// unknown). Afterward, both exceed any value that a newer, lost copy of the database may have
    /// used. Returns the skipped versions.
    fn skip_ahead(&mut self) -> rusqlite::Result<Range<Version>> {
        let (last, clock) = (self.meta_number("version")?, micros_since_2020());
        let next = match clock > last {
            true => clock,
            false => last.saturating_add(VERSIONS_SKIPPED),
        };
        self.set_meta("version", out(next))?;
        self.horizon = self.meta_number("horizon")?.max(stamp_now().as_nanos());
        self.set_meta("horizon", out(self.horizon))?;
        self.set_complete_since(CLOCK_MARGIN)?;
        Ok(last.saturating_add(1)..next)
    }

    fn set_complete_since(&mut self, margin: Duration) -> rusqlite::Result<()> {
        let since = stamp_now().as_nanos() + margin.as_secs() * 1_000_000_000;
        self.lineage.complete_since = since;
        self.set_meta("complete_since", out(since))
    }

    /// Returns `true` if an earlier database of this server may have committed the transaction.
    pub(crate) const fn may_have_missed(&self, id: TransactionId) -> bool {
        id.stamp < self.lineage.complete_since
    }

    pub(crate) const fn generation(&self) -> u64 {
        self.lineage.generation
    }

    fn owner_record(&self) -> rusqlite::Result<OwnerRecord> {
        Ok(OwnerRecord {
            server: self.id,
            generation: self.lineage.generation,
            version: self.meta_number("version")?,
        })
    }

    fn read_witness(&self) -> Option<OwnerRecord> {
        let bytes = fs::read(self.files.dir().join(WITNESS)).ok()?;
        let file: WitnessFile = serde_json::from_slice(&bytes).ok()?;
        Some(OwnerRecord {
            server: ServerId(u128::from_str_radix(&file.database, 16).ok()?),
            generation: file.generation,
            version: file.version,
        })
    }

    /// Updates [`WITNESS`]. Must be called between batches. While the database is suspended, the
    /// file is left unchanged, so that the correct database is recognized when it is put back.
    pub(crate) fn write_witness(&mut self) {
        let (Ok(None), Ok(record)) = (self.suspension(), self.owner_record()) else {
            return;
        };
        if self.lineage.witnessed == Some(record) || self.files.check().is_err() {
            return;
        }
        let file = WitnessFile {
            database: format!("{:032x}", record.server.0),
            generation: record.generation,
            version: record.version,
        };
        let path = self.files.dir().join(WITNESS);
        let text = serde_json::to_vec(&file).map_err(std::io::Error::from);
        let staged = text.and_then(|text| stage_private(&path, &text));
        match staged.and_then(|()| publish(&path)) {
            Ok(()) => self.lineage.witnessed = Some(record),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "cannot write {}", path.display())
            }
        }
    }

    /// Updates [`WITNESS`] if this process has written it before.
    pub(super) fn refresh_witness(&mut self) {
        if self.lineage.witnessed.is_some() {
            self.write_witness();
        }
    }

    /// Returns the recorded database identity of each other server, by server name.
    pub(crate) fn owners(&self) -> rusqlite::Result<BTreeMap<String, OwnerRecord>> {
        // A stored database may list a peer only in the `places` table.
        let sql = "SELECT node, home, generation, version FROM owners UNION ALL
                   SELECT node, home, 0, 0 FROM places
                   WHERE address != '' AND node NOT IN (SELECT node FROM owners)";
        self.all(sql, [], |row| {
            let record = OwnerRecord {
                server: server_at(row, 1)?,
                generation: number(row, 2)?,
                version: number(row, 3)?,
            };
            Ok((row.get(0)?, record))
        })
    }

    /// Records another server's database identity as part of the current write.
    pub(crate) fn note_owner(&mut self, node: &str, record: OwnerRecord) {
        let server = record.server.0.to_be_bytes();
        self.write("DELETE FROM owners WHERE home = ?", [server]);
        self.write(
            "INSERT OR REPLACE INTO owners VALUES (?, ?, ?, ?)",
            params![node, server, out(record.generation), out(record.version)],
        );
    }

    /// Deletes all records of another server. Must be called between two batches.
    pub(crate) fn forget_server(&mut self, node: &str) -> rusqlite::Result<()> {
        self.atomically(|log| {
            let database = &log.database;
            database.execute("DELETE FROM places WHERE node = ?", [node])?;
            database.execute("DELETE FROM owners WHERE node = ?", [node])?;
            Ok(())
        })
    }
}

fn ranges_out(ranges: &[Range<Version>]) -> String {
    serde_json::to_string(ranges).unwrap_or_default()
}

fn micros_since_2020() -> u64 {
    u64::try_from(since_2020().as_micros()).unwrap_or(0)
}
