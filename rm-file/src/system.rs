//! Whole-file operating system locks: `flock(2)`, followed by an open file description (OFD) lock.
//!
//! The two kinds of lock exclude different programs, so this module takes either both or neither.
//! Both belong to the open file description, not to the process. Closing another descriptor for the
//! same file therefore releases nothing, and two threads that open the file separately exclude each
//! other.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::ops::Deref;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rm_process::Process;
use rustix::fs::FlockOperation;

use crate::error::Holder;

/// The mode of a file lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there are only two modes")]
pub enum Mode {
    /// Shared with other readers.
    Read,
    /// Exclusive.
    Write,
}

/// An open file that is unlocked on drop, but only in the process that opened it.
///
/// A forked child shares the open file, and with it the locks. The parent therefore has to unlock
/// explicitly, because closing releases nothing while the child has a copy. The child must only
/// close its copy, because unlocking would release the parent's locks.
#[derive(Debug)]
pub(crate) struct LockableFile {
    file: File,
    owner: Process,
}

impl LockableFile {
    pub(crate) fn new(file: File) -> Self {
        let owner = Process::current();
        Self { file, owner }
    }

    /// Returns `true` if the file was inherited from an ancestor process through `fork`.
    pub(crate) fn is_inherited(&self) -> bool {
        !self.owner.is_current()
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
            // Neither call fails for an open file.
            let _ = description::unlock(&self.file);
            let _ = rustix::fs::flock(&self.file, FlockOperation::Unlock);
        }
    }
}

/// Opens a file for locking, creating it if necessary. The returned flag is `true` if the file is
/// writable and can therefore be locked exclusively.
pub(crate) fn open(path: &Path) -> io::Result<(File, bool)> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).truncate(false);
    let opened = match options.open(path) {
        // Use `O_CREAT` only if the file is missing. In directories such as /tmp and /run/lock,
        // Linux rejects `O_CREAT` on another user's existing file.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let made = options.clone().create(true).open(path);
            // Another process may have just created the file.
            made.or_else(|error| options.open(path).map_err(|_| error))
        }
        opened => opened,
    };
    match opened {
        Ok(file) => Ok((file, true)),
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
            ) =>
        {
            // Read access is enough for a shared lock.
            let file = File::open(path).map_err(|_| error)?;
            Ok((file, false))
        }
        Err(error) => Err(error),
    }
}

/// Tries to lock the file without waiting. Returns `true` on success.
pub(crate) fn try_lock(file: &File, mode: Mode) -> io::Result<bool> {
    let operation = match mode {
        Mode::Read => FlockOperation::NonBlockingLockShared,
        Mode::Write => FlockOperation::NonBlockingLockExclusive,
    };
    if !is_done(again(|| Ok(rustix::fs::flock(file, operation)?)))? {
        return Ok(false);
    }
    let done = is_done(description::try_lock(file, mode));
    if !matches!(done, Ok(true)) {
        rustix::fs::flock(file, FlockOperation::Unlock)?;
    }
    done
}

/// Blocks in the kernel until the file is locked.
///
/// Never waits for one kind of lock while holding the other, because that could deadlock with a
/// program that takes them in the opposite order.
pub(crate) fn lock(file: &File, mode: Mode) -> io::Result<()> {
    let operation = match mode {
        Mode::Read => FlockOperation::LockShared,
        Mode::Write => FlockOperation::LockExclusive,
    };
    loop {
        again(|| Ok(rustix::fs::flock(file, operation)?))?;
        if is_done(description::try_lock(file, mode))? {
            return Ok(());
        }
        rustix::fs::flock(file, FlockOperation::Unlock)?;
        again(|| description::lock(file, mode))?;
        if try_lock(file, mode)? {
            return Ok(());
        }
        description::unlock(file)?;
    }
}

/// Blocks until an exclusive `flock` is acquired, without taking an OFD lock. This is used for
/// queue files, where an OFD lock only signals that a waiter is present.
pub(crate) fn lock_order(file: &File) -> io::Result<()> {
    again(|| Ok(rustix::fs::flock(file, FlockOperation::LockExclusive)?))
}

/// Tries to get an exclusive `flock` without waiting. Returns `true` on success.
pub(crate) fn try_lock_order(file: &File) -> io::Result<bool> {
    let lock = || {
        Ok(rustix::fs::flock(
            file,
            FlockOperation::NonBlockingLockExclusive,
        )?)
    };
    is_done(again(lock))
}

/// Marks the file as in use by taking a shared OFD lock.
pub(crate) fn mark(file: &File) -> io::Result<()> {
    again(|| description::lock(file, Mode::Read))
}

/// Returns `true` if another open file description has marked or locked the file.
pub(crate) fn is_marked_by_others(file: &File) -> io::Result<bool> {
    description::has_others(file)
}

/// Returns `true` if `path` still refers to `file`.
pub(crate) fn is_at(file: &File, path: &Path) -> bool {
    let identity = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
    let (Ok(open), Ok(there)) = (file.metadata(), path.metadata()) else {
        return false;
    };
    identity(open) == identity(there)
}

