//! Tokio's cooperative budget, of which each completed await of a tokio type uses one unit.

use core::fmt::{self, Write as _};
use core::task::{Context, Poll, Waker};
use std::sync::OnceLock;

use tokio::runtime::Builder;
use tokio::task::coop::{RestoreOnPending, has_budget_remaining, poll_proceed};

/// The budget at the start of a poll.
pub(super) const FULL: u8 = 128;

/// Returns the budget of the current poll, if it has one that is readable.
pub(super) fn remaining() -> Option<u8> {
    is_readable().then(parse_budget)?
}

/// Returns `true` if this version of tokio shows its budget as this module assumes.
pub(super) fn is_readable() -> bool {
    static IS_READABLE: OnceLock<bool> = OnceLock::new();

    // The current thread may already run a runtime.
    let check = || std::thread::spawn(|| counts_down(parse_budget)).join();
    *IS_READABLE.get_or_init(|| check().unwrap_or(false))
}

/// Returns `true` if `read` starts at [`FULL`] in a new poll, and follows each unit that is used.
fn counts_down(read: fn() -> Option<u8>) -> bool {
    let use_unit = || take_unit().map(|unit| unit.made_progress());
    let is_left = |units| read() == Some(units) && use_unit().is_some() == (units > 0);
    let runtime = Builder::new_current_thread().build();
    runtime.is_ok_and(|runtime| runtime.block_on(async { (0..=FULL).rev().all(is_left) }))
}

fn parse_budget() -> Option<u8> {
    let Some(unit) = take_unit() else {
        return Some(0);
    };

    // Only `Debug` shows the number. Using up the budget to count it would be much slower.
    let mut number = FirstNumber(None);
    let _ = write!(number, "{unit:?}");
    number.0
}

/// Makes the current poll yield after `awaits` more awaits, unless the result is dropped first.
pub(super) fn limit(awaits: u8) -> Option<RestoreOnPending> {
    let excess = remaining()?.checked_sub(awaits)?;
    let mut units = (0..excess).filter_map(|_| take_unit());
    let first = units.next();
    units.for_each(|unit| unit.made_progress());
    first
}

fn take_unit() -> Option<RestoreOnPending> {
    let mut cx = Context::from_waker(Waker::noop());
    match has_budget_remaining().then(|| poll_proceed(&mut cx))? {
        Poll::Ready(unit) => Some(unit),
        Poll::Pending => None,
    }
}

/// A writer that stops at the first number.
struct FirstNumber(Option<u8>);

impl fmt::Write for FirstNumber {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if let [b'0'..=b'9', ..] = text.as_bytes() {
            self.0 = text.parse().ok();
            return Err(fmt::Error);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_true_budget_passes_the_check() {
        assert!(is_readable());
        assert!(!counts_down(|| None));
        assert!(!counts_down(|| Some(FULL)));
        assert!(!counts_down(|| parse_budget()?.checked_sub(1)));
    }
}
