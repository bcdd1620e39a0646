//! Resource usage of this process. Memory and thread counts come from `/proc`, and are zero on
//! systems other than Linux.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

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
static STARTED: LazyLock<Duration> = LazyLock::new(|| {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.unwrap_or_default()
});

impl Usage {
    /// Records the start time of the process.
    pub(super) fn begin() {
        LazyLock::force(&STARTED);
    }

    /// Returns the current usage. This reads from `/proc`, which does not block.
    pub(super) fn now() -> Self {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mut usage = parse(&status);
        usage.started = *STARTED;
        let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        usage.cpu = Duration::new(
            u64::try_from(cpu.tv_sec).unwrap_or(0),
            u32::try_from(cpu.tv_nsec).unwrap_or(0),
        );
        usage
    }
}

fn parse(status: &str) -> Usage {
    let field = |name: &str| {
        let mut lines = status.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let number = value.and_then(|value| value.split_whitespace().next()?.parse().ok());
        number.unwrap_or(0_u64)
    };
    Usage {
        started: Duration::ZERO,
        cpu: Duration::ZERO,
        // The kernel's unit "kB" means KiB.
        resident_bytes: field("VmRSS").saturating_mul(1_024),
        virtual_bytes: field("VmSize").saturating_mul(1_024),
        threads: field("Threads"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_status_is_parsed() {
        let usage = parse("Name:\trmd\nVmSize:\t  2048 kB\nVmRSS:\t    12 kB\nThreads:\t4\n");
        assert_eq!(usage.resident_bytes, 12 * 1_024);
        assert_eq!(usage.virtual_bytes, 2_048 * 1_024);
        assert_eq!(usage.threads, 4);
        assert_eq!(parse("nonsense"), Usage::default());
    }
}
