//! The simulator's event loop, with the owners, the links and the event queue.
//!
//! An owner is created lazily on the first input to its node. A node that never uses the resource
//! therefore costs about a hundred bytes and no time.

use core::cmp::Ordering;
use core::fmt::Write as _;
use core::time::Duration;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use slab::Slab;

use super::actions::{Act, Client};
use super::clients::{Clients, Place};
use super::clocks::WallClock;
use super::fairness::Fairness;
use super::oracle::{Fault, Oracle};
use super::report::{Group, Report};
use super::shutdown::NO_CLIENT;
use super::{Found, Plan, Sabotage};
use crate::credit::Credit;
use crate::id::{Boot, Class, Incarnation, LoanId, NodeId, Order, PeerId, Stamp};
use crate::message::{Grant, Message};
use crate::owner::effect::{Effect, Effects};
use crate::owner::{Owner, Settings};
use crate::resource::{Lending, ResourceType};
use crate::testing::random::Random;
use crate::testing::{check_owner_settings, render};
use crate::time::Time;
use crate::timestamp::{Clocks, HybridClock};

const FIRST_EPOCH: u32 = 1;

/// A simulation event.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// A client action. It is ignored if the client has changed phase since `turn` was recorded.
    Client { client: u32, turn: u32, act: Act },
    /// A request deadline expires at a node.
    Deadline { node: u32 },
    /// A node starts a graceful shutdown.
    WindUp { node: u32 },
    /// A message arrives over the link between a debtor and its creditor.
    Deliver {
        debtor: u32,
        to_debtor: bool,
        mail: u32,
    },
}

