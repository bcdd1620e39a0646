//! Counters of the current thread's work, with which tests check complexity bounds.

use core::cell::Cell;
use std::thread::LocalKey;

pub(crate) type Counter = LocalKey<Cell<usize>>;

thread_local! {
    /// The resources that were locked, or passed in a shard. An input for one session or one
    /// resource must not touch all resources.
    pub(crate) static VISITS: Cell<usize> = const { Cell::new(0) };
    /// The requests and debtors that walks have examined.
    pub(crate) static WORK: Cell<usize> = const { Cell::new(0) };
}

/// Adds `more` to `counter`. Does nothing without the `testing` feature.
#[inline]
pub(crate) fn count(counter: &'static Counter, more: usize) {
    if cfg!(feature = "testing") {
        counter.set(counter.get() + more);
    }
}
