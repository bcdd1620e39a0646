//! Tests that an agent's work grows linearly with the number of its clients.

use rm_core::driver::Driver;
use rm_core::testing::work;

use super::{AGENT, MS, behind_agent, get, granted, poll, run, start, start_next};
use crate::net::Net;

/// Asserts that the work for each client grows by less than half with four times the clients.
fn assert_linear(work_for: impl Fn(usize) -> usize) {
    let (few, many) = (work_for(150), work_for(600));
    assert!(many < 6 * few, "{few} for 150 clients, {many} for 600");
}

/// Delivers all messages one at a time, so that the agent cannot handle several in one walk.
fn settle_slowly(net: &mut Net) {
    while net.deliver_one() {
        net.network.clock.advance(20 * MS);
        for node in [0, AGENT] {
            let domain = net.domain(node);
            while Driver::of(domain)
                .next_deadline()
                .is_some_and(|at| at <= net.now())
            {
                Driver::of(domain).on_deadline(net.now());
            }
        }
    }
}

#[test]
fn readers_that_arrive_one_at_a_time_cause_linear_work() {
    assert_linear(|count| {
        let (mut net, clients) = behind_agent(count, 0);
        let request = net.lock(1, "a").write_owned();
        let writer = get(&mut net, request);
        work(|| {
            let mut readers = Vec::new();
            for client in clients {
                readers.push(start_next(&net, net.lock(client, "a").read_owned()));
                settle_slowly(&mut net);
            }
            drop(writer);
            settle_slowly(&mut net);
            readers.iter_mut().map(granted).for_each(drop);
        })
    });
}

#[test]
fn burst_of_transactions_causes_linear_work() {
    assert_linear(|count| {
        let (mut net, clients) = behind_agent(count, 0);
        let request = net.lock(1, "a").write_owned();
        let _writer = get(&mut net, request);
        let mut readers = Vec::new();
        work(|| {
            for client in clients {
                let transaction = net.domain(client).lock_transaction();
                let request = net.lock(client, "a").read_owned();
                readers.push((start(request.transaction(&transaction)), transaction));
            }
            net.settle();
        })
    });
}

#[test]
fn agent_refuses_none_of_ten_thousand_readers() {
    let (mut net, clients) = behind_agent(200, 0);
    let request = net.lock(1, "a").write_owned();
    let writer = get(&mut net, request);
    let before = net.sent().0;
    let tasks = clients.flat_map(|client| [client; 50]);
    let read = |client| start(net.lock(client, "a").read_owned());
    let mut readers: Vec<_> = tasks.map(read).collect();
    run(&mut net, 5, 10 * MS);

    drop(writer);
    run(&mut net, 10, 10 * MS);
    let _guards: Vec<_> = readers.iter_mut().map(granted).collect();
    let messages = net.sent().0 - before;
    assert!(messages < 1_000, "{messages} messages");
}

#[test]
fn parked_wants_keep_their_order_around_a_writer() {
    let (mut net, clients) = behind_agent(200, 0);
    let request = net.lock(1, "a").write_owned();
    let holder = get(&mut net, request);
    let read = |net: &Net, client| start_next(net, net.lock(client, "a").read_owned());
    let older = clients.clone().take(150);
    let mut older: Vec<_> = older.map(|client| read(&net, client)).collect();
    let mut writer = start_next(&net, net.lock(0, "a").write_owned());
    let mut newer: Vec<_> = clients.skip(150).map(|client| read(&net, client)).collect();
    run(&mut net, 5, 10 * MS);
    older.drain(..70);
    run(&mut net, 5, 10 * MS);

    drop(holder);
    run(&mut net, 5, 10 * MS);
    let guards: Vec<_> = older.iter_mut().map(granted).collect();
    assert!(newer.iter_mut().all(|reader| poll(reader).is_pending()));

    drop(guards);
    run(&mut net, 5, 10 * MS);
    drop(granted(&mut writer));
    run(&mut net, 5, 10 * MS);
    newer.iter_mut().map(granted).for_each(drop);
}

/// Returns the work of a writer at `node`, after every client of the agent has cached the lock.
fn writer_among_caches(count: usize, node: usize) -> usize {
    let (mut net, clients) = behind_agent(count, 0);
    for client in clients {
        let request = net.lock(client, "a").read_owned();
        drop(get(&mut net, request));
    }
    work(|| {
        let mut writer = start_next(&net, net.lock(node, "a").write_owned());
        run(&mut net, 3, 10 * MS);
        drop(granted(&mut writer));
    })
}

#[test]
fn remote_writer_among_caches_causes_linear_work() {
    assert_linear(|count| writer_among_caches(count, 1));
}

#[test]
fn writer_among_caches_of_its_own_agent_causes_linear_work() {
    assert_linear(|count| writer_among_caches(count, 3));
}

#[test]
fn simultaneous_tries_cause_linear_work() {
    assert_linear(|count| {
        let (mut net, clients) = behind_agent(count, 0);
        let request = net.lock(1, "a").write_owned();
        let _writer = get(&mut net, request);
        work(|| {
            let read = |client| start(net.lock(client, "a").try_read_owned());
            let mut tries: Vec<_> = clients.map(read).collect();
            run(&mut net, 20, 10 * MS);
            assert!(tries.iter_mut().all(|request| poll(request).is_ready()));
        })
    });
}
