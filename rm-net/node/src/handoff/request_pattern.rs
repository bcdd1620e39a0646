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
/// The highest score for prompt requests. Each prompt request adds one.
const PROMPT_SCORE_MAX: u32 = 16;
/// The amount that a late or missing request subtracts from that score. A thread that is preempted
/// once must not lose the prediction, because a separate return invites further preemptions.
const LATE_PENALTY: u32 = 6;
/// The longest interval between the requests of a client that takes turns with other clients. It
/// covers a few time slices of the scheduler.
const TURN_MAX: Duration = Duration::from_millis(16);
/// How long the direct reader stays after the last request.
const IDLE: Duration = Duration::from_secs(2);

/// The recent requests over one connection. `R` identifies a runtime.
#[derive(Clone, Debug)]
pub(crate) struct RequestPattern<R> {
    runtime: Option<R>,
    /// The number of consecutive requests from `runtime`.
    requests: u32,
    /// The number of consecutive requests that closely followed the previous one.
    frequent: u32,
    /// A score for how reliably a request has promptly followed a return.
    prompt: u32,
    requested_at: Time,
    awaits_grant: bool,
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
            awaits_grant: false,
            returned_at: None,
        }
    }
}

impl<R: PartialEq> RequestPattern<R> {
    pub(crate) fn on_request(&mut self, runtime: Option<R>, now: Time) {
        if runtime != self.runtime {
            *self = Self {
                runtime,
                ..Self::default()
            };
        }
        extend(&mut self.requests, true);

        // A client that takes turns with other clients also waits for their holds.
        let mut interval_max = FREQUENT;
        let pause = self.returned_at.take().map(|at| now.since(at));
        match pause {
            Some(pause) if pause <= PROMPT => {
                self.prompt = PROMPT_SCORE_MAX.min(self.prompt + 1);
                interval_max = TURN_MAX;
            }
            Some(_) => self.prompt = self.prompt.saturating_sub(LATE_PENALTY),
            None => {}
        }
        let is_frequent = now.since(self.requested_at) <= interval_max;
        extend(&mut self.frequent, is_frequent);

        self.requested_at = now;
        self.awaits_grant = true;
    }

    pub(crate) const fn on_grant(&mut self) {
        self.awaits_grant = false;
    }

    /// Returns `true` if no grant has followed the last request, so no new request is imminent.
    pub(crate) const fn awaits_grant(&self) -> bool {
        self.awaits_grant
    }

    pub(crate) const fn on_return(&mut self, now: Time) {
        if self.returned_at.replace(now).is_some() {
            self.prompt = self.prompt.saturating_sub(LATE_PENALTY);
        }
    }

    /// Returns `true` if a request will probably follow the next return promptly.
    pub(crate) const fn expects_request(&self) -> bool {
        self.prompt >= STREAK && self.returned_at.is_none()
    }

    /// Returns `true` if the last request makes its runtime the place for the direct reader.
    pub(crate) const fn has_settled(&self, has_reader: bool) -> bool {
        let required = if has_reader {
            REQUESTS_TO_MOVE
        } else {
            REQUESTS_TO_START
        };
        self.requests == required
    }

    pub(crate) const fn is_frequent(&self) -> bool {
        self.frequent >= STREAK
    }

    /// Returns `true` if the client passes a lock back and forth, and its next turn is due soon.
    pub(crate) fn is_taking_turns(&self, now: Time) -> bool {
        self.prompt >= STREAK && now.since(self.requested_at) <= TURN_MAX
    }

    pub(crate) fn is_idle(&self, now: Time) -> bool {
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

#[cfg(all(test, not(any(rm_loom, rm_shuttle))))]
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
    fn prediction_survives_one_late_request_but_not_two() {
        let mut pattern = pattern(&[1], PROMPT);
        let predictions = [(); 2].map(|()| {
            let now = pattern.requested_at;
            pattern.on_return(now);
            pattern.on_request(Some(1), now.after(PROMPT));
            pattern.on_return(now.after(PROMPT));
            pattern.on_request(Some(1), now.after(FREQUENT));
            pattern.expects_request()
        });
        assert_eq!(predictions, [true, false]);
    }

    #[test]
    fn prompt_requests_are_frequent_even_if_a_turn_takes_a_time_slice() {
        let (mut pattern, mut now) = (RequestPattern::default(), Time::ZERO);
        for _ in 0..10 {
            now = now.after(TURN_MAX / 2);
            pattern.on_return(now);
            pattern.on_request(Some(1), now);
        }
        assert!(pattern.is_frequent() && pattern.is_taking_turns(now.after(TURN_MAX)));
        assert!(!pattern.is_taking_turns(now.after(2 * TURN_MAX)));
    }

    #[test]
    fn return_without_a_request_ends_the_prediction() {
        let mut pattern = pattern(&[1], PROMPT);
        pattern.on_return(Time::MAX);
        assert!(!pattern.expects_request());
    }
}
