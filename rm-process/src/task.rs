//! Detection of tokio tasks, which must not block their thread.

use std::task::{Context, Waker};

use tokio::runtime::Handle;
use tokio::task::coop;

/// An upper bound on the cooperative scheduling budget that a runtime gives a task per poll.
const BUDGET_MAX: usize = 1_024;

/// Returns `false` if this thread is polling a future for a tokio runtime.
///
/// Only such a future has a cooperative scheduling budget. The closures of `spawn_blocking` and
/// `block_in_place` have none. The check exhausts the budget.
#[must_use]
pub fn may_block() -> bool {
    let mut cx = Context::from_waker(Waker::noop());
    let mut step = || coop::poll_proceed(&mut cx).map(|step| step.made_progress());
    Handle::try_current().is_err() || (0..BUDGET_MAX).all(|_| step().is_ready())
}

/// Checks the caller of a `blocking` method.
///
/// # Panics
///
/// Panics unless this thread [may block](may_block).
#[track_caller]
pub fn assert_may_block() {
    assert!(
        may_block(),
        "`blocking` would stall every other task on this thread; await the request, or call \
         it in `spawn_blocking`"
    );
}
