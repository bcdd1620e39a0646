//! Tracks clients with skewed wall clocks in order to warn operators. A wrong clock can reject
//! valid certificates.
//!
//! Each client sends its wall clock time with its lease renewals. Its request timestamps would not
//! reveal the skew, because they follow the highest timestamp that the client has seen.

use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use rm_core::time::Time;
use rm_process::Unpoisoned as _;

use crate::context::warning_kind::WRONG_CLOCK;

/// A client's clock is reported if it is ahead by at least this much. A smaller offset is harmless.
const AHEAD_MIN: Duration = Duration::from_secs(1);
/// A client's clock is reported if it is behind by at least this much. A smaller offset may be
/// caused by packet delays.
const BEHIND_MIN: Duration = Duration::from_secs(10);
/// How long a client is remembered after its last renewal.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);
/// Maximum number of clients to report. The most recently renewed ones are kept.
const NAMED_MAX: usize = 8;

/// The clients whose last renewal showed a skewed clock.
#[derive(Debug, Default)]
pub(super) struct WrongClocks(Mutex<Vec<WrongClock>>);

#[derive(Debug)]
struct WrongClock {
    node: String,
    offset: ClockOffset,
    at: Time,
}

/// The offset of a client's clock from this server's clock.
#[derive(Clone, Copy, Debug)]
pub(super) enum ClockOffset {
    Ahead(Duration),
    Behind(Duration),
}

impl ClockOffset {
    /// Returns the offset, or `None` if it is within tolerance.
    fn new(theirs: Time, ours: Time) -> Option<Self> {
        let (ahead, behind) = (theirs.since(ours), ours.since(theirs));
        if ahead >= AHEAD_MIN {
            Some(Self::Ahead(ahead))
        } else {
            (behind >= BEHIND_MIN).then_some(Self::Behind(behind))
        }
    }
}

impl fmt::Display for ClockOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (duration, side) = match self {
            Self::Ahead(duration) => (duration, "ahead of"),
            Self::Behind(duration) => (duration, "behind"),
        };
        write!(f, "{:.0} s {side} this server's", duration.as_secs_f64())
    }
}

impl WrongClocks {
    /// Compares the wall clock of `node` (`theirs`) with this server's (`ours`). Returns the offset
    /// if the clock is newly found to be skewed.
    pub(super) fn note(
        &self,
        now: Time,
        node: &str,
        theirs: Time,
        ours: Time,
    ) -> Option<ClockOffset> {
        let offset = ClockOffset::new(theirs, ours);
        let mut seen = self.0.lock().unpoisoned();
        seen.retain(|seen| now.since(seen.at) < FORGOTTEN_AFTER);
        let known = seen.iter().position(|seen| seen.node == node);
        if let Some(index) = known {
            seen.remove(index);
        }

        let offset = offset?;
        if seen.len() == NAMED_MAX {
            seen.remove(0);
        }
        seen.push(WrongClock {
            node: node.to_owned(),
            offset,
            at: now,
        });
        known.is_none().then_some(offset)
    }

    /// Returns a human-readable warning for each skewed clock.
    pub(super) fn warnings(&self, now: Time) -> Vec<String> {
        let seen = self.0.lock().unpoisoned();
        let fresh = seen
            .iter()
            .filter(|seen| now.since(seen.at) < FORGOTTEN_AFTER);
        let warnings = fresh.map(|WrongClock { node, offset, .. }| {
            format!("{WRONG_CLOCK}{node} is {offset}: synchronize the clocks with NTP")
        });
        warnings.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 12 * 3_600;

    fn at(secs: u64) -> Time {
        Time::from_nanos(secs * 1_000_000_000)
    }

    /// Records a reading, taken at `now`, in which the clock of `node` shows `theirs` and the
    /// server's clock shows noon. Returns `true` if the skew is newly detected.
    fn note(clocks: &WrongClocks, now: u64, node: &str, theirs: u64) -> bool {
        clocks.note(at(now), node, at(theirs), at(NOON)).is_some()
    }

    #[test]
    fn clocks_ahead_and_behind_are_both_reported() {
        let clocks = WrongClocks::default();
        assert!(note(&clocks, 1, "web-7", NOON + 7_200));
        assert!(note(&clocks, 1, "web-8", NOON - 7_200));
        let warnings = clocks.warnings(at(2));
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].contains("web-7 is 7200 s ahead of"));
        assert!(warnings[1].contains("web-8 is 7200 s behind"));
    }

    #[test]
    fn delayed_packet_is_not_reported_as_skew() {
        let clocks = WrongClocks::default();
        assert!(!note(&clocks, 1, "web-7", NOON - 5));
        assert!(clocks.warnings(at(1)).is_empty());
    }

    #[test]
    fn skewed_clock_is_reported_as_new_only_once() {
        let clocks = WrongClocks::default();
        assert!(note(&clocks, 1, "web-7", NOON + 60));
        assert!(!note(&clocks, 2, "web-7", NOON + 60));
    }

    #[test]
    fn skew_is_forgotten_when_corrected_or_stale() {
        let clocks = WrongClocks::default();
        note(&clocks, 1, "web-7", NOON + 60);
        note(&clocks, 1, "web-8", NOON + 60);
        note(&clocks, 2, "web-7", NOON);
        assert_eq!(clocks.warnings(at(300)).len(), 1);
        assert!(clocks.warnings(at(301)).is_empty());
    }
}
