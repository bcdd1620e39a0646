//! The system's locks on a file as a whole: `flock(2)`, and behind it the lock of the open file description.
//!
//! Each keeps out other programs, so a file is locked by both or by none. Both belong to the open file, not to the process: closing
//! another descriptor of the same file frees nothing, and two threads that open it exclude each other.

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
#[expect(clippy::exhaustive_enums, reason = "there is no third")]
pub enum Mode {
    /// Beside other readers.
    Read,
    /// Alone.
    Write,
}

/// An open file whose locks are released when the process that opened it drops it.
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

    /// Returns `true` if the file was opened by a process that this one was forked from.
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

/// Opens a file to lock it, and makes it where there is none. The flag says whether it may be locked exclusively.
pub(crate) fn open(path: &Path) -> io::Result<(File, bool)> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).truncate(false);
    let opened = match options.open(path) {
        // Not at once: in folders such as /tmp and /run/lock, Linux refuses to make what is there and another user's.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let made = options.clone().create(true).open(path);
            // Somebody else may have made it just now.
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
            // What can be read can be shared.
            let file = File::open(path).map_err(|_| error)?;
            Ok((file, false))
        }
        Err(error) => Err(error),
    }
}

/// Tries to lock the file without waiting. Returns whether it is locked now.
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

/// Waits in the kernel until it is locked.
///
/// It never waits for one of the two while it has the other: whoever takes both in the other order would wait for this one.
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

/// Waits in the kernel for the first of the two alone, exclusively: for a file that others mark by the second.
pub(crate) fn lock_order(file: &File) -> io::Result<()> {
    again(|| Ok(rustix::fs::flock(file, FlockOperation::LockExclusive)?))
}

/// Returns whether that is had at once.
pub(crate) fn try_lock_order(file: &File) -> io::Result<bool> {
    let lock = || {
        Ok(rustix::fs::flock(
            file,
            FlockOperation::NonBlockingLockExclusive,
        )?)
    };
    is_done(again(lock))
}

/// Marks the file as used, beside others who do.
pub(crate) fn mark(file: &File) -> io::Result<()> {
    again(|| description::lock(file, Mode::Read))
}

/// Returns whether another open description of the file is marked or locked.
pub(crate) fn is_marked_by_others(file: &File) -> io::Result<bool> {
    description::has_others(file)
}

/// Returns whether the path still names that file.
pub(crate) fn is_at(file: &File, path: &Path) -> bool {
    let identity = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
    let (Ok(open), Ok(there)) = (file.metadata(), path.metadata()) else {
        return false;
    };
    identity(open) == identity(there)
}

/// Returns whether other hosts may use the file system, which then may lose a lock.
#[cfg(any(target_os = "android", target_os = "linux"))]
pub(crate) fn is_remote(file: &File) -> io::Result<bool> {
    /// Those of NFS, SMB (three of them), FUSE, Ceph, 9P, AFS and Coda, from the kernel's `magic.h`.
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
    // Of 64 bits, the upper half says nothing.
    Ok(REMOTE.contains(&(kind as u32)))
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
pub(crate) fn is_remote(_: &File) -> io::Result<bool> {
    Ok(false)
}

/// The processes that have the file locked, as far as the system tells.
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

/// Reads lines such as `1: FLOCK  ADVISORY  WRITE 4711 08:01:12345 0 EOF`. Who waits has an arrow in it.
fn pids_of(locks: &str, device: u64, inode: u64) -> Vec<u32> {
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let place = format!("{major:02x}:{minor:02x}:{inode}");
    let pid = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        let [_, _, _, _, pid, file, ..] = words[..] else {
            return None;
        };
        // A lock of an open file description has no process: its number is -1.
        (file == place).then(|| pid.parse().ok()).flatten()
    };
    locks.lines().filter_map(pid).collect()
}

/// Does it again where a signal came in between.
fn again(mut f: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    loop {
        match f() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}

/// Returns whether a lock was had that was not waited for.
fn is_done(done: io::Result<()>) -> io::Result<bool> {
    match done {
        Ok(()) => Ok(true),
        // The second where `fcntl` says that somebody has it.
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

/// Locks of open file descriptions.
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

    /// The file as a whole, however long it grows.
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

/// Nothing, where a system has no locks of open file descriptions.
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

    /// Nobody knows, so the file stays.
    pub(super) fn has_others(_: &File) -> io::Result<bool> {
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_are_read_from_the_lines_of_their_file() {
        let locks = "1: FLOCK  ADVISORY  WRITE 12 08:01:77 0 EOF\n\
                     1: -> FLOCK  ADVISORY  WRITE 13 08:01:77 0 EOF\n\
                     2: OFDLCK ADVISORY  READ  -1 08:01:77 0 EOF\n\
                     3: FLOCK  ADVISORY  WRITE 14 08:02:77 0 EOF\n\
                     damaged\n";
        assert_eq!(pids_of(locks, rustix::fs::makedev(8, 1), 77), [12]);
    }
}
