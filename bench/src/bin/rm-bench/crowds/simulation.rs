//! One server, its agents and its clients in simulated time. Every run gives the same counts.
//!
//! The nodes are the owners of one resource. Processing takes no time, so throughput depends only on
//! the holds and on the round trips between them. All times are in microseconds.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use rm_core::credit::Level as _;
use rm_core::id::{Class, Incarnation, LoanId, Note, Order, PeerId, Stamp, Token};
use rm_core::message::Message;
use rm_core::owner::effect::{Effect, Effects};
use rm_core::owner::{Owner, Request, Settings};
use rm_core::resource::ResourceType;
use rm_core::time::Time;

use super::workload::Workload;

/// The number of events after which a run counts as a livelock.
const EVENTS_MAX: u64 = 5_000_000;

/// The result of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Traffic {
    /// The messages on all links, for each request.
    pub(super) messages: f64,
    /// The requests that end in a simulated second.
    pub(super) rate: f64,
}

enum Event<T: ResourceType> {
    Ask(Token),
    Release(Token),
    Timer,
    Receive(PeerId, Message<T::Credit, T::Level>),
}

struct Node<T: ResourceType> {
    owner: Owner<T>,
    /// The time of the earliest scheduled timer.
    timer: Option<u64>,
}

/// Node 0 is the server. The clients follow, and then the agents.
pub(super) struct Simulation<'a, T: ResourceType> {
    workload: &'a Workload,
    /// Returns a request's amount for a random number.
    choose: &'a dyn Fn(u64) -> T::Level,
    nodes: Vec<Node<T>>,
    /// The pending events with their nodes, by time and then by creation.
    events: BTreeMap<(u64, u64), (usize, Event<T>)>,
    created: u64,
    now: u64,
    random: u64,
    messages: u64,
    /// The number of requests that have been granted or denied.
    ended: u64,
}

impl<'a, T: ResourceType> Simulation<'a, T> {
    pub(super) fn new(
        workload: &'a Workload,
        capital: &T::Credit,
        choose: &'a dyn Fn(u64) -> T::Level,
    ) -> Self {
        let settings = Arc::new(Settings::default());
        let first_loan = LoanId::default();
        let mut root = Owner::root(Arc::clone(&settings), capital.clone(), 1, 0, first_loan);
        if workload.is_held {
            let token = Token {
                index: 0,
                generation: 0,
            };
            let fence = root.take(Time::ZERO, token, &T::Level::of(capital), None);
            fence.expect("the resource is free");
        }

        let (clients, agents) = (workload.clients, workload.agents);
        let debtors = (1..=clients + agents).map(|node| {
            let is_behind_agent = node <= clients && agents > 0;
            let creditor = is_behind_agent.then(|| clients + 1 + node % agents);
            let creditor = PeerId(creditor.unwrap_or(0));
            let mut owner = Owner::debtor(Arc::clone(&settings), capital.clone(), 0, first_loan);
            owner.on_creditor_up(Time::ZERO, creditor, 0, &mut Effects::new());
            owner
        });

        let owners = [root].into_iter().chain(debtors);
        Self {
            workload,
            choose,
            nodes: owners.map(|owner| Node { owner, timer: None }).collect(),
            events: BTreeMap::new(),
            created: 0,
            now: 0,
            random: 1,
            messages: 0,
            ended: 0,
        }
    }

    /// Runs the workload.
    ///
    /// # Panics
    ///
    /// Panics if a request is stuck, or if the messages do not end.
    pub(super) fn run(mut self) -> Traffic {
        let workload = self.workload;
        let cycle = workload.hold + workload.pause + workload.timeout.unwrap_or(0);
        for client in 1..=workload.clients as usize {
            for index in 0..workload.tasks as u32 {
                let start = 10 * workload.delay + self.random() % cycle;
                let token = Token {
                    index,
                    generation: 0,
                };
                self.schedule(start, client, Event::Ask(token));
            }
        }

        // The first requests find an empty queue, so they do not count.
        self.run_until(workload.clients * workload.tasks);
        let (began, messages, ended) = (self.now, self.messages, self.ended);
        self.run_until(ended + workload.requests);

        let requests = (self.ended - ended) as f64;
        Traffic {
            messages: (self.messages - messages) as f64 / requests,
            rate: requests / Duration::from_micros(self.now - began).as_secs_f64(),
        }
    }

