//! What the waiters of a full semaphore observe.

use std::collections::VecDeque;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::id::{NodeId, ResourceKey};
use rm_core::inspect::EntryKind;
use rm_core::resource::ResourceType as _;
use rm_types::SemaphoreType;

use super::net::{Net, TICK, poll, start};

#[test]
fn try_succeeds_while_the_queue_drains() {
    let direct = (&[0, 0, 0, 0][..], [1, 2, 3, 4]);
    let relayed = (&[0, 0, 0, 0, 3, 4][..], [1, 2, 5, 6]);
    for (creditors, clients) in [direct, relayed] {
        for client in clients {
            for (delay, units) in (0..8).flat_map(|delay| [(delay, 1), (delay, 90)]) {
                let net = Net::new(creditors, 100);
                let held = net.granted(net.slots[clients[0]].acquire_owned(100));
                let _waiting = net.queue([clients[1], clients[2]].repeat(3));
                net.ticks(40);
                drop(held);
                net.ticks(delay);

                let began = net.now();
                let outcome = net.finish(net.slots[client].try_acquire_owned(units));
                let case = format!("node {client} asks for {units} after {delay} ticks");
                assert!(outcome.is_ok(), "{case}: {outcome:?}");
                assert!(net.now().since(began) <= TICK * 40, "{case}");
            }
        }
    }
}

#[test]
fn large_and_urgent_requests_keep_their_places() {
    let net = Net::new(&[0, 0, 0], 20);
    let mut held = net.hold(1, 20);
    let sizes = [1, 1, 5, 1, 1, 3, 1, 1];
    let ask = |(place, units): (usize, u64)| {
        net.ticks(20);
        start(net.slots[2 + place % 2].acquire_owned(units))
    };
    let mut waiting: VecDeque<_> = sizes.into_iter().enumerate().map(ask).collect();
    let urgent = net.slots[3].acquire_owned(2);
    waiting.push_front(start(urgent.priority(Duration::from_secs(1))));
    net.ticks(40);

    let mut granted = Vec::new();
    for units in [2].into_iter().chain(sizes) {
        for _ in 0..units {
            assert!(waiting.iter_mut().all(|it| poll(it.as_mut()).is_none()));
            held.pop();
            net.ticks(40);
        }
        let mut oldest = waiting.pop_front().expect("a request for each size");
        let outcome = poll(oldest.as_mut()).expect("the oldest request is served");
        granted.push(outcome.expect("the request has no timeout"));
    }
}

#[test]
fn local_release_grants_without_a_timer() {
    let net = Net::new(&[], 4);
    let mut held = VecDeque::from(net.hold(0, 4));
    let mut waiting = VecDeque::from(net.queue([0; 20]));
    for _ in 0..100 {
        held.pop_front();
        let mut oldest = waiting.pop_front().expect("the queue is refilled");
        let outcome = poll(oldest.as_mut()).expect("the oldest request is served");
        held.push_back(outcome.expect("the request has no timeout"));
        waiting.extend(net.queue([0]));
    }
}

/// Otherwise `rmctl why` says that the request waits for credit in transit.
#[test]
fn server_knows_a_blocker_of_every_waiter() {
    let net = Net::new(&[0, 0], 16);
    let _held = [net.hold(1, 8), net.hold(2, 8)];
    let _waiting = net.queue([1, 2].repeat(6));
    net.ticks(100);

    let key = ResourceKey::new(b"slots#16").expect("a valid name");
    let shown =
        Driver::of(&net.nodes[0]).show(SemaphoreType::ID, &key, &|_| (String::new(), NodeId(0)));
    let (view, _) = shown.expect("the server has the semaphore");
    let waiters = Vec::from_iter(view.entries.iter().filter(|it| it.kind == EntryKind::Waits));
    assert!(!waiters.is_empty());
    for waiter in waiters {
        let order = waiter.order.expect("a waiter has an order");
        let is_recalled_for = view.entries.iter().any(|it| it.wanted_by.contains(&order));
        assert!(is_recalled_for || !waiter.behind.is_empty(), "{waiter:?}");
    }
}
