//! A hybrid logical clock, which determines the age of requests.
//!
//! All nodes of a lock service share one *service time*. A wrong wall clock can move the service
//! time, but cannot give one node a different time than the others, so it does not affect the
//! order of requests. Safety never depends on timestamps.
//!
//! * A root starts at its wall clock. A debtor starts at the time that its creditor sends with the
//!   handshake.
//! * Every packet carries its sender's highest timestamp, and the receiver adopts it if it is
//!   later. The time never goes back, so a waiting request eventually becomes the oldest.
//! * Between packets, the time advances with the monotonic clock. The difference between two
//!   timestamps therefore reflects the elapsed time, which request priorities rely on. It is not
//!   used to measure waiting times, because an adopted timestamp makes earlier requests look older.
//! * The time follows the wall clock as long as that clock is slightly ahead. Synchronized wall
//!   clocks thus order requests more precisely than packets could, whose delay is unknown.

use core::time::Duration;

use crate::id::Stamp;
use crate::time::{Time, saturating_nanos};

/// Maximum forward step of a root's wall clock that the service time follows.
pub const STAMP_AHEAD_MAX: Duration = Duration::from_secs(60 * 60);

/// Maximum forward step of a debtor's wall clock that the service time follows.
const DEBTOR_STEP_MAX: Duration = Duration::from_secs(1);

/// The latest time to which a debtor can advance the service time, in the year 2079. The margin
/// keeps timestamps from overflowing.
pub const STAMP_MAX: Stamp = Stamp(3 << 60);

/// The time advances more slowly than the monotonic clock by `1/DRIFT`, which exceeds the error of
/// any oscillator. A correct wall clock therefore keeps catching up with the time.
const DRIFT: u64 = 1024;

/// The distance from the last reading at which a peer's timestamp is worth a clock read, in
/// nanoseconds.
const RESOLUTION: u64 = 1_000_000;

/// A reading of a node's two clocks.
///
/// Read the wall clock first. A delay between the two reads then cannot advance the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "constructed by the host")]
pub struct Clocks {
    /// The time since an epoch that all nodes share. It may be wrong, and it may jump.
    pub wall: Time,
    /// The time on a clock that does not jump.
    pub monotonic: Time,
}

impl From<Time> for Clocks {
    /// Uses one clock that does not jump for both purposes.
    fn from(now: Time) -> Self {
        Self {
            wall: now,
            monotonic: now,
        }
    }
}

/// A hybrid logical clock, which tracks the service time and the highest timestamp seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HybridClock {
    highest: Stamp,
    /// `None` until the clock has started.
    last: Option<Anchor>,
}

/// The service time at one moment. All fields are in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Anchor {
    time: u64,
    monotonic: u64,
    /// Maximum forward step of the wall clock that the time follows.
    step_max: u64,
}

impl Anchor {
    fn first(time: u64, now: Clocks, step_max: Duration) -> Self {
        Self {
            time,
            monotonic: now.monotonic.as_nanos(),
            step_max: saturating_nanos(step_max),
        }
    }

    fn advance(&mut self, now: Clocks) {
        // Readings from different threads can arrive out of order.
        let elapsed = now.monotonic.as_nanos().saturating_sub(self.monotonic);
        let least = self.time.saturating_add(elapsed - elapsed / DRIFT);
        let most = least.saturating_add(2 * (elapsed / DRIFT) + self.step_max);
        let wall = now.wall.as_nanos();
        self.time = if (least..=most).contains(&wall) {
            wall
        } else {
            least
        };
        self.monotonic += elapsed;
    }
}

impl HybridClock {
    /// Returns the timestamp for a new request. Starts the clock at the wall clock if necessary.
    #[must_use]
    pub fn next(&mut self, now: impl Into<Clocks>) -> Stamp {
        let time = self.read(now.into()).time;
        self.highest = Stamp(time.max(self.highest.0.saturating_add(1)));
        self.highest
    }

    fn read(&mut self, now: Clocks) -> &mut Anchor {
        let first = || Anchor::first(now.wall.as_nanos(), now, STAMP_AHEAD_MAX);
        let last = self.last.get_or_insert_with(first);
        last.advance(now);
        last
    }

    /// Makes new timestamps higher than `other`, without advancing the service time.
    pub fn observe(&mut self, other: Stamp) {
        self.highest = self.highest.max(other);
    }

    /// Adopts the highest timestamp of a peer. Calls `now` only if the time may have to advance.
    pub fn adopt(&mut self, other: Stamp, now: impl FnOnce() -> Clocks) {
        self.observe(other);
        let lags = |last: Anchor| other.0.saturating_sub(last.time) > RESOLUTION;
        if self.last.is_some_and(lags) {
            self.follow(other, now());
        }
    }

    /// Adopts the current time of a creditor. Starts the clock at that time if necessary.
    pub fn follow(&mut self, time: Stamp, now: Clocks) {
        self.observe(time);
        let first = || Anchor::first(time.0, now, DEBTOR_STEP_MAX);
        self.last.get_or_insert_with(first);
        let last = self.read(now);
        last.time = last.time.max(time.0);
    }

    /// Returns the highest timestamp seen.
    #[must_use]
    pub const fn highest(&self) -> Stamp {
        self.highest
    }

