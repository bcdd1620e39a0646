//! Progress reports of a long verification.

use core::fmt;
use core::time::Duration;
use std::io::Write as _;
use std::time::Instant;

const INTERVAL: Duration = Duration::from_secs(5);

/// Prints at most one line for each [`INTERVAL`].
pub(super) struct Progress {
    type_name: &'static str,
    started: Instant,
    next: Duration,
}

impl Progress {
    pub(super) fn new(type_name: &'static str) -> Self {
        Self {
            type_name,
            started: Instant::now(),
            next: INTERVAL,
        }
    }

    pub(super) fn report(&mut self, done: fmt::Arguments<'_>) {
        let elapsed = self.started.elapsed();
        if elapsed >= self.next {
            self.next = elapsed + INTERVAL;
            let (name, seconds) = (self.type_name, elapsed.as_secs());
            let line = format!("verifying {name}: the laws hold; {done} after {seconds} s\n");
            // The test harness would capture `eprintln!` until the test has ended.
            let _ = std::io::stderr().write_all(line.as_bytes());
        }
    }
}
