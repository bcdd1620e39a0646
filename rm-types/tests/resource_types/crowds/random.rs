//! Random queues for one semaphore, in trees of relays.
//!
//! Requests have weights, priorities and timeouts, and are canceled. Relays restart, and a client
//! shuts down. `RM_SEED=n` sets the first seed, and `RM_SEEDS=n` the number of runs of each test.

use std::collections::BTreeMap;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::message::{Grant, Message};
use rm_core::owner::Thresholds;
use rm_core::runtime::{AcquireError, BlockerKind, Scope};
use rm_core::testing::random::Random;
use rm_core::testing::thresholds_for;
use rm_core::time::Time;
use rm_types::semaphore::OwnedPermit;

use super::net::{Net, Pending, ms, poll, wanted};

/// The creditor of each node, and the nodes that make requests.
const TREES: [(&[usize], &[usize]); 5] = [
    (&[0, 0], &[1, 2]),
    (&[0, 0, 0], &[0, 1, 2, 3]),
    (&[0, 1, 1], &[2, 3]),
    (&[0, 0, 1, 1, 2], &[1, 3, 4, 5]),
    (&[0, 1, 2, 3, 3, 2, 1, 0], &[4, 5, 6, 7, 8]),
];

/// The number of messages after which the network must be quiet.
const MESSAGES_MAX: usize = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    /// The network settles after each action.
    Settled,
    /// Actions overtake messages, and links are served in a random order.
    Racing,
    /// As `Racing`, but the flags of increments and questions are set at random.
    Corrupt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Length {
    Short,
    /// Up to 270 requests wait.
    Long,
}

struct Waiter {
    label: String,
    /// The request's place in the queue.
    rank: Time,
    units: u64,
    is_brief: bool,
    future: Pending,
}

struct Holder {
    label: String,
    permit: OwnedPermit,
    /// Whether `wanted()` has completed since `is_wanted()` was last `false`.
    is_notified: bool,
}

struct Run {
    net: Net,
    random: Random,
    clients: &'static [usize],
    permits: u64,
    delivery: Delivery,
    length: Length,
    requests: usize,
    waiters: Vec<Waiter>,
    holders: Vec<Holder>,
    /// The labels that timeouts have named since the last action.
    named: Vec<String>,
    /// The labels of the holds that have ended, with the number of the action that ended each.
    released: BTreeMap<String, usize>,
}

impl Run {
    /// Creates a tree whose clients hold all permits.
    fn new(seed: u64, delivery: Delivery, length: Length) -> Self {
        let mut random = Random::new(seed);
        let (creditors, clients) = random.pick(&TREES);
        let permits = match length {
            Length::Short => random.pick(&[5, 10, 24]),
            Length::Long => random.pick(&[100, 200, 400]),
        };

        // The check of the order assumes that each recall and each want covers all requests.
        let thresholds = match delivery {
            Delivery::Settled => Thresholds::REAL,
            Delivery::Racing | Delivery::Corrupt => thresholds_for(seed),
        };
        let net = Net::with_thresholds(creditors, permits, thresholds);
        let mut holders = Vec::new();
        while holders.len() < permits as usize {
            let share = 1 + random.index(permits as usize / 3);
            let count = share.min(permits as usize - holders.len());
            let held = net.hold(random.pick(clients), count).into_iter();
            holders.extend(held.map(|permit| Holder {
                label: String::new(),
                permit,
                is_notified: false,
            }));
        }

        Self {
            net,
            random,
            clients,
            permits,
            delivery,
            length,
            requests: 0,
            waiters: Vec::new(),
            holders,
            named: Vec::new(),
            released: BTreeMap::new(),
        }
    }

    fn held(&self) -> u64 {
        self.holders.iter().map(|it| it.permit.units()).sum()
    }

    /// Starts `count` requests on one node.
    fn ask(&mut self, count: usize) {
        let slots = &self.net.slots[self.random.pick(self.clients)];
        for _ in 0..count {
            self.net.next_moment();
            self.requests += 1;
            let label = self.requests.to_string();
            let large = self.random.below(self.permits);
            let extra = large.min(self.random.below(self.permits));
            let units = 1 + if self.random.percent(12) { extra } else { 0 };
            let lead = ms(self.random.below(500));
            let priority = if self.random.percent(8) { lead } else { ms(0) };
            let is_brief = count < 4 && self.random.percent(15);

            let request = slots.acquire_owned(units).priority(priority);
            let request = match (is_brief, self.random.one_in(2)) {
                (true, true) => slots.try_acquire_owned(units),
                (true, false) => request.timeout(ms(200)),
                (false, _) => request,
            };
            let mut future: Pending = Box::pin(request.label(label.clone()));
            if let Some(outcome) = poll(future.as_mut()) {
                future = Box::pin(std::future::ready(outcome));
            }

            let rank = Time::from_nanos(self.net.now().as_nanos() - priority.as_nanos() as u64);
            self.waiters.push(Waiter {
                label,
                rank,
                units,
                is_brief,
                future,
            });
        }
    }

