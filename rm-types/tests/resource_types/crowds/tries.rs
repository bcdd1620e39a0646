//! Tests of many clients that try a semaphore with many holders.

use std::time::Duration;

use rm_core::item::Item;
use rm_core::message::Message;
use rm_core::owner::Settings;
use rm_core::runtime::AcquireError;

use super::net::{Net, Pending, poll, start};

const CLIENTS: usize = 200;
const PERMITS: usize = CLIENTS / 2;
const AGENTS: usize = 5;

/// The result of one try at each client.
struct Burst {
    granted: usize,
    messages: u64,
    duration: Duration,
}

impl Burst {
    /// Starts `per_tick` tries in each tick, behind agents that have no permits yet.
    fn behind_agents(per_tick: usize) -> Self {
        let agents = [0; AGENTS].into_iter();
        let creditors = agents.chain((0..CLIENTS).map(|client| 1 + client % AGENTS));
        let net = Net::new(&Vec::from_iter(creditors), PERMITS as u64);
        let began = net.now();

        let mut clients = net.slots[1 + AGENTS..].iter();
        let (mut pending, mut permits) = (Vec::<Pending>::new(), Vec::new());
        while clients.len() > 0 || !pending.is_empty() {
            for slots in clients.by_ref().take(per_tick) {
                pending.push(Box::pin(slots.try_acquire_owned(1)));
            }
            pending.retain_mut(|tried| {
                net.next_moment();
                match poll(tried.as_mut()) {
                    None => return true,
                    Some(Ok(permit)) => permits.push(permit),
                    Some(Err(error)) => assert!(matches!(error, AcquireError::Busy { .. })),
                }
                false
            });
            net.ticks(1);
        }

        Self {
            granted: permits.len(),
            messages: net.messages(),
            duration: net.now().since(began),
        }
    }
}

#[test]
fn tries_behind_agents_send_fewer_messages_than_asking_each_holder() {
    let burst = Burst::behind_agents(4);
    assert_eq!(burst.granted, PERMITS);

    // Each question has an answer.
    let limit = (2 * PERMITS * CLIENTS) as u64;
    assert!(burst.messages < limit, "{} messages", burst.messages);
}

#[test]
fn try_that_leaves_a_recall_and_returns_is_answered_before_its_time_limit() {
    for per_tick in [3, 5, 8] {
        let Burst { duration, .. } = Burst::behind_agents(per_tick);
        assert!(duration < Settings::default().try_limit, "{duration:?}");
    }
}

#[test]
fn want_that_is_withdrawn_and_repeated_is_answered_before_its_time_limit() {
    let net = Net::new(&[0; PERMITS + 2], PERMITS as u64);
    let _permits = Vec::from_iter((1..=PERMITS).map(|node| net.hold(node, 1)));
    let began = net.now();
    let [tried, _other] = [1, 2].map(|node| start(net.slots[PERMITS + node].try_acquire_owned(1)));

    // No timer runs, so the server batches the last answers of the holders.
    let mut sent = Vec::new();
    while let Some(&link) = net.network.busy().first() {
        let (_, _, item) = net.network.next_message(link).expect("a busy link");
        net.deliver(link, item.clone());
        sent.push((link, item));
    }

    // An agent withdraws a want in this way when an older try arrives.
    let (link, item) = sent.swap_remove(0);
    let Message::Want(want) = &item.message else {
        panic!("the first message is {item:?}");
    };
    let unwant = Item {
        message: Message::Unwant { order: want.order },
        ..item.clone()
    };
    net.deliver(link, unwant);
    net.deliver(link, item);

    net.denied(tried);
    assert!(net.now().since(began) < Settings::default().try_limit);
}