/// An event with its scheduled time.
#[derive(Debug)]
struct Scheduled {
    at: u64,
    /// A tie-breaker, so that simultaneous events run in the order in which they were scheduled.
    sequence: u64,
    event: Event,
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> Ordering {
        // Reversed, because `BinaryHeap` is a max-heap.
        (other.at, other.sequence).cmp(&(self.at, self.sequence))
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Scheduled {}

/// The origin of an input to a node: the length of the message chain that led to the input, and the
/// group of requests that started the chain.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cause {
    pub(super) hops: u32,
    pub(super) group: u32,
}

/// A message in flight.
#[derive(Debug)]
struct Mail<T: ResourceType> {
    message: Message<T::Credit, T::Level>,
    cause: Cause,
    /// The highest timestamp that the sender had seen.
    stamp: Stamp,
}

/// A node and the link to its creditor.
#[derive(Debug)]
pub(super) struct Node<T: ResourceType> {
    pub(super) owner: Option<Box<Owner<T>>>,
    /// The credit in flight on the link, in both directions.
    pub(super) in_flight: T::Credit,
    /// The earliest time at which the next message may arrive on the link, toward the creditor and
    /// toward the debtor.
    clear: [u64; 2],
    clock: HybridClock,
    wall: WallClock,
    /// The time of the node's next scheduled deadline event.
    timer: u64,
    pub(super) first_client: u32,
    /// The last time that the node returned credit.
    pub(super) returned_at: Option<u64>,
    pub(super) debtors: u32,
}

/// The state of one simulation run.
pub(super) struct World<'a, T: ResourceType> {
    pub(super) plan: &'a Plan<T>,
    /// The settings that the owners run with.
    pub(super) settings: Arc<Settings>,
    pub(super) now: u64,
    pub(super) event: u64,
    sequence: u64,
    agenda: BinaryHeap<Scheduled>,
    pub(super) nodes: Vec<Node<T>>,
    mail: Slab<Mail<T>>,
    pub(super) clients: Vec<Client<'a, T>>,
    pub(super) oracle: Oracle<T>,
    pub(super) fairness: Fairness,
    pub(super) report: Report<T::Credit>,
    pub(super) groups: Vec<(&'static str, Group)>,
    /// The random number generator for links.
    network: Random,
    /// The random number generator for clients.
    pub(super) choices: Random,
    /// The total credit that the root has issued in all epochs so far.
    pub(super) issued: T::Credit,
    /// The part of `issued` that was consumed, or discarded at the end of an epoch.
    pub(super) gone: T::Credit,
    epoch: u32,
    /// Number of clients that are waiting or holding.
    pub(super) engaged: u32,
    /// The client that made the most recent request, if that request was uncontended.
    pub(super) alone: Option<u32>,
    /// Number of request outcomes so far.
    outcomes: u64,
    /// Number of messages so far that carried a value.
    values_sent: u64,
    /// The sequence number of the most recent write to the value.
    pub(super) written: Option<u64>,
    /// The links that the current event used. Each link is identified by the node at its debtor
    /// end.
    pub(super) used: Vec<u32>,
    /// The event number at which the total credit was last checked. `checked_at` is the event
    /// number of the last check with no message in flight.
    pub(super) summed_at: u64,
    pub(super) checked_at: u64,
    trace_from: u64,
    trace: String,
}

impl<'a, T: ResourceType> World<'a, T> {
    pub(super) fn new(plan: &'a Plan<T>, seed: u64, trace_from: u64) -> Self {
        let mut random = Random::new(seed);
        let (network, choices) = (random.fork(), random.fork());
        let node = |debtors| Node {
            owner: None,
            in_flight: T::Credit::empty(),
            clear: [0; 2],
            clock: HybridClock::default(),
            wall: WallClock::new(plan.clock_faults, &mut random),
            timer: u64::MAX,
            first_client: 0,
            returned_at: None,
            debtors,
        };
        let mut world = Self {
            plan,
            settings: Arc::new(plan.settings.clone()),
            now: 0,
            event: 0,
            sequence: 0,
            agenda: BinaryHeap::new(),
            nodes: plan.tree.debtors().into_iter().map(node).collect(),
            mail: Slab::new(),
            clients: Vec::new(),
            oracle: Oracle::new(plan.capital.clone()),
            fairness: Fairness::new(plan),
            report: Report {
                seed,
                events: 0,
                span: Duration::ZERO,
                messages: BTreeMap::new(),
                groups: BTreeMap::new(),
                bypasses: 0,
                bypass_age_max: Duration::ZERO,
                passed_max: 0,
                idle_max: Duration::ZERO,
                notices: 0,
                history: Vec::new(),
            },
            // The first statistics group counts the activity that no client caused.
            groups: vec![("deadlines", Group::default())],
            network,
            choices,
            issued: T::opening(&plan.capital, FIRST_EPOCH),
            gone: T::Credit::empty(),
            epoch: FIRST_EPOCH,
            engaged: 0,
            alone: None,
            outcomes: 0,
            values_sent: 0,
            written: None,
            used: Vec::new(),
            summed_at: 0,
            checked_at: 0,
            trace_from,
            trace: String::new(),
        };
        if plan.clock_faults.jumps.is_some() {
            world.exchange_handshakes();
        }
        world.settle_clients();
        world.fairness.limit(world.clients.len());
        check_owner_settings(&world.settings);
        for &(node, at) in &plan.shutdowns {
            world.schedule(at, Event::WindUp { node });
        }
        world
    }

    /// Starts the clock of each debtor at the root's time.
    fn exchange_handshakes(&mut self) {
        let now = self.clocks(0);
        let time = self.nodes[0].clock.next(now);
        for node in 1..self.nodes.len() {
            let now = self.clocks(node);
            self.nodes[node].clock.follow(time, now);
        }
    }

    fn clocks(&self, node: usize) -> Clocks {
        let seed = self.report.seed.wrapping_add(node as u64);
        (self.nodes[node].wall).read(self.plan.clock_faults, seed, self.now)
    }

    /// Creates the clients and schedules their first requests. Clients at the same node get
    /// consecutive indices, because a request's `Token` stores an offset from the node's first
    /// client.
    fn settle_clients(&mut self) {
        let plan = self.plan;
        for (node, place) in self.nodes.iter_mut().enumerate() {
            place.first_client = self.clients.len() as u32;
            let is_here = |clients: &&Clients<T>| match clients.place {
                Place::Everywhere => true,
                Place::Leaves => place.debtors == 0,
                Place::Node(there) => there == node,
            };
            for kind in plan.clients.iter().filter(is_here) {
                let client = || Client::new(node as u32, kind);
                self.clients
                    .extend(core::iter::repeat_with(client).take(kind.each as usize));
            }
        }
        for client in 0..self.clients.len() {
            let start = self.clients[client].kind.start.draw(&mut self.choices);
            self.schedule_client(client, start, Act::Begin);
        }
    }

