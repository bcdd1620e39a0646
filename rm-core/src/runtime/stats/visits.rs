//! Test support that counts how many resources the current thread has accessed, in order to check
//! complexity bounds.
//!
//! An input for one session or one resource must not touch all resources. To check this, all code
//! that iterates over a shard or locks a resource reports here how many resources it touched.

#[cfg(feature = "testing")]
use core::cell::Cell;

#[cfg(feature = "testing")]
thread_local! {
    static VISITS: Cell<usize> = const { Cell::new(0) };
}

/// Records that the current thread touched `more` additional resources.
#[cfg(feature = "testing")]
pub(crate) fn count(more: usize) {
    VISITS.set(VISITS.get() + more);
}

/// Does nothing, because resource accesses are counted only with the `testing` feature.
#[cfg(not(feature = "testing"))]
pub(crate) const fn count(_: usize) {}

/// Runs `f` and returns the number of resources that it accessed.
#[cfg(feature = "testing")]
pub(crate) fn during(f: impl FnOnce()) -> usize {
    let before = VISITS.get();
    f();
    VISITS.get() - before
}
