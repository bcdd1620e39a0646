//! Scenarios that convert a held lock to another mode. A conversion must neither release the lock
//! temporarily nor wait forever.

use std::sync::Arc;

use crate::by_hand::ByHand;
use crate::engine::{block_on, join, thread};
use crate::lock::Converts;
use crate::witness::Witness;

/// Races an upgrade against the release of the hold that blocks it. The upgrade must be woken and
/// granted.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn upgrade_races_release<L: Converts>(held: L::Mode, other: L::Mode, to: L::Mode) {
    let lock = L::new();
    let witness = Arc::new(Witness::<L>::default());
    let (mut first, second) = two(&lock, held, other);
    let thread = {
        let witness = Arc::clone(&witness);
        thread::spawn(move || {
            witness.visit(other);
            drop(second);
        })
    };
    assert!(
        block_on(L::convert(&mut first, to)),
        "the only conversion should succeed"
    );
    witness.visit(to);
    join(thread);
    drop(first);
    lock.assert_idle();
}

/// Races the cancellation of an upgrade against its grant. Afterward, modes compatible with the
/// original hold must still be available. An irreversible conversion is first converted back.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn upgrade_given_up_races_grant<L: Converts>(held: L::Mode, other: L::Mode, to: L::Mode) {
    let lock = L::new();
    let (mut first, second) = two(&lock, held, other);
    let converting = ByHand::new(Box::pin(L::convert(&mut first, to))).expect_waiting();
    let thread = thread::spawn(move || drop(second));
    drop(converting);
    join(thread);

    // The grant may have won the race, and the guard may then have kept the new mode.
    if !L::is_reversible(held, to) {
        let is_restored = ByHand::new(Box::pin(L::convert(&mut first, held))).expect_ready();
        assert!(is_restored, "the only holder should be able to convert");
    }

    drop(ByHand::new(lock.acquire(other)).expect_ready());
    drop(first);
    lock.assert_idle();
}

/// Races two upgrades that block each other. If one upgrade is refused and its holder releases the
/// lock, the other upgrade must succeed.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn rival_upgrades_end<L: Converts>(held: L::Mode, to: L::Mode) {
    let lock = L::new();
    let witness = Arc::new(Witness::<L>::default());
    let (first, second) = two(&lock, held, held);
    let upgrade = |mut guard: L::Guard| {
        let witness = Arc::clone(&witness);
        move || {
            let is_granted = block_on(L::convert(&mut guard, to));
            witness.visit(if is_granted { to } else { held });
            drop(guard);
            is_granted
        }
    };
    let thread = thread::spawn(upgrade(second));
    let here = upgrade(first)();
    let there = join(thread);
    assert!(here || there, "both were refused");
    lock.assert_idle();
}

/// Races a downgrade against a request that conflicts only with the original mode. The request must
/// be granted while the downgraded hold remains.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn downgrade_admits<L: Converts>(held: L::Mode, to: L::Mode, waiting: L::Mode) {
    let lock = L::new();
    let witness = Arc::new(Witness::<L>::default());
    let mut guard = ByHand::new(lock.acquire(held)).expect_ready();
    let thread = {
        let (lock, witness) = (lock.clone(), Arc::clone(&witness));
        thread::spawn(move || {
            let guard = block_on(lock.acquire(waiting));
            witness.visit(waiting);
            drop(guard);
        })
    };
    witness.visit(held);
    let is_less = ByHand::new(Box::pin(L::convert(&mut guard, to))).expect_ready();
    assert!(is_less, "a downgrade should never be refused");
    witness.visit(to);
    join(thread);
    drop(guard);
    lock.assert_idle();
}

fn two<L: Converts>(lock: &L, first: L::Mode, second: L::Mode) -> (L::Guard, L::Guard) {
    let take = |mode| ByHand::new(lock.acquire(mode)).expect_ready();
    (take(first), take(second))
}
