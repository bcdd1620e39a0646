//! Open file description (OFD) locks, which are `fcntl(2)` locks that belong to an open file.

use std::fs::File;
use std::io;

pub(crate) use self::calls::{find_conflict, set};
use crate::kind::Mode;

/// Whether this platform has OFD locks. If it does not, the functions of this module fail.
pub(crate) const IS_SUPPORTED: bool = cfg!(any(target_os = "android", target_os = "linux"));

/// A byte range. A length of 0 means that the range has no end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileRegion {
    pub(crate) start: u64,
    pub(crate) length: u64,
}

impl FileRegion {
    pub(crate) const WHOLE: Self = Self::starting_at(0);

    pub(crate) const fn starting_at(start: u64) -> Self {
        Self { start, length: 0 }
    }

    pub(crate) const fn byte(start: u64) -> Self {
        Self { start, length: 1 }
    }
}

/// The behavior of a lock call if another lock conflicts with it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OnConflict {
    Fail,
    Wait,
}

/// Locks the byte at `offset` without waiting, or unlocks it if `mode` is `None`.
pub(crate) fn set_byte(file: &File, mode: Option<Mode>, offset: u64) -> io::Result<()> {
    set(file, mode, FileRegion::byte(offset), OnConflict::Fail)
}

#[cfg(any(target_os = "android", target_os = "linux"))]
mod calls {
    use nix::errno::Errno;
    use nix::fcntl::{FcntlArg, fcntl};
    use nix::libc;

    use super::{File, FileRegion, Mode, OnConflict, io};

    /// Locks `region` in `mode`, or unlocks it if `mode` is `None`.
    pub(crate) fn set(
        file: &File,
        mode: Option<Mode>,
        region: FileRegion,
        on_conflict: OnConflict,
    ) -> io::Result<()> {
        let lock = describe(mode, region)?;
        let command = match on_conflict {
            OnConflict::Fail => FcntlArg::F_OFD_SETLK(&lock),
            OnConflict::Wait => FcntlArg::F_OFD_SETLKW(&lock),
        };
        fcntl(file, command)?;
        Ok(())
    }

    /// Returns the start of another open file's lock that conflicts with `mode` in `region`.
    pub(crate) fn find_conflict(
        file: &File,
        mode: Mode,
        region: FileRegion,
    ) -> io::Result<Option<u64>> {
        let mut lock = describe(Some(mode), region)?;
        fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock))?;
        Ok((i32::from(lock.l_type) != libc::F_UNLCK).then_some(lock.l_start as u64))
    }

    fn describe(mode: Option<Mode>, region: FileRegion) -> io::Result<libc::flock> {
        let offset = |bytes: u64| bytes.try_into().map_err(|_| Errno::EOVERFLOW);
        let lock_type = match mode {
            Some(Mode::Read) => libc::F_RDLCK,
            Some(Mode::Write) => libc::F_WRLCK,
            None => libc::F_UNLCK,
        };
        Ok(libc::flock {
            l_type: lock_type as i16,
            l_whence: libc::SEEK_SET as i16,
            l_start: offset(region.start)?,
            l_len: offset(region.length)?,
            l_pid: 0,
        })
    }
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
mod calls {
    use std::io::ErrorKind;

    use super::{File, FileRegion, Mode, OnConflict, io};

    const UNSUPPORTED: &str = "fcntl locks are supported only on Linux and Android";

    pub(crate) fn set(_: &File, _: Option<Mode>, _: FileRegion, _: OnConflict) -> io::Result<()> {
        Err(io::Error::new(ErrorKind::Unsupported, UNSUPPORTED))
    }

    pub(crate) fn find_conflict(_: &File, _: Mode, _: FileRegion) -> io::Result<Option<u64>> {
        Err(io::Error::new(ErrorKind::Unsupported, UNSUPPORTED))
    }
}
