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
use std::time::{SystemTime, UNIX_EPOCH};

use rm_core::time::Time;
use rustix::time::{ClockId, clock_gettime};

/// A monotonic clock that includes time spent suspended and runs at the hardware rate.
///
/// On Linux and Android, this is `CLOCK_MONOTONIC_RAW` plus the time spent suspended. Time services
/// may slew all other clocks by up to 8% for hours, which exceeds the safety margin of a lease. On
/// Fuchsia and OpenBSD, it is `CLOCK_BOOTTIME`. Elsewhere it is `CLOCK_MONOTONIC`, which includes
/// suspended time on Apple platforms. Other systems do not guarantee that. On those, a machine that
/// is suspended while it holds a lease may consider the lease valid for too long, and only fencing
/// tokens protect against that.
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
        // Read the clock first and the total suspended time second, so that a later call never
        // counts less suspended time than an earlier one.
        let awake = nanos(CLOCK);
        Time::from_nanos(awake.saturating_add(suspended()))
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

/// Reads a system clock, in nanoseconds.
fn nanos(clock: ClockId) -> u64 {
    let now = clock_gettime(clock);
    // Neither field is negative, and the kernel keeps each of these clocks below 2^63 nanoseconds.
    // The arithmetic is unchecked for speed, because every cached acquisition under a lease runs it
    // twice.
    let (seconds, nanos) = (now.tv_sec as u64, now.tv_nsec as u64);
    seconds.wrapping_mul(1_000_000_000).wrapping_add(nanos)
}

/// Returns the time spent suspended, which [`CLOCK`] does not include, in nanoseconds.
#[cfg(any(target_os = "android", target_os = "linux"))]
fn suspended() -> u64 {
    /// Tolerance for the time that passes between reading two clocks.
    const GRAIN: u64 = 1_000_000;
    static KNOWN: AtomicU64 = AtomicU64::new(0);
    /// The coarse wall clock reading from just before `KNOWN` was last verified.
    static KNOWN_AT: AtomicU64 = AtomicU64::new(0);

    // The coarse clock needs no hardware access, and changes with every kernel tick and every
    // suspension.
    let tick = nanos(ClockId::RealtimeCoarse);
    // Acquire pairs with the release below, so `KNOWN` is at least the value that was verified
    // before that store.
    if KNOWN_AT.load(Ordering::Acquire) == tick {
        return KNOWN.load(Ordering::Relaxed);
    }
    let suspended = loop {
        // These two clocks are slewed equally, so their difference is exactly the time spent
        // suspended.
        let awake = nanos(ClockId::Monotonic);
        let all = nanos(ClockId::Boottime);
        let seen = all.saturating_sub(awake);
        // Relaxed: the value guards no other data.
        let known = KNOWN.load(Ordering::Relaxed);
        if seen <= known + GRAIN {
            break known;
        }
        // The increase is due to a suspension, unless this thread was preempted between the two
        // reads.
        if nanos(ClockId::Monotonic) - awake < GRAIN {
            // Relaxed: as above.
            break KNOWN.fetch_max(seen, Ordering::Relaxed).max(seen);
        }
    };
    KNOWN_AT.store(tick, Ordering::Release);
    suspended
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
const fn suspended() -> u64 {
    0
}

/// The name of the clock behind [`BootClock`] on this system.
pub const CLOCK_NAME: &str = if cfg!(any(target_os = "android", target_os = "linux")) {
    "CLOCK_MONOTONIC_RAW"
} else if COUNTS_SUSPEND && !cfg!(target_vendor = "apple") {
    "CLOCK_BOOTTIME"
} else {
    "CLOCK_MONOTONIC"
};

/// Whether [`BootClock`] includes time spent suspended on this system.
pub const COUNTS_SUSPEND: bool = cfg!(any(
    target_os = "android",
    target_os = "fuchsia",
    target_os = "linux",
    target_os = "openbsd",
    target_vendor = "apple"
));

/// Returns the wall clock time since the Unix epoch. Use it only for request timestamps.
///
/// Pass the result only to [`HybridClock`](rm_core::timestamp::HybridClock). The wall clock may be
/// wrong and may go backwards, so never compare it with [`BootClock::now`].
#[must_use]
pub fn stamp_now() -> Time {
    let since_1970 = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Time::ZERO.after(since_1970)
}

#[cfg(any(target_os = "android", target_os = "linux"))]
const CLOCK: ClockId = ClockId::MonotonicRaw;
#[cfg(any(target_os = "fuchsia", target_os = "openbsd"))]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(any(
    target_os = "android",
    target_os = "fuchsia",
    target_os = "linux",
    target_os = "openbsd"
)))]
const CLOCK: ClockId = ClockId::Monotonic;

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

    #[cfg(target_os = "linux")]
    #[test]
    fn linux_clock_is_raw_monotonic_plus_suspended_time() {
        let between = |before: u64, now: u64, after: u64| (before..=after).contains(&now);
        let raw = || nanos(ClockId::MonotonicRaw) + suspended();
        let before = raw();
        let now = BootClock::new().now().as_nanos();
        assert!(between(before, now, raw()));
        // Allow one millisecond, because the clocks are read one after the other.
        let awake = nanos(ClockId::Monotonic);
        let slept = nanos(ClockId::Boottime) - awake;
        assert!(
            suspended().abs_diff(slept) <= 1_000_000,
            "{} {slept}",
            suspended()
        );
    }

    #[test]
    fn timestamps_count_from_unix_epoch() {
        let start_of_2020 = 1_577_836_800_000_000_000;
        assert!(stamp_now().as_nanos() > start_of_2020);
    }
}
