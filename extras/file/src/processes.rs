//! Information from Linux's `/proc` about the processes that use a lock.
//!
//! The information may be incomplete, so it affects only messages and the order of requests.

use std::fmt::Display;
use std::fs::{self, read_to_string};
use std::iter::successors;

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::fs::{Dev, OFlags, major, minor};

use crate::error::Holder;
use crate::system::FileId;

/// Maximum number of ancestors that are searched for an enclosing lock.
const ANCESTORS_MAX: usize = 64;
/// Maximum number of each process's descriptors that are searched for an enclosing lock.
const DESCRIPTORS_MAX: usize = 1_024;

/// Returns the processes that hold a lock on the file.
pub(crate) fn holders(file: FileId) -> Vec<Holder> {
    let mut pids = pids_of(&read_to_string("/proc/locks").unwrap_or_default(), file);
    pids.sort_unstable();
    pids.dedup();
    let holders = pids.into_iter().map(|pid| Holder {
        pid,
        program: stat(pid).map(|stat| stat.comm),
    });
    holders.collect()
}

/// Returns `true` if the process is suspended by a signal.
pub(crate) fn is_stopped(pid: u32) -> bool {
    stat(pid).is_some_and(|stat| stat.state == 'T')
}

/// Returns `true` if this process has inherited a lock on the file, or if an ancestor holds one.
/// Also returns `true` without `/proc`, because a wrong `false` can cause a deadlock.
///
/// Only inode numbers are compared, because Btrfs and overlay file systems report different device
/// numbers in `/proc` and to `stat`.
pub(crate) fn may_run_under_lock((_, inode): FileId) -> bool {
    let parent = |pid: &u32| Some(stat(pid)?.ppid.cast_unsigned());
    let Some(first) = stat("self").map(|stat| stat.ppid.cast_unsigned()) else {
        return true;
    };
    // A close-on-exec descriptor was opened by this program, possibly for an unrelated thread.
    if locked_descriptors("self", inode).any(|flags| !flags.contains(OFlags::CLOEXEC)) {
        return true;
    }
    let ancestors = successors(Some(first), parent).take_while(|pid| *pid != 0);
    let ancestors: Vec<u32> = ancestors.take(ANCESTORS_MAX).collect();
    let has_descriptor = |pid: &u32| locked_descriptors(*pid, inode).next().is_some();
    if ancestors.iter().any(has_descriptor) {
        return true;
    }
    // The descriptors of other users are hidden, but their locks are listed.
    let locks = read_to_string("/proc/locks").unwrap_or_default();
    let mut locks = locks.lines().filter_map(ListedLock::parse);
    locks.any(|lock| lock.inode == inode && lock.pid.is_some_and(|pid| ancestors.contains(&pid)))
}

/// Returns the flags of each descriptor through which `process` holds a lock on the inode.
fn locked_descriptors(process: impl Display, inode: u64) -> impl Iterator<Item = OFlags> {
    let entries = fs::read_dir(format!("/proc/{process}/fdinfo"));
    let entries = entries.into_iter().flatten().take(DESCRIPTORS_MAX);
    entries.filter_map(move |entry| {
        let info = read_to_string(entry.ok()?.path()).ok()?;
        let mut locks = fields(&info, "lock:").filter_map(ListedLock::parse);
        locks.find(|lock| lock.inode == inode)?;
        let flags = u32::from_str_radix(fields(&info, "flags:").next()?, 8).ok()?;
        Some(OFlags::from_bits_retain(flags))
    })
}

fn pids_of(locks: &str, (device, inode): FileId) -> Vec<u32> {
    let device = device as Dev;
    let device = format!("{:02x}:{:02x}", major(device), minor(device));
    let locks = locks.lines().filter_map(ListedLock::parse);
    let locks = locks.filter(|lock| lock.device == device && lock.inode == inode);
    locks.filter_map(|lock| lock.pid).collect()
}

/// A held lock, as `/proc` lists it.
struct ListedLock<'a> {
    /// The process that took the lock. An OFD lock has none.
    pid: Option<u32>,
    device: &'a str,
    inode: u64,
}

impl<'a> ListedLock<'a> {
    /// Parses a line such as `1: FLOCK  ADVISORY  WRITE 4711 08:01:12345 0 EOF`. Returns `None` for
    /// the line of a waiter, which has an additional column.
    fn parse(line: &'a str) -> Option<Self> {
        let mut columns = line.split_whitespace();
        let pid = columns.nth(4)?.parse().ok();
        let (device, inode) = columns.next()?.rsplit_once(':')?;
        let inode = inode.parse().ok()?;
        Some(Self { pid, device, inode })
    }
}

fn stat(process: impl Display) -> Option<Stat> {
    Stat::from_file(format!("/proc/{process}/stat")).ok()
}

/// Returns the rest of each line that starts with `name`.
fn fields<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let values = text.lines().filter_map(move |line| line.strip_prefix(name));
    values.map(str::trim)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn parses_holders_of_the_matching_file() {
        let locks = "1: FLOCK  ADVISORY  WRITE 12 08:01:77 0 EOF\n\
                     1: -> FLOCK  ADVISORY  WRITE 13 08:01:77 0 EOF\n\
                     2: OFDLCK ADVISORY  READ  -1 08:01:77 0 EOF\n\
                     3: FLOCK  ADVISORY  WRITE 14 08:02:77 0 EOF\n\
                     damaged\n";
        assert_eq!(pids_of(locks, (rustix::fs::makedev(8, 1), 77)), [12]);
    }
}
