//! The data directory of a standalone server. It records the server's epoch, whether clients may
//! hold locks, and [which clients](borrowers) may hold them.
//!
//! The file `lock` stays locked for the life of the process ([`directory`]). `state.json` is
//! replaced as a whole, and synced before the server acts on it:
//!
//! * `epoch` rises at every start, so that fencing tokens exceed those of the previous process.
//! * `lease_ms` is the longest lease under which a client may still hold a lock.
//! * `lent` is set while a client may hold a lock. A server that starts with it set waits out that
//!   lease before it grants credit that it does not know to be free.
//! * `lock` identifies the lock file. If the directory is a copy, the original may have granted
//!   locks since, so the server trusts neither `lent` nor the list of borrowers.
//!
//! A server that stops cleanly also saves its [`ledgers`], which hold each resource's counters,
//! lock value and loans.
//!
//! A cluster member keeps other files in its directory ([`membership`]).

mod borrowers;
mod directory;
pub(crate) mod handover;
mod ledgers;
mod membership;
mod monitor;
pub(crate) mod state_file;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use rm_core::cluster::SavedLedgers;
use rm_core::coordination::{EPOCH_MARGIN, Remembered};
use rm_core::id::Incarnation;
use rm_core::session::lease::{LEASE_MAX, LEASE_MIN, LeaseTerms};
use rm_process::FixedPath;
use serde::{Deserialize, Serialize};

use self::borrowers::BorrowerList;
use self::directory::LockIdentity;
pub(crate) use self::directory::{LockedDir, record_name};
use self::ledgers::SavedBy;
#[cfg(feature = "etcd")]
pub(crate) use self::membership::{MemberDir, OriginValue};
pub(crate) use self::monitor::DataDirMonitor;
use crate::error::StartError;
use crate::sys::durable::{found, publish, stage_private};

const LOG_TARGET: &str = "rm_net::store";

const FORMAT: u32 = 1;
const STATE: &str = "state.json";

/// 2020-01-01, in seconds since 1970.
const SECONDS_TO_2020: u64 = 1_577_836_800;

/// The locked data directory of a standalone server.
#[derive(Debug)]
pub(crate) struct Store {
    dir: LockedDir,
    /// The state that is currently in effect.
    state: StateFile,
    /// Whether `state` is known to be on disk and synced. If not, the last write failed at an
    /// unknown point.
    is_on_disk: bool,
    /// Whether an earlier server process has used the directory.
    has_past: bool,
    /// The lease length that this process is configured with.
    lease: Duration,
    borrowers: BorrowerList,
    /// The clients that may still hold loans from the previous process, or `None` if they are
    /// unknown.
    former_borrowers: Option<BTreeSet<Incarnation>>,
    /// The ledgers (per-resource state) that the previous process saved. They are kept here until
    /// the server starts to use them.
    ledgers: Option<SavedLedgers>,
}

