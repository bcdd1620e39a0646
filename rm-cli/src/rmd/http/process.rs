//! Resource usage of this process. Memory and thread counts come from `/proc`, and are zero on
//! systems other than Linux.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::param::page_size;
use rustix::time::{ClockId, clock_gettime};

/// A snapshot of the process's resource usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// The start time, relative to the Unix epoch.
    pub(super) started: Duration,
    /// CPU time used since the start.
    pub(super) cpu: Duration,
    pub(super) resident_bytes: u64,
    pub(super) virtual_bytes: u64,
    pub(super) threads: u64,
}

/// The approximate start time of the process. It is recorded on first access, which happens during
/// startup.
static STARTED: LazyLock<Duration> =
    LazyLock::new(|| SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());

impl Usage {
    /// Records the start time of the process.
    pub(super) fn begin() {
        LazyLock::force(&STARTED);
    }

    /// Returns the current usage. This reads from `/proc`, which does not block.
    pub(super) fn now() -> Self {
        let stat = Stat::from_file("/proc/self/stat").ok();
        let (pages, virtual_bytes, threads) =
            stat.map_or((0, 0, 0), |stat| (stat.rss, stat.vsize, stat.num_threads));
        Self {
            started: *STARTED,
            cpu: Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default(),
            resident_bytes: pages * page_size() as u64,
            virtual_bytes,
            threads: threads.unsigned_abs(),
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn usage_has_memory_in_bytes_and_threads() {
        let usage = Usage::now();
        assert!(usage.resident_bytes > 1 << 20, "{usage:?}");
        assert!(usage.virtual_bytes >= usage.resident_bytes, "{usage:?}");
        assert!(usage.threads >= 1, "{usage:?}");
    }
}
