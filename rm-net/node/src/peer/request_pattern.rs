//! Tracks where and how often a client's requests are made, to decide which task reads the answers.

use std::time::Duration;

use rm_core::time::Time;

/// Number of consecutive requests from one runtime after which the direct reader starts there. A
/// program that takes one lock and exits does not pay for it.
const REQUESTS_TO_START: u32 = 2;
/// Number of consecutive requests from another runtime after which the direct reader moves there.
const REQUESTS_TO_MOVE: u32 = 32;
/// Number of consecutive observations that establish a pattern.
const STREAK: u32 = 4;
/// The longest interval between two requests that count as frequent.
const FREQUENT: Duration = Duration::from_millis(2);
/// The longest interval between a return and a request that counts as prompt.
const PROMPT: Duration = Duration::from_micros(25);
/// How long the direct reader stays after the last request.
const IDLE: Duration = Duration::from_secs(2);

/// The recent requests over one connection. `R` identifies a runtime.
#[derive(Debug)]
pub(super) struct RequestPattern<R> {
    runtime: Option<R>,
    /// The number of consecutive requests from `runtime`.
    requests: u32,
    /// The number of consecutive requests that closely followed the previous one.
    frequent: u32,
    /// The number of consecutive returns that a request promptly followed.
    prompt: u32,
    requested_at: Time,
    /// The time of the last return, unless a request has followed it.
    returned_at: Option<Time>,
}

impl<R> Default for RequestPattern<R> {
    fn default() -> Self {
        Self {
            runtime: None,
            requests: 0,
            frequent: 0,
            prompt: 0,
            requested_at: Time::ZERO,
            returned_at: None,
        }
    }
}

impl<R: PartialEq> RequestPattern<R> {
    pub(super) fn on_request(&mut self, runtime: Option<R>, now: Time) {
        if runtime != self.runtime {
            *self = Self {
                runtime,
                ..Self::default()
            };
        }
        extend(&mut self.requests, true);
        extend(&mut self.frequent, now.since(self.requested_at) <= FREQUENT);
        if let Some(returned_at) = self.returned_at.take() {
            extend(&mut self.prompt, now.since(returned_at) <= PROMPT);
        }
        self.requested_at = now;
    }

    pub(super) const fn on_return(&mut self, now: Time) {
        if self.returned_at.replace(now).is_some() {
            self.prompt = 0;
        }
    }

    /// Returns `true` if a request will probably follow the next return promptly.
    pub(super) const fn expects_request(&self) -> bool {
        self.prompt >= STREAK && self.returned_at.is_none()
    }

    /// Returns `true` if the last request makes its runtime the place for the direct reader.
    pub(super) const fn has_settled(&self, has_reader: bool) -> bool {
        self.requests
            == if has_reader {
                REQUESTS_TO_MOVE
            } else {
                REQUESTS_TO_START
            }
    }

    pub(super) const fn is_frequent(&self) -> bool {
        self.frequent >= STREAK
    }

    pub(super) fn is_idle(&self, now: Time) -> bool {
        now.since(self.requested_at) > IDLE
    }
}

/// Extends a streak, or ends it.
const fn extend(streak: &mut u32, continues: bool) {
    *streak = if continues {
        streak.saturating_add(1)
    } else {
        0
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes ten requests from the given runtimes in turn. Each follows a return after `delay`.
    fn pattern(runtimes: &[u8], delay: Duration) -> RequestPattern<u8> {
        let (mut pattern, mut now) = (RequestPattern::default(), Time::ZERO);
        for &runtime in runtimes.iter().cycle().take(10) {
            pattern.on_return(now);
            now = now.after(delay);
            pattern.on_request(Some(runtime), now);
        }
        pattern
    }

    #[test]
    fn only_close_requests_from_one_runtime_are_frequent() {
        assert!(pattern(&[1], FREQUENT).is_frequent());
        assert!(!pattern(&[1], 2 * FREQUENT).is_frequent());
        assert!(!pattern(&[1, 2], FREQUENT).is_frequent());
    }

    #[test]
    fn return_waits_only_if_requests_followed_promptly() {
        assert!(pattern(&[1], PROMPT).expects_request());
        assert!(!pattern(&[1], 2 * PROMPT).expects_request());
    }

    #[test]
    fn return_without_a_request_ends_the_prediction() {
        let mut pattern = pattern(&[1], PROMPT);
        pattern.on_return(Time::MAX);
        assert!(!pattern.expects_request());
    }
}
