//! The operating system's locks: `flock(2)`, and the open file description (OFD) locks of
//! `fcntl(2)`.
//!
//! The two kinds of lock exclude different programs, so by default this module takes either both or
//! neither. It never waits for one kind while holding the other, because that could deadlock with a
//! program that takes them in the opposite order.
//!
//! Both kinds belong to the open file description, not to the process. Closing another descriptor
//! for the same file therefore releases nothing, and two threads that open the file separately
//! exclude each other.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::ops::Deref;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use rm_process::Process;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::kind::{LockKind, Mode};
use crate::ofd::{self, FileRegion, OnConflict};

/// The delay between attempts after [`LockConflict::Unwaitable`].
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The device and inode numbers of a file.
pub(crate) type FileId = (u64, u64);

/// An open file that is unlocked on drop, but only in the process that opened it.
///
/// A forked child shares the open file, and with it the locks. The parent therefore has to unlock
/// explicitly, because closing releases nothing while the child has a copy. The child must only
/// close its copy, because unlocking would release the parent's locks.
#[derive(Debug)]
pub(crate) struct LockableFile {
    file: File,
    /// The file's metadata at the time that it was opened.
    pub(crate) opened: Metadata,
    owner: Process,
}

impl LockableFile {
    pub(crate) fn new(file: File) -> io::Result<Self> {
        Ok(Self {
            opened: file.metadata()?,
            file,
            owner: Process::current(),
        })
    }

    pub(crate) fn id(&self) -> FileId {
        (self.opened.dev(), self.opened.ino())
    }

    /// Returns `true` if `path` still refers to this file.
    pub(crate) fn is_at(&self, path: &Path) -> bool {
        path.metadata()
            .is_ok_and(|found| (found.dev(), found.ino()) == self.id())
    }

    /// Returns `true` if the file was inherited from an ancestor process through `fork`.
    pub(crate) fn is_inherited(&self) -> bool {
        !self.owner.is_current()
    }

    /// Releases all locks of this open file.
    pub(crate) fn release(&self) {
        // Unlocking fails only if the file system could not have granted the lock.
        let _ = unlock(self, LockKind::Both);
    }
}

impl Deref for LockableFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl Drop for LockableFile {
    fn drop(&mut self) {
        if !self.is_inherited() {
            self.release();
        }
    }
}

/// The lock that an attempt could not get, and that the caller has to [wait] for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockConflict {
    Flock(Mode),
    Fcntl(Mode, FileRegion),
    /// Another program holds a conflicting `fcntl` lock. The kernel cannot wait for that lock,
    /// because the file is not open with the necessary access mode.
    Unwaitable,
}

/// Tries to lock the file without waiting. Returns `None` on success, which includes the case that
/// this open file already has the lock.
pub(crate) fn try_lock(
    file: &File,
    kind: LockKind,
    mode: Mode,
) -> io::Result<Option<LockConflict>> {
    match kind {
        LockKind::Flock => try_flock(file, mode),
        LockKind::Fcntl { start, length } => try_fcntl(file, mode, FileRegion { start, length }),
        LockKind::Both if !ofd::IS_SUPPORTED => try_flock(file, mode),
        LockKind::Both => {
            let outcome = match try_flock(file, mode) {
                Ok(None) => try_strongest_fcntl(file, mode),
                failed => failed,
            };
            if !matches!(outcome, Ok(None)) {
                unlock(file, kind)?;
            }
            outcome
        }
    }
}

/// Blocks until `conflict` has ended or a signal handler has run. The file may then hold a part of
/// the lock, so the caller must either call [`try_lock`] again or unlock the file.
pub(crate) fn wait(file: &File, conflict: LockConflict) -> io::Result<()> {
    let flock = |operation| flock(file, operation).map_err(io::Error::from);
    let outcome = match conflict {
        LockConflict::Flock(Mode::Read) => flock(FlockOperation::LockShared),
        LockConflict::Flock(Mode::Write) => flock(FlockOperation::LockExclusive),
        LockConflict::Fcntl(mode, region) => ofd::set(file, Some(mode), region, OnConflict::Wait),
        LockConflict::Unwaitable => {
            std::thread::sleep(RETRY_INTERVAL);
            Ok(())
        }
    };
    match outcome {
        Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
        outcome => outcome,
    }
}

/// Releases the file's locks of the given kind.
pub(crate) fn unlock(file: &File, kind: LockKind) -> io::Result<()> {
    let unlock_region = |region| ofd::set(file, None, region, OnConflict::Fail);
    match kind {
        // Release the `flock` last, so that the waiter that it wakes finds both locks free.
        LockKind::Both if ofd::IS_SUPPORTED => {
            unlock_region(FileRegion::WHOLE).and(unlock(file, LockKind::Flock))
        }
        LockKind::Both | LockKind::Flock => Ok(flock(file, FlockOperation::Unlock)?),
        LockKind::Fcntl { start, length } => unlock_region(FileRegion { start, length }),
    }
}

fn try_flock(file: &File, mode: Mode) -> io::Result<Option<LockConflict>> {
    let operation = match mode {
        Mode::Read => FlockOperation::NonBlockingLockShared,
        Mode::Write => FlockOperation::NonBlockingLockExclusive,
    };
    let is_busy = is_busy(|| Ok(flock(file, operation)?))?;
    Ok(is_busy.then_some(LockConflict::Flock(mode)))
}

fn try_fcntl(file: &File, mode: Mode, region: FileRegion) -> io::Result<Option<LockConflict>> {
    let is_busy = is_busy(|| ofd::set(file, Some(mode), region, OnConflict::Fail))?;
    Ok(is_busy.then_some(LockConflict::Fcntl(mode, region)))
}

/// Tries to take the strongest `fcntl` lock, up to `mode`, that the file's access mode allows.
///
/// A write lock needs write access, and a read lock needs read access. Even if the lock is weaker
/// than `mode`, the attempt fails while another program holds a lock that conflicts with `mode`.
fn try_strongest_fcntl(file: &File, mode: Mode) -> io::Result<Option<LockConflict>> {
    let whole = FileRegion::WHOLE;
    match try_fcntl(file, mode, whole) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::BADF) => {}
        outcome => return outcome,
    }
    if mode == Mode::Read {
        ofd::set(file, None, whole, OnConflict::Fail)?;
    } else if let Some(conflict) = try_fcntl(file, Mode::Read, whole)? {
        return Ok(Some(conflict));
    }
    Ok(ofd::find_conflict(file, mode, whole)?.map(|_| LockConflict::Unwaitable))
}

/// Makes a nonblocking lock call. Returns `true` if another lock conflicts with it.
fn is_busy(call: impl Fn() -> io::Result<()>) -> io::Result<bool> {
    loop {
        let Err(error) = call() else {
            return Ok(false);
        };
        match error.kind() {
            ErrorKind::Interrupted => {}
            // `fcntl` may report a conflicting lock as `PermissionDenied`.
            ErrorKind::WouldBlock | ErrorKind::PermissionDenied => return Ok(true),
            _ => return Err(error),
        }
    }
}
