//! The file in which a server saves its ledgers on a clean stop. A ledger is the state of one
//! resource, including its counters and lock value.
//!
//! Loading stale ledgers would make counters issue the same numbers twice. The following measures
//! ensure that the file is loaded at most once:
//!
//! * A starting server empties and removes the file before it uses the content.
//! * The file records its epoch. Every start advances the epoch, which invalidates the file.
//! * The file records the inode and creation time of the empty file `ledgers.seal`. Copying or
//!   restoring the directory changes these values, but a file-system snapshot preserves them.
//!
//! The file consists of one line of JSON, a sequence of length-delimited `Book` messages (see
//! `rm.proto`), and a little-endian XXH3 checksum of the preceding bytes.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use rm_core::handover::history::MissingValues;
use rm_core::id::TypeId;
use rm_core::lease::LEASE_MAX;
use rm_protocol::cluster::SavedLedgers;
use rm_wire::{append_ledger, take_ledger};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::directory::LockedDir;
use super::{FORMAT, millis};
use crate::sys::durable::{create_private, found, publish, stage_private, sync_dir};
use crate::sys::inode::created;
use crate::sys::os::file::inode;

const LOG_TARGET: &str = "rm_net::store::ledgers";

const LEDGERS: &str = "ledgers";
const SEAL: &str = "ledgers.seal";

/// The kind of server that saved the ledgers. Each kind has its own sequence of epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SavedBy {
    Standalone,
    Member,
}

#[derive(Serialize, Deserialize)]
struct LedgersHeader {
    format: u32,
    saved_by: SavedBy,
    epoch: Option<u32>,
    lease_ms: u64,
    /// Absent in the files of releases that did not save their forced releases.
    renewal_pause_ms: Option<u64>,
    seal: SealIdentity,
    /// Whether clients may still hold loans for resources that have no saved ledger.
    may_be_lent: bool,
    /// The resource types for which a missing ledger may mean that the resource's value was lost.
    /// `None` means all types.
    doubted_types: Option<Vec<u32>>,
}

/// File metadata that changes when a file is copied, used to detect copies.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct SealIdentity {
    inode: u64,
    created_nanos: i128,
}

impl SealIdentity {
    fn of(path: &Path) -> io::Result<Self> {
        let file = fs::metadata(path)?;
        // Use the change time only as a fallback, because `chown` and `chmod` also update it.
        let changed = inode(&file).changed_nanos;
        let created = created(&file).and_then(|at| i128::try_from(at.as_nanos()).ok());
        Ok(Self {
            inode: inode(&file).number,
            created_nanos: created.unwrap_or(changed),
        })
    }
}

/// Writes and syncs the ledgers. A failure is logged, and after the next start all values are
/// marked as possibly stale.
pub(super) fn save(dir: &LockedDir, saved_by: SavedBy, saved: &SavedLedgers) {
    if dir.check_owner().is_ok()
        && let Err(error) = write(dir, saved_by, saved)
    {
        tracing::error!(target: LOG_TARGET, %error, "cannot save counters and lock values: they will be marked as possibly stale after \
         the next start");
    }
}

/// Removes the saved ledgers from the directory, and returns them unless they may be stale.
pub(super) fn take(dir: &LockedDir) -> Option<(SavedBy, SavedLedgers)> {
    read_and_remove(dir).unwrap_or_else(|error| {
        tracing::warn!(target: LOG_TARGET, %error, "discarding the saved counters and lock values");
        None
    })
}

/// Returns `saved` if a standalone server wrote it at the end of `epoch`.
pub(super) fn of_standalone(
    saved: Option<(SavedBy, SavedLedgers)>,
    epoch: u32,
) -> Option<SavedLedgers> {
    let (saved_by, saved) = saved?;
    if saved_by == SavedBy::Standalone && saved.epoch == Some(epoch) {
        return Some(saved);
    }
    tracing::warn!(
        target: LOG_TARGET,
        "discarding the saved counters and lock values: another server may have changed them since"
    );
    None
}

fn write(dir: &LockedDir, saved_by: SavedBy, saved: &SavedLedgers) -> io::Result<()> {
    // Publish the seal before reading its identity, because the rename may update its change time.
    let seal = dir.file(SEAL);
    stage_private(&seal, b"")?;
    publish(&seal)?;

    let header = LedgersHeader {
        format: FORMAT,
        saved_by,
        epoch: saved.epoch,
        lease_ms: millis(saved.lease),
        renewal_pause_ms: Some(millis(saved.renewal_pause)),
        seal: SealIdentity::of(&seal)?,
        may_be_lent: saved.missing == MissingValues::MayBeLent,
        doubted_types: match &saved.missing {
            MissingValues::Doubted(types) => Some(types.iter().map(|id| id.0).collect()),
            MissingValues::AllDoubted | MissingValues::MayBeLent => None,
        },
    };

    let mut bytes = serde_json::to_vec(&header)?;
    bytes.push(b'\n');
    for ledger in &saved.books {
        append_ledger(ledger, &mut bytes).map_err(io::Error::other)?;
    }
    bytes.extend(xxh3_64(&bytes).to_le_bytes());

    let path = dir.file(LEDGERS);
    stage_private(&path, &bytes)?;
    publish(&path)
}

fn read_and_remove(dir: &LockedDir) -> io::Result<Option<(SavedBy, SavedLedgers)>> {
    let path = dir.file(LEDGERS);
    let Some(bytes) = found(fs::read(&path))? else {
        return Ok(None);
    };
    let seal = found(SealIdentity::of(&dir.file(SEAL)))?;
    // Truncate the file first, which also empties any hard link to it in a backup.
    create_private(&path)?.sync_all()?;
    fs::remove_file(&path)?;
    found(fs::remove_file(dir.file(SEAL)))?;
    sync_dir(dir.path())?;
    parse(&bytes, seal.as_ref()).map(Some)
}

fn parse(bytes: &[u8], seal: Option<&SealIdentity>) -> io::Result<(SavedBy, SavedLedgers)> {
    let damaged = || io::Error::other("the file is damaged");
    let (content, checksum) = bytes.split_last_chunk().ok_or_else(damaged)?;
    let line_end = content.iter().position(|&byte| byte == b'\n');
    let line_end = line_end.filter(|_| xxh3_64(content) == u64::from_le_bytes(*checksum));
    let (header, mut rest) = content.split_at(line_end.ok_or_else(damaged)? + 1);

    let header: LedgersHeader = serde_json::from_slice(header)?;
    if header.format != FORMAT {
        return Err(io::Error::other("a later version wrote the file"));
    }
    if seal != Some(&header.seal) {
        let text = "the data directory was copied or restored, so they may be out of date";
        return Err(io::Error::other(text));
    }

    let mut ledgers = Vec::new();
    while !rest.is_empty() {
        ledgers.push(take_ledger(&mut rest).map_err(io::Error::other)?);
    }

    let missing = match header.doubted_types {
        _ if header.may_be_lent => MissingValues::MayBeLent,
        Some(types) => MissingValues::Doubted(types.into_iter().map(TypeId).collect()),
        None => MissingValues::AllDoubted,
    };
    let duration = |millis| Duration::from_millis(millis).min(LEASE_MAX);
    let saved = SavedLedgers {
        epoch: header.epoch,
        lease: duration(header.lease_ms),
        renewal_pause: duration(header.renewal_pause_ms.unwrap_or(header.lease_ms)),
        missing,
        books: ledgers,
    };
    Ok((header.saved_by, saved))
}
