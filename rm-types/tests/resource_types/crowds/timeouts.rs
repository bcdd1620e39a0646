//! Which holders a timeout names while its queue moves.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use rm_core::runtime::{AcquireError, BlockerKind};
use rm_rwlock::RwLock;
use rm_types::byte_range::ByteRange;
use rm_types::{PathLock, PathType};

use super::net::{Net, Pending, TICK, ms, poll, start};

/// Trees in which node 1 or its debtor holds, each with the holder and a waiter on another node.
const TREES: [(&[usize], usize, usize); 4] = [
    (&[0, 0], 1, 2),
    (&[0, 0, 1], 3, 2),
    (&[0, 1, 1], 2, 3),
    (&[0, 0, 1, 2, 3], 5, 4),
];

fn lock(net: &Net, node: usize) -> RwLock {
    RwLock::new(&net.nodes[node], "lock")
}

/// Returns the labels of the holders that `error` names.
fn labels(error: &AcquireError) -> Vec<&str> {
    assert!(matches!(error, AcquireError::Timeout { .. }), "{error}");
    let holders = error.holders().iter();
    let holders = holders.filter(|it| it.kind == BlockerKind::Holder && !it.label.is_empty());
    holders.map(|holder| holder.label.as_str()).collect()
}

/// Starts a request in each `period` for a second. Returns the errors of the last 300 ms.
fn late_errors<G: 'static>(
    net: &Net,
    period: Duration,
    ask: impl Fn() -> Pending<G>,
) -> Vec<AcquireError> {
    let began = net.now();
    let mut waiting = Vec::new();
    let mut errors = Vec::new();
    while net.now().since(began) < ms(1_000) {
        waiting.push(start(ask()));
        net.run_for(period);

        let is_late = net.now().since(began) > ms(700);
        waiting.retain_mut(|request| {
            let Some(outcome) = poll(request.as_mut()) else {
                return true;
            };
            errors.extend(outcome.err().filter(|_| is_late));
            false
        });
    }
    assert!(!errors.is_empty());
    errors
}

#[test]
fn stream_of_timeouts_names_the_holder_of_a_lock() {
    for (creditors, holder, waiter) in TREES {
        // With the shortest period, each recall ends before its answer can arrive.
        for period in [TICK * 2, ms(10), ms(40)] {
            let net = Net::new(creditors, 1);
            let _guard = net.granted(lock(&net, holder).write_owned().label("export"));

            // The first request would stay at the front for its whole timeout.
            let lock = lock(&net, waiter);
            let count = std::cell::Cell::new(0);
            let ask = || {
                let timeout = (period * count.replace(count.get() + 1) + period).min(ms(100));
                Box::pin(lock.write_owned().timeout(timeout)) as Pending<_>
            };
            for error in late_errors(&net, period, ask) {
                assert_eq!(labels(&error), ["export"], "{creditors:?}, {period:?}");
            }
        }
    }
}

#[test]
fn stream_of_timeouts_names_the_holder_of_a_semaphore() {
    for (creditors, holder, waiter) in TREES {
        let net = Net::new(creditors, 2);
        let _permit = net.granted(net.slots[holder].acquire_owned(2).label("export"));
        let ask = || Box::pin(net.slots[waiter].acquire_owned(1).timeout(ms(30))) as Pending;
        for error in late_errors(&net, ms(10), ask) {
            assert_eq!(labels(&error), ["export"], "{creditors:?}");
        }
    }
}

#[test]
fn stream_of_timeouts_names_only_the_holder_of_its_range() {
    let net = Net::new(&[0, 0], 1);
    let [holder, waiter] = [1, 2].map(|node| ByteRange::new(&net.nodes[node], "file"));
    let _head = net.granted(holder.write_owned(0..10).label("head"));
    let _tail = net.granted(holder.write_owned(10..20).label("tail"));
    let _other = start(waiter.write_owned(0..10));

    let ask = || Box::pin(waiter.write_owned(10..20).timeout(ms(30))) as Pending<_>;
    for error in late_errors(&net, ms(10), ask) {
        assert_eq!(labels(&error), ["tail"]);
    }
}

/// Each step at the lasting holder's node ends within 4 ms, because another node serves it.
#[test]
fn timeout_in_a_moving_queue_names_a_lasting_holder() {
    let net = Net::new(&[0, 0, 0, 0], 2);
    let _export = net.granted(net.slots[1].acquire_owned(1).label("export"));
    let mut held = net.hold(2, 1);
    let mut waiting = VecDeque::from(net.queue([3, 2].repeat(30)));
    let mut late = start(net.slots[4].acquire_owned(1).timeout(ms(150)));
    net.ticks(10);

    let outcome = loop {
        held.clear();
        held.push(net.granted(waiting.pop_front().expect("the timeout comes first")));
        net.ticks(6);
        if let Some(outcome) = poll(late.as_mut()) {
            break outcome;
        }
    };
    assert_eq!(labels(&outcome.expect_err("a timeout")), ["export"]);
}