    fn run_until(&mut self, ended: u64) {
        let mut fx = Effects::new();
        while self.ended < ended {
            assert!(self.created < EVENTS_MAX, "the messages do not end");
            let ((at, _), (node, event)) = self.events.pop_first().expect("a request is stuck");
            self.now = at;

            self.apply(node, event, &mut fx);
            fx.drain().for_each(|effect| self.carry_out(node, effect));
            self.set_timer(node);
        }
    }

    fn apply(&mut self, node: usize, event: Event<T>, fx: &mut Effects<T>) {
        let now = Time::from_nanos(self.now * 1_000);
        match event {
            Event::Ask(token) => {
                let request = self.request(now, token);
                self.nodes[node].owner.acquire(now, request, fx);
            }
            Event::Release(token) => {
                self.nodes[node].owner.release(now, token, fx);
                self.ask_again(node, token);
            }
            Event::Timer => {
                let Node { owner, timer } = &mut self.nodes[node];
                if timer.take_if(|at| *at == self.now).is_some() {
                    owner.on_deadline(now, fx);
                }
            }
            Event::Receive(from, message) => {
                let outcome = self.nodes[node].owner.on_message(now, from, message, fx);
                outcome.expect("no node violates the protocol");
            }
        }
    }

    fn request(&mut self, now: Time, token: Token) -> Request<T::Level> {
        self.created += 1;
        let order = Order {
            class: Class::New,
            // The lowest stamps have special meanings.
            stamp: Stamp(self.now + 1_000),
            party: Incarnation::default(),
            seq: self.created,
        };

        let draw = self.random();
        let timeout = self.workload.timeout.map(Duration::from_micros);
        let mut request = Request::new(token, order, (self.choose)(draw));
        request.try_only = (draw >> 12) % 100 < self.workload.tries;
        request.deadline = timeout.map(|timeout| now.after(timeout));
        if self.workload.has_transactions {
            request.note = Some(Note::new("", "", "").part_of(order));
        }
        request
    }

    fn carry_out(&mut self, node: usize, effect: Effect<T>) {
        let Workload { hold, delay, .. } = *self.workload;
        match effect {
            Effect::Send { to, message } => {
                self.messages += 1;
                let arrival = Event::Receive(PeerId(node as u64), message);
                self.schedule(delay, to.0 as usize, arrival);
            }
            Effect::Grant { token, .. } => {
                self.ended += 1;
                let held_for = hold / 2 + self.random() % hold;
                self.schedule(held_for, node, Event::Release(token));
            }
            Effect::Deny { token, .. } => {
                self.ended += 1;
                self.ask_again(node, token);
            }
            _ => {}
        }
    }

    fn ask_again(&mut self, node: usize, last: Token) {
        let pause = 1 + self.random() % (2 * self.workload.pause + 1);
        let generation = last.generation + 1;
        self.schedule(pause, node, Event::Ask(Token { generation, ..last }));
    }

    fn set_timer(&mut self, node: usize) {
        let Node { owner, timer } = &mut self.nodes[node];
        let due = owner.next_deadline();
        let due = due.map(|due| due.as_nanos().div_ceil(1_000).max(self.now));
        if let Some(due) = due.filter(|due| timer.is_none_or(|at| *due < at)) {
            *timer = Some(due);
            self.schedule(due - self.now, node, Event::Timer);
        }
    }

    fn schedule(&mut self, after: u64, node: usize, event: Event<T>) {
        self.created += 1;
        (self.events).insert((self.now + after, self.created), (node, event));
    }

    /// Returns 31 random bits. A library's generator could change, and with it every count.
    const fn random(&mut self) -> u64 {
        self.random = (self.random.wrapping_mul(6_364_136_223_846_793_005))
            .wrapping_add(1_442_695_040_888_963_407);
        self.random >> 33
    }
}
