//! The records that a standalone server keeps outside its data directory, one for each address.
//!
//! A record tells the next server at an address which epoch to exceed, and whether clients may
//! still hold locks. That server may have an empty or outdated data directory.
//!
//! The records are files in `rmd-addresses` in the user's state directory. A server creates and
//! locks its files when it starts, and then overwrites them in place, which needs no free space.
//! While clients may hold locks, it refreshes the files, so that the loans of a dead server expire.
//! Only a new epoch is synced, because the clients on a machine do not survive its power failure.
//!
//! A starting server removes the records that no longer constrain any successor.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use rm_core::lease::{LEASE_MAX, LEASE_MIN, LeaseTerms};
use rm_process::Unpoisoned as _;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{LOG_TARGET, first_epoch};
use crate::error::StartError;
use crate::sys::durable::{ExclusiveFlock, create_private_dir, sync_dir};
use crate::sys::os;
use crate::transport::Address;

/// The interval between two refreshes of a record.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a server may have renewed leases after its last refresh.
const REFRESH_LAG_MAX: Duration = REFRESH_INTERVAL.saturating_mul(2);

const DIRECTORY: &str = "rmd-addresses";
/// The size of every record, which is padded with spaces.
const RECORD_BYTES: usize = 256;
/// Maximum number of files that one start examines for removal.
const SWEEP_MAX: usize = 4_096;
/// The number of attempts to lock a record, and the pause between two of them.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Returns the user's state directory. `variable` reads the environment.
pub fn state_home(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let absolute = |name| (variable(name).map(PathBuf::from)).filter(|path| path.is_absolute());
    absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))
}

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

/// The outcome of taking over the records of a server's addresses.
#[derive(Debug, Default)]
pub(super) struct TakenRecords {
    pub(super) records: AddressRecords,
    /// The records of the last servers at these addresses.
    pub(super) predecessors: Vec<ServerRecord>,
    /// The reason why some record cannot be read or kept.
    pub(super) problem: Option<io::Error>,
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

        match self.take_into(&mut taken, data_dir) {
            Ok(()) => {}
            Err(source) if source.kind() == io::ErrorKind::AddrInUse => {
                let address = Vec::from_iter(self.addresses.iter().map(Address::to_string));
                let address = address.join(",");
                return Err(StartError::Listen { address, source });
            }
            Err(error) => taken.problem = Some(error),
        }
        Ok(taken)
    }

    fn take_into(&self, taken: &mut TakenRecords, data_dir: &Path) -> io::Result<()> {
        let dir = self.directory(data_dir)?;
        let names: BTreeSet<_> = self.addresses.iter().flat_map(file_names).collect();

        for path in names.iter().map(|name| dir.join(name)) {
            match taken.take_file(&path) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
                Err(error) => taken.problem = Some(naming(&path, &error)),
            }
        }

        // Make the new files survive a power failure, if the file system can.
        let _ = sync_dir(&dir);

        // A record that stays is harmless.
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        for entry in entries.take(SWEEP_MAX) {
            let _ = remove_if_obsolete(&entry.path());
        }
        Ok(())
    }

    /// Returns the directory of the records, unless it would be lost with `data_dir`.
    fn directory(&self, data_dir: &Path) -> io::Result<PathBuf> {
        let unset = || io::Error::other("neither XDG_STATE_HOME nor HOME is an absolute path");
        let dir = self.state_home.as_ref().ok_or_else(unset)?.join(DIRECTORY);

        let data_dir = data_dir.canonicalize()?;
        let existing = dir.ancestors().find_map(|it| it.canonicalize().ok());
        if existing.is_some_and(|existing| existing.starts_with(data_dir)) {
            let text = format!("{} is inside the data directory", dir.display());
            return Err(io::Error::other(text));
        }
        Ok(dir)
    }
}

impl TakenRecords {
    fn take_file(&mut self, path: &Path) -> io::Result<()> {
        let lock = wait_for_lock(path)?;
        let bytes = read(lock.file())?;
        let stored = parse(&bytes);
        if let Ok(Some(stored)) = &stored {
            self.predecessors.push(stored.at(ClockReading::now()));
        }

        // Reserve the space, but keep the content until the data directory has inherited it.
        overwrite(&lock, bytes)?;
        let state = self.records.state.get_mut().unpoisoned();
        let path = path.to_owned();
        state.files.push(RecordFile { path, lock });
        stored.map(drop)
    }
}

/// The records of a running server. They have their own lock, so that a hung data directory does
/// not delay a refresh. All methods block.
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

#[derive(Debug)]
struct RecordFile {
    path: PathBuf,
    lock: ExclusiveFlock,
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
        let Some(record) = state.current else {
            return;
        };

        let is_complete =
            state.written == state.current && !state.files.iter().any(RecordFile::is_missing);
        if record.lease.is_some() || !is_complete {
            // `write` logs a failure.
            let _ = state.write(record);
        }
    }
}

