//! Tests of deadlock detection between domains of one process: who is found, who is denied, and what it costs.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::deadlock::{EXAMINED_MAX, Look};
use rm_core::runtime::{AcquireError, BlockerKind, Transaction};
use rm_rwlock::{OwnedReadGuard, OwnedWriteGuard, OwnedWriteRequest};

use crate::net::{self, Net};

const SECOND: Duration = Duration::from_secs(1);

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Returns what a future that has been decided says.
fn done<F: Future>(future: Pin<&mut F>) -> F::Output {
    match poll(future) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("it still waits"),
    }
}

fn write(net: &mut Net, node: usize, name: &str, of: &Transaction) -> OwnedWriteGuard {
    let mut request = pin!(net.lock(node, name).write_owned().transaction(of));
    assert!(poll(request.as_mut()).is_pending() || node == 0);
    net.settle();
    done(request).expect("it is free")
}

fn read(net: &mut Net, node: usize, name: &str, of: &Transaction) -> OwnedReadGuard {
    let mut request = pin!(net.lock(node, name).read_owned().transaction(of));
    assert!(poll(request.as_mut()).is_pending() || node == 0);
    net.settle();
    done(request).expect("it is free")
}

/// Asks to write, and has to wait.
fn ask(net: &mut Net, node: usize, name: &str, of: &Transaction) -> Pin<Box<OwnedWriteRequest>> {
    let mut request = Box::pin(net.lock(node, name).write_owned().transaction(of));
    assert!(poll(request.as_mut()).is_pending());
    net.settle();
    assert!(poll(request.as_mut()).is_pending(), "somebody has it");
    request
}

fn star(nodes: usize) -> Net {
    Net::new(&vec![0; nodes], 0, |_, _| {})
}

/// Each node has its own lock, and asks for that of the next.
fn ring(net: &mut Net, nodes: usize) -> Vec<(OwnedWriteGuard, Pin<Box<OwnedWriteRequest>>)> {
    let names: Vec<_> = (0..nodes).map(|node| format!("lock-{node}")).collect();
    let transactions: Vec<_> = (1..=nodes)
        .map(|node| {
            net.advance(Duration::from_millis(1));
            let transaction = net.domain(node).transaction();
            transaction.label(format!("work {node}"))
        })
        .collect();
    let held: Vec<_> = (0..nodes)
        .map(|node| write(net, node + 1, &names[node], &transactions[node]))
        .collect();
    let asked = (0..nodes).map(|node| {
        let next = &names[(node + 1) % nodes];
        ask(net, node + 1, next, &transactions[node])
    });
    let asked: Vec<_> = asked.collect();
    held.into_iter().zip(asked).collect()
}

fn is_victim(request: &mut Pin<Box<OwnedWriteRequest>>) -> bool {
    match poll(request.as_mut()) {
        Poll::Ready(Err(AcquireError::WouldDeadlock { .. })) => true,
        Poll::Ready(Err(other)) => panic!("{other:?}"),
        Poll::Ready(Ok(_)) | Poll::Pending => false,
    }
}

#[test]
fn of_two_that_lock_in_opposite_order_the_younger_is_denied_and_the_other_goes_on() {
    let mut net = star(2);
    let mut ring = ring(&mut net, 2);
    net.look_around();
    assert_eq!(
        net.looked(),
        0,
        "who has waited for less than a second looks for nothing"
    );
    net.advance(SECOND);
    net.look_around();
    let (kept, mut request) = ring.remove(1);
    let Poll::Ready(Err(error)) = poll(request.as_mut()) else {
        panic!("the younger is denied");
    };
    assert_eq!(
        error.to_string(),
        "deadlock: node-1 \"work 1\" holds rw-lock lock-0 and waits for rw-lock lock-1, which this transaction has: let go of everything it holds, and try again"
    );
    assert!(!is_victim(&mut ring[0].1), "the older one is never denied");
    drop(kept);
    net.settle();
    assert!(done(ring[0].1.as_mut()).is_ok());
}

#[test]
fn a_circle_of_n_is_found_after_a_second_and_takes_four_messages_for_each_in_it() {
    for nodes in [2, 3, 4, 8, 16] {
        let mut net = star(nodes);
        let mut ring = ring(&mut net, nodes);
        net.advance(SECOND);
        net.look_around();
        let victims: Vec<_> = ring
            .iter_mut()
            .map(|(_, request)| is_victim(request))
            .collect();
        let youngest: Vec<_> = (1..=nodes).map(|node| node == nodes).collect();
        assert_eq!(victims, youngest);
        // The others' looks end at one that is younger than they are.
        let others = 2 * (nodes - 1);
        println!("a circle of {nodes}: {} messages", net.looked());
        assert_eq!(net.looked() as usize, 4 * nodes + others, "of {nodes}");
    }
}

