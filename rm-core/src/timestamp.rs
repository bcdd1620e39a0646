//! A hybrid logical clock, which determines the age of requests.
//!
//! A new timestamp is later than every timestamp that its node has seen, and every packet carries
//! its sender's highest timestamp. Requests from a node with a slow clock therefore do not always
//! win, and they do not starve either. Safety never depends on timestamps.
//!
//! If another node's clock is ahead, local timestamps run ahead of the local clock by the same
//! offset, called the *lead*. Timestamps still advance at the rate of the local clock, so the
//! difference between two timestamps reflects the elapsed time. Request priorities rely on that
//! difference. It is not used to measure waiting times, because an increase in the lead makes
//! earlier requests look older than they are. The lead shrinks slowly, so it disappears once the
//! clock that caused it has been corrected. A lead of more than [`STAMP_AHEAD_MAX`] is dropped.

use core::time::Duration;

use crate::id::Stamp;
use crate::time::{Time, saturating_nanos};

/// The default limit on how far a new peer's timestamp may be ahead of the local clock.
pub const STAMP_AHEAD_MAX: Duration = Duration::from_secs(60 * 60);

/// If timestamps run ahead of the local clock, the offset shrinks by `1/SHRINK` of the elapsed
/// time, which is about one second per minute.
const SHRINK: u64 = 64;

/// The tolerance for out-of-order clock readings from different threads, in nanoseconds. A larger
/// step backward means that the clock was set back.
const DISORDER: u64 = 1_000_000_000;

/// A hybrid logical clock, which tracks the highest timestamp seen and how far timestamps run ahead
/// of the local clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HybridClock {
    highest: Stamp,
    /// How far timestamps were ahead of the local clock at the last reading, in nanoseconds.
    lead: u64,
    /// The last clock reading.
    clock: u64,
}

impl HybridClock {
    /// Returns the timestamp for a new request. `now` is the node's best estimate of the time since
    /// an epoch that all nodes share. Using real clocks keeps the request order close to the order
    /// of creation.
    #[must_use]
    pub fn next(&mut self, now: Time) -> Stamp {
        let next = self.read(now).as_nanos();
        self.highest = Stamp(next.max(self.highest.0.saturating_add(1)));
        self.highest
    }

    /// Returns the time on which new timestamps are based: `now` plus the offset by which
    /// timestamps currently run ahead of the local clock.
    fn read(&mut self, now: Time) -> Time {
        if self.is_poisoned(now, self.highest, STAMP_AHEAD_MAX) {
            // The local clock was far ahead and has been corrected. Other nodes did not adopt its
            // timestamps, so keeping the lead would put this node's requests behind all of theirs.
            *self = Self::default();
        }
        let now = now.as_nanos();
        let is_set_back = now.saturating_add(DISORDER) < self.clock;
        let now = if is_set_back {
            now
        } else {
            now.max(self.clock)
        };
        let passed = now.saturating_sub(self.clock);
        let left = self.lead.saturating_sub(passed / SHRINK);
        self.lead = left.max(self.highest.0.saturating_sub(now));
        self.clock = now;
        Time::from_nanos(now.saturating_add(self.lead))
    }

    /// Records a peer's highest timestamp.
    pub fn observe(&mut self, other: Stamp) {
        self.highest = self.highest.max(other);
    }

    /// Returns the highest timestamp seen.
    #[must_use]
    pub const fn highest(&self) -> Stamp {
        self.highest
    }

    /// Returns `true` if a peer's timestamp is so far ahead that adopting it would distort the
    /// request order.
    ///
    /// The peer's timestamp is compared with the local clock rather than with the highest timestamp
    /// seen. Otherwise each packet could raise the limit further.
    #[must_use]
    pub fn is_poisoned(&self, now: Time, other: Stamp, ahead_max: Duration) -> bool {
        other.0 > now.as_nanos().saturating_add(saturating_nanos(ahead_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    /// How far the other node's clock is ahead.
    const LEAD: u64 = 600 * SECOND;

    #[test]
    fn timestamp_exceeds_all_seen_even_if_clock_is_behind() {
        let mut clock = HybridClock::default();
        clock.observe(Stamp(1_000));
        assert_eq!(clock.next(Time::from_nanos(5)), Stamp(1_001));
        assert_eq!(clock.next(Time::from_nanos(5)), Stamp(1_002));
    }

    #[test]
    fn timestamps_track_elapsed_time_when_peer_clock_is_ahead() {
        let mut clock = HybridClock::default();
        let _ = clock.next(Time::ZERO);
        clock.observe(Stamp(LEAD));
        let first = clock.next(Time::ZERO).0;
        assert!(first > LEAD);
        let minute = 60 * SECOND;
        let later = clock.next(Time::from_nanos(minute)).0 - first;
        // The offset by which timestamps run ahead of the local clock has shrunk a little.
        assert!((minute - minute / 60..minute).contains(&later), "{later}");
    }

    #[test]
    fn lead_decays_when_no_peer_is_ahead() {
        let mut clock = HybridClock::default();
        clock.observe(Stamp(LEAD));
        assert_eq!(clock.read(Time::ZERO), Time::from_nanos(LEAD));
        let late = Time::from_nanos(SHRINK * LEAD);
        assert_eq!(clock.read(late), late);
    }

    #[test]
    fn clock_handles_being_set_back_and_out_of_order_readings() {
        let mut clock = HybridClock::default();
        let at = |nanos| Time::from_nanos(LEAD + nanos);
        assert_eq!(clock.next(at(0)), Stamp(LEAD));
        for _ in 0..1_000 {
            assert_eq!(clock.read(at(10)), at(10));
            assert_eq!(clock.read(at(0)), at(10));
        }
        let back = clock.next(Time::ZERO).0;
        let later = clock.next(Time::from_nanos(SECOND)).0;
        assert!((SECOND - SECOND / 60..=SECOND).contains(&(later - back)));
    }

    #[test]
    fn lead_that_no_peer_adopts_ends_when_the_clock_is_corrected() {
        let mut clock = HybridClock::default();
        let now = Time::from_nanos(LEAD);
        let _ = clock.next(now.after(2 * STAMP_AHEAD_MAX));
        assert_eq!(clock.next(now), Stamp(LEAD));
    }

    #[test]
    fn timestamp_a_week_ahead_is_rejected() {
        let clock = HybridClock::default();
        let week = Stamp(7 * 24 * 3_600 * 1_000_000_000);
        assert!(clock.is_poisoned(Time::ZERO, week, STAMP_AHEAD_MAX));
        assert!(!clock.is_poisoned(Time::ZERO, Stamp(1), STAMP_AHEAD_MAX));
    }

    #[test]
    fn bound_does_not_move_with_observed_timestamps() {
        let mut clock = HybridClock::default();
        let most = STAMP_AHEAD_MAX.as_nanos() as u64;
        clock.observe(Stamp(most));
        assert!(clock.is_poisoned(Time::ZERO, Stamp(most + 1), STAMP_AHEAD_MAX));
    }
}
