//! The clients whose wall clocks are wrong, for people: their requests are served out of turn.
//!
//! Each says with its renewals what its clock shows. Its stamps would not tell: they follow the highest that it has seen.

use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use rm_core::time::Time;
use rm_process::Unpoisoned as _;

/// Each warning begins with it.
pub const WARNING: &str = "the wall clock of ";

/// A clock that is ahead by less troubles nobody.
const AHEAD_MIN: Duration = Duration::from_secs(1);
/// One that is behind by less may be right: a packet takes its time.
const BEHIND_MIN: Duration = Duration::from_secs(10);
/// A client is forgotten so long after its last renewal.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);
/// So many are named: those that renewed last.
const NAMED_MAX: usize = 8;

/// The clients whose clocks are known to be wrong, by their last renewals.
#[derive(Debug, Default)]
pub(super) struct WrongClocks(Mutex<Vec<WrongClock>>);

#[derive(Debug)]
struct WrongClock {
    node: String,
    off: Off,
    at: Time,
}

/// The error of a clock, beside that of this server.
#[derive(Clone, Copy, Debug)]
pub(super) enum Off {
    Ahead(Duration),
    Behind(Duration),
}

impl Off {
    /// `None`: as far as one can tell, it is right.
    fn new(theirs: Time, ours: Time) -> Option<Self> {
        let (ahead, behind) = (theirs.since(ours), ours.since(theirs));
        if ahead >= AHEAD_MIN {
            Some(Self::Ahead(ahead))
        } else {
            (behind >= BEHIND_MIN).then_some(Self::Behind(behind))
        }
    }
}

impl fmt::Display for Off {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (span, side) = match self {
            Self::Ahead(span) => (span, "ahead of"),
            Self::Behind(span) => (span, "behind"),
        };
        write!(f, "{:.0} s {side} this server's", span.as_secs_f64())
    }
}

impl WrongClocks {
    /// `node` has said what its wall clock shows; the other one is this server's. Returns how wrong it is if that is news.
    pub(super) fn note(&self, now: Time, node: &str, (theirs, ours): (Time, Time)) -> Option<Off> {
        let off = Off::new(theirs, ours);
        let mut seen = self.0.lock().unpoisoned();
        seen.retain(|seen| now.since(seen.at) < FORGOTTEN_AFTER);
        let known = seen.iter().position(|seen| seen.node == node);
        if let Some(place) = known {
            seen.remove(place);
        }
        let off = off?;
        if seen.len() == NAMED_MAX {
            seen.remove(0);
        }
        seen.push(WrongClock {
            node: node.to_owned(),
            off,
            at: now,
        });
        known.is_none().then_some(off)
    }

    /// The warnings for people about them.
    pub(super) fn warnings(&self, now: Time) -> Vec<String> {
        let seen = self.0.lock().unpoisoned();
        let fresh = seen
            .iter()
            .filter(|seen| now.since(seen.at) < FORGOTTEN_AFTER);
        let told = fresh.map(|WrongClock { node, off, .. }| {
            format!("{WARNING}{node} is {off}: its requests are served out of turn")
        });
        told.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 12 * 3_600;

    fn at(secs: u64) -> Time {
        Time::from_nanos(secs * 1_000_000_000)
    }

    /// Notes at `now` that the clock of `node` shows `theirs` at noon. Returns whether that is news.
    fn note(clocks: &WrongClocks, now: u64, node: &str, theirs: u64) -> bool {
        let walls = (at(theirs), at(NOON));
        clocks.note(at(now), node, walls).is_some()
    }

    #[test]
    fn all_whose_clocks_are_wrong_are_named_whichever_way() {
        let clocks = WrongClocks::default();
        assert!(note(&clocks, 1, "web-7", NOON + 7_200));
        assert!(note(&clocks, 1, "web-8", NOON - 7_200));
        let warnings = clocks.warnings(at(2));
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].contains("web-7 is 7200 s ahead of"));
        assert!(warnings[1].contains("web-8 is 7200 s behind"));
    }

    #[test]
    fn a_packet_that_took_a_while_blames_nobody() {
        let clocks = WrongClocks::default();
        assert!(!note(&clocks, 1, "web-7", NOON - 5));
        assert!(clocks.warnings(at(1)).is_empty());
    }

    #[test]
    fn a_clock_that_is_wrong_is_news_once() {
        let clocks = WrongClocks::default();
        assert!(note(&clocks, 1, "web-7", NOON + 60));
        assert!(!note(&clocks, 2, "web-7", NOON + 60));
    }

    #[test]
    fn a_clock_is_forgotten_once_it_is_right_or_nothing_is_heard_of_it() {
        let clocks = WrongClocks::default();
        note(&clocks, 1, "web-7", NOON + 60);
        note(&clocks, 1, "web-8", NOON + 60);
        note(&clocks, 2, "web-7", NOON);
        assert_eq!(clocks.warnings(at(300)).len(), 1);
        assert!(clocks.warnings(at(301)).is_empty());
    }
}