    /// Polls the requests, and checks that no permit is held twice.
    fn collect(&mut self) {
        self.waiters.retain_mut(|waiter| {
            match poll(waiter.future.as_mut()) {
                None => return true,
                Some(Ok(permit)) => self.holders.push(Holder {
                    label: waiter.label.clone(),
                    permit,
                    is_notified: false,
                }),
                Some(Err(AcquireError::Timeout { holders, .. })) => {
                    let named = holders.into_iter();
                    let named = named.filter(|it| it.kind == BlockerKind::Holder);
                    self.named.extend(named.map(|holder| holder.label));
                }
                Some(Err(_)) => {}
            }
            false
        });
        assert!(self.held() <= self.permits, "too many permits are held");
    }

    /// Delivers up to `most` messages. Returns `true` if none is left.
    fn deliver(&mut self, most: usize) -> bool {
        for count in 1..=most {
            let links = self.net.network.busy();
            let link = match self.delivery {
                _ if links.is_empty() => return true,
                Delivery::Settled => links[0],
                Delivery::Racing | Delivery::Corrupt => self.random.pick(&links),
            };

            let (_, _, mut item) = (self.net.network.next_message(link)).expect("a busy link");
            if self.delivery == Delivery::Corrupt {
                corrupt(&mut item.message, &mut self.random);
            }
            self.net.deliver(link, item);

            // A walk that was cut continues from its timer.
            if count % 64 == 0 {
                self.net.pause(Duration::ZERO);
            }
        }
        false
    }

    /// Delivers all messages, and lets the brief requests end.
    fn settle(&mut self) {
        for round in 0..200 {
            assert!(self.deliver(MESSAGES_MAX), "the messages do not end");
            self.net.pause(ms(60));
            self.collect();

            let is_quiet = round > 0 && self.net.network.busy().is_empty();
            if is_quiet && !self.waiters.iter().any(|waiter| waiter.is_brief) {
                return self.check_settled();
            }
        }
        panic!("a brief request does not end");
    }

    fn check_settled(&mut self) {
        // `wanted()` completes for every holder that a request waits for.
        for holder in &mut self.holders {
            let has_completed = wanted(&holder.permit).is_some();
            let is_wanted = holder.permit.is_wanted();
            holder.is_notified = is_wanted && (holder.is_notified || has_completed);
            assert_eq!(holder.is_notified, is_wanted, "a holder was not notified");
        }

        // The oldest request waits only for holders that know of it.
        let notified = self.holders.iter().filter(|holder| holder.is_notified);
        let notified: u64 = notified.map(|holder| holder.permit.units()).sum();
        let free = self.permits - self.held();
        if let Some(oldest) = self.waiters.iter().min_by_key(|waiter| waiter.rank) {
            assert!(oldest.units > free, "a request waits for free permits");
            assert!(oldest.units <= free + notified, "too few holders know");
        }
    }

    /// Performs one random action on `count` requests or holds.
    fn act(&mut self, action: usize, count: usize) {
        let waiters_max = match self.length {
            Length::Short => 14,
            Length::Long => 200,
        };
        match self.random.below(100) {
            0..50 if self.waiters.len() < waiters_max => self.ask(count),
            0..78 => self.release(action, count),
            78..95 => {
                let first = self.random.index(self.waiters.len() + 1) * self.random.index(2);
                (self.waiters).drain(first..self.waiters.len().min(first + count));
            }
            _ => {
                let node = 1 + self.random.index(self.net.nodes.len() - 1);
                if !self.clients.contains(&node) {
                    self.net.restart(node);
                }
            }
        }
    }

