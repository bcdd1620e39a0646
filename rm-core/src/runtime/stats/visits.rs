//! A count of the resources that the present thread has looked at, for the tests of bounds and nothing else.
//!
//! An input that concerns one session, or one resource, must not look at all of them. So whatever goes over the places of a
//! shard, or locks a resource, says so here.

#[cfg(feature = "testing")]
use core::cell::Cell;

#[cfg(feature = "testing")]
thread_local! {
    static VISITS: Cell<usize> = const { Cell::new(0) };
}

/// So many more were looked at.
#[cfg(feature = "testing")]
pub(in crate::runtime) fn count(more: usize) {
    VISITS.set(VISITS.get() + more);
}

/// So many more were looked at.
#[cfg(not(feature = "testing"))]
pub(in crate::runtime) const fn count(_: usize) {}

/// Counts the resources that `f` looks at.
#[cfg(feature = "testing")]
pub(crate) fn during(f: impl FnOnce()) -> usize {
    let before = VISITS.get();
    f();
    VISITS.get() - before
}
