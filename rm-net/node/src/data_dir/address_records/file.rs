//! The file of an address record.
//!
//! A server locks the file for as long as it runs, and overwrites it in place, which needs no free
//! space. Every access has a time limit, so that a file system that hangs counts as one that fails.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use rm_process::Unpoisoned as _;

use super::places::RecordPlace;
use super::time_limit::{unresponsive, with_time_limit};
use crate::sys::durable::{ExclusiveFlock, sync_dir};
use crate::sys::os;

/// The size of every record, which is padded with spaces.
pub(super) const RECORD_BYTES: usize = 256;
/// Maximum number of files that one start examines for removal.
const SWEEP_MAX: usize = 4_096;
/// The number of attempts to lock a record, and the pause between two of them.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// A record that this process has locked.
#[derive(Debug)]
pub(super) struct RecordFile {
    place: RecordPlace,
    /// The open file. An unfinished write has the only other reference.
    pub(super) lock: Arc<Mutex<ExclusiveFlock>>,
}

/// How far new content must get before a write returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// The content is needed only to restore a deleted file.
    IfDeleted,
    /// The content must survive a crash of the process.
    Write,
    /// The content must survive a power failure.
    Sync,
}

impl RecordFile {
    /// Locks the file, and returns its content. Creates the file if necessary.
    pub(super) fn take(place: RecordPlace) -> io::Result<(Self, Vec<u8>)> {
        let lock = wait_for_lock(&place)?;
        with_time_limit(move || {
            let bytes = read(lock.file())?;
            // Make a new file survive a power failure, if the file system can.
            let _ = place.path().parent().map(sync_dir);

            let lock = Arc::new(Mutex::new(lock));
            Ok((Self { place, lock }, bytes))
        })
    }

    pub(super) fn path(&self) -> &Path {
        self.place.path()
    }

    /// Replaces the content, and restores the file if it has been deleted. Fails immediately while
    /// an earlier write hangs, so writes never overtake each other.
    pub(super) fn write(&mut self, mut bytes: Vec<u8>, urgency: Urgency) -> io::Result<()> {
        Arc::get_mut(&mut self.lock).ok_or_else(unresponsive)?;
        bytes.resize(RECORD_BYTES, b' ');

        let (place, lock) = (self.place.clone(), Arc::clone(&self.lock));
        with_time_limit(move || {
            let mut lock = lock.lock().unpoisoned();
            let urgency = match restore(&place) {
                Some(restored) => {
                    *lock = restored;
                    Urgency::Sync
                }
                None => urgency,
            };

            if urgency != Urgency::IfDeleted {
                os::file::overwrite_private(lock.file(), &bytes)?;
            }
            if urgency == Urgency::Sync {
                lock.file().sync_data()?;
            }
            Ok(())
        })
    }
}

/// Creates a record again if it has been deleted. The path may only be out of reach, as after
/// `chroot`, so a failure is ignored.
fn restore(place: &RecordPlace) -> Option<ExclusiveFlock> {
    let is_missing = place.path().try_exists().is_ok_and(|exists| !exists);
    is_missing.then(|| open_locked(place).ok())?
}

/// Opens a record that no other user can have written. Creates it if necessary.
fn open(place: &RecordPlace) -> io::Result<File> {
    let denied = |text| Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    if let RecordPlace::StateHome(path) = place
        && let Some(dir) = path.parent()
    {
        os::file::create_private_dirs(dir)?;
        if !os::file::is_private(&fs::metadata(dir)?) {
            return denied("its directory must belong to this user and have mode 700");
        }
    }

    let file = os::file::create_without_following(place.path())?;
    let metadata = file.metadata()?;
    let is_own_file = os::file::is_own(&metadata) && os::file::inode(&metadata).links <= 1;
    if matches!(place, RecordPlace::NextToSocket(_)) && !(is_own_file && metadata.is_file()) {
        return denied("it must be a regular file of this user, without other links");
    }
    Ok(file)
}

fn open_locked(place: &RecordPlace) -> io::Result<ExclusiveFlock> {
    let lock = ExclusiveFlock::try_lock(open(place)?)?;
    let text = "an earlier server at that address has not exited";
    lock.ok_or_else(|| io::Error::new(io::ErrorKind::AddrInUse, text))
}

/// Like [`open_locked`], but waits for a server that is exiting or is removing obsolete records.
/// Each attempt has its own time limit, so that a running server is not mistaken for a hang.
fn wait_for_lock(place: &RecordPlace) -> io::Result<ExclusiveFlock> {
    let attempt = || {
        let place = place.clone();
        with_time_limit(move || open_locked(&place))
    };
    for _ in 1..LOCK_ATTEMPTS {
        match attempt() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => sleep(LOCK_PAUSE),
            outcome => return outcome,
        }
    }
    attempt()
}

fn read(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(RECORD_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Removes the records in `dir` whose servers have ended and whose content is obsolete.
pub(super) fn sweep(dir: &Path, is_obsolete: fn(&[u8]) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(dir)?.flatten().take(SWEEP_MAX) {
        if entry.file_type().is_ok_and(|kind| kind.is_file()) {
            let _ = remove_if(&entry.path(), is_obsolete);
        }
    }
    Ok(())
}

fn remove_if(path: &Path, is_obsolete: fn(&[u8]) -> bool) -> io::Result<()> {
    let Some(lock) = ExclusiveFlock::try_lock(os::file::open_without_following(path)?)? else {
        return Ok(());
    };

    // Another server may have removed the file, and a third may have created a new one.
    if is_obsolete(&read(lock.file())?) && os::file::inode(&lock.metadata()?).links > 0 {
        fs::remove_file(path)?;
    }
    Ok(())
}
