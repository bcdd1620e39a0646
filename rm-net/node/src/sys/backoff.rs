//! Exponential backoff with jitter.
//!
//! Each pause is shortened by a random amount, so that the clients of a restarted server do not all
//! reconnect at the same moment.

use std::time::Duration;

/// The pauses between attempts, which double up to a limit.
#[derive(Debug)]
pub(crate) struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    pub(crate) const fn new(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max,
            next: min,
        }
    }

    /// Returns the pause before the next attempt, and doubles the following pause.
    pub(crate) fn next_pause(&mut self) -> Duration {
        let pause = self.pause();
        self.continue_after(self.next);
        pause
    }

    /// Like [`next_pause`](Self::next_pause), but without jitter.
    pub(crate) fn next_exact_pause(&mut self) -> Duration {
        let pause = self.next;
        self.continue_after(pause);
        pause
    }

    /// Sets the next pause as if the previous one had been `pause`.
    pub(crate) fn continue_after(&mut self, pause: Duration) {
        self.next = (2 * pause).min(self.max);
    }

    /// Returns the pause before the next attempt, shortened by up to half.
    pub(crate) fn pause(&self) -> Duration {
        let half = self.next / 2;
        // If the system provides no random numbers, there is no jitter. Clients then retry at the
        // same moment, which is tolerable.
        let random = getrandom::u32().unwrap_or(u32::MAX);
        half + half.mul_f64(f64::from(random) / f64::from(u32::MAX))
    }

    /// Resets to the shortest pause. Call this after a success.
    pub(crate) const fn reset(&mut self) {
        self.next = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn pauses_double_up_to_limit_with_at_most_half_jitter() {
        for _ in 0..200 {
            let mut backoff = Backoff::new(SECOND, 5 * SECOND);
            for longest in [1, 2, 4, 5, 5].map(Duration::from_secs) {
                let pause = backoff.next_pause();
                assert!(
                    (longest / 2..=longest).contains(&pause),
                    "{pause:?} of {longest:?}"
                );
            }
        }
    }

    #[test]
    fn reset_restores_shortest_pause() {
        let mut backoff = Backoff::new(SECOND, 60 * SECOND);
        while backoff.next_pause() < 4 * SECOND {}
        backoff.reset();
        assert!(backoff.next_pause() <= SECOND);
    }
}
