//! The log of refused callers, with a limit on its rate: they are refused before they are anybody, and their number is theirs to
//! choose. So only some are logged, and the next line says how many were not.

use std::sync::Mutex;
use std::time::Duration;

use rm_core::time::Time;
use rm_process::Unpoisoned as _;

/// Lines in each [`PERIOD`].
pub(super) const LINES_MAX: u32 = 10;
/// How long that counts.
const PERIOD: Duration = Duration::from_secs(10);

/// The latest lines of the log about refusals.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog(Mutex<Period>);

#[derive(Debug)]
struct Period {
    since: Time,
    lines: u32,
    /// Since the last line.
    suppressed: u64,
}

impl Default for Period {
    fn default() -> Self {
        Self {
            since: Time::ZERO,
            lines: 0,
            suppressed: 0,
        }
    }
}

impl RefusalLog {
    /// One more. If it is to be logged: how many before it were not.
    #[must_use]
    pub(crate) fn note(&self, now: Time) -> Option<u64> {
        let mut period = self.0.lock().unpoisoned();
        if now.since(period.since) >= PERIOD {
            period.since = now;
            period.lines = 0;
        }
        if period.lines == LINES_MAX {
            period.suppressed += 1;
            return None;
        }
        period.lines += 1;
        Some(std::mem::take(&mut period.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_fills_a_few_lines_and_the_next_one_tells_of_the_rest() {
        let refusals = RefusalLog::default();
        let at = |seconds: u64| Time::from_nanos(seconds * 1_000_000_000);
        let said = (0..1_000).filter(|_| refusals.note(at(5)).is_some());
        assert_eq!(said.count(), LINES_MAX as usize);
        assert_eq!(refusals.note(at(20)), Some(1_000 - u64::from(LINES_MAX)));
        assert_eq!(refusals.note(at(21)), Some(0), "they were told of");
    }
}
