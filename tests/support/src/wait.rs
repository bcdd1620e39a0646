//! Blocks a thread until a condition holds. Async tests use `net::until`.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

use crate::process::TIMEOUT;

/// The shortest pause between two checks.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Blocks until `check` returns `true`, `Some` or `Ok`, and returns the value.
///
/// Panics after [`TIMEOUT`]. The message includes the last `Err`.
#[track_caller]
pub fn wait_until<C: Checked>(what: &str, check: impl FnMut() -> C) -> C::Value {
    wait_at_most(TIMEOUT, what, check)
}

/// Like [`wait_until`], but panics after `timeout`.
#[track_caller]
pub fn wait_at_most<C: Checked>(
    timeout: Duration,
    what: &str,
    mut check: impl FnMut() -> C,
) -> C::Value {
    let start = Instant::now();
    loop {
        let last = match check().into_result() {
            Ok(value) => return value,
            Err(last) => last,
        };

        let waited = start.elapsed();
        assert!(waited < timeout, "timed out waiting until {what}: {last:?}");

        // Many checks start a process, so a long wait checks less often.
        thread::sleep((waited / 20).min(timeout / 500).max(PAUSE_MIN));
    }
}

/// The result of checking a condition once.
pub trait Checked {
    /// The value that the wait returns.
    type Value;

    /// Returns the value if the condition holds, or else the observed state.
    fn into_result(self) -> Result<Self::Value, impl Debug>;
}

impl Checked for bool {
    type Value = ();

    fn into_result(self) -> Result<(), impl Debug> {
        self.then_some(()).into_result()
    }
}

impl<T> Checked for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, impl Debug> {
        self.ok_or("the condition never held")
    }
}

impl<T, E: Debug> Checked for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, impl Debug> {
        self
    }
}
