//! The files in which a cluster member records its cluster and its registration.
//!
//! * `cluster.json` describes the newest view that the member accepted. The next process uses it to
//!   detect that the cluster coordinator has lost its data, and to find the other members.
//! * `member.json` holds the member's registration and the identity of the directory's lock file. A
//!   process that has locked the same file knows that the registered process has exited.
//!
//! `cluster.json` is written first. A directory that has only `member.json` has therefore never
//! recorded an epoch or a lease.

#![cfg_attr(
    not(feature = "etcd"),
    allow(dead_code, reason = "a standalone server only reads these files")
)]

use std::path::Path;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use std::{fs, io};

use rm_core::handover::history::MissingValues;
use rm_core::lease::{LEASE_DEFAULT, LEASE_MAX};
use rm_core::view::Origin;
use rm_process::{FixedPath, Unpoisoned as _};
use rm_protocol::cluster::SavedLedgers;
use rm_protocol::coordination::{Remembered, SeenView};
use serde::{Deserialize, Serialize};

use super::directory::{LockIdentity, LockedDir};
use super::ledgers::{self, SavedBy};
use super::{
    FORMAT, STATE, check_lease, damaged, millis, minutes_since_2020, read, read_file, unusable,
};
use crate::error::StartError;
use crate::sys::durable::{found, publish, stage_private};

const CLUSTER: &str = "cluster.json";
const MEMBER: &str = "member.json";

#[derive(Serialize, Deserialize)]
struct ClusterFile {
    format: u32,
    epoch: u32,
    founded: u32,
    lease_ms: u64,
    origin: Option<OriginValue>,
    /// The origins of the replaced clusters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ancestors: Vec<u64>,
    /// The advertised addresses of the members.
    #[serde(default)]
    addresses: Vec<String>,
}

/// The JSON form of an [`Origin`], which is used both in the data directory and in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OriginValue {
    run: u64,
    epoch: u32,
    former_lease_ms: u64,
}

impl From<Origin> for OriginValue {
    fn from(origin: Origin) -> Self {
        Self {
            run: origin.run,
            epoch: origin.epoch,
            former_lease_ms: millis(origin.former_lease),
        }
    }
}

