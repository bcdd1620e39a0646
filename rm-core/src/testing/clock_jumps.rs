//! Detection of pauses of a process, for the simulated drivers.

use core::time::Duration;

use crate::lease::LeaseTerms;
use crate::time::Time;

/// A detector of clock jumps, which indicate that the process was paused. After a jump, the driver
/// should read its sockets before it runs timers.
///
/// A creditor that was paused wakes up with unread renewals and with every lease expired.
/// Reclaiming the loans would be safe, because no renewal was answered in the meantime, but it
/// would be unnecessary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct JumpWatch {
    /// The longest gap between two clock readings that is not a jump.
    threshold: Duration,
    last_reading: Time,
}

/// The result of [`JumpWatch::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "there are no other outcomes")]
pub enum ClockCheck {
    /// The clock jumped. Drain the sockets, then run timers.
    Jumped,
    /// The clock advanced normally.
    Steady,
}

impl JumpWatch {
    /// Creates a detector that starts at `now`.
    #[must_use]
    pub fn new(now: Time, terms: LeaseTerms) -> Self {
        Self {
            threshold: terms.length() / 8,
            last_reading: now,
        }
    }

    /// Checks whether the clock has jumped. Call this before running timers, and at least every
    /// eighth of the lease duration. Otherwise idle time is mistaken for a jump, which only costs
    /// an extra read of the sockets.
    #[must_use]
    pub fn check(&mut self, now: Time) -> ClockCheck {
        let elapsed = now.since(self.last_reading);
        self.last_reading = now;

        if elapsed > self.threshold {
            ClockCheck::Jumped
        } else {
            ClockCheck::Steady
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Time {
        Time::ZERO.after(Duration::from_millis(millis))
    }

    #[test]
    fn a_clock_that_moved_by_more_than_an_eighth_of_the_lease_has_jumped() {
        let terms = LeaseTerms::new(Duration::from_secs(10)).unwrap();
        let mut watch = JumpWatch::new(ms(0), terms);
        assert_eq!(watch.check(ms(1_250)), ClockCheck::Steady);
        assert_eq!(watch.check(ms(2_501)), ClockCheck::Jumped);
        assert_eq!(watch.check(ms(2_502)), ClockCheck::Steady);
    }
}
