//! Test support that counts the work of the current thread's walks, in order to check complexity
//! bounds.

use core::cell::Cell;

thread_local! {
    static WORK: Cell<usize> = const { Cell::new(0) };
}

/// Records that a walk has examined `more` requests and debtors.
pub(in crate::owner) fn count(more: usize) {
    WORK.set(WORK.get() + more);
}

/// Runs `f` and returns the number of requests and debtors that its walks examined.
pub(crate) fn during(f: impl FnOnce()) -> usize {
    let before = WORK.get();
    f();
    WORK.get() - before
}