    /// Returns `true` if `other` is more than `ahead_max` ahead of the wall clock `now`.
    #[must_use]
    pub fn is_poisoned(&self, now: Time, other: Stamp, ahead_max: Duration) -> bool {
        other.0 > now.as_nanos().saturating_add(saturating_nanos(ahead_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const SECOND: u64 = 1_000 * MS;
    const HOUR: u64 = 3_600 * SECOND;
    /// The correct time at the start of a test.
    const START: u64 = 1_000 * HOUR;

    /// Returns the clocks after `elapsed`, with a wall clock that is `off` ahead.
    fn at(elapsed: u64, off: i64) -> Clocks {
        Clocks {
            wall: Time::from_nanos((START + elapsed).saturating_add_signed(off)),
            monotonic: Time::from_nanos(elapsed),
        }
    }

    /// Returns the clock of a debtor whose creditor has the correct time.
    fn debtor(off: i64) -> HybridClock {
        let mut clock = HybridClock::default();
        clock.follow(Stamp(START), at(0, off));
        clock
    }

    /// Asserts that `stamp` is `time`, apart from the drift of ten seconds.
    #[track_caller]
    fn assert_near(stamp: Stamp, time: u64) {
        assert!((time - 10 * MS..=time).contains(&stamp.0), "{stamp:?}");
    }

    const OFFSETS: [i64; 6] = {
        let (second, hour) = (SECOND as i64, HOUR as i64);
        [
            -2 * hour,
            -hour / 2,
            -second,
            2 * second,
            hour / 2,
            2 * hour,
        ]
    };

    #[test]
    fn timestamp_exceeds_all_seen_even_if_clock_is_behind() {
        let mut clock = HybridClock::default();
        clock.observe(Stamp(1_000));
        assert_eq!(clock.next(Time::from_nanos(5)), Stamp(1_001));
        assert_eq!(clock.next(Time::from_nanos(5)), Stamp(1_002));
    }

    #[test]
    fn debtor_with_a_wrong_wall_clock_uses_the_time_of_its_creditor() {
        for off in OFFSETS {
            assert_near(debtor(off).next(at(SECOND, off)), START + SECOND);
        }
    }

    #[test]
    fn jump_of_a_debtors_wall_clock_has_no_effect_during_or_after_it() {
        for off in OFFSETS {
            let mut clock = debtor(0);
            assert_near(clock.next(at(SECOND, off)), START + SECOND);
            assert_eq!(clock.next(at(2 * SECOND, 0)), Stamp(START + 2 * SECOND));
        }
    }

    #[test]
    fn correct_wall_clock_makes_up_for_the_delay_of_the_handshake() {
        let mut clock = HybridClock::default();
        clock.follow(Stamp(START), at(80 * MS, 0));
        assert_eq!(clock.next(at(90 * MS, 0)), Stamp(START + 90 * MS));
    }

    #[test]
    fn correct_wall_clock_is_still_followed_after_an_idle_day() {
        let day = 24 * HOUR;
        // The oscillator is 100 ppm off in either direction.
        for off in [-8_640 * MS as i64, 8_640 * MS as i64] {
            assert_eq!(debtor(0).next(at(day, off)).0, at(day, off).wall.as_nanos());
        }
    }

    #[test]
    fn root_follows_its_wall_clock_only_forward_and_by_at_most_an_hour() {
        let hour = HOUR as i64;
        for (off, followed) in [(-hour / 2, 0), (hour / 2, HOUR / 2), (2 * hour, 0)] {
            let mut clock = HybridClock::default();
            assert_eq!(clock.next(at(0, 0)), Stamp(START));
            assert_near(clock.next(at(SECOND, off)), START + SECOND + followed);
        }
    }

    #[test]
    fn adopted_time_advances_from_the_moment_of_its_arrival() {
        let mut clock = debtor(0);
        clock.adopt(Stamp(START + 2 * HOUR), || at(SECOND, 0));
        assert_near(clock.next(at(9 * SECOND, 0)), START + 2 * HOUR + 8 * SECOND);
    }

    #[test]
    fn old_timestamp_of_a_peer_does_not_start_the_clock() {
        let mut clock = HybridClock::default();
        clock.adopt(Stamp(START - HOUR), || at(0, 0));
        assert_eq!(clock.next(at(0, 0)), Stamp(START));
    }

    #[test]
    fn readings_out_of_order_do_not_advance_the_time() {
        let mut clock = debtor(0);
        for _ in 0..1_000 {
            assert_eq!(clock.read(at(SECOND, 0)).time, START + SECOND);
            assert_eq!(clock.read(at(0, 0)).time, START + SECOND);
        }
    }

    #[test]
    fn timestamp_a_week_ahead_is_rejected() {
        let clock = HybridClock::default();
        let week = Stamp(7 * 24 * HOUR);
        assert!(clock.is_poisoned(Time::ZERO, week, STAMP_AHEAD_MAX));
        assert!(!clock.is_poisoned(Time::ZERO, Stamp(1), STAMP_AHEAD_MAX));
    }

    #[test]
    fn bound_does_not_move_with_observed_timestamps() {
        let mut clock = HybridClock::default();
        clock.observe(Stamp(HOUR));
        assert!(clock.is_poisoned(Time::ZERO, Stamp(HOUR + 1), STAMP_AHEAD_MAX));
    }
}
