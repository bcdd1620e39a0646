//! Tests of simultaneous `try` requests for one lock.

use core::task::Poll;

use rm_core::driver::Driver;
use rm_core::runtime::{AcquireError, BlockerKind};

use super::{MS, behind_agent, get, granted, poll, run, start};
use crate::net::Net;

const TRIES: usize = 200;

/// Returns trees, each with the node of a writer and the nodes of the tries.
fn layouts(seed: u64) -> [(Net, usize, Vec<usize>); 5] {
    let agent = |writer| {
        let (net, clients) = behind_agent(TRIES + 1, seed);
        (net, writer, clients.skip(1).collect())
    };
    let server = Net::realistic(&[0; TRIES + 1], seed);
    let (busy_clients, clients) = behind_agent(10, seed);
    [
        agent(1),
        agent(3),
        (server, 1, (2..2 + TRIES).collect()),
        (Net::realistic(&[0, 0], seed), 1, vec![2; TRIES]),
        (busy_clients, 1, clients.cycle().take(TRIES).collect()),
    ]
}

#[test]
fn tries_behind_a_holder_name_it_with_few_messages() {
    for (layout, (mut net, writer, nodes)) in layouts(0).into_iter().enumerate() {
        let request = net.lock(writer, "a").write_owned().label("backup");
        let _holder = get(&mut net, request);
        let before = net.sent().0;
        let read = |node| start(net.lock(node, "a").try_read_owned());
        let mut tries: Vec<_> = nodes.into_iter().map(read).collect();
        run(&mut net, 30, 5 * MS);

        for outcome in tries.iter_mut().map(poll) {
            let Poll::Ready(Err(AcquireError::Busy { holders, .. })) = outcome else {
                panic!("layout {layout}: {outcome:?}");
            };
            let holder = &holders[0];
            assert_eq!(
                (holder.kind, &*holder.label),
                (BlockerKind::Holder, "backup")
            );
        }
        let messages = net.sent().0 - before;
        assert!(messages <= 4 * TRIES as u64, "layout {layout}: {messages}");
    }
}

#[test]
fn tries_succeed_if_the_former_writer_only_caches_the_lock() {
    for (mut net, writer, nodes) in layouts(0) {
        let request = net.lock(writer, "a").write_owned();
        drop(get(&mut net, request));
        let read = |node| start(net.lock(node, "a").try_read_owned());
        let mut tries: Vec<_> = nodes.into_iter().map(read).collect();
        run(&mut net, 30, 5 * MS);
        let _guards: Vec<_> = tries.iter_mut().map(granted).collect();
    }
}

#[test]
fn tries_behind_a_dead_holder_are_busy() {
    for (layout, (mut net, writer, nodes)) in layouts(0).into_iter().enumerate() {
        let request = net.lock(writer, "a").write_owned();
        let _holder = get(&mut net, request);
        let dead = net.peer_of_debtor(writer);
        let (mut nodes, mut tries) = (nodes.into_iter(), Vec::new());

        for _ in 0..150 {
            let read = |node| start(net.lock(node, "a").try_read_owned());
            tries.extend(nodes.by_ref().take(10).map(read));
            net.advance(20 * MS);
            net.take_for(dead);
            while net.deliver_one() {
                net.take_for(dead);
            }
        }
        for outcome in tries.iter_mut().map(poll) {
            let is_busy = matches!(outcome, Poll::Ready(Err(AcquireError::Busy { .. })));
            assert!(is_busy, "layout {layout}: {outcome:?}");
        }
    }
}

/// The denials for the first tries are in flight when the writer releases the lock.
#[test]
fn try_that_begins_after_a_release_ignores_older_denials() {
    let mut net = Net::realistic(&[0], 0);
    let lock = net.lock(1, "a");
    let writer = net.lock(0, "a").write_owned();
    let writer = get(&mut net, writer);
    let _early: Vec<_> = (0..2).map(|_| start(lock.try_read_owned())).collect();
    let root = net.peer_of_creditor(1);
    for want in net.take_for(root) {
        let from = net.peer_of_debtor(1);
        Driver::of(net.domain(0))
            .deliver(from, want)
            .expect("a valid want");
    }

    drop(writer);
    let mut late: Vec<_> = (0..20).map(|_| start(lock.try_read_owned())).collect();
    net.settle();
    let _guards: Vec<_> = late.iter_mut().map(granted).collect();
}
