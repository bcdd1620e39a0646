//! A hybrid logical clock: the age of requests.
//!
//! A stamp is later than all that its node had seen when it was made, and every packet carries its sender's highest. So a
//! node whose clock is behind neither wins for ever nor starves. Safety never rests on stamps.
//!
//! Where another's clock is ahead, stamps here are ahead of the clock by as much: by a *lead*, which runs on at the rate of the own
//! clock. So between two requests lies the time that passed between them, whatever clocks say, and priorities are measured by
//! that. No wait is: a lead makes requests from before it look old. The lead shrinks slowly, and so goes away after the clock was set right from which it came.

use core::time::Duration;

use crate::id::Stamp;
use crate::time::{Time, saturating_nanos};

/// The time by which a newcomer's stamp may be ahead of our own, unless configured.
pub const STAMP_AHEAD_MAX: Duration = Duration::from_secs(60 * 60);

/// A lead loses this part of the time that passes: a second in about a minute.
const SHRINK: u64 = 64;

/// Threads read the clock and come here in any order. One that is further back was set back.
const DISORDER: u64 = 1_000_000_000;

/// The highest stamp seen, and how far stamps are ahead of the clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HybridClock {
    highest: Stamp,
    /// In nanoseconds, when the clock was read last.
    lead: u64,
    /// The reading of the clock then.
    clock: u64,
}

impl HybridClock {
    /// A stamp for a request made now. `now` is the time since an epoch common to all nodes, as well as
    /// the node knows it: real clocks keep the order of requests near the order of their making.
    #[must_use]
    pub fn next(&mut self, now: Time) -> Stamp {
        let next = self.read(now).as_nanos();
        self.highest = Stamp(next.max(self.highest.0.saturating_add(1)));
        self.highest
    }

    /// The time that stamps are made of: `now` and the lead.
    fn read(&mut self, now: Time) -> Time {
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

    /// Another's highest.
    pub fn observe(&mut self, other: Stamp) {
        self.highest = self.highest.max(other);
    }

    /// The highest seen.
    #[must_use]
    pub const fn highest(&self) -> Stamp {
        self.highest
    }

    /// Returns whether another's highest stamp is so far ahead that taking it over would spoil the order.
    ///
    /// It is held against the clock, not against what was seen: or the bound would move with each packet.
    #[must_use]
    pub fn is_poisoned(&self, now: Time, other: Stamp, ahead_max: Duration) -> bool {
        other.0 > now.as_nanos().saturating_add(saturating_nanos(ahead_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    /// By how much another clock is ahead.
    const LEAD: u64 = 600 * SECOND;

    #[test]
    fn a_stamp_is_later_than_all_that_was_seen_even_if_the_clock_is_behind() {
        let mut clock = HybridClock::default();
        clock.observe(Stamp(1_000));
        assert_eq!(clock.next(Time::from_nanos(5)), Stamp(1_001));
        assert_eq!(clock.next(Time::from_nanos(5)), Stamp(1_002));
    }

    #[test]
    fn between_two_stamps_lies_the_time_that_passed_though_another_clock_is_ahead() {
        let mut clock = HybridClock::default();
        let _ = clock.next(Time::ZERO);
        clock.observe(Stamp(LEAD));
        let first = clock.next(Time::ZERO).0;
        assert!(first > LEAD);
        let minute = 60 * SECOND;
        let later = clock.next(Time::from_nanos(minute)).0 - first;
        // The lead has shrunk a little.
        assert!((minute - minute / 60..minute).contains(&later), "{later}");
    }

    #[test]
    fn a_lead_goes_away_when_nobody_is_ahead_any_more() {
        let mut clock = HybridClock::default();
        clock.observe(Stamp(LEAD));
        assert_eq!(clock.read(Time::ZERO), Time::from_nanos(LEAD));
        let late = Time::from_nanos(SHRINK * LEAD);
        assert_eq!(clock.read(late), late);
    }

    #[test]
    fn a_clock_that_is_set_back_goes_on_from_there_and_readings_out_of_order_change_nothing() {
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
    fn a_stamp_a_week_ahead_is_poison() {
        let clock = HybridClock::default();
        let week = Stamp(7 * 24 * 3_600 * 1_000_000_000);
        assert!(clock.is_poisoned(Time::ZERO, week, STAMP_AHEAD_MAX));
        assert!(!clock.is_poisoned(Time::ZERO, Stamp(1), STAMP_AHEAD_MAX));
    }

    #[test]
    fn the_bound_does_not_move_with_what_was_seen() {
        let mut clock = HybridClock::default();
        let most = STAMP_AHEAD_MAX.as_nanos() as u64;
        clock.observe(Stamp(most));
        assert!(clock.is_poisoned(Time::ZERO, Stamp(most + 1), STAMP_AHEAD_MAX));
    }
}
