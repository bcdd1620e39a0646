//! Single-node scenarios for exclusion, handover, cancellation and ordering.

use core::task::Poll;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::by_hand::ByHand;
use crate::engine::{block_on, join, thread};
use crate::lock::ModelLock;
use crate::witness::Witness;

/// Acquires and releases each mode on its own thread. Conflicting holds must never overlap, and
/// every request must be granted.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn exclusion<L: ModelLock>(modes: &[L::Mode]) {
    let lock = L::new();
    let witness = Arc::new(Witness::<L>::default());
    let visit = |mode| {
        let (lock, witness) = (lock.clone(), Arc::clone(&witness));
        move || {
            let guard = block_on(lock.acquire(mode));
            witness.visit(mode);
            drop(guard);
        }
    };
    let (&mine, others) = modes.split_first().expect("at least one mode");
    let threads: Vec<_> = others.iter().map(|&m| thread::spawn(visit(m))).collect();
    visit(mine)();
    threads.into_iter().for_each(join);
    assert_eq!(witness.visited(), modes.len());
    lock.assert_idle();
}

/// Races a release against new requests. Every request must be granted, with no lost wake-up.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn hand_over<L: ModelLock>(held: L::Mode, asked: &[L::Mode]) {
    let lock = L::new();
    let witness = Arc::new(Witness::<L>::default());
    let guard = ByHand::new(lock.acquire(held)).expect_ready();
    let ask = |&mode: &L::Mode| {
        let (lock, witness) = (lock.clone(), Arc::clone(&witness));
        thread::spawn(move || {
            let guard = block_on(lock.acquire(mode));
            witness.visit(mode);
            drop(guard);
        })
    };
    let threads: Vec<_> = asked.iter().map(ask).collect();
    witness.visit(held);
    drop(guard);
    threads.into_iter().for_each(join);
    lock.assert_idle();
}

/// Drops a pending request on another thread while the holder releases the lock, so that the
/// cancellation races the grant. The next request in the queue must still be granted.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn cancel_races_grant<L: ModelLock>(held: L::Mode, cancelled: L::Mode, later: L::Mode) {
    let lock = L::new();
    let guard = ByHand::new(lock.acquire(held)).expect_ready();
    let waiting = ByHand::new(lock.acquire(cancelled)).expect_waiting();
    let behind = ByHand::new(lock.acquire(later)).expect_waiting();
    let thread = thread::spawn(move || drop(waiting));
    drop(guard);
    join(thread);
    drop(behind.expect_woken());
    lock.assert_idle();
}

/// Drops a pending request while the lock remains held. A later request that is compatible with the
/// holder must be granted without waiting for the release.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn cancel_lets_others_pass<L: ModelLock>(held: L::Mode, cancelled: L::Mode, passing: L::Mode) {
    let lock = L::new();
    let guard = ByHand::new(lock.acquire(held)).expect_ready();
    let waiting = ByHand::new(lock.acquire(cancelled)).expect_waiting();
    let passing = {
        let lock = lock.clone();
        thread::spawn(move || drop(block_on(lock.acquire(passing))))
    };
    drop(waiting);
    join(passing);
    drop(guard);
    lock.assert_idle();
}

/// Polls and drops a new request while the holder releases the lock. Any credit granted to the
/// request must be returned.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn ask_and_give_up<L: ModelLock>(held: L::Mode, asked: L::Mode) {
    let lock = L::new();
    let guard = ByHand::new(lock.acquire(held)).expect_ready();
    let thread = {
        let lock = lock.clone();
        thread::spawn(move || {
            let mut asking = ByHand::new(lock.acquire(asked));
            // The request may remain pending, or be granted on the first or second poll.
            if asking.poll().is_pending() {
                let _ = asking.poll();
            }
        })
    };
    drop(guard);
    join(thread);
    lock.assert_idle();
}

/// Drops a guard on a different thread from the one that acquired it, concurrently with a new
/// request.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn guard_dropped_elsewhere<L: ModelLock>(held: L::Mode, asked: L::Mode) {
    let lock = L::new();
    let guard = ByHand::new(lock.acquire(held)).expect_ready();
    let thread = thread::spawn(move || drop(guard));
    drop(block_on(lock.acquire(asked)));
    join(thread);
    lock.assert_idle();
}

/// Checks that `try_acquire` completes on its first poll, regardless of what the holder does
/// concurrently.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn try_never_waits<L: ModelLock>(held: L::Mode, tried: L::Mode) {
    let lock = L::new();
    let witness = Arc::new(Witness::<L>::default());
    let guard = ByHand::new(lock.acquire(held)).expect_ready();
    let thread = {
        let (lock, witness) = (lock.clone(), Arc::clone(&witness));
        thread::spawn(move || {
            if let Some(guard) = ByHand::new(lock.try_acquire(tried)).expect_ready() {
                witness.visit(tried);
                drop(guard);
            }
        })
    };
    witness.visit(held);
    drop(guard);
    join(thread);
    lock.assert_idle();
}

/// Races `try_acquire` against `acquire` on a free lock. Conflicting holds must never overlap, and
/// `acquire` must succeed.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn try_races_request<L: ModelLock>(asked: L::Mode, tried: L::Mode) {
    let lock = L::new();
    let witness = Arc::new(Witness::<L>::default());
    let thread = {
        let (lock, witness) = (lock.clone(), Arc::clone(&witness));
        thread::spawn(move || {
            if let Some(guard) = ByHand::new(lock.try_acquire(tried)).expect_ready() {
                witness.visit(tried);
                drop(guard);
            }
        })
    };
    let guard = block_on(lock.acquire(asked));
    witness.visit(asked);
    drop(guard);
    join(thread);
    lock.assert_idle();
}

/// Checks that a new request does not overtake an earlier, conflicting request.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn late_comer_waits<L: ModelLock>(held: L::Mode, waiting: L::Mode, late: L::Mode) {
    let lock = L::new();
    let guard = ByHand::new(lock.acquire(held)).expect_ready();
    let mut first = ByHand::new(lock.acquire(waiting)).expect_waiting();
    // A `std` atomic, because it is used only for an assertion and should add no branches.
    let served = Arc::new(AtomicBool::new(false));
    let thread = {
        let (lock, served) = (lock.clone(), Arc::clone(&served));
        thread::spawn(move || {
            let guard = block_on(lock.acquire(late));
            let is_served = served.load(Ordering::Relaxed);
            assert!(is_served, "a later request overtook an earlier one");
            drop(guard);
        })
    };
    drop(guard);
    let Poll::Ready(guard) = first.poll() else {
        panic!("the oldest request is still pending after the last conflicting hold was released");
    };
    served.store(true, Ordering::Relaxed);
    drop(guard);
    join(thread);
    lock.assert_idle();
}
