//! Test support that counts how many resources the current thread has visited, in order to check
//! complexity bounds.
//!
//! An input for one session or one resource must not visit all resources. To check this, all code
//! that iterates over a shard or locks a resource reports its visits here.

#[cfg(feature = "testing")]
use core::cell::Cell;

#[cfg(feature = "testing")]
thread_local! {
    static VISITS: Cell<usize> = const { Cell::new(0) };
}

/// Records `more` visits.
#[cfg(feature = "testing")]
pub(in crate::runtime) fn count(more: usize) {
    VISITS.set(VISITS.get() + more);
}

/// Does nothing, because visits are counted only with the `testing` feature.
#[cfg(not(feature = "testing"))]
pub(in crate::runtime) const fn count(_: usize) {}

/// Returns the number of resources that `f` visits.
#[cfg(feature = "testing")]
pub(crate) fn during(f: impl FnOnce()) -> usize {
    let before = VISITS.get();
    f();
    VISITS.get() - before
}
