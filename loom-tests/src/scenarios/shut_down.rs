//! Shutdown scenarios. When a node shuts down, all holders and waiters must be notified, and no
//! further request may be granted.

use crate::by_hand::ByHand;
use crate::engine::{block_on, join, thread};
use crate::lock::ShutsDown;

/// Races a request against shutdown. The request must be granted or fail, and any later request
/// must fail.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn shut_down_races_request<L: ShutsDown>(asked: L::Mode) {
    let lock = L::new();
    let thread = {
        let lock = lock.clone();
        thread::spawn(move || drop(block_on(lock.acquire_if_up(asked))))
    };
    lock.shut_down();
    join(thread);
    let late = ByHand::new(lock.acquire_if_up(asked)).expect_ready();
    assert!(late.is_none(), "granted after shutdown");
    lock.assert_unused();
}

/// Races a blocked request against shutdown. The holder must lose its hold, and the request must
/// fail.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn shut_down_races_waiter<L: ShutsDown>(held: L::Mode, asked: L::Mode) {
    let lock = L::new();
    let guard = ByHand::new(lock.acquire_if_up(held)).expect_ready();
    let guard = guard.expect("the node should be running");
    let thread = {
        let lock = lock.clone();
        thread::spawn(move || block_on(lock.acquire_if_up(asked)).is_some())
    };
    lock.shut_down();
    assert!(!L::is_valid(&guard), "hold is still valid after shutdown");
    assert!(
        !join(thread),
        "granted despite a conflicting hold, or after shutdown"
    );
    drop(guard);
    lock.assert_unused();
}

/// Races a release against shutdown. The pending request must be woken, whether it is granted or
/// fails.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn shut_down_races_release<L: ShutsDown>(held: L::Mode, asked: L::Mode) {
    let lock = L::new();
    let guard = ByHand::new(lock.acquire_if_up(held)).expect_ready();
    let waiting = ByHand::new(lock.acquire_if_up(asked)).expect_waiting();
    let thread = thread::spawn(move || drop(guard));
    lock.shut_down();
    join(thread);
    let late = waiting.expect_woken();
    assert!(
        !late.is_some_and(|guard| L::is_valid(&guard)),
        "granted after shutdown"
    );
    lock.assert_unused();
}
