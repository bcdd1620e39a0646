//! The timer of a session, which is set anew only where that is needed.
//!
//! Each packet moves the session's next tick a little. To set a timer of the runtime takes its lock, and may wake another
//! thread. A tick that comes early does nothing, so the timer is left to ring early.

use std::pin::Pin;
use std::time::Duration;

use rm_core::time::Time;
use tokio::time::{Sleep, sleep};

/// A timer that would ring earlier than this is set anew: an idle session wakes for its renewals alone.
const EARLY_MAX: Duration = Duration::from_millis(500);

/// A timer that rings no later than it is asked to.
pub(super) struct Alarm {
    sleep: Pin<Box<Sleep>>,
    /// The time for which it is set, by the clock of leases.
    at: Option<Time>,
}

impl Alarm {
    pub(super) fn new() -> Self {
        Self {
            sleep: Box::pin(sleep(Duration::MAX)),
            at: None,
        }
    }

    /// Forgets what it was set for: timers stand still while the machine is suspended.
    pub(super) const fn unset(&mut self) {
        self.at = None;
    }

    /// Waits until `due`, or up to [`EARLY_MAX`] less. The clock is read only to set the timer. Cancel safe.
    pub(super) async fn rings(&mut self, clock: impl FnOnce() -> Time, due: Time) {
        if self
            .at
            .is_none_or(|at| due < at || due.since(at) > EARLY_MAX)
        {
            self.sleep.set(sleep(due.since(clock())));
            self.at = Some(due);
        }
        self.sleep.as_mut().await;
        self.unset();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// The time until an alarm for an hour rings, once it is asked to ring after `span`.
    fn moved_to(span: Duration) -> Duration {
        let mut alarm = Alarm::new();
        let mut set = |span| {
            let rung = alarm
                .rings(|| Time::ZERO, Time::ZERO.after(span))
                .now_or_never();
            assert!(rung.is_none());
            alarm.sleep.deadline()
        };
        let start = set(HOUR) - HOUR;
        set(span) - start
    }

    #[tokio::test]
    async fn a_tick_that_comes_nearer_is_not_missed() {
        assert!(moved_to(HOUR / 4) < HOUR / 2);
    }

    #[tokio::test]
    async fn a_tick_that_moves_on_a_little_sets_no_timer() {
        assert_eq!(moved_to(HOUR + EARLY_MAX), HOUR);
    }

    #[tokio::test]
    async fn a_tick_that_moves_far_on_wakes_nobody_early() {
        assert!(moved_to(2 * HOUR) >= 2 * HOUR);
    }
}
