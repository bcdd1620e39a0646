//! File locks, permissions and file systems.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::Path;

use rustix::fs::{Access, FlockOperation, OFlags, StatVfsMountFlags, access, flock, statvfs};
use rustix::process::geteuid;

use crate::sys::inode::Inode;

const LOG_TARGET: &str = "rm_net::durable";

/// The permission bits for a file that only its owner can access.
const PRIVATE_MODE: u32 = 0o600;

/// Locks a file exclusively. Returns `false` if it is already locked.
pub(crate) fn try_lock(file: &File) -> io::Result<bool> {
    match flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

pub(crate) fn unlock(file: &File) {
    let _ = flock(file, FlockOperation::Unlock);
}

/// Syncs the entries of a directory.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Fails on a system where [`inode`] cannot distinguish a file from its copy. Data directories and
/// state files rely on that distinction.
pub(crate) const fn require_inodes() -> io::Result<()> {
    Ok(())
}

pub(crate) fn inode(file: &Metadata) -> Inode {
    Inode {
        device: file.dev(),
        number: file.ino(),
        links: file.nlink(),
        changed_nanos: i128::from(file.ctime()) * 1_000_000_000 + i128::from(file.ctime_nsec()),
        is_world_readable: file.mode() & 0o004 != 0,
    }
}

/// Returns options with which a newly created file is accessible only to its owner.
pub(crate) fn private_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(PRIVATE_MODE);
    options
}

/// Creates a directory that only its owner can use, unless the directory exists. Missing parents
/// get the default permissions.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    create_private_dirs(dir)
}

/// Like [`create_private_dir`], but missing parents are private too.
pub(crate) fn create_private_dirs(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Removes the permissions of other users from a file, if it exists. A failure is only logged,
/// because the file may belong to another user, or be on a file system without permissions.
pub(crate) fn make_private(path: &Path) {
    let Ok(mode) = fs::metadata(path).map(|file| file.permissions().mode()) else {
        return;
    };
    if mode & 0o077 != 0
        && let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode & 0o700))
    {
        tracing::warn!(target: LOG_TARGET, %error, "cannot make {} private", path.display());
    }
}

/// Restricts a file to its owner, and replaces its content in place.
pub(crate) fn overwrite_private(file: &File, bytes: &[u8]) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(PRIVATE_MODE))?;
    file.write_all_at(bytes, 0)?;
    file.set_len(bytes.len() as u64)
}

/// Opens a file for reading and writing. Fails if `path` is a symbolic link.
pub(crate) fn open_without_following(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    options.read(true).write(true).open(path)
}

/// Like [`open_without_following`], but creates a private file if there is none.
pub(crate) fn create_without_following(path: &Path) -> io::Result<File> {
    let mut options = private_options();
    options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    options.read(true).write(true).create(true).truncate(false);
    options.open(path)
}

/// Returns `true` if the file belongs to this process's user.
pub(crate) fn is_own(file: &Metadata) -> bool {
    file.uid() == geteuid().as_raw()
}

/// Returns `true` if the file belongs to this process's user, and no other user has access.
pub(crate) fn is_private(file: &Metadata) -> bool {
    is_own(file) && file.mode() & 0o077 == 0
}

/// Gives `path` to the owner of `model`, if this process runs as root and that owner is not root.
#[cfg(feature = "objects")]
pub(crate) fn copy_owner(model: &Metadata, path: &Path) -> io::Result<()> {
    if !geteuid().is_root() || model.uid() == 0 {
        return Ok(());
    }
    std::os::unix::fs::lchown(path, Some(model.uid()), Some(model.gid()))
}

/// Fails if this process may not write to `path`.
pub(crate) fn check_writable(path: &Path) -> io::Result<()> {
    Ok(access(path, Access::WRITE_OK)?)
}

/// Returns the free space of the file system. Fails if the file system is read-only or full.
pub(crate) fn free_bytes(dir: &Path) -> io::Result<u64> {
    let volume = statvfs(dir)?;
    if volume.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Err(io::Error::other("the file system is mounted read-only"));
    }
    if volume.f_bavail == 0 || volume.f_favail == 0 && volume.f_files > 0 {
        return Err(io::Error::other("the disk is full"));
    }
    Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
}

/// Returns `true` if only this kernel manages the file's locks. A network file system may drop the
/// lock of a process that is still running.
#[cfg(target_os = "linux")]
pub(crate) fn is_local(file: &File) -> bool {
    const LOCAL: [u32; 9] = [
        0xCA45_1A4E, // bcachefs
        0x9123_683E, // btrfs
        0x0000_EF53, // ext2, ext3, ext4
        0xF2F5_2010, // f2fs
        0x794C_7630, // overlayfs
        0x8584_58F6, // ramfs
        0x0102_1994, // tmpfs
        0x5846_5342, // xfs
        0x2FC1_2FC1, // zfs
    ];
    rustix::fs::fstatfs(file).is_ok_and(|system| LOCAL.contains(&(system.f_type as u32)))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_local(_: &File) -> bool {
    false
}

/// Returns `true` if the file system at `path` is known to depend on another machine or process.
#[cfg(target_os = "linux")]
pub(crate) fn is_remote(path: &Path) -> bool {
    const REMOTE: [u32; 10] = [
        0x5346_414F, // AFS
        0x6B41_4653, // AFS, in the kernel
        0x00C3_6400, // Ceph
        0xFF53_4D42, // CIFS
        0x6573_5546, // FUSE
        0x4750_4653, // GPFS
        0x0BD0_0BD0, // Lustre
        0x0000_6969, // NFS
        0x0000_517B, // SMB
        0xFE53_4D42, // SMB 2
    ];
    rustix::fs::statfs(path).is_ok_and(|system| REMOTE.contains(&(system.f_type as u32)))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_remote(_: &Path) -> bool {
    false
}

/// Marks a file in the kernel's memory, and not on disk. The mark outlasts the process and is the
/// same in every mount namespace. It is lost when the file system is unmounted, or when the kernel
/// evicts the closed file from its cache.
///
/// The mark is the hint that the file's data is short-lived.
#[cfg(target_os = "linux")]
pub(crate) fn mark_in_memory(file: &File) {
    const F_SET_RW_HINT: libc::c_int = 1_036;
    // After a failure, the file only lacks the mark.
    let _ = exchange_write_hint(file, F_SET_RW_HINT, RWH_WRITE_LIFE_SHORT);
}

/// Returns `true` if the system has [marks](mark_in_memory), and the file has none.
#[cfg(target_os = "linux")]
pub(crate) fn lacks_memory_mark(file: &File) -> bool {
    const F_GET_RW_HINT: libc::c_int = 1_035;
    exchange_write_hint(file, F_GET_RW_HINT, 0).is_some_and(|hint| hint != RWH_WRITE_LIFE_SHORT)
}

#[cfg(target_os = "linux")]
const RWH_WRITE_LIFE_SHORT: u64 = 2;

/// Passes `hint` to a command for write hints. Returns its value after the call, unless that fails.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "rustix lacks these commands")]
fn exchange_write_hint(file: &File, command: libc::c_int, mut hint: u64) -> Option<u64> {
    use std::os::fd::AsRawFd as _;

    // SAFETY: The descriptor is open. Both commands access one `u64`, which outlives the call.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut hint) };
    (result == 0).then_some(hint)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn mark_in_memory(_: &File) {}

#[cfg(not(target_os = "linux"))]
pub(crate) fn lacks_memory_mark(_: &File) -> bool {
    false
}
