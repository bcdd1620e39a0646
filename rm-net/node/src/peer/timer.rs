//! A session timer that is reset only when necessary.
//!
//! Every packet moves the session's next tick slightly. Resetting a runtime timer reads clocks and
//! may wake another thread. An early tick is harmless, so the timer is allowed to fire early
//! instead.

use std::pin::Pin;
use std::time::Duration;

use rm_core::time::Time;
use tokio::time::{Instant, Sleep, sleep};

/// How early the timer may fire. A timer that would fire any earlier is reset, so that an idle
/// session wakes only for its lease renewals.
const EARLY_MAX: Duration = Duration::from_millis(500);
/// The duration that stands for a deadline that never comes.
const SLEEP_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// A timer that may fire early but never late.
pub(super) struct Alarm {
    sleep: Pin<Box<Sleep>>,
    /// The deadline that the timer is set to, on the lease clock.
    at: Option<Time>,
}

impl Alarm {
    pub(super) fn new() -> Self {
        Self {
            sleep: Box::pin(sleep(Duration::MAX)),
            at: None,
        }
    }

    /// Clears the stored deadline, so that the next wait resets the timer. This is needed because
    /// timers stop while the machine is suspended.
    pub(super) const fn unset(&mut self) {
        self.at = None;
    }

    /// Waits until `due`. May return up to [`EARLY_MAX`] early. Reads the clock only when it resets
    /// the timer. Cancel safe.
    pub(super) async fn rings(&mut self, clock: impl FnOnce() -> Time, due: Time) {
        if self
            .at
            .is_none_or(|at| due < at || due.since(at) > EARLY_MAX)
        {
            // Unlike replacing the timer, postponing it does not lock the runtime's timer wheel.
            let left = due.since(clock()).min(SLEEP_MAX);
            self.sleep.as_mut().reset(Instant::now() + left);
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

    /// Sets an alarm to one hour, reschedules it to `duration`, and returns the delay after which
    /// it will fire.
    fn moved_to(duration: Duration) -> Duration {
        let mut alarm = Alarm::new();
        let mut set = |duration| {
            let rung = alarm
                .rings(|| Time::ZERO, Time::ZERO.after(duration))
                .now_or_never();
            assert!(rung.is_none());
            alarm.sleep.deadline()
        };
        let start = set(HOUR) - HOUR;
        set(duration) - start
    }

    #[tokio::test]
    async fn earlier_deadline_resets_timer() {
        assert!(moved_to(HOUR / 4) < HOUR / 2);
    }

    #[tokio::test]
    async fn slightly_later_deadline_keeps_timer() {
        assert_eq!(moved_to(HOUR + EARLY_MAX), HOUR);
    }

    #[tokio::test]
    async fn much_later_deadline_resets_timer() {
        assert!(moved_to(2 * HOUR) >= 2 * HOUR);
    }
}
