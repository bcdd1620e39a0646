//! Simulations of many or long deadlocks, which must end quickly within the probe budgets.
//!
//! Each probe message takes one tick of simulated time. Credit messages arrive within the tick.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::runtime::{AcquireError, LockTransaction};
use rm_rwlock::RwLock;

use crate::net::{Net, Woken};

const TICK: Duration = Duration::from_micros(200);

/// Acquires both locks with the documented retry loop, and returns the number of denials.
async fn transfer(mut transaction: LockTransaction, [from, to]: [RwLock; 2]) -> usize {
    let mut denials = 0;
    loop {
        let _first = from
            .write()
            .transaction(&transaction)
            .await
            .expect("holds nothing");
        match to.write().transaction(&transaction).await {
            Ok(_) => return denials,
            Err(AcquireError::WouldDeadlock { .. }) => denials += 1,
            Err(error) => panic!("{error}"),
        }
        transaction = transaction.retry();
    }
}

/// Starts a transfer for each pair of accounts, oldest first, and asserts that all end within the
/// time limit. Returns the number of denials.
fn run(
    title: &str,
    clients: usize,
    seconds: u64,
    pairs: impl Iterator<Item = [usize; 2]>,
) -> usize {
    let mut net = Net::new(&vec![0; clients], 0, |_, _| {});
    let start = |(index, accounts): (usize, [usize; 2])| {
        net.advance(Duration::from_micros(1));
        let node = 1 + index % clients;
        let locks = accounts.map(|account| net.lock(node, &account.to_string()));
        let task = Box::pin(transfer(net.domain(node).lock_transaction(), locks));
        (task, Arc::new(Woken(AtomicBool::new(true))))
    };
    let mut tasks: Vec<(Pin<Box<_>>, _)> = pairs.enumerate().map(start).collect();
    let (began, mut denials) = (net.now(), 0);
    while !tasks.is_empty() {
        let (left, probes) = (tasks.len(), net.probes_sent());
        assert!(
            net.now().since(began).as_secs() < seconds,
            "{title}: {left} left after {probes} probe messages"
        );
        tasks.retain_mut(|(task, woken)| {
            if !woken.0.swap(false, Ordering::Relaxed) {
                return true;
            }
            let waker = Waker::from(Arc::clone(woken));
            let Poll::Ready(count) = task.as_mut().poll(&mut Context::from_waker(&waker)) else {
                return true;
            };
            denials += count;
            false
        });
        net.settle();
        let in_flight: Vec<_> = std::iter::from_fn(|| net.take_probe()).collect();
        for (to, from, probe) in in_flight {
            Driver::of(net.domain(to)).on_probe(from, probe);
        }
        net.advance(TICK);
    }
    let (took, probes) = (net.now().since(began), net.probes_sent());
    println!("{title}: {took:.2?}, {denials} denials, {probes} probe messages");
    denials
}

#[test]
fn contended_transfers_end_within_ten_seconds() {
    for (transfers, accounts) in [(100, 10), (300, 100)] {
        for seed in 1..=2 {
            let mut random = fastrand::Rng::with_seed(seed);
            let pairs = (0..transfers).map(|_| {
                let from = random.usize(..accounts);
                [from, (from + random.usize(1..accounts)) % accounts]
            });
            let title = format!("{transfers} transfers over {accounts} accounts, seed {seed}");
            assert!(run(&title, 4, 10, pairs) > 0);
        }
    }
}

#[test]
fn denials_per_transfer_stay_few_with_a_hundred_transfers_per_account() {
    let mut random = fastrand::Rng::with_seed(1);
    let pairs = (0..1_000).map(|_| {
        let from = random.usize(..10);
        [from, (from + random.usize(1..10)) % 10]
    });
    assert!(run("1,000 transfers over 10 accounts, seed 1", 4, 20, pairs) < 3_000);
}

#[test]
fn a_thousand_simultaneous_deadlocks_end_within_five_seconds() {
    for clients in [1, 2, 10] {
        let title = format!("1,000 deadlocks on {clients} clients");
        assert_eq!(
            run(&title, clients, 5, (0..2_000).map(|at| [at, at ^ 1])),
            1_000
        );
    }
}

#[test]
fn cycle_of_a_thousand_has_one_victim() {
    for clients in [1, 4] {
        let mut pairs: Vec<_> = (0..1_000).map(|at| [at, (at + 1) % 1_000]).collect();
        fastrand::Rng::with_seed(1).shuffle(&mut pairs);
        let title = format!("a cycle of 1,000 on {clients} clients");
        assert_eq!(run(&title, clients, 10, pairs.into_iter()), 1);
    }
}

/// This order causes the most messages, because each probe passes all older transactions.
#[test]
fn long_cycle_in_which_each_member_waits_for_an_older_one_has_one_victim() {
    let pairs = (0..200).map(|at| [(at + 1) % 200, at]);
    assert_eq!(run("a cycle of 200 by age", 4, 10, pairs), 1);
}
