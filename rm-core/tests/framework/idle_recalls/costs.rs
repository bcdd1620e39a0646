//! Tests of the cost of recalls that free nothing. Each compares a run near a limit with a run
//! under the default limits.

use std::time::Duration;

use rm_core::driver::Driver;

use super::{DEFAULTS, LIMIT, QUOTA, TABLE, THRESHOLD, hold, tree, use_twice};
use crate::net::{now, write};

#[test]
fn new_name_costs_a_bounded_number_of_messages_alongside_shared_holds() {
    const READERS: usize = 20;
    const NAMES: usize = 50;
    let messages_per_name = |limit| {
        let mut net = tree(&[0; READERS + 1], 0, limit);
        let mut guards = Vec::new();
        for number in 0..THRESHOLD {
            for node in 1..=READERS {
                let lock = net.lock(node, &format!("held/{number}"));
                guards.push(now(&mut net, async {
                    lock.read_owned().await.expect("capacity")
                }));
            }
        }
        net.settle();

        let before = net.sent().0;
        use_twice(&mut net, READERS + 1, "new", NAMES);
        (net.sent().0 - before) / NAMES as u64
    };

    let (near, far) = (messages_per_name(TABLE), messages_per_name(DEFAULTS));
    assert!(near <= far + 12, "messages per name: {near}, not {far}");
}

#[test]
fn handovers_of_an_existing_lock_soon_recall_nothing_else() {
    // Returns the number of messages for the first 1,000 handovers, and for the next 1,000.
    let messages = |limit| {
        let mut net = tree(&[0, 0], 0, limit);
        let _guards = hold(&mut net, 1, THRESHOLD);
        net.settle();

        [(); 2].map(|()| {
            let before = net.sent().0;
            for node in [1, 2].repeat(500) {
                write(&mut net, node, "shared");
                net.settle();
            }
            net.sent().0 - before
        })
    };

    let far = messages(DEFAULTS);
    for limit in [TABLE, QUOTA] {
        let near = messages(limit);
        assert!(near[0] <= 2 * far[0], "messages: {near:?}, not {far:?}");
        assert!(
            near[1] <= far[1] * 11 / 10,
            "messages: {near:?}, not {far:?}"
        );
    }
}

#[test]
fn values_at_the_threshold_leave_their_hot_locks_cached() {
    const HOT: usize = 10;
    // Returns the misses of each hot lock during a limit's worth of new names.
    let misses = |limit| {
        let mut net = tree(&[0, 0, 0], 0, limit);
        for number in 0..THRESHOLD {
            let lock = net.lock(3, &format!("valued/{number}"));
            let guard = now(&mut net, async { lock.write().await.expect("capacity") });
            guard.set_value("kept").expect("a writer");
        }
        for _ in 0..30 {
            net.advance(Duration::from_secs(60));
            net.sweep();
        }

        // Recalling these locks frees nothing, because their values stay.
        let hot = (0..HOT).map(|number| net.lock(1, &format!("valued/{number}")));
        let hot: Vec<_> = hot.collect();
        let mut misses = 0;
        for number in 0..LIMIT {
            for lock in hot.iter().filter(|lock| lock.try_write_cached().is_none()) {
                misses += usize::from(number > 0);
                now(&mut net, async { drop(lock.write().await.expect("free")) });
            }

            write(&mut net, 2, &format!("new/{number}"));
            net.settle();
            net.end(2);
            net.replace(2);
            net.join(2);
            Driver::of(net.domain(0)).sweep();
        }
        misses / HOT
    };

    let (near, far) = (misses(TABLE), misses(DEFAULTS));
    assert!(near <= far + 3, "misses: {near}, not {far}");
}
