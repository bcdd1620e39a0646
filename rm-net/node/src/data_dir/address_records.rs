//! The records that a standalone server keeps outside its data directory, one for each address.
//!
//! A record tells the next server at an address which epoch to exceed, whether clients may still
//! hold locks, and whether counters had values. That server may have an empty or outdated data
//! directory.
//!
//! A server creates and locks its [files](file) when it starts, in the [`places`] of its addresses.
//! While clients may hold locks, it refreshes the files, so that the loans of a dead server expire.
//! Loans are not synced, because the clients on a machine do not survive its power failure.
//!
//! A starting server removes the records that no longer constrain any successor.

mod file;
mod places;
mod time_limit;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use rm_core::lease::{LEASE_MAX, LEASE_MIN, LeaseTerms};
use rm_process::Unpoisoned as _;
use serde::{Deserialize, Serialize};

use self::file::{RecordFile, Urgency};
use self::places::RecordPlace;
pub use self::places::state_home;
use self::time_limit::with_time_limit;
use super::{LOG_TARGET, first_epoch};
use crate::error::StartError;
use crate::sys::os;
use crate::transport::Address;

/// The interval between two refreshes of a record.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a server may have renewed leases after its last refresh.
const REFRESH_LAG_MAX: Duration = REFRESH_INTERVAL.saturating_mul(2);

/// The addresses for which a server keeps records, and the place of those records.
#[derive(Debug, Default)]
pub(crate) struct RecordPlan {
    pub(crate) state_home: Option<PathBuf>,
    /// The bound addresses, except those whose port the system has chosen.
    pub(crate) addresses: Vec<Address>,
}

/// The facts that a server records for its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServerRecord {
    /// The origin of the server's lock service.
    pub(super) service: u64,
    pub(super) epoch: u32,
    /// The longest lease, if a client may hold a lock.
    pub(super) lease: Option<Duration>,
    /// Whether a counter may have a value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_counters: bool,
}

impl ServerRecord {
    /// Returns `true` if a server that starts now needs nothing from this record.
    fn is_obsolete(&self) -> bool {
        self.lease.is_none() && !self.has_counters && self.epoch < first_epoch()
    }

    /// Returns `true` if the records agree on the facts that matter after a power failure.
    fn has_durable_facts_of(&self, other: &Self) -> bool {
        (self.epoch, self.has_counters) == (other.epoch, other.has_counters)
    }
}

/// The content of a file.
#[derive(Debug, Serialize, Deserialize)]
struct StoredRecord {
    server: ServerRecord,
    written: ClockReading,
}

impl StoredRecord {
    /// Returns the record without its lease, if the loans have expired at `now`.
    fn at(&self, now: ClockReading) -> ServerRecord {
        let age = now.least_since(self.written);
        let is_valid = |&lease: &Duration| age < LeaseTerms::wait(lease) + REFRESH_LAG_MAX;
        ServerRecord {
            lease: self.server.lease.filter(is_valid),
            ..self.server
        }
    }
}

/// A time on two clocks. The wall clock can be set, and the uptime restarts with the machine.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ClockReading {
    wall: Duration,
    uptime: Duration,
}

impl ClockReading {
    fn now() -> Self {
        Self {
            wall: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
            uptime: Duration::from_nanos(os::clock::now_nanos()),
        }
    }

    /// Returns the time that has passed since `earlier` on both clocks.
    fn least_since(self, earlier: Self) -> Duration {
        let since_boot_or_earlier = self.uptime.checked_sub(earlier.uptime);
        let on_wall = self.wall.saturating_sub(earlier.wall);
        on_wall.min(since_boot_or_earlier.unwrap_or(self.uptime))
    }
}

/// Returns `None` for a blank file, whose server has never granted a lock.
fn parse(bytes: &[u8]) -> io::Result<Option<StoredRecord>> {
    if bytes.trim_ascii().is_empty() {
        return Ok(None);
    }

    let is_in_range = |lease| (LEASE_MIN..=LEASE_MAX).contains(&lease);
    match serde_json::from_slice::<StoredRecord>(bytes) {
        Ok(stored) if stored.server.lease.is_none_or(is_in_range) => Ok(Some(stored)),
        Ok(_) | Err(_) => Err(io::Error::other("the file is damaged")),
    }
}

/// The reason why a server lacks one of its records.
#[derive(Debug)]
pub(super) enum MissingRecord {
    /// The state directory would be lost with the data directory, as in a container.
    InsideDataDir,
    /// A record cannot be read or kept.
    Unusable(io::Error),
}

/// The outcome of taking over the records of a server's addresses.
#[derive(Debug, Default)]
pub(super) struct TakenRecords {
    pub(super) records: AddressRecords,
    /// The distinct records of the last servers at these addresses.
    pub(super) predecessors: Vec<ServerRecord>,
    pub(super) missing: Option<MissingRecord>,
}

