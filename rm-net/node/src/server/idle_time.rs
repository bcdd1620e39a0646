//! The time since a server had a session.

use std::time::Duration;

use rm_core::time::Time;

/// So long after its last session a server that stands alone notes that nobody trusts anything any more: a command that takes a
/// lock for a moment, again and again, does not wait for the disk each time.
const QUIET: Duration = Duration::from_secs(10);

/// The moment since which there has been no session.
#[derive(Debug, Default)]
pub(super) struct Quiet(Option<Time>);

impl Quiet {
    /// Says whether that is long enough to write down, as the next session then has to wait for the disk again. To be asked
    /// every second.
    pub(super) fn has_lasted(&mut self, now: Time, has_sessions: bool) -> bool {
        if has_sessions {
            self.0 = None;
            return false;
        }
        now.since(*self.0.get_or_insert(now)) >= QUIET
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Time {
        Time::from_nanos(secs * 1_000_000_000)
    }

    #[test]
    fn it_lasts_after_ten_seconds_without_a_session() {
        let mut quiet = Quiet::default();
        assert!(!quiet.has_lasted(at(5), false));
        assert!(!quiet.has_lasted(at(14), false));
        assert!(quiet.has_lasted(at(15), false));
        assert!(quiet.has_lasted(at(60), false));
    }

    #[test]
    fn a_session_in_between_starts_it_anew() {
        let mut quiet = Quiet::default();
        assert!(!quiet.has_lasted(at(5), false));
        assert!(!quiet.has_lasted(at(14), true));
        assert!(!quiet.has_lasted(at(15), false));
        assert!(!quiet.has_lasted(at(24), false));
        assert!(quiet.has_lasted(at(25), false));
    }
}