    /// Releases `count` holds. After a single one, checks that no request was overtaken.
    fn release(&mut self, action: usize, count: usize) {
        let before = Vec::from_iter(self.waiters.iter().map(|it| (it.rank, it.label.clone())));
        for _ in 0..count.min(self.holders.len()) {
            let holder = self.holders.remove(self.random.index(self.holders.len()));
            self.released.insert(holder.label, action);
        }

        if self.delivery == Delivery::Settled && count == 1 {
            self.settle();
            let is_held = |label: &String| self.holders.iter().any(|it| it.label == *label);
            let served = before.iter().filter(|(_, label)| is_held(label));
            let newest_served = served.map(|(rank, _)| *rank).max();
            let oldest = self.waiters.iter().map(|waiter| waiter.rank).min();
            let is_overtaken = oldest.is_some() && oldest < newest_served;
            assert!(!is_overtaken, "a request was overtaken");
        }
    }

    fn run(mut self) {
        let actions = match self.length {
            Length::Short => 70,
            Length::Long => 14,
        };
        let shutdown_at = self.random.index(3 * actions);
        let mut shutdown = None;

        for action in 0..actions {
            if action == shutdown_at {
                let last = &self.net.nodes[self.clients[self.clients.len() - 1]];
                let within = Duration::from_secs(3_600);
                let future = match action % 2 {
                    0 => last.shut_down_gracefully(Scope::Everything, within),
                    _ => Driver::of(last).shut_down_after_holders(within),
                };
                _ = poll(shutdown.insert(Box::pin(future)).as_mut());
                self.proceed(action, 1);
            }

            let count = match (self.length, self.delivery) {
                (Length::Long, _) => self.random.pick(&[1, 1, 30, 64, 70]),
                (Length::Short, Delivery::Settled) => 1,
                (Length::Short, _) => 1 + self.random.index(3),
            };
            self.act(action, count);
            self.proceed(action, count);
        }

        // Corrupt flags may starve a request.
        if self.delivery != Delivery::Corrupt {
            self.drain();
        }
    }

    /// Lets the network run after an action on `count` requests or holds.
    fn proceed(&mut self, action: usize, count: usize) {
        match self.delivery {
            Delivery::Settled => {
                self.settle();
                for label in self.named.drain(..).filter(|label| !label.is_empty()) {
                    let is_former = self.released.get(&label).is_some_and(|at| *at < action);
                    assert!(!is_former, "a timeout names the former holder {label}");
                }
            }
            Delivery::Racing if self.random.one_in(8) => self.settle(),
            Delivery::Racing | Delivery::Corrupt => {
                let most = self.random.index(4 * count + 8);
                self.deliver(most);
                (self.net).pause(Duration::from_micros(self.random.pick(&[0, 300, 30_000])));
                self.collect();
            }
        }
    }

    /// Checks that every request is served, and that no permit has leaked.
    fn drain(&mut self) {
        while !self.waiters.is_empty() || !self.holders.is_empty() {
            self.holders.clear();
            self.settle();
        }
        let all = self.net.slots[self.clients[0]].acquire_owned(self.permits);
        drop(self.net.granted(all.timeout(ms(1_000))));
    }
}

fn corrupt<C>(message: &mut Message<C>, random: &mut Random) {
    match message {
        Message::Want(want) => want.is_increment ^= random.one_in(4),
        Message::Grant(Grant { steps, .. }) | Message::Recall { steps, .. } => {
            for step in steps {
                step.accepts_increments ^= random.one_in(4);
                step.asks_for_holders ^= random.one_in(4);
            }
        }
        _ => {}
    }
}

fn run_seeds(runs: u64, delivery: Delivery, length: Length) {
    let number = |name| Some(std::env::var(name).ok()?.parse().expect("a number"));
    let first = number("RM_SEED").unwrap_or(0);
    for seed in first..first + number("RM_SEEDS").unwrap_or(runs) {
        println!("RM_SEED={seed}");
        Run::new(seed, delivery, length).run();
    }
}

#[test]
fn settled_queues_are_served_in_order() {
    run_seeds(10, Delivery::Settled, Length::Short);
}

#[test]
fn racing_queues_are_served() {
    run_seeds(10, Delivery::Racing, Length::Short);
}

#[test]
fn wrong_flags_never_exceed_the_permits() {
    run_seeds(10, Delivery::Corrupt, Length::Short);
}

mod stress {
    use super::*;

    #[test]
    fn long_settled_queues_are_served_in_order() {
        run_seeds(10, Delivery::Settled, Length::Long);
    }

    #[test]
    fn long_racing_queues_are_served() {
        run_seeds(10, Delivery::Racing, Length::Long);
    }
}
