//! The core's representation of time, which callers supply.
//!
//! The state machines never read a clock. Every input includes `now`, in nanoseconds since an epoch
//! that the caller chooses, and the core only compares and adds times. Because leases depend on it,
//! the underlying clock must advance while the machine is suspended. On Linux, this is
//! `CLOCK_MONOTONIC_RAW` plus the time spent in suspend. `std::time::Instant` does not meet this
//! requirement.

use core::fmt;
use core::time::Duration;

/// A point in time, in nanoseconds since a starting point that the caller chooses.
///
/// Times from different nodes are never compared, and times are never sent to other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(u64);

impl Time {
    /// The starting point from which all times are measured.
    pub const ZERO: Self = Self(0);
    /// A time later than any that is ever reached.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the time `nanos` nanoseconds after `Time::ZERO`.
    #[must_use]
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the number of nanoseconds since `Time::ZERO`.
    #[must_use]
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns this time plus `duration`, saturating at [`Time::MAX`].
    #[must_use]
    pub const fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(saturating_nanos(duration)))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than this time.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, nanos) = (self.0 / 1_000_000_000, self.0 % 1_000_000_000);
        write!(f, "{seconds}.{nanos:09}s")
    }
}

/// Returns `duration` in nanoseconds, saturating at `u64::MAX` (584 years).
#[doc(hidden)]
pub const fn saturating_nanos(duration: Duration) -> u64 {
    let nanos = duration.as_nanos();
    if nanos > u64::MAX as u128 {
        u64::MAX
    } else {
        nanos as u64
    }
}