#[test]
fn who_waits_in_no_circle_costs_two_messages_for_each_look() {
    for waiters in [1, 10, 100] {
        let mut net = star(waiters + 1);
        let transaction = net.domain(1).transaction();
        let held = write(&mut net, 1, "x", &transaction);
        let mut waits = Vec::new();
        for node in 2..waiters + 2 {
            let transaction = net.domain(node).transaction();
            waits.push(ask(&mut net, node, "x", &transaction));
        }
        net.advance(SECOND);
        net.look_around();
        println!("{waiters} wait for one holder: {} messages", net.looked());
        assert_eq!(net.looked() as usize, 2 * waiters);
        drop(held);
    }
}

#[test]
fn a_circle_is_found_by_a_later_look_where_the_first_ones_are_lost() {
    let mut net = star(3);
    let mut ring = ring(&mut net, 3);
    for pause in [1, 2] {
        net.advance(pause * SECOND);
        net.lose_looks();
    }
    net.advance(4 * SECOND);
    net.look_around();
    assert!(is_victim(&mut ring[2].1));
}

#[test]
fn a_waiter_that_gives_up_between_the_two_looks_leaves_nobody_denied() {
    // With each number of looks that have gone by when it does.
    for looks in 0..12 {
        let mut net = star(3);
        let mut ring = ring(&mut net, 3);
        net.advance(SECOND);
        for _ in 0..looks {
            net.look_once();
        }
        let is_over = is_victim(&mut ring[2].1);
        let (held, request) = ring.remove(0);
        drop((request, held));
        net.look_around();
        assert!(is_over || !is_victim(&mut ring[1].1), "after {looks} looks");
    }
}

#[test]
fn who_names_no_transaction_is_never_denied_and_ends_no_circle() {
    let mut net = star(2);
    let transaction = net.domain(1).transaction();
    let held = write(&mut net, 1, "x", &transaction);
    let mut bystander = Box::pin(net.lock(2, "y").write_owned());
    assert!(poll(bystander.as_mut()).is_pending());
    net.settle();
    let theirs = done(bystander.as_mut()).expect("free");
    let mut request = ask(&mut net, 1, "y", &transaction);
    let mut bystander = Box::pin(net.lock(2, "x").write_owned());
    assert!(poll(bystander.as_mut()).is_pending());
    for _ in 0..40 {
        net.advance(SECOND);
        net.look_around();
    }
    assert!(!is_victim(&mut request) && !is_victim(&mut bystander));
    drop((held, theirs));
}

#[test]
fn a_victim_that_tries_again_is_as_old_as_it_was() {
    let mut net = star(2);
    let mut ring_of_two = ring(&mut net, 2);
    let first = net.domain(1).transaction().label("first");
    net.advance(SECOND);
    net.look_around();
    let (held, mut victim) = ring_of_two.remove(1);
    assert!(is_victim(&mut victim));
    drop((held, ring_of_two));
    net.settle();

    // The other one is born before it tries again, and yet is the younger.
    net.advance(SECOND);
    let younger = net.domain(2).transaction();
    let again = first.retry();
    let kept = write(&mut net, 1, "x", &again);
    let theirs = write(&mut net, 2, "y", &younger);
    let mut old = ask(&mut net, 1, "y", &again);
    let mut young = ask(&mut net, 2, "x", &younger);
    net.advance(SECOND);
    net.look_around();
    assert!(is_victim(&mut young) && !is_victim(&mut old));
    drop((kept, theirs));
}

#[test]
fn a_reader_that_reads_again_behind_a_waiting_writer_is_in_a_circle_with_itself() {
    let mut net = star(2);
    let transaction = net.domain(1).transaction();
    let held = read(&mut net, 1, "x", &transaction);
    let mut writer = Box::pin(net.lock(2, "x").write_owned());
    assert!(poll(writer.as_mut()).is_pending());
    net.settle();
    let mut again = Box::pin(net.lock(1, "x").read_owned().transaction(&transaction));
    assert!(
        poll(again.as_mut()).is_pending(),
        "the writer asked earlier"
    );
    net.settle();
    net.advance(SECOND);
    net.look_around();
    let Poll::Ready(Err(AcquireError::WouldDeadlock { holders })) = poll(again.as_mut()) else {
        panic!("it waits for the writer, which waits for it");
    };
    assert_eq!(holders.len(), 1);
    assert_eq!(holders[0].kind, BlockerKind::Older);
    drop(held);
    net.settle();
    assert!(
        done(writer.as_mut()).is_ok(),
        "the writer names none, and is served"
    );
}

#[test]
fn who_asks_for_what_its_own_transaction_has_is_told_so() {
    let mut net = star(1);
    let transaction = net.domain(1).transaction();
    let held = write(&mut net, 1, "x", &transaction);
    let mut again = ask(&mut net, 1, "x", &transaction);
    net.advance(SECOND);
    let Poll::Ready(Err(error)) = poll(again.as_mut()) else {
        panic!("nobody else can help it");
    };
    let said =
        "deadlock: this transaction waits for rw-lock x, which it has itself: let go of that first";
    assert_eq!((error.to_string().as_str(), net.looked()), (said, 0));
    drop(held);
}