impl Drop for Store {
    fn drop(&mut self) {
        // Startup failed before the ledgers were used, so they are still current.
        if let Some(saved) = self.ledgers.take() {
            let epoch = Some(self.state.epoch);
            self.save_ledgers(&SavedLedgers { epoch, ..saved });
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StateFile {
    format: u32,
    epoch: u32,
    lease_ms: u64,
    lent: bool,
    /// Older versions do not write this field.
    lock: Option<LockIdentity>,
}

/// The constraints that a starting server inherits from earlier servers that used the same
/// directory.
#[derive(Default)]
struct Inheritance {
    /// The highest epoch that may have been used.
    epoch: Option<u32>,
    /// How long the clients of earlier servers may still hold locks.
    trusted: Option<Duration>,
    /// The clients that may hold locks, or `None` if they are unknown.
    borrowers: Option<BTreeSet<Incarnation>>,
}

impl Inheritance {
    fn read(dir: &LockedDir, cluster: Option<Remembered>) -> Result<Self, StartError> {
        let mut inherited = Self {
            borrowers: Some(BTreeSet::new()),
            ..Self::default()
        };
        if let Some(former) = read(&dir.file(STATE))? {
            let lease = Duration::from_millis(former.lease_ms);
            let lock = former.lock.as_ref();
            inherited.epoch = Some(former.epoch);
            if lock.is_some_and(|lock| dir.identity.is_copy_of(lock)) {
                tracing::warn!(target: LOG_TARGET, "the data directory is a copy: waiting out the original's leases");
                let epoch = former.epoch.max(first_epoch());
                inherited.add_unknown(epoch.saturating_add(EPOCH_MARGIN), lease);
            } else if former.lent {
                let boot_id = dir.identity.boot_id.as_deref();
                inherited.trusted = Some(lease);
                inherited.borrowers = BorrowerList::read(dir.path(), boot_id, former.epoch);
            }
        }
        if let Some(cluster) = cluster {
            // Cluster members keep renewing client leases until their own membership ends, so wait
            // for both a membership lease and a client lease.
            let lease = cluster.lease();
            let membership = LeaseTerms::new(lease).map_or(lease, |it| it.member_length());
            let trusted = (lease + membership).min(LEASE_MAX);
            inherited.add_unknown(cluster.epoch_bound(first_epoch()), trusted);
        }
        Ok(inherited)
    }

    /// Accounts for an earlier server whose clients are unknown. That server used epochs up to
    /// `epoch`, and its leases may stay valid for the duration `trusted`.
    fn add_unknown(&mut self, epoch: u32, trusted: Duration) {
        self.epoch = self.epoch.max(Some(epoch));
        self.trusted = self.trusted.max(Some(trusted));
        self.borrowers = None;
    }
}

impl Store {
    /// Creates the directory if necessary, locks it, and enters a new epoch. `lease` is the
    /// server's configured lease.
    ///
    /// Returns the store and, if clients of an earlier process may still hold locks, the longest
    /// lease that those clients may have.
    pub(crate) fn open(
        path: FixedPath,
        lease: Duration,
    ) -> Result<(Self, Option<Duration>), StartError> {
        let given = path.given().to_owned();
        let dir = LockedDir::take(path)?;
        let cluster = membership::remembered(&dir, lease)?;
        let former = Inheritance::read(&dir, cluster)?;
        let epoch = former
            .epoch
            .map_or(Some(first_epoch()), |it| it.checked_add(1));
        let exhausted = || {
            damaged(
                &dir.file(STATE),
                "its epoch has reached the maximum value".into(),
            )
        };
        let epoch = epoch.ok_or_else(exhausted)?;
        let state = StateFile {
            format: FORMAT,
            epoch,
            lease_ms: millis(former.trusted.unwrap_or_default().max(lease)),
            lent: former.trusted.is_some(),
            lock: Some(dir.identity.clone()),
        };
        let boot_id = dir.identity.boot_id.clone();
        let mut store = Self {
            state: state.clone(),
            is_on_disk: false,
            has_past: former.epoch.is_some(),
            lease,
            borrowers: BorrowerList::begin(dir.path(), boot_id, epoch, former.borrowers.clone()),
            former_borrowers: former.borrowers,
            ledgers: None,
            dir,
        };
        let unusable = |source| StartError::DataDir {
            path: given.clone(),
            source,
        };
        store.replace(state).map_err(unusable)?;
        if cluster.is_some() {
            membership::forget(&store.dir).map_err(unusable)?;
        }
        store.ledgers = ledgers::of_standalone(ledgers::take(&store.dir), epoch - 1);
        Ok((store, former.trusted))
    }

    /// Takes the ledgers (per-resource state) that the previous process saved, if they are up to
    /// date.
    pub(crate) const fn take_ledgers(&mut self) -> Option<SavedLedgers> {
        self.ledgers.take()
    }

    /// Saves the ledgers of a server that has stopped granting credit. This call blocks.
    pub(crate) fn save_ledgers(&self, saved: &SavedLedgers) {
        ledgers::save(&self.dir, SavedBy::Standalone, saved);
    }

    /// Returns `true` if a server has used the directory before.
    pub(crate) const fn has_past(&self) -> bool {
        self.has_past
    }

    /// Returns the process incarnations that may still hold loans from the previous process, or
    /// `None` if they are unknown.
    pub(crate) const fn former_borrowers(&self) -> Option<&BTreeSet<Incarnation>> {
        self.former_borrowers.as_ref()
    }

    pub(crate) const fn epoch(&self) -> u32 {
        self.state.epoch
    }

    /// Records that clients may hold locks from now on. Syncs the record before returning.
    pub(crate) fn set_lent(&mut self) -> io::Result<()> {
        self.replace(StateFile {
            lent: true,
            ..self.state.clone()
        })
    }

    /// Records that no client holds a valid loan from this process or an earlier one.
    pub(crate) fn set_all_back(&mut self) -> io::Result<()> {
        self.replace(StateFile {
            lent: false,
            lease_ms: millis(self.lease),
            ..self.state.clone()
        })
    }

    /// Advances to the next epoch, and syncs the new epoch to disk before returning.
    pub(crate) fn next_epoch(&mut self) -> io::Result<u32> {
        let next = self.state.epoch.checked_add(1);
        let epoch =
            next.ok_or_else(|| io::Error::other("the epoch has reached the maximum value"))?;
        self.replace(StateFile {
            epoch,
            ..self.state.clone()
        })?;
        self.borrowers.on_epoch(epoch);
        Ok(epoch)
    }

    /// Writes `state` and puts it into effect. After an error, the old state remains in effect.
    fn replace(&mut self, state: StateFile) -> io::Result<()> {
        self.dir.check_owner()?;
        if self.is_on_disk && self.state == state {
            return Ok(());
        }
        let path = self.dir.file(STATE);
        let mut text = serde_json::to_vec(&state)?;
        text.push(b'\n');
        if let Err(error) = stage_private(&path, &text) {
            // If the disk is full, the old file is still intact, so sessions that need no write can
            // still be admitted.
            self.is_on_disk &= read(&path).is_ok_and(|there| there.as_ref() == Some(&self.state));
            return Err(error);
        }
        // If the replacement fails, either state may survive a crash, and reading the file cannot
        // show which.
        self.is_on_disk = false;
        publish(&path)?;
        self.state = state;
        self.is_on_disk = true;
        Ok(())
    }

    /// Returns the list of borrowers, or an error in a forked child.
    fn borrowers(&mut self) -> io::Result<&mut BorrowerList> {
        self.dir.check_owner().map(|()| &mut self.borrowers)
    }
}

/// The persistent record of whether credit is lent, and to which clients.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is only one per node")]
pub(crate) enum LoanNotes {
    Disk(Store),
    /// The node is a relay, which needs no record.
    Needless,
    /// The node has stopped and has unlocked the directory.
    Closed,
}

impl LoanNotes {
    /// Records that clients may hold locks. Must be called before any credit is lent.
    pub(crate) fn set_lent(&mut self) -> io::Result<()> {
        match self {
            Self::Disk(store) => store.set_lent(),
            Self::Needless => Ok(()),
            Self::Closed => stopped(),
        }
    }

    /// Records that no client holds a valid loan. Returns `false` without recording it if the node
    /// has stopped.
    pub(crate) fn set_all_back(&mut self) -> io::Result<bool> {
        match self {
            Self::Disk(store) => store.set_all_back().map(|()| true),
            Self::Needless => Ok(true),
            Self::Closed => Ok(false),
        }
    }

    /// Records the start of a session with `incarnation`. If this fails, nothing may be lent over
    /// that session.
    pub(crate) fn add_borrower(&mut self, incarnation: Incarnation) -> io::Result<()> {
        match self {
            Self::Disk(store) => store.borrowers()?.add(incarnation),
            Self::Needless => Ok(()),
            Self::Closed => stopped(),
        }
    }

    /// Records that a session with `incarnation` has ended and that its loans have been returned.
    pub(crate) fn remove_borrower(&mut self, incarnation: Incarnation) {
        if let Some(borrowers) = self.borrowers() {
            borrowers.remove(incarnation);
        }
    }

    /// Records that the client `incarnation` has reported all of the loans that it still holds from
    /// the previous server process.
    pub(crate) fn on_claims_said(&mut self, incarnation: Incarnation) {
        if let Some(borrowers) = self.borrowers() {
            borrowers.on_claims_said(incarnation);
        }
    }

    /// Records that the grace period has ended, so no client holds a loan from the previous
    /// process.
    pub(crate) fn on_grace_over(&mut self) {
        if let Some(borrowers) = self.borrowers() {
            borrowers.on_grace_over();
        }
    }

    fn borrowers(&mut self) -> Option<&mut BorrowerList> {
        match self {
            Self::Disk(store) => store.borrowers().ok(),
            Self::Needless | Self::Closed => None,
        }
    }

    pub(crate) fn next_epoch(&mut self) -> io::Result<u32> {
        match self {
            Self::Disk(store) => store.next_epoch(),
            Self::Needless | Self::Closed => stopped(),
        }
    }
}

fn stopped<T>() -> io::Result<T> {
    Err(io::Error::other("the server is stopping"))
}

/// Converts a lease to milliseconds. Rounds up, so that a server never waits less than the full
/// lease.
fn millis(lease: Duration) -> u64 {
    u64::try_from(lease.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// Reads a file of the directory. Returns `None` if it does not exist.
fn read_file(path: &Path) -> Result<Option<Vec<u8>>, StartError> {
    found(fs::read(path)).map_err(|source| StartError::DataDir {
        path: path.into(),
        source,
    })
}

fn read(path: &Path) -> Result<Option<StateFile>, StartError> {
    let Some(text) = read_file(path)? else {
        return Ok(None);
    };
    let state: StateFile =
        serde_json::from_slice(&text).map_err(|error| damaged(path, error.to_string()))?;
    check_format(path, state.format)?;
    if state.epoch == 0 {
        return Err(damaged(path, "its epoch is 0".into()));
    }
    check_lease(path, state.lease_ms)?;
    Ok(Some(state))
}

fn check_format(path: &Path, format: u32) -> Result<(), StartError> {
    if format == FORMAT {
        return Ok(());
    }
    let what = format!("it has format {format}, but this server supports only format {FORMAT}");
    Err(damaged(path, what))
}

/// Rejects a stored lease that is outside the allowed range. A starting server could otherwise wait
/// for years for that lease to expire.
fn check_lease(path: &Path, lease_ms: u64) -> Result<Duration, StartError> {
    let lease = Duration::from_millis(lease_ms);
    if (LEASE_MIN..=LEASE_MAX).contains(&lease) {
        return Ok(lease);
    }
    let what = format!("its lease of {lease_ms} ms is out of range");
    Err(damaged(path, what))
}

fn damaged(path: &Path, what: String) -> StartError {
    StartError::DataDamaged {
        path: path.into(),
        what,
    }
}

/// Returns the first epoch for an empty directory, which is the number of minutes since 2020. A
/// server that has lost its directory therefore starts above its earlier epochs, unless it used
/// more than one epoch per minute.
pub(crate) fn first_epoch() -> u32 {
    minutes_since_2020(SystemTime::now())
}

fn minutes_since_2020(time: SystemTime) -> u32 {
    let since = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let minutes = since.as_secs().saturating_sub(SECONDS_TO_2020) / 60;
    u32::try_from(minutes).unwrap_or(u32::MAX / 2).max(1)
}

#[cfg(test)]
mod tests;