/// Returns `true` if the file is on a network file system, which can lose locks.
#[cfg(any(target_os = "android", target_os = "linux"))]
pub(crate) fn is_remote(file: &File) -> io::Result<bool> {
    /// The magic numbers of NFS, SMB (three variants), FUSE, Ceph, 9P, AFS and Coda, from the
    /// kernel's `magic.h`.
    const REMOTE: [u32; 9] = [
        0x6969,
        0x517B,
        0xFF53_4D42,
        0xFE53_4D42,
        0x6573_5546,
        0x00C3_6400,
        0x0102_1997,
        0x5346_414F,
        0x7375_7245,
    ];
    let kind = rustix::fs::fstatfs(file)?.f_type;
    // Only the low 32 bits are significant.
    Ok(REMOTE.contains(&(kind as u32)))
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
pub(crate) fn is_remote(_: &File) -> io::Result<bool> {
    Ok(false)
}

/// Returns the processes that hold a lock on the file, according to `/proc/locks`.
pub(crate) fn holders(file: &File) -> Vec<Holder> {
    let (Ok(locks), Ok(metadata)) = (std::fs::read_to_string("/proc/locks"), file.metadata())
    else {
        return Vec::new();
    };
    let mut pids = pids_of(&locks, metadata.dev(), metadata.ino());
    pids.sort_unstable();
    pids.dedup();
    let name = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/comm")).ok();
    let holders = pids.into_iter().map(|pid| Holder {
        pid,
        program: name(pid).map(|name| name.trim().to_owned()),
    });
    holders.collect()
}

/// Parses lines such as `1: FLOCK  ADVISORY  WRITE 4711 08:01:12345 0 EOF`. Lines for waiters
/// contain an arrow and are skipped.
fn pids_of(locks: &str, device: u64, inode: u64) -> Vec<u32> {
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let place = format!("{major:02x}:{minor:02x}:{inode}");
    let pid = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        let [_, _, _, _, pid, file, ..] = words[..] else {
            return None;
        };
        // An OFD lock has no owning process, so its PID is -1.
        (file == place).then(|| pid.parse().ok()).flatten()
    };
    locks.lines().filter_map(pid).collect()
}

/// Calls `f`, retrying if a signal interrupts it.
fn again(mut f: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    loop {
        match f() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}

/// Converts the result of a nonblocking lock call to `true` if it succeeded, or `false` if the file
/// is busy.
fn is_done(done: io::Result<()>) -> io::Result<bool> {
    match done {
        Ok(()) => Ok(true),
        // `fcntl` may report a conflicting lock as `PermissionDenied`.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::WouldBlock | ErrorKind::PermissionDenied
            ) =>
        {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Open file description locks.
#[cfg(any(target_os = "android", target_os = "linux"))]
mod description {
    use std::fs::File;
    use std::io;

    use nix::fcntl::{FcntlArg, fcntl};
    use nix::libc;

    use super::Mode;

    pub(super) fn try_lock(file: &File, mode: Mode) -> io::Result<()> {
        fcntl(file, FcntlArg::F_OFD_SETLK(&whole(kind(mode))))?;
        Ok(())
    }

    pub(super) fn lock(file: &File, mode: Mode) -> io::Result<()> {
        fcntl(file, FcntlArg::F_OFD_SETLKW(&whole(kind(mode))))?;
        Ok(())
    }

    pub(super) fn unlock(file: &File) -> io::Result<()> {
        fcntl(file, FcntlArg::F_OFD_SETLK(&whole(libc::F_UNLCK)))?;
        Ok(())
    }

    pub(super) fn has_others(file: &File) -> io::Result<bool> {
        let mut other = whole(libc::F_WRLCK);
        fcntl(file, FcntlArg::F_OFD_GETLK(&mut other))?;
        Ok(i32::from(other.l_type) != libc::F_UNLCK)
    }

    const fn kind(mode: Mode) -> i32 {
        match mode {
            Mode::Read => libc::F_RDLCK,
            Mode::Write => libc::F_WRLCK,
        }
    }

    /// Describes a lock on the whole file, including any future growth.
    const fn whole(kind: i32) -> libc::flock {
        libc::flock {
            l_type: kind as i16,
            l_whence: libc::SEEK_SET as i16,
            l_start: 0,
            l_len: 0,
            l_pid: 0,
        }
    }
}

/// No-op stubs for systems without open file description locks.
#[cfg(not(any(target_os = "android", target_os = "linux")))]
mod description {
    use std::fs::File;
    use std::io;

    use super::Mode;

    pub(super) fn try_lock(_: &File, _: Mode) -> io::Result<()> {
        Ok(())
    }

    pub(super) fn lock(_: &File, _: Mode) -> io::Result<()> {
        Ok(())
    }

    pub(super) fn unlock(_: &File) -> io::Result<()> {
        Ok(())
    }

    /// Assumes that there are other waiters, so the queue file is never removed.
    pub(super) fn has_others(_: &File) -> io::Result<bool> {
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_holders_of_the_matching_file() {
        let locks = "1: FLOCK  ADVISORY  WRITE 12 08:01:77 0 EOF\n\
                     1: -> FLOCK  ADVISORY  WRITE 13 08:01:77 0 EOF\n\
                     2: OFDLCK ADVISORY  READ  -1 08:01:77 0 EOF\n\
                     3: FLOCK  ADVISORY  WRITE 14 08:02:77 0 EOF\n\
                     damaged\n";
        assert_eq!(pids_of(locks, rustix::fs::makedev(8, 1), 77), [12]);
    }
}
