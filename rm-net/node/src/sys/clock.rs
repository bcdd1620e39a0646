//! The two clocks of a node, and what each may be used for.
//!
//! * [`BootClock`] measures how long ago something was, the time in suspend included. Leases, deadlines and
//!   ages rest on it. It says nothing about any other machine.
//! * [`stamp_now`] is the wall clock. Nothing rests on it but the order of requests: a wrong one makes the
//!   requests of its node wait longer or shorter than they should, and no more.
//!
//! `std::time::Instant`, and with it every timer of the runtime, may stand still in suspend. So a timer only
//! wakes somebody up; whether a time has come is asked here.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use rm_core::time::Time;
use rustix::time::{ClockId, clock_gettime};

/// A clock that never goes back, counts the time that the machine spends suspended, and runs at the rate of its hardware.
///
/// On Linux and Android it is `CLOCK_MONOTONIC_RAW` and the time in suspend: services that set the time may make all other
/// clocks run up to 8 % faster or slower for hours, which is more than the margin of a lease. On Fuchsia and OpenBSD it is
/// `CLOCK_BOOTTIME`. Elsewhere it is `CLOCK_MONOTONIC`, which counts suspend on Apple's systems. Other systems do not promise
/// that: on them a machine that is suspended while it holds a lease may trust that lease too long, and only fencing protects.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct BootClock;

impl BootClock {
    /// The clock of this machine.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }

    /// The time now, since a start that all processes of this machine share. It never waits.
    #[must_use]
    pub fn now(self) -> Time {
        // First the clock: so whoever reads a later time knows of no fewer suspensions.
        let awake = nanos(CLOCK);
        Time::from_nanos(awake.saturating_add(suspended()))
    }
}

/// The lag of the recent time, if the clock was asked since: it is written no more often.
const RECENT_NANOS: u64 = 1_000_000;

/// The time of the last look at the clock, in nanoseconds.
static RECENT: AtomicU64 = AtomicU64::new(0);

/// Reads the clock that leases rest on.
pub(crate) fn look_at_clock() -> Time {
    let now = BootClock::new().now();
    // Relaxed: any recent value will do. Seldom written, since all threads that pass gates ask for the time.
    let recent = RECENT.load(Ordering::Relaxed);
    if now.as_nanos().saturating_sub(recent) >= RECENT_NANOS {
        RECENT.store(now.as_nanos(), Ordering::Relaxed);
    }
    now
}

/// The time of a recent [look at the clock](look_at_clock).
pub(crate) fn recent() -> Time {
    // Relaxed: any recent value will do.
    Time::from_nanos(RECENT.load(Ordering::Relaxed))
}

/// The time that a clock of the system shows.
fn nanos(clock: ClockId) -> u64 {
    let now = clock_gettime(clock);
    // Neither part is negative, and the kernel keeps each of these clocks below 2^63 nanoseconds.
    // Every cached acquire under a lease gets here twice, so the arithmetic is unchecked.
    let (seconds, nanos) = (now.tv_sec as u64, now.tv_nsec as u64);
    seconds.wrapping_mul(1_000_000_000).wrapping_add(nanos)
}

/// The time in suspend that [`CLOCK`] does not count, in nanoseconds.
#[cfg(any(target_os = "android", target_os = "linux"))]
fn suspended() -> u64 {
    /// The clocks are read one after the other: so much may pass between.
    const GRAIN: u64 = 1_000_000;
    static KNOWN: AtomicU64 = AtomicU64::new(0);
    /// The coarse wall clock before `KNOWN` was last found right.
    static KNOWN_AT: AtomicU64 = AtomicU64::new(0);

    // That clock is read without a look at the hardware, and moves with each tick of the kernel and with each suspension.
    let tick = nanos(ClockId::RealtimeCoarse);
    // Acquire pairs with the release below: `KNOWN` is at least what was found then.
    if KNOWN_AT.load(Ordering::Acquire) == tick {
        return KNOWN.load(Ordering::Relaxed);
    }
    let suspended = loop {
        // Both of these run at the same rate, whatever that is, so their difference is the time in suspend alone.
        let awake = nanos(ClockId::Monotonic);
        let all = nanos(ClockId::Boottime);
        let seen = all.saturating_sub(awake);
        // Relaxed: the number is all there is to know.
        let known = KNOWN.load(Ordering::Relaxed);
        if seen <= known + GRAIN {
            break known;
        }
        // A suspension, unless this thread was held up between both clocks.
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

/// Whether it counts the time that the machine is suspended.
pub const COUNTS_SUSPEND: bool = cfg!(any(
    target_os = "android",
    target_os = "fuchsia",
    target_os = "linux",
    target_os = "openbsd",
    target_vendor = "apple"
));

/// Nanoseconds since 1970 by the wall clock, for the stamps of requests and for nothing else.
///
/// Hand it to [`HybridClock`](rm_core::timestamp::HybridClock) only. The clock may be wrong and may go back;
/// never compare it with [`BootClock::now`].
#[must_use]
pub fn stamp_now() -> Time {
    let since_1970 = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Time::ZERO.after(since_1970)
}

/// The time of [`stamp_now`] at the kernel's last tick, where that is had without a look at the hardware.
pub(crate) fn recent_stamp() -> Time {
    #[cfg(any(target_os = "android", target_os = "linux"))]
    return Time::from_nanos(nanos(ClockId::RealtimeCoarse));
    #[cfg(not(any(target_os = "android", target_os = "linux")))]
    stamp_now()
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
    fn the_clock_never_goes_back() {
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
    fn on_linux_it_is_the_clock_that_nobody_slews_and_the_time_in_suspend() {
        let between = |before: u64, now: u64, after: u64| (before..=after).contains(&now);
        let raw = || nanos(ClockId::MonotonicRaw) + suspended();
        let before = raw();
        let now = BootClock::new().now().as_nanos();
        assert!(between(before, now, raw()));
        // The clocks are read one after the other: a millisecond is no suspension.
        let awake = nanos(ClockId::Monotonic);
        let slept = nanos(ClockId::Boottime) - awake;
        assert!(
            suspended().abs_diff(slept) <= 1_000_000,
            "{} {slept}",
            suspended()
        );
    }

    #[test]
    fn stamps_are_counted_from_1970() {
        let start_of_2020 = 1_577_836_800_000_000_000;
        assert!(stamp_now().as_nanos() > start_of_2020);
    }

    #[test]
    fn a_recent_stamp_is_by_the_clock_of_stamps() {
        let (before, recent, after) = (stamp_now(), recent_stamp(), stamp_now());
        assert!(recent <= after && before.since(recent).as_secs() == 0);
    }
}
