//! Tests that neither idle recalls nor `try` requests hide a relay's shutdown from its holders.
//!
//! Node 1 is the relay, and node 2 is its client. Node 3 borrows from the root.

use std::time::Duration;

use rm_core::runtime::{AcquireError, Scope};
use rm_rwlock::OwnedWriteGuard;

use super::{DEFAULTS, LIMIT, TABLE, tree, use_twice};
use crate::net::{Net, now, write};

const CREDITORS: &[usize] = &[0, 1, 0];
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// Acquires a lock on `node`, with the promise to yield within two seconds.
fn yielding_hold(net: &mut Net, node: usize) -> OwnedWriteGuard {
    let lock = net.lock(node, "held");
    let request = lock.write_owned().yields_within(Duration::from_secs(2));
    now(net, async { request.await.expect("free") })
}

#[test]
fn earlier_idle_recalls_do_not_hide_the_shutdown_of_a_relay() {
    let mut net = tree(CREDITORS, 0, TABLE);
    let guard = yielding_hold(&mut net, 2);
    use_twice(&mut net, 2, "order", 2 * LIMIT);

    let _shutdown = (net.domain(1)).shut_down_gracefully(Scope::Everything, SHUTDOWN_TIMEOUT);
    for _ in 0..100 {
        net.advance(Duration::from_millis(10));
        net.settle();
    }
    assert!(guard.is_wanted());
}

#[test]
fn idle_recalls_do_not_postpone_the_shutdown_of_a_relay() {
    // Returns the tenths of a second until the hold ends.
    let duration = |limit| {
        let mut net = tree(CREDITORS, 0, limit);
        let guard = yielding_hold(&mut net, 2);
        use_twice(&mut net, 3, "before", LIMIT);

        let _shutdown = (net.domain(1)).shut_down_gracefully(Scope::Everything, SHUTDOWN_TIMEOUT);
        let mut was_wanted = false;
        (0..200).find(|tenth| {
            net.advance(Duration::from_millis(100));
            net.settle();
            if !guard.is_valid() {
                return true;
            }

            for number in 0..40 {
                write(&mut net, 3, &format!("{tenth}/{number}"));
                write(&mut net, 3, &format!("{tenth}/{number}"));
                while net.deliver_one() {
                    assert!(guard.is_wanted() || !was_wanted, "the notice was withdrawn");
                    was_wanted = guard.is_wanted();
                }
            }
            false
        })
    };
    assert_eq!(
        duration(TABLE),
        Some(duration(DEFAULTS).expect("the hold ends"))
    );
}

#[test]
fn try_requests_do_not_postpone_the_shutdown_of_a_relay() {
    // In the second tree, the holder is behind another relay.
    for (creditors, holder) in [(CREDITORS, 2), (&[0, 1, 0, 2], 4)] {
        let mut net = tree(creditors, 0, DEFAULTS);
        let guard = yielding_hold(&mut net, holder);
        let _shutdown = (net.domain(1)).shut_down_gracefully(Scope::Everything, SHUTDOWN_TIMEOUT);
        net.settle();

        // No time passes during a request, so its answer does not come from a time limit.
        let other = net.lock(3, "held");
        for _ in 0..3 {
            net.advance(Duration::from_millis(600));
            let result = now(&mut net, async { other.try_write().await.map(drop) });
            assert!(
                matches!(result, Err(AcquireError::Busy { .. })),
                "{result:?}"
            );
            net.settle();
        }

        net.advance(Duration::from_millis(600));
        assert!(!guard.is_valid(), "the hold has outlasted its promise");
    }
}