impl RecordsState {
    fn write(&mut self, server: ServerRecord) -> io::Result<()> {
        let is_new_epoch = (self.written.take()).is_none_or(|old| old.epoch != server.epoch);
        let written = ClockReading::now();
        let bytes = serde_json::to_vec(&StoredRecord { server, written })?;

        let mut outcome = Ok(());
        for file in &mut self.files {
            let result = file.write(bytes.clone(), is_new_epoch);
            outcome = outcome.and(result.map_err(|error| naming(&file.path, &error)));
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

impl RecordFile {
    fn write(&mut self, bytes: Vec<u8>, is_new_epoch: bool) -> io::Result<()> {
        // The path may only be out of reach, as after `chroot`, so a failure keeps the open file.
        let reopened = self.is_missing().then(|| open_locked(&self.path));
        let restored = reopened.and_then(Result::ok);
        let must_sync = is_new_epoch || restored.is_some();
        if let Some(lock) = restored {
            self.lock = lock;
        }

        overwrite(&self.lock, bytes)?;
        if must_sync {
            self.lock.file().sync_data()?;
        }
        Ok(())
    }

    fn is_missing(&self) -> bool {
        self.path.try_exists().is_ok_and(|exists| !exists)
    }
}

/// Returns the names of the records for a bound address.
fn file_names(address: &Address) -> Vec<String> {
    let network = os::process::network_namespace().unwrap_or_default();
    let places = match address {
        Address::Tcp(tcp) => (tcp.as_str().parse().into_iter().flat_map(local_names))
            .map(|socket| format!("{network} {socket}"))
            .collect(),
        Address::Abstract(_) => vec![format!("{network} {address}")],
        // Every network namespace reaches the same socket at a path.
        Address::Unix(path) => {
            let resolved = path.canonicalize().unwrap_or_else(|_| path.clone());
            vec![resolved.display().to_string()]
        }
    };

    let host = os::process::host_name();
    let name = |place| format!("{:032x}", xxh3_128(format!("{host}\n{place}").as_bytes()));
    places.into_iter().map(name).collect()
}

/// Replaces a wildcard with the loopback addresses that it covers, because a successor that listens
/// only there has the same local clients.
fn local_names(socket: SocketAddr) -> Vec<SocketAddr> {
    let v4 = (Ipv4Addr::LOCALHOST, socket.port()).into();
    match socket {
        _ if !socket.ip().is_unspecified() => vec![socket],
        SocketAddr::V4(_) => vec![v4],
        SocketAddr::V6(_) => vec![v4, (Ipv6Addr::LOCALHOST, socket.port()).into()],
    }
}

/// Opens a record. Creates it and its directory if necessary.
fn open(path: &Path) -> io::Result<File> {
    if let Some(dir) = path.parent() {
        create_private_dir(dir)?;
        if !os::file::is_private(&fs::metadata(dir)?) {
            let text = "its directory must belong to this user and have mode 700";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
    }

    let mut options = os::file::private_options();
    options.read(true).write(true).create(true).truncate(false);
    options.open(path)
}

fn open_locked(path: &Path) -> io::Result<ExclusiveFlock> {
    let lock = ExclusiveFlock::try_lock(open(path)?)?;
    let text = "an earlier server at that address has not exited";
    lock.ok_or_else(|| io::Error::new(io::ErrorKind::AddrInUse, text))
}

/// Like [`open_locked`], but waits for a server that is exiting or is removing obsolete records.
fn wait_for_lock(path: &Path) -> io::Result<ExclusiveFlock> {
    for _ in 1..LOCK_ATTEMPTS {
        match open_locked(path) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => sleep(LOCK_PAUSE),
            outcome => return outcome,
        }
    }
    open_locked(path)
}

fn read(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(RECORD_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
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

fn overwrite(lock: &ExclusiveFlock, mut bytes: Vec<u8>) -> io::Result<()> {
    bytes.resize(RECORD_BYTES, b' ');
    os::file::overwrite_private(lock.file(), &bytes)
}

/// Removes a record whose server has ended, whose loans have expired, and whose epoch every new
/// server exceeds.
fn remove_if_obsolete(path: &Path) -> io::Result<()> {
    let Some(lock) = ExclusiveFlock::try_lock(os::file::open_without_following(path)?)? else {
        return Ok(());
    };

    let record = parse(&read(lock.file())?)?.map(|stored| stored.at(ClockReading::now()));
    let is_obsolete = record.is_none_or(|it| it.lease.is_none() && it.epoch < first_epoch());

    // Another server may have removed the file, and a third may have created a new one.
    if is_obsolete && os::file::inode(&lock.metadata()?).links > 0 {
        fs::remove_file(path)?;
    }
    Ok(())
}

fn naming(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(all(test, unix))]
mod tests;
