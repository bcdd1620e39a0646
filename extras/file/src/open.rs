//! Opens lock files with the least access that the lock needs.
//!
//! Write access has side effects even if nothing is written. The kernel refuses to execute a file
//! that is open for writing, and closing such a file notifies file watchers and `udev`.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{Mode as Permissions, OFlags};
use rustix::io::{Errno, retry_on_intr};

use crate::kind::{LockKind, Mode};
use crate::ofd;

/// Opens a file or directory for locking. Creates a file if the path does not exist.
pub(crate) fn open(path: &Path, kind: LockKind, mode: Mode) -> io::Result<(File, FileSystemClass)> {
    let existing = path.metadata().ok();
    let mut flags = OFlags::CLOEXEC | OFlags::NOCTTY;
    if existing.as_ref().is_some_and(|found| !found.is_file()) {
        // Opening a named pipe or a serial port would otherwise wait for its other end.
        flags |= OFlags::NONBLOCK;
    }
    let open = |access| open_or_create(path, flags | access);
    let mut file = match (mode, kind) {
        (Mode::Write, LockKind::Fcntl { .. }) => open(OFlags::WRONLY)?,
        (Mode::Write, LockKind::Both)
            if ofd::IS_SUPPORTED && existing.as_ref().is_none_or(is_data_file) =>
        {
            open(OFlags::RDWR).or_else(|_| open(OFlags::RDONLY))?
        }
        (Mode::Write, LockKind::Both | LockKind::Flock) | (Mode::Read, _) => open(OFlags::RDONLY)?,
    };
    let class = FileSystemClass::of(&file)?;
    if class == FileSystemClass::Nfs && mode == Mode::Write {
        // NFS implements `flock` with a byte-range lock, which needs write access.
        file = open(OFlags::RDWR).unwrap_or(file);
    }
    Ok((file, class))
}

/// Returns `true` for a regular file that is not a program. Empty lock files are often created with
/// execute permission, and do not count as programs.
fn is_data_file(file: &Metadata) -> bool {
    file.is_file() && (file.mode() & 0o111 == 0 || file.len() == 0)
}

fn open_or_create(path: &Path, flags: OFlags) -> io::Result<File> {
    let permissions = Permissions::from_raw_mode(0o666);
    let open = |flags| retry_on_intr(|| rustix::fs::open(path, flags, permissions));
    let opened = match open(flags) {
        // Use `O_CREAT` only if the file is missing. In directories such as /tmp and /run/lock,
        // Linux rejects `O_CREAT` on another user's file, which may also have just been created.
        Err(Errno::NOENT) => {
            open(flags | OFlags::CREATE).or_else(|error| open(flags).map_err(|_| error))
        }
        opened => opened,
    };
    Ok(opened?.into())
}

/// A group of file systems that treat locks alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileSystemClass {
    Local,
    Nfs,
    /// Another network file system, or FUSE, which may or may not be local.
    PossiblyRemote,
}

impl FileSystemClass {
    /// Classifies the file system by its number in Linux's `magic.h`.
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        Ok(match magic_number(file)? {
            0x6969 => Self::Nfs,
            // SMB (three variants), FUSE, Ceph, 9P, AFS and Coda.
            0x517B | 0xFF53_4D42 | 0xFE53_4D42 | 0x6573_5546 | 0x00C3_6400 | 0x0102_1997
            | 0x5346_414F | 0x7375_7245 => Self::PossiblyRemote,
            _ => Self::Local,
        })
    }
}

#[cfg(any(target_os = "android", target_os = "linux"))]
fn magic_number(file: &File) -> io::Result<u32> {
    // Only the low 32 bits are significant.
    Ok(rustix::fs::fstatfs(file)?.f_type as u32)
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
fn magic_number(_: &File) -> io::Result<u32> {
    Ok(0)
}
