//! The file that carries a lock's [wait queue](crate::queue).
//!
//! The file is named `.rm-queue-DEVICE-INODE` after the lock file, and is in the same directory. It
//! is empty and read-only, and only users who can read the lock file can open it. Any other file
//! with that name is neither locked nor deleted.

use std::fs::{self, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use crate::system::LockableFile;

const OWNER_READ: u32 = 0o400;
const GROUP_READ: u32 = 0o040;
const OTHER_READ: u32 = 0o004;

/// Returns the path of the queue file for `lock`, which was opened at `lock_path`. Devices, pipes
/// and the root directory have no queue.
pub(crate) fn path(lock_path: &Path, lock: &LockableFile) -> Option<PathBuf> {
    let has_queue = lock.opened.is_file() || lock.opened.is_dir();
    let directory = lock_path.parent().filter(|_| has_queue)?;
    let (device, inode) = lock.id();
    Some(directory.join(format!(".rm-queue-{device}-{inode}")))
}

/// Opens the existing queue file of `lock`. Fails if the file at `path` is not a valid queue file.
pub(crate) fn open(path: &Path, lock: &Metadata) -> io::Result<LockableFile> {
    let file = open_with(path, OFlags::empty())?;
    if has_queue_format(&file.opened) && can_owner_read(&file.opened, lock) {
        Ok(file)
    } else {
        Err(ErrorKind::InvalidData.into())
    }
}

/// Creates the queue file of `lock`, unless `path` exists.
pub(crate) fn create(path: &Path, lock: &Metadata) -> io::Result<()> {
    let file = match open_with(path, OFlags::CREATE | OFlags::EXCL) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(()),
        created => created?,
    };
    // Only root can set the owner, and only the group's members can set the group.
    let set_owner = |user| fchown(&*file, user, Some(lock.gid())).is_ok();
    let has_group = set_owner(Some(lock.uid())) || set_owner(None);
    let readers = if has_group || lock.mode() & OTHER_READ != 0 {
        lock.mode() & (GROUP_READ | OTHER_READ)
    } else {
        0
    };
    // If this call fails, other users bypass the queue.
    let _ = file.set_permissions(Permissions::from_mode(OWNER_READ | readers));
    if !has_queue_format(&file.metadata()?) {
        // The file system does not store permissions, so no request would recognize the file.
        fs::remove_file(path)?;
        return Err(ErrorKind::Unsupported.into());
    }
    Ok(())
}

fn open_with(path: &Path, flags: OFlags) -> io::Result<LockableFile> {
    // The path may name a symbolic link, a named pipe or a terminal.
    let flags = flags | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY;
    LockableFile::new(rustix::fs::open(path, flags, rustix::fs::Mode::RUSR)?.into())
}

fn has_queue_format(file: &Metadata) -> bool {
    file.is_file() && file.len() == 0 && file.permissions().readonly()
}

/// Returns `true` if the owner of the queue file evidently has permission to take the lock.
fn can_owner_read(queue: &Metadata, lock: &Metadata) -> bool {
    [0, lock.uid(), rustix::process::geteuid().as_raw()].contains(&queue.uid())
        || lock.mode() & OTHER_READ != 0
        || (lock.mode() & GROUP_READ != 0 && queue.gid() == lock.gid())
}
