//! The two clocks that a node uses, and what each may be used for.
//!
//! * [`BootClock`] measures elapsed time, including time spent suspended. Leases, deadlines and
//!   ages depend on it. Its values are meaningless on other machines.
//! * [`stamp_now`] is the wall clock. It refines the order of requests while it agrees with the
//!   [service time](rm_core::timestamp), and is ignored otherwise.
//!
//! `std::time::Instant`, and therefore every runtime timer, may stop while the machine is
//! suspended. Timers are thus used only for wakeups, and deadlines are always checked against
//! [`BootClock`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rm_core::time::Time;

use crate::sys::os;
pub use crate::sys::os::clock::{CLOCK_NAME, COUNTS_SUSPEND};

/// A monotonic clock that includes time spent suspended and runs at the hardware rate.
///
/// On Linux and Android, this is `CLOCK_MONOTONIC_RAW` plus the time spent suspended. Time services
/// may slew all other clocks by up to 8% for hours, which exceeds the safety margin of a lease. On
/// Fuchsia and OpenBSD, it is `CLOCK_BOOTTIME`. On Windows, it is the performance counter.
///
/// Elsewhere it is `CLOCK_MONOTONIC`, which includes suspended time on Apple platforms. Other
/// systems do not guarantee that. On those, a machine that is suspended while it holds a lease may
/// consider the lease valid for too long, and only fencing tokens protect against that.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct BootClock;

impl BootClock {
    /// Returns this machine's clock.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }

    /// Returns the current time, measured from an origin that all processes on this machine share.
    /// Never blocks.
    #[must_use]
    pub fn now(self) -> Time {
        Time::from_nanos(os::clock::now_nanos())
    }
}

/// Minimum interval between updates of `RECENT`. The cached time lags the latest clock reading by
/// less than this.
const RECENT_NANOS: u64 = 1_000_000;

/// The cached time of a recent clock reading, in nanoseconds.
static RECENT: AtomicU64 = AtomicU64::new(0);

/// Reads the clock that leases are measured with (`BootClock`), and updates the cached time.
pub(crate) fn read_lease_clock() -> Time {
    let now = BootClock::new().now();
    // Relaxed: any recent value is acceptable. Writes are kept rare, because every thread on the
    // fast path reads the time.
    let recent = RECENT.load(Ordering::Relaxed);
    if now.as_nanos().saturating_sub(recent) >= RECENT_NANOS {
        RECENT.store(now.as_nanos(), Ordering::Relaxed);
    }
    now
}

/// Returns the time of a recent [clock reading](read_lease_clock).
pub(crate) fn recent() -> Time {
    // Relaxed: any recent value is acceptable.
    Time::from_nanos(RECENT.load(Ordering::Relaxed))
}

/// Returns the wall clock time since the Unix epoch. Use it only for request timestamps.
///
/// Pass the result only to [`HybridClock`](rm_core::timestamp::HybridClock). The wall clock may be
/// wrong and may go backwards, so never compare it with [`BootClock::now`].
#[must_use]
pub fn stamp_now() -> Time {
    Time::ZERO.after(since_1970(SystemTime::now()))
}

/// Returns `time` as a duration since the Unix epoch, or zero if it is earlier.
#[inline]
pub(crate) fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_is_monotonic() {
        let clock = BootClock::new();
        let mut before = clock.now();
        for _ in 0..1_000 {
            let now = clock.now();
            assert!(now >= before);
            before = now;
        }
    }

    #[test]
    fn timestamps_count_from_unix_epoch() {
        let start_of_2020 = 1_577_836_800_000_000_000;
        assert!(stamp_now().as_nanos() > start_of_2020);
    }
}