/// Permits change hands every 4 ms, after holds that lasted long enough to be reported.
#[test]
fn timeout_names_no_former_holder_of_a_permit() {
    for (creditors, clients) in [(&[0, 0, 0][..], [1, 2, 3]), (&[0, 0, 1, 1, 2], [3, 4, 5])] {
        let net = Net::new(creditors, 8);
        let ask = |number: usize| {
            net.next_moment();
            let request = net.slots[clients[number % 2]].acquire_owned(1);
            request.label(number.to_string())
        };
        let mut held: VecDeque<_> = (0..8).map(|number| net.granted(ask(number))).collect();
        let mut waiting: VecDeque<_> = (8..20).map(|number| start(ask(number))).collect();
        net.run_for(ms(100));

        let probe = || start(net.slots[clients[2]].acquire_owned(1).timeout(ms(5)));
        let mut late = probe();
        let mut timeouts = 0;
        for oldest in 1..100 {
            held.pop_front();
            waiting.push_back(start(ask(oldest + 19)));
            net.ticks(8);
            held.push_back(net.granted(waiting.pop_front().expect("the queue is refilled")));

            if let Some(outcome) = poll(late.as_mut()) {
                for label in labels(&outcome.expect_err("a timeout")) {
                    let named: usize = label.parse().expect("each label is a number");
                    assert!(named + 2 >= oldest, "{named} left before {oldest}");
                }
                late = probe();
                timeouts += 1;
            }
        }
        assert!(timeouts > 10);
    }
}

/// The lock changes hands within one node, so its loan does not change.
#[test]
fn timeout_names_no_former_holder_behind_local_handovers() {
    for (creditors, holder, waiter) in TREES {
        let net = Net::new(creditors, 1);
        let local = lock(&net, holder);
        let mut guard = net.granted(local.write_owned().label("first"));
        let next = Vec::from_iter((0..20).map(|_| start(local.write_owned())));
        net.ticks(10);
        let late = start(lock(&net, waiter).write_owned().timeout(ms(200)));
        net.run_for(ms(190));

        for request in next {
            drop(guard);
            guard = net.granted(request);
        }
        assert_eq!(labels(&net.denied(late)), [""; 0], "{creditors:?}");
    }
}

#[test]
fn timeout_names_no_holder_that_left_between_two_recalls() {
    for (creditors, holder, waiter) in TREES {
        let net = Net::new(creditors, 1);
        let (local, remote) = (lock(&net, holder), lock(&net, waiter));
        let guard = net.granted(local.write_owned().label("first"));
        let error = net.denied(remote.write_owned().timeout(ms(200)));
        assert_eq!(labels(&error), ["first"]);

        net.ticks(20);
        drop(guard);
        let _guard = net.granted(local.write_owned().label("second"));
        let error = net.denied(remote.write_owned().timeout(ms(10)));
        assert!(!labels(&error).contains(&"first"), "{error}");
    }
}

/// The readers enter and leave on the fast path, which tells the owner nothing.
#[test]
fn lock_is_free_after_reported_readers_have_left() {
    let net = Net::new(&[0, 0], 1);
    let (local, remote) = (lock(&net, 1), lock(&net, 2));
    drop(net.granted(local.read_owned()));
    drop(net.granted(local.read_owned()));
    let first = net.granted(local.read_owned());
    net.denied(remote.write_owned().timeout(ms(200)));
    net.ticks(20);

    drop((net.granted(local.read_owned()), first));
    drop(net.granted(remote.write_owned().timeout(ms(200))));
}

/// Every hold lasts 200 ms, but no request waits for more than 10 ms.
#[test]
fn fast_handovers_cause_no_report() {
    let net = Net::new(&[0; 20], 20);
    let mut held: VecDeque<_> = (1..=20).flat_map(|node| net.hold(node, 1)).collect();
    let mut messages = Vec::new();
    for node in (1..=20).cycle().skip(1).take(100) {
        let request = net.queue([node]).remove(0);
        messages.extend(net.run_for(ms(6)));
        held.pop_front();
        messages.extend(net.run_for(ms(4)));
        held.push_back(net.granted(request));
    }
    assert!(messages.contains(&"Recall"));
    assert!(!messages.contains(&"Busy"));
}

#[test]
fn timeout_names_a_lasting_holder() {
    let net = Net::new(&[0, 0, 0], 10);
    let _permit = net.granted(net.slots[1].acquire_owned(10).label("export"));
    let _waiting = net.queue([2, 3].repeat(3));
    let error = net.denied(net.slots[2].acquire_owned(1).timeout(ms(200)));
    assert_eq!(labels(&error), ["export"]);
}