impl From<OriginValue> for Origin {
    fn from(value: OriginValue) -> Self {
        Self {
            run: value.run,
            epoch: value.epoch,
            former_lease: Duration::from_millis(value.former_lease_ms).min(LEASE_MAX),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct RegistrationFile {
    format: u32,
    reg: u64,
    lock: Option<LockIdentity>,
}

/// Reads `member.json`. A file that cannot be parsed counts as missing.
fn read_registration(dir: &LockedDir) -> Result<Option<RegistrationFile>, StartError> {
    let bytes = read_file(&dir.file(MEMBER))?;
    let parsed = bytes.and_then(|bytes| serde_json::from_slice::<RegistrationFile>(&bytes).ok());
    Ok(parsed.filter(|file| file.format == FORMAT))
}

/// Returns the last view that a member recorded in `dir`, if any.
pub(super) fn seen_view(dir: &Path) -> Result<Option<SeenView>, StartError> {
    Ok(recorded_cluster(dir)?.map(|cluster| cluster.seen))
}

/// The contents of `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordedCluster {
    pub(crate) seen: SeenView,
    /// The advertised addresses of the view's members.
    pub(crate) addresses: Vec<String>,
}

/// Returns the cluster that a member recorded in `dir`, if any. This call blocks.
pub(crate) fn recorded_cluster(dir: &Path) -> Result<Option<RecordedCluster>, StartError> {
    let path = dir.join(CLUSTER);
    let Some(bytes) = read_file(&path)? else {
        return Ok(None);
    };
    let file: ClusterFile =
        serde_json::from_slice(&bytes).map_err(|error| damaged(&path, error.to_string()))?;
    super::check_format(&path, file.format)?;
    let seen = SeenView {
        epoch: file.epoch,
        founded: file.founded,
        origin: file.origin.map(Origin::from),
        ancestors: file.ancestors.into_iter().collect(),
        lease: check_lease(&path, file.lease_ms)?,
    };
    let addresses = file.addresses;
    Ok(Some(RecordedCluster { seen, addresses }))
}

/// Returns the cluster information that is stored in the directory, if any. `lease` is the
/// configured lease duration.
pub(super) fn remembered(
    dir: &LockedDir,
    lease: Duration,
) -> Result<Option<Remembered>, StartError> {
    if let Some(view) = seen_view(dir.path())? {
        return Ok(Some(Remembered::View(view)));
    }
    let path = dir.file(MEMBER);
    let written = found(fs::metadata(&path).and_then(|file| file.modified()));
    let Some(written) = written.map_err(unusable(&path))? else {
        return Ok(None);
    };
    Ok(Some(Remembered::Registration {
        reg: read_registration(dir)?.map_or(0, |file| file.reg),
        minute: minutes_since_2020(written),
        lease: lease.max(LEASE_DEFAULT),
    }))
}

/// Removes `member.json` and `cluster.json`. Called after a standalone server has copied the
/// cluster's epoch and lease into its own state.
///
/// The removal is not synced. If a file reappears after a crash, the server merely waits for the
/// cluster's leases again.
pub(super) fn forget(dir: &LockedDir) -> io::Result<()> {
    found(fs::remove_file(dir.file(MEMBER)))?;
    found(fs::remove_file(dir.file(CLUSTER))).map(drop)
}

/// The locked data directory of a cluster member.
#[derive(Debug)]
pub(crate) struct MemberDir {
    dir: LockedDir,
    /// The cluster information that was found in the directory when it was opened.
    pub(crate) remembered: Option<Remembered>,
    /// The addresses of the members of that cluster.
    pub(crate) former_members: Vec<String>,
    /// The last epoch used by a standalone server in this directory, or 0 if there was none.
    pub(crate) standalone_epoch: u32,
    /// The registration number of the previous process, if that process locked the same lock file.
    predecessor: Option<u64>,
    /// Ledgers (per-resource state) that are waiting in memory to be used by the member or written
    /// back to disk.
    ledgers: Mutex<Option<SavedLedgers>>,
}

impl Drop for MemberDir {
    fn drop(&mut self) {
        // Write the ledgers back, because startup may have failed before the member began to use
        // them.
        self.save_ledgers();
    }
}

/// Takes the saved ledgers (per-resource state) that a member starts with. `standalone_epoch` is
/// set if the directory was last used by a standalone server.
fn first_ledgers(dir: &LockedDir, standalone_epoch: Option<u32>) -> Option<SavedLedgers> {
    let saved = ledgers::take(dir);
    let Some(epoch) = standalone_epoch else {
        return saved.and_then(|(by, saved)| (by == SavedBy::Member).then_some(saved));
    };
    // If this member starts a new cluster, the cluster continues from the standalone server's
    // counters. If the counters were not saved, they are marked as possibly stale.
    let lost = SavedLedgers {
        epoch: None,
        lease: Duration::ZERO,
        renewal_pause: Duration::ZERO,
        missing: MissingValues::AllDoubted,
        books: Vec::new(),
    };
    let saved = ledgers::of_standalone(saved, epoch).unwrap_or(lost);
    Some(SavedLedgers {
        epoch: None,
        ..saved
    })
}

impl MemberDir {
    /// Creates the directory if necessary, locks it and reads it. `lease` is the configured lease.
    pub(crate) fn open(path: FixedPath, lease: Duration) -> Result<Self, StartError> {
        let given = path.given().to_owned();
        let dir = LockedDir::take(path)?;
        let standalone = read(&dir.file(STATE))?;
        let remembered = remembered(&dir, lease)?;

        // If this directory is a copy, the server on the original directory may have granted locks
        // since the copy was made.
        let lock = standalone.as_ref().and_then(|state| state.lock.as_ref());
        let is_copy = remembered.is_none() && lock.is_some_and(|it| dir.identity.is_copy_of(it));
        if is_copy || standalone.as_ref().is_some_and(|state| state.lent) {
            return Err(StartError::DataDirStandsAlone { path: given });
        }

        let predecessor = read_registration(&dir)?.and_then(|file| {
            let is_same = dir.identity.is_same_lock(&file.lock?);
            is_same.then_some(file.reg)
        });

        if remembered.is_none() {
            // Check that the directory is writable. Otherwise the member would join but never grant
            // a lock, because it must first record the cluster on disk.
            stage_private(&dir.file(CLUSTER), b"\n").map_err(unusable(&given))?;
        }

        // Taking the ledgers removes their file, so every step that can fail comes first.
        let cluster = recorded_cluster(dir.path())?;
        let standalone_epoch = standalone.map(|state| state.epoch);
        let ledgers = first_ledgers(&dir, standalone_epoch.filter(|_| remembered.is_none()));
        Ok(Self {
            remembered,
            former_members: cluster.map_or_else(Vec::new, |cluster| cluster.addresses),
            standalone_epoch: standalone_epoch.unwrap_or(0),
            ledgers: Mutex::new(ledgers),
            predecessor,
            dir,
        })
    }

    /// Returns `true` if the process that is registered as `reg` in `view` is known to have exited.
    pub(crate) fn proves_death_of(&self, reg: u64, view: &SeenView) -> bool {
        // After a cluster reset, the same registration number may belong to another process.
        let is_same_cluster = matches!(
            self.remembered,
            Some(Remembered::View(seen)) if seen.matches_origin(view.origin)
        );
        self.predecessor == Some(reg) && is_same_cluster
    }

    /// Locks and returns the in-memory ledgers, which [`save_ledgers`](Self::save_ledgers) writes
    /// to disk.
    pub(crate) fn ledgers(&self) -> MutexGuard<'_, Option<SavedLedgers>> {
        self.ledgers.lock().unpoisoned()
    }

    /// Moves the in-memory ledgers, if there are any, to disk. Blocks.
    pub(crate) fn save_ledgers(&self) {
        let saved = self.ledgers().take();
        match saved {
            Some(saved) if saved.epoch.is_none() => {
                let epoch = Some(self.standalone_epoch);
                let saved = SavedLedgers { epoch, ..saved };
                ledgers::save(&self.dir, SavedBy::Standalone, &saved);
            }
            Some(saved) => ledgers::save(&self.dir, SavedBy::Member, &saved),
            None => {}
        }
    }

    /// Writes the newest cluster view to disk and syncs it. This call blocks.
    pub(crate) fn record_view(&self, cluster: RecordedCluster) -> io::Result<()> {
        let RecordedCluster { seen, addresses } = cluster;
        let file = ClusterFile {
            format: FORMAT,
            epoch: seen.epoch,
            founded: seen.founded,
            lease_ms: millis(seen.lease),
            origin: seen.origin.map(OriginValue::from),
            ancestors: seen.ancestors.runs().to_vec(),
            addresses,
        };
        self.write(CLUSTER, &file)
    }

    /// Writes this process's registration number to disk and syncs it. This call blocks.
    pub(crate) fn record_registration(&self, reg: u64) -> io::Result<()> {
        let file = RegistrationFile {
            format: FORMAT,
            reg,
            lock: Some(self.dir.identity.clone()),
        };
        self.write(MEMBER, &file)
    }

    fn write(&self, name: &str, content: &impl Serialize) -> io::Result<()> {
        self.dir.check_owner()?;
        let path = self.dir.file(name);
        stage_private(&path, &serde_json::to_vec(content)?)?;
        publish(&path)
    }
}
