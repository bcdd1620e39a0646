//! A rate limiter for logging refused callers. Even unauthenticated callers can cause refusals, so
//! they could otherwise flood the log. Only some refusals are logged, and the next line reports how
//! many were suppressed.

use std::sync::Mutex;
use std::time::Duration;

use rm_core::time::Time;
use rm_process::Unpoisoned as _;

/// Maximum number of log lines per [`PERIOD`].
pub(super) const LINES_MAX: u32 = 10;
/// Length of the rate-limiting window.
const PERIOD: Duration = Duration::from_secs(10);

/// Limits the rate of log lines about refusals.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog(Mutex<Period>);

#[derive(Debug)]
struct Period {
    since: Time,
    lines: u32,
    /// Number of refusals suppressed since the last line.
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
    /// Counts a refusal. If it should be logged, returns the number of refusals suppressed before
    /// it.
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
    fn flood_is_rate_limited_and_suppressed_count_is_reported() {
        let refusals = RefusalLog::default();
        let at = |seconds: u64| Time::from_nanos(seconds * 1_000_000_000);
        let said = (0..1_000).filter(|_| refusals.note(at(5)).is_some());
        assert_eq!(said.count(), LINES_MAX as usize);
        assert_eq!(refusals.note(at(20)), Some(1_000 - u64::from(LINES_MAX)));
        assert_eq!(
            refusals.note(at(21)),
            Some(0),
            "the suppressed count was already reported"
        );
    }
}