/// The server has reserved two permits for a larger request when a small one times out.
#[test]
fn timeout_behind_a_large_request_names_a_remote_holder() {
    let net = Net::new(&[0, 0, 0], 10);
    let _export = net.granted(net.slots[1].acquire_owned(2).label("export"));
    let _held = net.granted(net.slots[2].acquire_owned(6));
    let _large = start(net.slots[3].acquire_owned(3));
    net.ticks(40);

    let error = net.denied(net.slots[2].acquire_owned(1).timeout(ms(200)));
    assert_eq!(labels(&error), ["export"]);
}

#[test]
fn reader_names_the_holder_and_the_writer_that_share_a_node() {
    for (creditors, holder, writer) in [(&[0, 0][..], 1, 1), (&[0, 0, 1, 1], 3, 4)] {
        let net = Net::new(creditors, 1);
        let _guard = net.granted(lock(&net, holder).read_owned().label("repair"));
        let _writer = start(lock(&net, writer).write_owned().label("upload"));
        net.run_for(ms(100));

        let error = net.denied(lock(&net, 2).read_owned().timeout(ms(200)));
        let named = Vec::from_iter(error.holders().iter().map(|it| (it.kind, &*it.label)));
        let expected = [
            (BlockerKind::Holder, "repair"),
            (BlockerKind::Older, "upload"),
        ];
        assert_eq!(named, expected, "{creditors:?}");
    }
}

#[test]
fn timeout_names_an_older_request_of_its_own_node_once() {
    let net = Net::new(&[0, 0], 1);
    let _guard = net.granted(lock(&net, 1).read_owned());
    let _writer = start(lock(&net, 2).write_owned().label("upload"));
    net.ticks(10);

    let error = net.denied(lock(&net, 2).read_owned().timeout(ms(200)));
    assert_eq!(error.to_string().matches("upload").count(), 1, "{error}");
}

#[test]
fn timeout_says_that_the_holder_is_unknown() {
    let net = Net::new(&[0, 0], 1);
    let _guard = net.granted(lock(&net, 1).write_owned());
    let error = net.denied(lock(&net, 2).write_owned().deadline(Instant::now()));
    assert!(error.to_string().ends_with("holder is unknown"), "{error}");
}

/// Returns the timeout of `second`, which is queued behind `writer`, which waits for `first`.
fn nested_timeout<F: 'static, W: 'static, S: 'static>(
    net: &Net,
    first: impl Future<Output = Result<F, AcquireError>>,
    writer: impl Future<Output = Result<W, AcquireError>> + 'static,
    second: impl FnOnce() -> Pending<S>,
) -> AcquireError {
    let _guard = net.granted(first);

    // A path request takes one step for each poll.
    let mut writer = start(writer);
    for _ in 0..3 {
        net.ticks(10);
        assert!(poll(writer.as_mut()).is_none());
    }
    net.ticks(10);
    net.denied(second())
}

#[test]
fn nested_read_names_the_first_read_of_its_own_node() {
    let on_one_node = [
        (&[0_usize][..], 0, 0),
        (&[0], 0, 1),
        (&[0], 1, 0),
        (&[0], 1, 1),
    ];
    for (creditors, reader, writer) in TREES.into_iter().chain(on_one_node) {
        let net = Net::new(creditors, 1);
        let read = || lock(&net, reader).read_owned();
        let (first, write) = (read().label("outer"), lock(&net, writer).write_owned());
        let error = nested_timeout(&net, first, write, || start(read().timeout(ms(500))));
        assert_eq!(
            labels(&error),
            ["outer"],
            "{creditors:?} {reader} {writer}: {error}"
        );
    }
}

#[test]
fn nested_read_of_a_range_names_only_the_read_that_blocks_the_writer() {
    for (creditors, reader, writer) in TREES {
        let net = Net::new(creditors, 1);
        let file = |node: usize| ByteRange::new(&net.nodes[node], "file");
        let _other = net.granted(file(reader).read_owned(500..600).label("other"));

        let first = file(reader).read_owned(0..10).label("outer");
        let second = || start(file(reader).read_owned(0..10).timeout(ms(500)));
        let error = nested_timeout(&net, first, file(writer).write_owned(0..100), second);
        assert_eq!(labels(&error), ["outer"], "{creditors:?}: {error}");
    }
}

#[test]
fn nested_read_below_a_path_names_the_first_read() {
    for (creditors, reader, writer) in TREES {
        let net = Net::with_types(creditors, 1, PathType::register);
        let path = |node: usize, path| PathLock::new(&net.nodes[node], path);

        let first = path(reader, "a/b").read().label("outer");
        let second = || start(path(reader, "a/b").read().timeout(ms(500)));
        let error = nested_timeout(&net, first, path(writer, "a").write(), second);
        assert_eq!(labels(&error), ["outer"], "{creditors:?}: {error}");
    }
}