    pub(super) fn into_report(mut self) -> Report<T::Credit> {
        self.report.events = self.event;
        self.report.span = Duration::from_nanos(self.now);
        let used = |(_, group): &(&str, Group)| group.asked + group.messages > 0;
        let groups = self.groups.into_iter().filter(used);
        self.report.groups.extend(groups);
        self.report.finish();
        self.report
    }

    pub(super) fn into_found(self, what: String) -> Found {
        Found {
            what,
            event: self.event,
            at: self.now,
            trace: self.trace,
        }
    }

    /// Runs all events in order until the queue is empty, and then checks the final state.
    pub(super) fn run(&mut self) -> Result<(), Fault> {
        while let Some(Scheduled { at, event, .. }) = self.agenda.pop() {
            self.now = at;
            self.event += 1;
            if self.event > self.plan.events_max {
                return Err(Fault(format!(
                    "still not idle after {} events",
                    self.plan.events_max
                )));
            }
            let acted = match event {
                Event::Client { client, turn, act } => self.act(client as usize, turn, act)?,
                Event::Deadline { node } => Some(self.on_deadline(node as usize)?),
                Event::WindUp { node } => Some(self.shut_down_gracefully(node as usize)?),
                Event::Deliver {
                    debtor,
                    to_debtor,
                    mail,
                } => Some(self.deliver(debtor as usize, to_debtor, mail as usize)?),
            };
            if let Some(node) = acted {
                self.enter_epoch(node)?;
                self.check(node)?;
            }
        }
        self.check_end()?;
        self.check_history()
    }

    fn schedule(&mut self, at: u64, event: Event) {
        self.sequence += 1;
        self.agenda.push(Scheduled {
            at,
            sequence: self.sequence,
            event,
        });
    }

    /// Schedules a client action. The action is ignored if the client changes phase first.
    pub(super) fn schedule_client(&mut self, client: usize, after: u64, act: Act) {
        let event = Event::Client {
            client: client as u32,
            turn: self.clients[client].turn,
            act,
        };
        self.schedule(self.now.saturating_add(after), event);
    }

    fn on_deadline(&mut self, node: usize) -> Result<usize, Fault> {
        self.nodes[node].timer = u64::MAX;
        self.note(|_| format!("a deadline at node {node}"));
        let cause = Cause { hops: 0, group: 0 };
        self.input(node, cause, |owner, now, fx| owner.on_deadline(now, fx))?;
        Ok(node)
    }

    fn deliver(&mut self, debtor: usize, to_debtor: bool, mail: usize) -> Result<usize, Fault> {
        let creditor = self.plan.tree.creditor(debtor);
        let (from, to) = if to_debtor {
            (creditor, debtor)
        } else {
            (debtor, creditor)
        };
        let Mail {
            message,
            cause,
            stamp,
        } = self.mail.remove(mail);
        self.note(|world| {
            let message = world.describe(&message);
            format!("node {to} receives from node {from}: {message}")
        });
        if let Some(credit) = message.credit() {
            let link = &mut self.nodes[debtor];
            link.in_flight = link.in_flight.less(credit);
        }
        self.used.push(debtor as u32);
        let now = self.clocks(to);
        self.nodes[to].clock.adopt(stamp, || now);
        let peer = PeerId(from as u64);
        self.input(to, cause, |owner, now, fx| {
            owner.on_message(now, peer, message, fx)
        })?
        .map_err(|why| {
            Fault(format!(
                "node {to} reports a protocol violation by node {from}: it {why}"
            ))
        })?;
        Ok(to)
    }

