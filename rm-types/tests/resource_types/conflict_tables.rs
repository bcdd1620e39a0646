//! Tests of lock types from conflict tables, against the published matrices.

use core::task::{Context, Poll, Waker};
use std::pin::Pin;

use rm_core::modes::ConflictTable;
use rm_core::resource::ResourceType;
use rm_core::testing::random::Random;
use rm_core::testing::trial::{Deployment, Trial};
use rm_types::{AcquireError, Lock, OwnedLockGuard};

use crate::tables::{Dlm, Intention, PgRow, PgTable};

pub(crate) fn poll<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    Pin::new(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Runs a request that waits only for messages.
pub(crate) fn run<F: Future + Unpin>(network: &mut Deployment, mut request: F) -> F::Output {
    for _ in 0..2 {
        network.settle();
        if let Poll::Ready(outcome) = poll(&mut request) {
            return outcome;
        }
    }
    panic!("the request is blocked");
}

/// Returns a server, and the handles of two clients to one lock.
pub(crate) fn two_clients<T: ConflictTable>() -> (Deployment, [Lock<T>; 2]) {
    let mut network = Deployment::new(&Trial::new(T::default()));
    let locks = ["a", "b"].map(|name| Lock::new(&network.connect(name), "x"));
    (network, locks)
}

/// Compares requests on one node and on two nodes with `matrix`, in which `X` marks a conflict.
fn assert_matrix<T: ConflictTable>(matrix: &[&str]) {
    let (mut network, locks) = two_clients::<T>();
    assert_eq!(T::MODES.len(), matrix.len());
    for other in &locks {
        for (&held, expected) in T::MODES.iter().zip(matrix) {
            let _guard = run(&mut network, locks[0].acquire(held)).expect("free");
            let cell = |&mode: &T::Mode| match run(&mut network, other.try_acquire(mode)) {
                Ok(_) => '.',
                Err(AcquireError::Busy { .. }) => 'X',
                Err(error) => panic!("{error}"),
            };
            assert_eq!(
                T::MODES.iter().map(cell).collect::<String>(),
                *expected,
                "{held:?}"
            );
        }
    }
}

#[test]
fn intention_modes_match_their_matrix() {
    assert_matrix::<Intention>(&["....X", "..XXX", ".X.XX", ".XXXX", "XXXXX"]);
}

#[test]
fn dlm_modes_match_their_matrix() {
    assert_matrix::<Dlm>(&["......", ".....X", "...XXX", "..X.XX", "..XXXX", ".XXXXX"]);
}

#[test]
fn postgres_table_modes_match_their_matrix() {
    assert_matrix::<PgTable>(&[
        ".......X", "......XX", "....XXXX", "...XXXXX", "..XX.XXX", "..XXXXXX", ".XXXXXXX",
        "XXXXXXXX",
    ]);
}

#[test]
fn postgres_row_modes_match_their_matrix() {
    assert_matrix::<PgRow>(&["...X", "..XX", ".XXX", "XXXX"]);
}

/// Nodes that run different versions must derive the same credit from the same table.
#[test]
fn derived_credit_is_stable() {
    let levels = Intention::MODE_LEVELS.iter().map(|it| {
        (
            it.amount.map(|units| units.0),
            it.colour.map(|class| class.0),
        )
    });
    let (one, all) = (100_000, 4_003_546_827_068);
    assert_eq!(
        levels.collect::<Vec<_>>(),
        [
            ([0, one], None),
            ([one, one], Some(1)),
            ([one, one], Some(2)),
            ([all, one], None),
            ([all, all], None)
        ]
    );
}

/// Covers changes of the fast path's mode, and conversions of guards that share the fast path.
#[test]
fn random_calls_succeed_exactly_when_the_table_allows_them() {
    let seed = rm_core::testing::fresh_seed();
    println!("RM_SEED={seed}");
    let mut random = Random::new(seed);
    let (mut network, locks) = two_clients::<PgTable>();
    let mut guards: Vec<OwnedLockGuard<PgTable>> = Vec::new();
    let mut mode = PgTable::MODES[0];
    for _ in 0..5_000 {
        network.tick();
        if random.one_in(2) {
            mode = PgTable::MODES[random.index(PgTable::MODES.len())];
        }
        let chosen = (!guards.is_empty() && !random.one_in(3))
            .then(|| guards.swap_remove(random.index(guards.len())));
        let is_free = guards.iter().all(|it| !PgTable::conflict(it.mode(), mode));
        let Some(mut guard) = chosen else {
            let lock = &locks[usize::from(random.one_in(5))];
            let outcome = run(&mut network, lock.try_acquire_owned(mode));
            assert_eq!(outcome.is_ok(), is_free, "{mode:?} with {guards:?}");
            guards.extend(outcome);
            continue;
        };
        let from = guard.mode();
        let is_weaker = PgTable::MODES
            .iter()
            .all(|&it| PgTable::conflict(from, it) || !PgTable::conflict(mode, it));
        let (outcome, is_allowed) = match random.below(4) {
            0 => (run(&mut network, guard.try_convert(mode)), is_free),
            1 => (guard.downgrade(mode), is_weaker),
            _ => continue,
        };
        assert_eq!(
            outcome.is_ok(),
            is_allowed,
            "{from:?} to {mode:?}: {outcome:?} with {guards:?}"
        );
        assert_eq!(guard.mode(), if is_allowed { mode } else { from });
        guards.push(guard);
    }
}
