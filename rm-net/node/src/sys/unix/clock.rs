//! The system clocks behind the lease clock.

#[cfg(any(target_os = "android", target_os = "linux"))]
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::time::{ClockId, clock_gettime};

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

/// Returns the time since the machine started, including the time spent suspended.
#[inline(always)]
pub(crate) fn now_nanos() -> u64 {
    // Read the clock first and the total suspended time second, so that a later call never counts
    // less suspended time than an earlier one.
    let awake = nanos(CLOCK);
    awake.saturating_add(suspended())
}

/// Reads a system clock, in nanoseconds.
#[inline]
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
#[inline]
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

/// The name of the clock behind `BootClock` on this system.
pub const CLOCK_NAME: &str = if cfg!(any(target_os = "android", target_os = "linux")) {
    "CLOCK_MONOTONIC_RAW"
} else if COUNTS_SUSPEND && !cfg!(target_vendor = "apple") {
    "CLOCK_BOOTTIME"
} else {
    "CLOCK_MONOTONIC"
};

/// Whether `BootClock` includes time spent suspended on this system.
pub const COUNTS_SUSPEND: bool = cfg!(any(
    target_os = "android",
    target_os = "fuchsia",
    target_os = "linux",
    target_os = "openbsd",
    target_vendor = "apple"
));

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::clock::BootClock;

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
}