#[test]
fn many_readers_with_transactions_of_their_own_are_each_asked_once_in_a_look() {
    const READERS: usize = 20;
    let mut net = star(READERS + 1);
    let mut readers = Vec::new();
    let names = |node: usize| {
        if node.is_multiple_of(2) {
            ["x", "y"]
        } else {
            ["y", "x"]
        }
    };
    for node in 1..=READERS {
        let transaction = net.domain(node).transaction();
        readers.push((
            read(&mut net, node, names(node)[0], &transaction),
            transaction,
        ));
    }
    let mut waits = Vec::new();
    for (node, (_, of)) in (1..).zip(&readers) {
        waits.push(ask(&mut net, node, names(node)[1], of));
    }
    net.advance(SECOND);
    net.look_around();
    assert!(waits.iter_mut().any(is_victim));
    // Each look meets each of the others at most once: no look goes round and round.
    assert!(
        net.looked() <= (3 * READERS * READERS) as u64,
        "{}",
        net.looked()
    );
}

#[test]
fn a_request_for_which_credit_is_recalled_waits_behind_older_ones_at_the_node_that_has_it() {
    let mut net = star(2);
    let oldest = net.domain(1).transaction();
    let other = net.domain(2).transaction();
    net.advance(Duration::from_millis(1));
    let youngest = net.domain(1).transaction();
    let reader = read(&mut net, 1, "x", &oldest);
    let theirs = write(&mut net, 2, "y", &other);
    // Its node has all of the lock, so the server knows nothing of this request.
    let mut writer = ask(&mut net, 1, "x", &youngest);
    net.advance(Duration::from_millis(1));
    let mut again = Box::pin(net.lock(2, "x").read_owned().transaction(&other));
    assert!(poll(again.as_mut()).is_pending(), "behind the writer");
    net.settle();
    let mut last = ask(&mut net, 1, "y", &oldest);
    net.advance(SECOND);
    net.look_around();
    let victims = [&mut writer, &mut last].map(is_victim);
    assert_eq!(victims, [true, false], "{:?}", poll(again.as_mut()));
    drop((reader, theirs));
}

#[test]
fn a_waiter_that_gives_up_behind_the_looks_back_was_in_no_circle() {
    // The youngest's look has passed the oldest, and is not back yet.
    for looks in 6..10 {
        let mut net = star(3);
        let mut ring = ring(&mut net, 3);
        net.advance(SECOND);
        for _ in 0..looks {
            net.look_once();
        }
        drop(ring.remove(0));
        // Nothing that it gave back has arrived anywhere.
        while net.look_once() {}
        assert!(!is_victim(&mut ring[1].1), "after {looks} looks");
    }
}

/// Returns a genuine probe of `node`, whose request then keeps waiting for a lock that `holder` has.
fn probe_of(net: &mut Net, node: usize, holder: usize) -> (Look, impl Sized + use<>) {
    let name = format!("wanted-by-{node}");
    let [older, younger] = [holder, node].map(|node| net.domain(node).transaction());
    let held = write(net, holder, &name, &older);
    let request = ask(net, node, &name, &younger);
    net.advance(SECOND);
    let probes = std::iter::from_fn(|| net.take_look());
    let mut probes: Vec<_> = probes.map(|(_, _, probe)| probe).collect();
    probes.retain(|probe| probe.at().key == net::key(&name));
    let probe = probes.pop().expect("the request has waited for a second");
    (probe, (held, request))
}

/// Closes a cycle between nodes 1 and 2, lets the `flooders` send more probes than any budget
/// admits, and checks that the first probe of the cycle still finds it.
///
/// `creditors` is the tree. Each flooder waits for a lock of node 1, so that its probes are
/// forwarded to a member of the cycle.
fn assert_cycle_is_found_during_flood(creditors: &[usize], flooders: std::ops::Range<usize>) {
    let mut net = Net::new(creditors, 0, |_, _| {});
    let probes: Vec<_> = flooders
        .map(|node| (node, probe_of(&mut net, node, 1)))
        .collect();
    let mut ring = ring(&mut net, 2);
    net.advance(SECOND);
    let genuine: Vec<_> = std::iter::from_fn(|| net.take_look()).collect();
    for (node, (probe, _)) in &probes {
        let (creditor, from) = (creditors[node - 1], net.peer_of_debtor(*node));
        for number in 0..u64::from(EXAMINED_MAX) + 1 {
            let number = number + 1_000;
            let probe = Look {
                number,
                ..probe.clone()
            };
            net.domain(creditor).on_look(from, probe);
        }
    }
    net.look_around();
    for (to, from, probe) in genuine {
        net.domain(to).on_look(from, probe);
    }
    net.look_around();
    assert!(is_victim(&mut ring[1].1));
}

#[test]
fn a_flood_of_probes_from_one_session_hides_no_deadlock() {
    assert_cycle_is_found_during_flood(&[0, 0, 0], 3..4);
}

#[test]
fn a_flood_of_probes_from_many_sessions_hides_no_deadlock() {
    assert_cycle_is_found_during_flood(&[0; 22], 3..23);
}

#[test]
fn a_flood_of_probes_hides_no_deadlock_of_a_client_behind_the_same_relay() {
    // Node 3 is the relay of node 2 and of the flooder.
    assert_cycle_is_found_during_flood(&[0, 3, 0, 3], 4..5);
}
