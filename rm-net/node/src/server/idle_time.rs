//! Tracks how long a server has had no sessions.

use std::time::Duration;

use rm_core::time::Time;

/// How long a standalone server waits after its last session before it records on disk that no
/// lease is outstanding. Without the delay, a program that repeatedly takes a lock for a moment
/// would wait for a disk write each time.
const IDLE_MIN: Duration = Duration::from_secs(10);

/// The start of the current period without sessions, if any.
#[derive(Debug, Default)]
pub(super) struct IdleTime(Option<Time>);

impl IdleTime {
    /// Returns `true` if the server has been idle long enough to record on disk that no lease is
    /// outstanding. The next session must then wait for a disk write. Call this once per second.
    pub(super) fn has_lasted(&mut self, now: Time, has_sessions: bool) -> bool {
        if has_sessions {
            self.0 = None;
            return false;
        }
        now.since(*self.0.get_or_insert(now)) >= IDLE_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Time {
        Time::from_nanos(secs * 1_000_000_000)
    }

    #[test]
    fn idle_after_ten_seconds_without_session() {
        let mut idle = IdleTime::default();
        assert!(!idle.has_lasted(at(5), false));
        assert!(!idle.has_lasted(at(14), false));
        assert!(idle.has_lasted(at(15), false));
        assert!(idle.has_lasted(at(60), false));
    }

    #[test]
    fn new_session_restarts_idle_time() {
        let mut idle = IdleTime::default();
        assert!(!idle.has_lasted(at(5), false));
        assert!(!idle.has_lasted(at(14), true));
        assert!(!idle.has_lasted(at(15), false));
        assert!(!idle.has_lasted(at(24), false));
        assert!(idle.has_lasted(at(25), false));
    }
}