    /// Applies one input to a node's owner, and processes the resulting effects.
    pub(super) fn input<R>(
        &mut self,
        node: usize,
        cause: Cause,
        input: impl FnOnce(&mut Owner<T>, Time, &mut Effects<T>) -> R,
    ) -> Result<R, Fault> {
        let now = Time::from_nanos(self.now);
        let plan = self.plan;
        let place = &mut self.nodes[node];
        let owner = place
            .owner
            .get_or_insert_with(|| new_owner(plan, &self.settings, node));
        let mut fx = Effects::new();
        let result = input(owner, now, &mut fx);
        if let Some(due) = owner.next_deadline()
            && due.as_nanos() < place.timer
        {
            place.timer = due.as_nanos();
            self.schedule(
                due.as_nanos().max(self.now),
                Event::Deadline { node: node as u32 },
            );
        }
        for effect in fx.drain() {
            match effect {
                Effect::Send { to, message } => {
                    self.send(node, to.0 as usize, cause, message)?;
                    continue;
                }
                Effect::Leaving => continue,
                Effect::Wanted { token, .. } => {
                    self.on_wanted(node, token)?;
                    continue;
                }
                Effect::Deny { .. } | Effect::Grant { .. } | Effect::Lost { .. } => {}
            }
            self.outcomes += 1;
            let told = match self.plan.sabotage {
                Some(Sabotage::LoseOutcome(number)) if number == self.outcomes => 0,
                Some(Sabotage::DoubleOutcome(number)) if number == self.outcomes => 2,
                _ => 1,
            };
            for _ in 0..told {
                self.tell(node, cause, &effect)?;
            }
        }
        Ok(result)
    }

    fn tell(&mut self, node: usize, cause: Cause, effect: &Effect<T>) -> Result<(), Fault> {
        match effect {
            Effect::Deny { token, why } => self.on_deny(node, *token, why),
            Effect::Grant { token, fence } => self.on_grant(node, *token, *fence, cause.hops),
            Effect::Lost { .. } => Err(Fault("a hold is lost although no session ended".into())),
            Effect::Leaving | Effect::Send { .. } | Effect::Wanted { .. } => Ok(()),
        }
    }

    fn send(
        &mut self,
        node: usize,
        to: usize,
        cause: Cause,
        mut message: Message<T::Credit, T::Level>,
    ) -> Result<(), Fault> {
        let tree = &self.plan.tree;
        let to_debtor = to != 0 && to < tree.len() && tree.creditor(to) == node;
        if !to_debtor && (node == 0 || tree.creditor(node) != to) {
            return Err(Fault(format!(
                "a message to node {to}, which is not a neighbor"
            )));
        }
        let debtor = if to_debtor { to } else { node };
        self.note(|world| format!("    to node {to}: {}", world.describe(&message)));
        self.used.push(debtor as u32);
        self.groups[cause.group as usize].1.messages += 1;
        if matches!(message, Message::Return { .. }) {
            self.nodes[node].returned_at = Some(self.now);
        }
        let name = message.name();
        let count = self.report.messages.entry(name).or_default();
        *count += 1;
        let copies = match self.plan.sabotage {
            Some(Sabotage::LoseMessage(lost, number)) if (lost, number) == (name, *count) => 0,
            Some(Sabotage::DoubleMessage(twice, number)) if (twice, number) == (name, *count) => 2,
            _ => 1,
        };
        if let Message::Grant(Grant { value, .. }) | Message::Return { value, .. } = &mut message {
            self.values_sent += u64::from(value.is_some());
            value.take_if(|_| self.plan.sabotage == Some(Sabotage::LoseValue(self.values_sent)));
        }
        let mut delay = self.plan.delay.draw(&mut self.network);
        let (stalls, duration) = self.plan.stall;
        if self.network.one_in(stalls) && self.now <= self.plan.until {
            delay = delay.saturating_add(duration.draw(&mut self.network));
        }
        let link = &mut self.nodes[debtor];
        let clear = &mut link.clear[usize::from(to_debtor)];
        let at = self.now.saturating_add(delay).max(*clear);
        *clear = at;
        if let Some(credit) = message.credit().filter(|_| copies > 0) {
            link.in_flight = both(&link.in_flight, credit)?;
        }
        for _ in 0..copies {
            let mail = self.mail.insert(Mail {
                message: message.clone(),
                cause: Cause {
                    hops: cause.hops + 1,
                    group: cause.group,
                },
                stamp: self.nodes[node].clock.highest(),
            });
            let event = Event::Deliver {
                debtor: debtor as u32,
                to_debtor,
                mail: mail as u32,
            };
            self.schedule(at, event);
        }
        Ok(())
    }

