//! File locks and syncs, for fenced files.
//!
//! [`require_inodes`] rejects data directories and state files, so the functions for permissions
//! and file systems are never reached.

use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt as _;
use std::os::windows::io::AsRawHandle as _;
use std::path::Path;

use windows_sys::Win32::Foundation::ERROR_LOCK_VIOLATION;
use windows_sys::Win32::Storage::FileSystem::{FILE_FLAG_BACKUP_SEMANTICS, LockFile, UnlockFile};

use crate::sys::inode::Inode;

#[expect(unsafe_code, reason = "`File::try_lock` needs Rust 1.89")]
pub(crate) fn try_lock(file: &File) -> io::Result<bool> {
    // SAFETY: The handle stays open during the call.
    if unsafe { LockFile(file.as_raw_handle(), 0, 0, u32::MAX, 0) } != 0 {
        return Ok(true);
    }

    let error = io::Error::last_os_error();
    match error.raw_os_error().map(i32::cast_unsigned) {
        Some(ERROR_LOCK_VIOLATION) => Ok(false),
        _ => Err(error),
    }
}

#[expect(unsafe_code, reason = "`File::unlock` needs Rust 1.89")]
pub(crate) fn unlock(file: &File) {
    // SAFETY: The handle stays open during the call.
    unsafe { UnlockFile(file.as_raw_handle(), 0, 0, u32::MAX, 0) };
}

/// Syncs the entries of a directory.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    // Windows opens a directory only with this flag, and syncs it only with write access.
    let mut options = OpenOptions::new();
    options.custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    options.write(true).open(dir)?.sync_all()
}

pub(crate) fn require_inodes() -> io::Result<()> {
    Err(unsupported())
}

/// Returns the same value for all files. A change shows only in the modification time and the size.
pub(crate) fn inode(_: &Metadata) -> Inode {
    Inode::default()
}

pub(crate) fn private_options() -> OpenOptions {
    OpenOptions::new()
}

pub(crate) fn create_private_dir(_: &Path) -> io::Result<()> {
    Err(unsupported())
}

pub(crate) fn create_private_dirs(_: &Path) -> io::Result<()> {
    Err(unsupported())
}

pub(crate) const fn make_private(_: &Path) {}

pub(crate) fn overwrite_private(_: &File, _: &[u8]) -> io::Result<()> {
    Err(unsupported())
}

pub(crate) fn open_without_following(_: &Path) -> io::Result<File> {
    Err(unsupported())
}

pub(crate) fn create_without_following(_: &Path) -> io::Result<File> {
    Err(unsupported())
}

pub(crate) const fn is_own(_: &Metadata) -> bool {
    false
}

pub(crate) const fn is_private(_: &Metadata) -> bool {
    false
}

pub(crate) fn check_writable(_: &Path) -> io::Result<()> {
    Err(unsupported())
}

pub(crate) fn free_bytes(_: &Path) -> io::Result<u64> {
    Err(unsupported())
}

pub(crate) const fn is_local(_: &File) -> bool {
    false
}

pub(crate) const fn is_remote(_: &Path) -> bool {
    false
}

pub(crate) const fn mark_in_memory(_: &File) {}

pub(crate) const fn lacks_memory_mark(_: &File) -> bool {
    false
}

fn unsupported() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "this feature is not available on Windows",
    )
}
