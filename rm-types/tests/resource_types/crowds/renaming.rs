//! Recalls that would only name other requests, which a semaphore's creditor postpones.

use std::collections::VecDeque;

use rm_core::driver::Driver;
use rm_core::id::{NodeId, Order};
use rm_core::inspect::{Entry, EntryKind};
use rm_core::resource::ResourceType;
use rm_rwlock::RwLock;
use rm_types::SemaphoreType;

use super::net::{Net, ms, poll, start, wanted};

/// Trees with a holder and two waiters on other nodes. In the second, the holder has an agent.
const TREES: [(&[usize], usize); 2] = [(&[0, 0, 0], 1), (&[0, 0, 0, 1], 4)];

/// Returns the entries of one kind that `node` reports for the semaphore.
fn entries(net: &Net, node: usize, kind: EntryKind) -> Vec<Entry> {
    let key = net.slots[node].resource().expect("a valid name").key();
    let no_names = |_| (String::new(), NodeId::default());
    let shown = Driver::of(&net.nodes[node]).show(SemaphoreType::ID, key, &no_names);
    let (mut view, _) = shown.expect("the semaphore is in use");
    view.entries.retain(|entry| entry.kind == kind);
    view.entries
}

#[test]
fn handover_of_requests_of_different_sizes_recalls_few_clients() {
    const CLIENTS: usize = 40;
    let net = Net::new(&[0; CLIENTS], 60);
    let ask = |number: usize| {
        net.next_moment();
        net.slots[1 + number % CLIENTS].acquire_owned(1 + number as u64 % 3)
    };
    let mut held: VecDeque<_> = (0..30).map(|number| net.granted(ask(number))).collect();
    let mut waiting: VecDeque<_> = (30..40).map(|number| start(ask(number))).collect();
    net.ticks(10);

    let before = net.messages();
    for number in 40..70 {
        held.pop_front();
        net.ticks(4);
        held.push_back(net.granted(waiting.pop_front().expect("the queue is refilled")));
        waiting.push_back(start(ask(number)));
    }
    let cost = (net.messages() - before) / 30;
    assert!(cost <= 10, "{cost} messages");
}

#[test]
fn wanted_names_a_current_waiter_once_the_timer_has_run() {
    for (creditors, holder) in TREES {
        let net = Net::new(creditors, 4);
        let mut large = net.granted(net.slots[holder].acquire_owned(4));
        let mut waiting = net.queue([2, 3].repeat(3));
        net.run_for(ms(30));

        drop(waiting.remove(0));
        net.run_for(ms(30));
        let part = large.split(1).expect("the permit has four units");
        assert_eq!(wanted(&part).as_deref(), Some("waiter 1"), "{creditors:?}");
    }
}

#[test]
fn query_shows_which_current_waiter_a_holder_blocks() {
    let net = Net::new(&[0; 21], 20);
    let mut held: Vec<_> = (1..=20).flat_map(|node| net.hold(node, 1)).collect();
    let _waiting = net.queue([21, 21]);
    net.ticks(10);
    held.pop();
    net.ticks(10);

    let waits = entries(&net, 0, EntryKind::Waits);
    let orders: Vec<Order> = waits.iter().filter_map(|entry| entry.order).collect();
    assert_eq!(orders.len(), 1);

    net.ticks(1);
    assert_eq!(entries(&net, 1, EntryKind::Holds)[0].wanted_by, orders);
}

#[test]
fn permit_goes_to_its_own_client_if_that_client_is_next() {
    for (creditors, holder) in TREES {
        let net = Net::new(creditors, 2);
        let mut held = net.hold(holder, 1);
        let _other = net.hold(2, 1);
        let mut waiting = net.queue([3, holder, 3]);
        net.run_for(ms(30));

        drop(waiting.remove(0));
        net.ticks(2);
        held.clear();
        net.ticks(8);
        assert!(poll(waiting[1].as_mut()).is_none(), "{creditors:?}");
        assert!(poll(waiting[0].as_mut()).is_some(), "{creditors:?}");
    }
}

#[test]
fn urgent_request_is_recalled_for_immediately() {
    let net = Net::new(&[0; 22], 20);
    let _held: Vec<_> = (1..=20).flat_map(|node| net.hold(node, 1)).collect();
    let _waiting = net.queue([21]);
    net.ticks(10);

    let _urgent = start(net.slots[22].acquire_owned(1).priority(ms(1_000)));
    let names = net.ticks(2);
    assert_eq!(names.iter().filter(|name| **name == "Recall").count(), 20);
}

#[test]
fn recall_of_a_lock_names_the_next_writer_immediately() {
    let net = Net::new(&[0, 0, 0, 0], 1);
    let lock = |node: usize| RwLock::new(&net.nodes[node], "lock");
    let _readers = [1, 2].map(|node| net.granted(lock(node).read_owned()));
    let first = start(lock(3).write_owned().label("first"));
    net.ticks(4);
    let _second = start(lock(4).write_owned().label("second"));
    net.ticks(4);

    drop(first);
    let names = net.ticks(2);
    assert_eq!(names.iter().filter(|name| **name == "Recall").count(), 2);
}