    /// Starts the next epoch if the root is running out of fencing numbers or credit.
    fn enter_epoch(&mut self, node: usize) -> Result<(), Fault> {
        let place = &self.nodes[node];
        // `needs_epoch` scans all debtors, so it is only called periodically for an owner with many
        // debtors.
        let is_due = self.event.is_multiple_of(1 + u64::from(place.debtors) / 64);
        let owner = place.owner.as_ref().filter(|_| is_due);
        let Some(owner) = owner.filter(|owner| owner.needs_epoch()) else {
            return Ok(());
        };
        self.epoch += 1;
        let epoch = self.epoch;
        if T::LENDING == Lending::Consumable {
            let left_behind = owner.cached().clone();
            self.use_up(&left_behind)?;
            let opening = T::opening(&self.plan.capital, epoch);
            self.issued = both(&self.issued, &opening)?;
        }
        self.note(|_| format!("the root enters epoch {epoch}"));
        let cause = Cause { hops: 0, group: 0 };
        self.input(node, cause, |owner, now, fx| owner.on_epoch(now, epoch, fx))
    }

    /// Records `credit` as consumed if the type's credit is consumable.
    pub(super) fn use_up(&mut self, credit: &T::Credit) -> Result<(), Fault> {
        if T::LENDING == Lending::Consumable {
            self.gone = both(&self.gone, credit)?;
        }
        Ok(())
    }

    /// Returns the ordering key for a client's new request.
    pub(super) fn order(&mut self, client: usize, class: Class, round: u32) -> Order {
        let node = self.clients[client].node as usize;
        self.order_at(node, class, u64::from(round) << 32 | client as u64)
    }

    /// Returns the ordering key for an operation that starts now at `node`.
    pub(super) fn order_at(&mut self, node: usize, class: Class, seq: u64) -> Order {
        let now = self.clocks(node);
        Order {
            class,
            stamp: self.nodes[node].clock.next(now),
            party: Incarnation {
                node: NodeId(node as u64),
                boot: Boot(0),
            },
            seq,
        }
    }

    /// Returns `true` if no message is in flight.
    pub(super) fn is_quiet(&self) -> bool {
        self.mail.is_empty()
    }

    pub(super) fn client_name(&self, client: usize) -> String {
        format!("client {client} at node {}", self.clients[client].node)
    }

    /// Appends a line to the trace if the current event is being traced.
    pub(super) fn note(&mut self, what: impl FnOnce(&Self) -> String) {
        if self.event >= self.trace_from {
            let text = what(self);
            let at = Duration::from_nanos(self.now);
            let _ = writeln!(self.trace, "  {:>6} {at:<12?} {text}", self.event);
        }
    }

    fn describe(&self, message: &Message<T::Credit, T::Level>) -> String {
        render::of_message(message, &request_name)
    }
}

pub(super) fn both<C: Credit>(one: &C, other: &C) -> Result<C, Fault> {
    let sum = one.join(other);
    sum.ok_or_else(|| Fault(format!("{other:?} is counted twice, or the sum overflows")))
}

pub(super) fn request_name(order: &Order) -> String {
    if order.seq as u32 == NO_CLIENT {
        return format!("the shutdown of node {}", order.seq >> 32);
    }
    format!("client {}'s #{}", order.seq as u32, order.seq >> 32)
}

fn new_owner<T: ResourceType>(
    plan: &Plan<T>,
    settings: &Arc<Settings>,
    node: usize,
) -> Box<Owner<T>> {
    let (settings, capital) = (Arc::clone(settings), plan.capital.clone());
    let loan = LoanId::default();
    if node == 0 {
        return Box::new(Owner::root(settings, capital, FIRST_EPOCH, 0, loan));
    }
    let mut owner = Owner::debtor(settings, capital, 0, loan);
    let creditor = PeerId(plan.tree.creditor(node) as u64);
    owner.on_creditor_up(Time::ZERO, creditor, 0, &mut Effects::new());
    Box::new(owner)
}
