//! A test of five clients behind a relay that cache more locks than the relay's quota allows.
//!
//! With `RM_LONG=1`, the test uses the default limits and three million names. Run that size with
//! `--profile explore`.

use std::task::{Context, Poll, Waker};

use rm_core::policy::Policy;

use crate::net::Net;

const CLIENTS: usize = 5;
const FIRST_CLIENT: usize = 2;
/// The number of concurrent requests.
const BATCH: usize = 100;

#[test]
fn five_clients_behind_a_relay_are_never_refused() {
    let divisor = std::env::var_os("RM_LONG").map_or(100, |_| 1);
    let names = 3_000_000 / divisor;
    let mut net = Net::new(&[0, 1, 1, 1, 1, 1], 1, |_, settings| {
        settings.owner = settings.owner.clone().with_policy(Policy::default());
        settings.resources_max /= divisor;
        settings.debtor_resources_max /= divisor;
        settings.cached_max /= divisor;
    });

    let mut cx = Context::from_waker(Waker::noop());
    for first in (0..names).step_by(BATCH) {
        let lock = |number| net.lock(FIRST_CLIENT + number % CLIENTS, &format!("order/{number}"));
        let locks: Vec<_> = (first..first + BATCH).map(lock).collect();
        let uses = locks.iter().map(|lock| async move {
            drop(lock.write().await.expect("not refused"));
            drop(lock.write().await.expect("not refused"));
        });

        let mut pending: Vec<_> = uses.map(Box::pin).collect();
        loop {
            pending.retain_mut(|task| task.as_mut().poll(&mut cx) == Poll::Pending);
            if pending.is_empty() {
                break;
            }
            assert!(net.deliver_one(), "a request waits for nothing");
            net.settle();
        }

        if (first + BATCH).is_multiple_of(names / 10) {
            let resources = net.domain(0).totals().resources;
            println!("{} names, {resources} resources", first + BATCH);
        }
    }

    let recalls = net.domain(1).totals().recalls_received;
    println!("{recalls} recalls, {} messages", net.sent().0);
    assert!(recalls > 0, "the quota was never near");
}
