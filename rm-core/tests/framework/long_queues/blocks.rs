//! Tests that readers without their own wants keep their order and their errors.

use core::task::Poll;

use rm_core::id::GroupId;
use rm_core::policy::Policy;
use rm_core::runtime::{AcquireError, BlockerKind};

use super::{MS, get, poll, run, start_next};
use crate::net::{Net, write};

/// Lets one reader at each of `nodes` time out. Returns how many errors name the holder.
fn timeouts_that_name_the_holder(mut net: Net, nodes: &[usize], patient: usize) -> usize {
    let request = net.lock(1, "a").write_owned().label("backup");
    let holder = get(&mut net, request);
    let mut readers = Vec::new();
    for (index, &node) in nodes.iter().enumerate() {
        let timeout = if index < patient {
            60_000 * MS
        } else {
            500 * MS
        };
        let request = net.lock(node, "a").read_owned().timeout(timeout);
        readers.push(start_next(&net, request));
        net.settle();
    }
    assert!(holder.is_wanted());
    run(&mut net, 200, 10 * MS);

    let names_holder = |reader: &mut _| match poll(reader) {
        Poll::Ready(Err(AcquireError::Timeout { holders, .. })) => holders
            .iter()
            .any(|holder| holder.kind == BlockerKind::Holder && holder.label == "backup"),
        Poll::Ready(Err(error)) => panic!("not a timeout: {error}"),
        _ => panic!("no timeout"),
    };
    readers[patient..]
        .iter_mut()
        .map(names_holder)
        .filter(|is_named| *is_named)
        .count()
}

#[test]
fn timeout_of_a_reader_without_a_want_names_the_holder() {
    assert_eq!(
        timeouts_that_name_the_holder(Net::realistic(&[0, 0], 0), &[2; 40], 10),
        30
    );
}

#[test]
fn timeout_behind_other_clients_of_an_agent_names_the_holder() {
    let creditors = [&[0, 0][..], &[2; 80]].concat();
    let nodes: Vec<_> = (3..83).collect();
    assert_eq!(
        timeouts_that_name_the_holder(Net::realistic(&creditors, 0), &nodes, 70),
        10
    );
}

/// A former writer dies after one reader has recalled credit from it.
fn readers_next_to_a_dead_node(policy: Policy) {
    let mut net = Net::new(&[0, 0], 0, |_, settings| settings.owner.policy = policy);
    write(&mut net, 1, "a");
    let request = net.lock(0, "a").read_owned();
    let one = get(&mut net, request);
    let request = net.lock(0, "a").read_owned();
    drop((one, get(&mut net, request)));
    net.settle();

    let (request, other) = (net.lock(2, "a").read_owned(), net.lock(2, "a").read_owned());
    let mut readers = [start_next(&net, request), start_next(&net, other)];
    let dead = net.peer_of_debtor(1);
    loop {
        net.take_for(dead);
        if !net.deliver_one() {
            break;
        }
    }
    let granted: Vec<_> = readers.iter_mut().map(poll).collect();
    assert!(
        granted
            .iter()
            .all(|outcome| matches!(outcome, Poll::Ready(Ok(_))))
    );
}

#[test]
fn dead_node_blocks_no_reader_under_the_default_policy() {
    readers_next_to_a_dead_node(Policy::default());
}

#[test]
fn dead_node_blocks_no_reader_under_the_exact_policy() {
    readers_next_to_a_dead_node(Policy::Exact);
}

#[test]
fn dead_node_blocks_no_reader_under_the_max_policy() {
    readers_next_to_a_dead_node(Policy::Max);
}

/// The fairness simulation excuses this order.
#[cfg(feature = "testing")]
#[test]
fn grant_that_crosses_a_return_also_costs_the_writer_behind_its_position() {
    use rm_core::testing::script::Language;
    use rm_rwlock::{RwCredit, RwLockType};

    let lock = RwLockType::with_shares(1 << 32);
    let language = Language::of(lock.clone()).word("read", RwCredit::READ);
    language.word("write", lock.write()).play(
        "
        tree T; A < T; B < T
        R at A: read; settle
        H at T: write; settle; H cancels    # A still has the recall
        W at A: write
        R releases                          # A returns the share
        V at A: write                       # relies on the want of W
        deliver T -> A
        deliver A -> T; deliver A -> T      # the grant crosses the return
        Y at B: read
        deliver B -> T; deliver T -> B
        expect Y holds, W waits, V waits
    ",
    );
}

/// The writer waits behind a holder of its own node, so it needs no want until the recall arrives.
#[test]
fn block_does_not_let_a_reader_pass_an_older_writer() {
    for (creditors, writer, old, new) in [
        (&[0, 0][..], 1, 2, 2),
        (&[0, 0, 2, 2], 1, 3, 4),
        (&[0, 1, 1], 2, 3, 3),
    ] {
        for seed in 0..20 {
            let mut net = Net::realistic(creditors, seed);
            let request = net.lock(writer, "a").write_owned();
            let holder = get(&mut net, request);
            let (first, second) = (
                net.lock(old, "a").read_owned(),
                net.lock(new, "a").read_owned(),
            );
            let mut first = start_next(&net, first);
            let request = net.lock(writer, "a").write_owned();
            let _writer = start_next(&net, request);
            let mut second = start_next(&net, second);
            net.settle();
            drop(holder);
            net.settle();
            let first = poll(&mut first);
            assert!(
                first.is_ready() && poll(&mut second).is_pending(),
                "{creditors:?} {seed}"
            );
        }
    }
}

#[test]
fn older_reader_keeps_its_place_when_a_neighbor_with_priority_leaves() {
    for (creditors, one, other) in [(&[0, 0, 0][..], 3, 3), (&[0, 0, 0, 3, 3], 4, 5)] {
        for (seed, times_out) in (0..20).map(|seed| (seed, seed % 2 == 0)) {
            let mut net = Net::realistic(creditors, seed);
            net.advance(5_000 * MS);
            let request = net.lock(1, "a").write_owned();
            let holder = get(&mut net, request);
            let request = net.lock(one, "a").read_owned().yields_within(10 * MS);
            let mut reader = start_next(&net, request.group(GroupId(7)));
            let request = net.lock(2, "a").write_owned();
            let mut writer = start_next(&net, request);
            let request = net.lock(other, "a").read_owned().priority(1_000 * MS);
            let urgent = start_next(&net, request.timeout(100 * MS));
            run(&mut net, if times_out { 100 } else { 10 }, MS);
            drop((urgent, holder));
            net.settle();
            let reader = poll(&mut reader);
            assert!(
                reader.is_ready() && poll(&mut writer).is_pending(),
                "{creditors:?} {seed}"
            );
        }
    }
}
