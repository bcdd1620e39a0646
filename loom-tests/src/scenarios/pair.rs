//! Two-node scenarios, in which credit moves between nodes while it is being acquired, held or
//! canceled.

use core::task::Poll;
use std::sync::Arc;

use crate::by_hand::ByHand;
use crate::engine::{join, thread};
use crate::lock::{Guard, Mode, ModelLock as _, ModelPair};
use crate::witness::Witness;

/// Races a recall of the debtor's cached credit against two acquisitions from that cache. The
/// root's request must be granted, and the holds must never overlap.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn recall_races_cached_take<P: ModelPair>(cached: Mode<P>, asked: Mode<P>) {
    let (pair, witness) = new::<P>();
    drop(debtor_holds(&pair, cached));
    let (debtor, inside) = (pair.clone(), Arc::clone(&witness));
    root_asks_while(&pair, &witness, asked, move || {
        for _ in 0..2 {
            if let Some(guard) = debtor.take_cached(cached) {
                inside.visit(cached);
                drop(guard);
            }
        }
    });
}

/// Races a recall against the debtor's release of the recalled credit.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn recall_races_release<P: ModelPair>(held: Mode<P>, asked: Mode<P>) {
    let (pair, witness) = new::<P>();
    let guard = debtor_holds(&pair, held);
    let inside = Arc::clone(&witness);
    root_asks_while(&pair, &witness, asked, move || {
        inside.visit(held);
        drop(guard);
    });
}

/// Races the debtor's request for credit against a release on the root. The debtor's request must
/// be woken and granted.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn want_races_release<P: ModelPair>(held: Mode<P>, asked: Mode<P>) {
    let (pair, witness) = new::<P>();
    let guard = ByHand::new(pair.root().acquire(held)).expect_ready();
    let asking = ByHand::new(pair.debtor().acquire(asked)).expect_waiting();
    let inside = Arc::clone(&witness);
    let thread = thread::spawn(move || {
        inside.visit(held);
        drop(guard);
    });
    pair.carry_up();
    join(thread);
    pair.settle();
    let guard = asking.expect_woken();
    witness.visit(asked);
    drop(guard);
    pair.settle();
    pair.assert_idle();
}

/// Cancels a request on the debtor while its grant is in flight. The granted credit must remain
/// cached and usable.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn grant_races_cancel<P: ModelPair>(asked: Mode<P>) {
    let (pair, _) = new::<P>();

    // A mode that needs no credit, such as a null lock, has no grant.
    if pair.take_cached(asked).is_some() {
        return;
    }

    let asking = ByHand::new(pair.debtor().acquire(asked)).expect_waiting();
    pair.carry_up();
    let thread = thread::spawn(move || drop(asking));
    pair.carry_down();
    join(thread);
    pair.settle();
    pair.assert_idle();
    drop(debtor_holds(&pair, asked));
}

/// Races the return of the debtor's unused credit against a cached acquisition on the debtor.
///
/// # Panics
///
/// Panics if the lock does not behave as described.
pub fn spare_return_races_cached_take<P: ModelPair>(cached: Mode<P>) {
    let (pair, _) = new::<P>();
    drop(debtor_holds(&pair, cached));
    let debtor = pair.clone();
    let thread = thread::spawn(move || drop(debtor.take_cached(cached)));
    pair.return_spare();
    join(thread);
    pair.settle();
    pair.assert_idle();
}

/// Acquires the lock on the root while the `debtor` closure runs on another thread.
fn root_asks_while<P: ModelPair>(
    pair: &P,
    witness: &Arc<Witness<P::Lock>>,
    asked: Mode<P>,
    debtor: impl FnOnce() + Send + 'static,
) {
    let mut asking = ByHand::new(pair.root().acquire(asked)).expect_waiting();
    let thread = thread::spawn(debtor);
    pair.carry_down();
    pair.carry_up();
    let early = match asking.poll() {
        Poll::Ready(guard) => {
            witness.visit(asked);
            Ok(guard)
        }
        Poll::Pending => Err(asking),
    };
    join(thread);
    let guard = early.unwrap_or_else(|asking| {
        pair.settle();
        let guard = asking.expect_woken();
        witness.visit(asked);
        guard
    });
    drop(guard);
    pair.settle();
    pair.assert_idle();
}

fn debtor_holds<P: ModelPair>(pair: &P, mode: Mode<P>) -> Guard<P> {
    let mut asking = ByHand::new(pair.debtor().acquire(mode));
    match asking.poll() {
        Poll::Ready(cached) => cached,
        Poll::Pending => {
            pair.settle();
            asking.expect_woken()
        }
    }
}

fn new<P: ModelPair>() -> (P, Arc<Witness<P::Lock>>) {
    (P::new(), Arc::default())
}
