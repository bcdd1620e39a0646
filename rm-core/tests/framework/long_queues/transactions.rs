//! Tests of deadlocks that involve a queue of readers.

use core::cell::{Cell, RefCell};
use core::future::poll_fn;
use core::task::Poll;
use std::collections::BTreeMap;

use rm_core::runtime::{AcquireError, Domain};
use rm_rwlock::RwLock;

use super::{MS, get, poll, run, start_next};
use crate::net::Net;

fn is_victim<G>(outcome: Poll<Result<G, AcquireError>>) -> bool {
    matches!(
        outcome,
        Poll::Ready(Err(AcquireError::WouldDeadlock { .. }))
    )
}

/// `second` waits behind a writer, which waits for `first`, which waits for `second`.
fn cycle_behind_a_neighbor(creditors: &[usize], neighbor: usize, node: usize) {
    let mut net = Net::realistic(creditors, 0);
    let (a, b) = (
        |net: &Net, node| net.lock(node, "a"),
        |net: &Net, node| net.lock(node, "b"),
    );
    let first = net.domain(1).lock_transaction();
    net.advance(MS);
    let second = net.domain(node).lock_transaction();

    let request = a(&net, 1).read_owned().transaction(&first);
    let _first_holds = get(&mut net, request);
    let request = b(&net, node).write_owned().transaction(&second);
    let _second_holds = get(&mut net, request);
    let request = a(&net, 2).upgradable_read_owned();
    let _long_holder = get(&mut net, request);

    let request = a(&net, neighbor).upgradable_read_owned();
    let _neighbor = start_next(&net, request);
    net.settle();
    let request = a(&net, 3).write_owned();
    let _writer = start_next(&net, request);
    net.settle();
    let request = a(&net, node).upgradable_read_owned().transaction(&second);
    let mut second_waits = start_next(&net, request);
    net.settle();
    let request = b(&net, 1).write_owned().transaction(&first);
    let _first_waits = start_next(&net, request);

    run(&mut net, 600, 100 * MS);
    assert!(
        is_victim(poll(&mut second_waits)),
        "no victim within a minute"
    );
}

#[test]
fn cycle_through_a_request_without_a_want_is_found() {
    cycle_behind_a_neighbor(&[0, 0, 0, 0], 4, 4);
}

#[test]
fn cycle_through_a_request_behind_another_client_of_its_agent_is_found() {
    cycle_behind_a_neighbor(&[0, 0, 0, 0, 4, 4], 5, 6);
}

#[test]
fn cycle_between_a_reader_without_a_want_and_the_holder_is_found() {
    for (creditors, neighbor, node) in [(&[0, 0][..], 2, 2), (&[0, 0, 2, 2], 3, 4)] {
        let mut net = Net::realistic(creditors, 0);
        let first = net.domain(1).lock_transaction();
        net.advance(MS);
        let second = net.domain(node).lock_transaction();
        let request = net.lock(1, "a").write_owned().transaction(&first);
        let _first_holds = get(&mut net, request);
        let request = net.lock(node, "b").write_owned().transaction(&second);
        let _second_holds = get(&mut net, request);
        let request = net.lock(neighbor, "a").read_owned();
        let _neighbor = start_next(&net, request);
        let request = net.lock(1, "b").write_owned().transaction(&first);
        let _first_waits = start_next(&net, request);
        let request = net.lock(node, "a").read_owned().transaction(&second);
        let mut second_waits = start_next(&net, request);
        run(&mut net, 2, MS);
        assert!(is_victim(poll(&mut second_waits)));
    }
}

/// The state that the tasks of a random run share.
#[derive(Default)]
struct World {
    tick: Cell<u64>,
    /// Whether each task writes, by lock and task.
    holds: RefCell<BTreeMap<(u8, u64), bool>>,
}

impl World {
    async fn sleep(&self, ticks: u64) {
        let end = self.tick.get() + ticks;
        poll_fn(|_| match self.tick.get() >= end {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
    }

    fn hold(&self, lock: u8, task: u64, writes: bool) {
        let mut holds = self.holds.borrow_mut();
        let mut others = holds.range((lock, 0)..=(lock, u64::MAX));
        assert!(others.all(|(_, other_writes)| !writes && !other_writes));
        holds.insert((lock, task), writes);
    }

    /// Takes one lock alone, or two locks in a lock transaction.
    async fn work(&self, domain: Domain, task: u64, mut random: fastrand::Rng) {
        self.sleep(random.u64(0..20)).await;
        let transaction = domain.lock_transaction();
        let (first, count) = (random.u8(0..2), random.usize(1..=2));
        let (mut readers, mut writers) = (Vec::new(), Vec::new());

        for name in [first, 1 - first].into_iter().take(count) {
            let lock = RwLock::new(&domain, [b'a' + name]);
            let priority = MS * random.u32(0..20);
            let writes = random.u8(0..4) == 0;
            let outcome = match (writes, count) {
                (true, _) => {
                    let request = lock.write_owned().transaction(&transaction);
                    request.await.map(|guard| writers.push(guard))
                }
                (false, 1) => {
                    let request = lock.read_owned().priority(priority);
                    request.await.map(|guard| readers.push(guard))
                }
                (false, _) => {
                    let request = lock.read_owned().transaction(&transaction);
                    request.await.map(|guard| readers.push(guard))
                }
            };
            match outcome {
                Ok(()) => self.hold(name, task, writes),
                Err(AcquireError::WouldDeadlock { .. }) => break,
                Err(error) => panic!("{error}"),
            }
            self.sleep(random.u64(0..4)).await;
        }
        self.holds.borrow_mut().retain(|key, _| key.1 != task);
    }
}

#[test]
fn random_transactions_among_plain_readers_finish() {
    for seed in 0..10 {
        println!("seed {seed}");
        let mut net = Net::realistic(&[0, 0, 0, 1, 1, 1, 2, 2], seed);
        net.advance(1_000 * MS);
        let (world, mut random) = (World::default(), fastrand::Rng::with_seed(seed));
        let task = |task| {
            let domain = net.domain(random.usize(3..9)).clone();
            Box::pin(world.work(domain, task, random.fork()))
        };
        let mut tasks: Vec<_> = (0..30).map(task).collect();

        while !tasks.is_empty() {
            assert!(world.tick.get() < 5_000, "a request is stuck");
            tasks.retain_mut(|task| poll(task).is_pending());
            for _ in 0..random.u32(0..60) {
                net.deliver_one();
                net.deliver_probe();
            }
            net.advance(20 * MS);
            world.tick.set(world.tick.get() + 1);
        }
    }
}