impl RecordPlan {
    /// Reads and locks the records of a server whose data directory is `data_dir`.
    ///
    /// # Errors
    ///
    /// Fails if a running server has one of the records. Such a server has lost its socket, but
    /// still renews the leases of its connected clients.
    pub(super) fn take(&self, data_dir: &Path) -> Result<TakenRecords, StartError> {
        let mut taken = TakenRecords::default();
        if self.addresses.is_empty() {
            return Ok(taken);
        }

        let shared_dir = places::shared_dir(self.state_home.as_deref(), data_dir);
        let shared_dir = shared_dir.map_err(|why| taken.missing = Some(why)).ok();

        for place in places::of(&self.addresses, shared_dir.as_deref(), data_dir) {
            match taken.take_file(&place) {
                Ok(()) => {}
                Err(source) if source.kind() == io::ErrorKind::AddrInUse => {
                    let address = Vec::from_iter(self.addresses.iter().map(Address::to_string));
                    let address = address.join(",");
                    return Err(StartError::Listen { address, source });
                }
                Err(error) => {
                    taken.missing = Some(MissingRecord::Unusable(naming(place.path(), &error)));
                }
            }
        }

        // A record that stays is harmless.
        if let Some(dir) = shared_dir {
            let _ = with_time_limit(move || file::sweep(&dir, is_obsolete));
        }
        Ok(taken)
    }
}

/// Returns `true` if the file of a server that has ended constrains no successor.
fn is_obsolete(bytes: &[u8]) -> bool {
    let now = ClockReading::now();
    parse(bytes).is_ok_and(|stored| stored.is_none_or(|stored| stored.at(now).is_obsolete()))
}

impl TakenRecords {
    fn take_file(&mut self, place: &RecordPlace) -> io::Result<()> {
        let (mut file, bytes) = RecordFile::take(place.clone())?;
        let stored = parse(&bytes);
        if let Ok(Some(stored)) = &stored
            && let last = stored.at(ClockReading::now())
            && !self.predecessors.contains(&last)
        {
            self.predecessors.push(last);
        }

        // Reserve the space, but keep the content until the data directory has inherited it.
        file.write(bytes, Urgency::Write)?;
        let state = self.records.state.get_mut().unpoisoned();
        state.files.push(file);
        stored.map(drop)
    }
}

/// The records of a running server. They have their own lock, so that a hung data directory does
/// not delay a refresh. All methods block for a limited time.
#[derive(Debug, Default)]
pub(crate) struct AddressRecords {
    state: Mutex<RecordsState>,
}

#[derive(Debug, Default)]
struct RecordsState {
    files: Vec<RecordFile>,
    /// The record that the files must have.
    current: Option<ServerRecord>,
    /// The record that all files are known to have.
    written: Option<ServerRecord>,
    /// Whether the last write has failed.
    is_failing: bool,
}

impl AddressRecords {
    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().unpoisoned().files.is_empty()
    }

    /// Replaces the content of all records. After an error, each refresh tries again.
    pub(super) fn set(&self, record: ServerRecord) -> io::Result<()> {
        let mut state = self.state.lock().unpoisoned();
        state.current = Some(record);
        if state.written == state.current {
            return Ok(());
        }
        state.write(record)
    }

    /// Extends the recorded loans, and restores the records that have been deleted.
    pub(crate) fn refresh(&self) {
        let mut state = self.state.lock().unpoisoned();
        if let Some(record) = state.current {
            // `write` logs a failure.
            let _ = state.write(record);
        }
    }
}

impl RecordsState {
    fn write(&mut self, server: ServerRecord) -> io::Result<()> {
        let urgency = match self.written.take() {
            Some(old) if old == server && server.lease.is_none() => Urgency::IfDeleted,
            Some(old) if old.has_durable_facts_of(&server) => Urgency::Write,
            Some(_) | None => Urgency::Sync,
        };
        let written = ClockReading::now();
        let bytes = serde_json::to_vec(&StoredRecord { server, written })?;

        let mut outcome = Ok(());
        for file in &mut self.files {
            let result = file.write(bytes.clone(), urgency);
            outcome = outcome.and(result.map_err(|error| naming(file.path(), &error)));
        }

        let was_failing = std::mem::replace(&mut self.is_failing, outcome.is_err());
        match &outcome {
            Ok(()) => self.written = Some(server),
            Err(_) if was_failing => {}
            Err(error) => {
                tracing::error!(target: LOG_TARGET, %error, "cannot write the record of an address");
            }
        }
        outcome
    }
}

fn naming(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(all(test, unix))]
mod tests;
