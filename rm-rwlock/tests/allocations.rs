//! Tests that acquiring and releasing a cached lock does not allocate.
//!
//! Debug builds of `RwLock` allocate in order to detect nested reads. This test therefore uses the
//! layer below `RwLock`, which is the same in all builds. `cargo xtask bench footprint` checks the
//! whole lock in a release build.

use rm_core::runtime::{Acquire, Ask, FastPath, Held};
use rm_rwlock::doc::{block_on, domain};
use rm_rwlock::{RwCredit, RwLock};

#[test]
fn cached_reads_and_writes_do_not_allocate() {
    let lock = RwLock::new(&domain(), "x");
    let resource = &**lock.resource().expect("the name is valid");
    let ways = [
        (RwCredit::READ, FastPath::Shared),
        (*resource.capital(), FastPath::Exclusive),
    ];
    let use_it = async || {
        for (level, path) in ways {
            let ask = Ask::new(level).fast_path(path);
            drop(Acquire::new(resource, ask).await.expect("cached"));
            drop(Held::try_cached(resource, &level, Some(path), None).expect("cached"));
        }
    };
    block_on(use_it());

    // Count only this thread's allocations, because the test harness allocates concurrently.
    let allocations = allocation_counter::measure(|| (0..1_000).for_each(|_| block_on(use_it())));
    assert_eq!(allocations.count_total, 0);
}
