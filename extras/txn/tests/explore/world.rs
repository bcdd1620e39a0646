//! A model of a few object servers, their clients and a reader. It enumerates all possible next
//! steps from each state.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher as _};
use std::rc::Rc;
use std::sync::Arc;

use rm_txn::{
    Effect, Input, Key, Limits, Message, ObjectServer, Operation, Outcome, Part, ReadRound,
    Reminder, Request, Say, ServerId, Step, TransactionId,
};
use xxhash_rust::xxh3::Xxh3;

use self::failed_writes::FailedWrite;
use self::fencing::Handover;
use crate::disk::Disk;

mod checks;
mod failed_writes;
mod fencing;
mod reader;

/// Maximum number of attempts. More attempts indicate a livelock.
const ATTEMPTS_MAX: u64 = 12;

/// The number of times that each kind of fault may occur in one execution.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Budget {
    pub(crate) crashes: u8,
    pub(crate) losses: u8,
    pub(crate) copies: u8,
    pub(crate) withdrawals: u8,
    /// Writes that are reported as failed although they reached the disk.
    pub(crate) failed_writes: u8,
}

/// The operation that a transaction performs on a server's object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Does {
    Write,
    Delete,
    /// Adds 1.
    Add,
    /// Requires that no transaction has changed the object.
    Expect,
}

/// A transaction plan, which consists of the coordinator's index and the operation at each server.
pub(crate) type Plan = (usize, Vec<(usize, Does)>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) servers: usize,
    pub(crate) transactions: Vec<Plan>,
    pub(crate) budget: Budget,
    /// The two servers whose objects a client reads as a snapshot.
    pub(crate) reads: Option<(usize, usize)>,
    /// Whether the storage applies changes in a separate step.
    pub(crate) is_slow: bool,
    /// Whether participants query an outcome only when no message about the attempt is in flight.
    /// This reduces the number of interleavings in larger models.
    pub(crate) is_patient: bool,
    /// Whether the first transaction runs under a distributed lock that later passes to another
    /// client.
    pub(crate) is_fenced: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Told {
    #[default]
    Nothing,
    Committed,
    /// The transaction was refused by the coordinator incarnation with this number. Requests are
    /// lost on a restart, so a duplicate request cannot reach a later incarnation.
    Refused(u64),
}

#[derive(Clone, Debug, Hash)]
struct Node {
    server: ObjectServer,
    disk: Disk,
    run: u64,
    reminders: BTreeSet<Reminder>,
    failed: Option<FailedWrite>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Envelope {
    from: usize,
    to: usize,
    message: Message,
}

/// The complete model state. Servers are shared between states and copied on write.
#[derive(Clone, Debug)]
pub(crate) struct World {
    nodes: Vec<(u128, Rc<Node>)>,
    net: Vec<(u128, Rc<Envelope>)>,
    told: Vec<Told>,
    left: Budget,
    /// The reads that the snapshot reader has made. Each is paired with the number of changes that
    /// the server had applied at that time.
    seen: Vec<(usize, ReadRound)>,
    handover: Handover,
    attempts: u64,
}

fn print_of(value: &impl Hash) -> u128 {
    let mut hasher = Xxh3::new();
    value.hash(&mut hasher);
    let _ = hasher.finish();
    hasher.digest128()
}

fn server_id(server: usize) -> ServerId {
    ServerId(server as u128 + 1)
}

fn object() -> Key {
    Key::new(b"x").expect("a key")
}

fn id_of(transaction: usize) -> TransactionId {
    TransactionId {
        stamp: transaction as u64 + 1,
        client: 0,
    }
}

/// A callback that receives the name of a step and the resulting state.
type Push<'a> = dyn FnMut(String, World) + 'a;

impl World {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let nodes = (0..scenario.servers).map(|server| {
            let disk = Disk::new(server_id(server), scenario.is_slow);
            let started = (Limits::default(), disk.records());
            let node = Node {
                server: ObjectServer::new(server_id(server), 1, started, &disk, &mut Vec::new()),
                disk,
                run: 1,
                reminders: BTreeSet::new(),
                failed: None,
            };
            (print_of(&node), Rc::new(node))
        });
        Self {
            nodes: nodes.collect(),
            net: Vec::new(),
            told: vec![Told::Nothing; scenario.transactions.len()],
            left: scenario.budget,
            seen: Vec::new(),
            handover: Handover::default(),
            attempts: 0,
        }
    }

    /// Returns a 128-bit fingerprint of the state. States with equal fingerprints are treated as
    /// identical.
    pub(crate) fn print(&self) -> u128 {
        let nodes: Vec<_> = self.nodes.iter().map(|(print, _)| print).collect();
        let net: Vec<_> = self.net.iter().map(|(print, _)| print).collect();
        print_of(&(
            nodes,
            net,
            &self.told,
            self.left,
            &self.seen,
            &self.handover,
        ))
    }

    /// Returns all possible next steps. Their names are generated only if `is_named` is set.
    pub(crate) fn steps(&self, scenario: &Scenario, is_named: bool) -> Vec<(String, Self)> {
        let before = self.print();
        let mut steps = Vec::new();
        let mut push = |name, world: Self| {
            if world.print() != before {
                steps.push((name, world));
            }
        };
        let push: &mut Push<'_> = &mut push;
        let name = |make: &dyn Fn() -> String| if is_named { make() } else { String::new() };
        // Reporting an already decided outcome to a client affects nothing else, so other
        // interleavings need not be explored.
        let hears = |transaction: &usize| {
            let (coordinator, _) = &scenario.transactions[*transaction];
            self.told[*transaction] == Told::Nothing
                && self.nodes[*coordinator].1.failed.is_none()
                && self.nodes[*coordinator]
                    .1
                    .disk
                    .outcomes
                    .contains_key(&id_of(*transaction))
        };
        if let Some(transaction) = (0..self.told.len()).find(hears) {
            let mut next = self.clone();
            next.run(scenario, transaction);
            push(
                name(&|| format!("T{transaction}: its client queries and receives the outcome")),
                next,
            );
            return steps;
        }
        for transaction in 0..self.told.len() {
            self.client_steps(scenario, transaction, &name, push);
        }
        for index in 0..self.net.len() {
            self.message_steps(index, &name, push);
        }
        for server in 0..self.nodes.len() {
            if self.nodes[server].1.failed.is_some() {
                self.recovery_steps(server, &name, push);
            } else {
                self.server_steps(scenario, server, &name, push);
            }
        }
        if let Some((first, second)) = scenario.reads {
            self.reader_step([first, second], &name, push);
        }
        if scenario.is_fenced {
            self.handover_steps(scenario, &name, push);
        }
        steps
    }

    fn client_steps(
        &self,
        scenario: &Scenario,
        transaction: usize,
        name: &dyn Fn(&dyn Fn() -> String) -> String,
        push: &mut Push<'_>,
    ) {
        let (coordinator, _) = scenario.transactions[transaction];
        let is_running = self.is_running(coordinator, transaction);
        match self.told[transaction] {
            Told::Nothing if !is_running => {
                let mut next = self.clone();
                next.run(scenario, transaction);
                push(
                    name(&|| format!("T{transaction} arrives at server {coordinator}")),
                    next,
                );
                if self.left.withdrawals > 0 {
                    self.give_up_before_it_comes(scenario, transaction, name, push);
                }
            }
            Told::Nothing if self.left.withdrawals > 0 => {
                let mut next = self.clone();
                next.left.withdrawals -= 1;
                next.input(coordinator, Input::Withdraw(id_of(transaction)));
                push(
                    name(&|| format!("T{transaction}: its client withdraws it")),
                    next,
                );
            }
            Told::Refused(run) if self.left.copies > 0 && run == self.nodes[coordinator].1.run => {
                let mut next = self.clone();
                next.left.copies -= 1;
                next.run(scenario, transaction);
                push(
                    name(&|| format!("T{transaction}: a duplicate request arrives")),
                    next,
                );
            }
            Told::Nothing | Told::Committed | Told::Refused(_) => {}
        }
    }

    /// Adds the transition in which a client's withdrawal arrives before its transaction does.
    fn give_up_before_it_comes(
        &self,
        scenario: &Scenario,
        transaction: usize,
        name: &dyn Fn(&dyn Fn() -> String) -> String,
        push: &mut Push<'_>,
    ) {
        let (coordinator, _) = scenario.transactions[transaction];
        let mut next = self.clone();
        next.left.withdrawals -= 1;
        next.input(coordinator, Input::Withdraw(id_of(transaction)));
        next.told[transaction] = Told::Refused(next.nodes[coordinator].1.run);
        next.run(scenario, transaction);
        push(
            name(&|| format!("T{transaction}: its withdrawal arrives before its request")),
            next,
        );
    }

    fn is_running(&self, server: usize, transaction: usize) -> bool {
        let mut pending = self.nodes[server].1.server.pending();
        pending.any(|view| {
            view.transaction == id_of(transaction) && view.role == rm_txn::Role::Collecting
        })
    }

    fn message_steps(
        &self,
        index: usize,
        name: &dyn Fn(&dyn Fn() -> String) -> String,
        push: &mut Push<'_>,
    ) {
        let envelope = &*self.net[index].1;
        let Envelope { from, to, message } = envelope;
        let (from, to) = (*from, *to);
        let words = || {
            format!(
                "{from} -> {to}: T{} {} {:?}",
                message.transaction.stamp - 1,
                message.attempt,
                message.say
            )
        };
        let deliver = |world: &mut Self| {
            let from = server_id(from);
            let message = message.clone();
            world.input(to, Input::Message { from, message });
        };
        let mut next = self.clone();
        next.net.remove(index);
        if self.left.losses > 0 {
            let mut lost = next.clone();
            lost.left.losses -= 1;
            push(name(&|| format!("{} is lost", words())), lost);
        }
        if self.left.failed_writes > 0 && self.nodes[to].1.failed.is_none() {
            let mut failed = next.clone();
            failed.left.failed_writes -= 1;
            let (from, message) = (server_id(from), message.clone());
            if failed.deliver_and_fail(to, Input::Message { from, message }) {
                push(
                    name(&|| format!("{}, and its write fails", words())),
                    failed,
                );
            }
        }
        deliver(&mut next);
        push(name(&words), next);
        if self.left.copies > 0 {
            let mut next = self.clone();
            next.left.copies -= 1;
            deliver(&mut next);
            push(
                name(&|| format!("{}, and a duplicate stays in flight", words())),
                next,
            );
        }
    }

    fn server_steps(
        &self,
        scenario: &Scenario,
        server: usize,
        name: &dyn Fn(&dyn Fn() -> String) -> String,
        push: &mut Push<'_>,
    ) {
        let node = &self.nodes[server].1;
        for id in &node.disk.to_apply {
            let mut next = self.clone();
            next.input(server, Input::Applied(*id));
            push(
                name(&|| format!("{server}: the changes of {id:?} are applied")),
                next,
            );
        }
        for (id, attempt) in &node.disk.to_check {
            let mut next = self.clone();
            next.change(server, |node| {
                node.disk.to_check.remove(&(*id, *attempt));
            });
            let (id, attempt, verdict) = (*id, *attempt, Ok(()));
            next.input(
                server,
                Input::Checked {
                    id,
                    attempt,
                    verdict,
                },
            );
            push(
                name(&|| format!("{server}: {id:?} {attempt} passes its check")),
                next,
            );
        }
        for reminder in &node.reminders {
            let mut next = self.clone();
            if next.remind(scenario, server, *reminder) {
                push(name(&|| format!("{server} resends: {reminder:?}")), next);
            }
        }
        if self.left.crashes > 0 {
            let mut next = self.clone();
            next.left.crashes -= 1;
            next.restart(server);
            push(
                name(&|| format!("{server} crashes and restarts")),
                next.clone(),
            );
            next.net.retain(|(_, envelope)| envelope.from != server);
            push(
                name(&|| format!("{server} crashes, and its outgoing messages are lost")),
                next.clone(),
            );
            next.net.retain(|(_, envelope)| envelope.to != server);
            push(
                name(&|| {
                    format!("{server} crashes, and its incoming and outgoing messages are lost")
                }),
                next,
            );
        }
    }

    fn run(&mut self, scenario: &Scenario, transaction: usize) {
        let (coordinator, does) = &scenario.transactions[transaction];
        let part = |does: &Does| Part {
            steps: vec![Step {
                key: object(),
                operation: match does {
                    Does::Write => Operation::Put(Arc::new([transaction as u8])),
                    Does::Delete => Operation::Delete,
                    Does::Add => Operation::Add(1),
                    Does::Expect => Operation::Expect(0),
                },
            }],
            label: Arc::default(),
        };
        let parts = does
            .iter()
            .map(|(server, does)| (server_id(*server), Arc::new(part(does))));
        let request = Request {
            id: id_of(transaction),
            parts: parts.collect(),
            is_impatient: false,
            needs_confirmation: scenario.is_fenced && transaction == 0,
        };
        self.input(*coordinator, Input::Run(request));
    }

    /// Passes an input to a server and executes the resulting effects.
    fn input(&mut self, server: usize, input: Input) {
        for effect in self.effects(server, input) {
            self.carry_out(server, effect);
        }
    }

    fn effects(&mut self, server: usize, input: Input) -> Vec<Effect> {
        if self.nodes[server].1.failed.is_some() {
            return self.effects_after_failure(server, input);
        }
        let mut effects = Vec::new();
        self.change(server, |node| {
            node.server.input(input, &mut node.disk, &mut effects);
            let new = effects.iter().filter_map(|effect| match effect {
                Effect::Remind(reminder) => Some(*reminder),
                _ => None,
            });
            node.reminders.extend(new);
        });
        effects
    }

    fn change(&mut self, server: usize, f: impl FnOnce(&mut Node)) {
        let (print, node) = &mut self.nodes[server];
        let node = Rc::make_mut(node);
        f(node);
        let Node {
            server, reminders, ..
        } = node;
        reminders.retain(|reminder| server.remind(*reminder, &mut Vec::new()));
        *print = print_of(node);
    }

    fn carry_out(&mut self, server: usize, effect: Effect) {
        match effect {
            // `Queued` is only diagnostic in these scenarios, so the model drops it.
            Effect::Send { message, .. } if matches!(message.say, Say::Queued { .. }) => {}
            Effect::Send { to, message } => {
                self.attempts = self.attempts.max(message.attempt.number);
                let envelope = Envelope {
                    from: server,
                    to: to.0 as usize - 1,
                    message,
                };
                let print = print_of(&envelope);
                let place = self.net.partition_point(|(other, _)| *other < print);
                self.net.insert(place, (print, Rc::new(envelope)));
            }
            Effect::Tell {
                transaction,
                outcome,
            } => {
                let run = self.nodes[server].1.run;
                let told = &mut self.told[transaction.stamp as usize - 1];
                let news = match outcome {
                    Outcome::Committed(..) => Told::Committed,
                    Outcome::Refused(_) => Told::Refused(run),
                    other => panic!("unexpected outcome {other:?}"),
                };
                assert!(
                    *told == Told::Nothing || *told == news,
                    "the client of {transaction:?} receives {news:?} after {told:?}"
                );
                *told = news;
            }
            Effect::AskClient { attempt, .. } => self.handover.asked = Some(attempt),
            Effect::Values { .. } | Effect::Remind(_) => {}
        }
    }

    /// Resends a message, unless another message about the same attempt is in flight. A query for
    /// the outcome is answered immediately, because the answer never changes. Returns `true` if
    /// anything was sent.
    fn remind(&mut self, scenario: &Scenario, server: usize, reminder: Reminder) -> bool {
        let mut effects = Vec::new();
        self.nodes[server].1.server.remind(reminder, &mut effects);
        let mut is_any = false;
        for effect in effects {
            let Effect::Send { to, message } = &effect else {
                continue;
            };
            let to = to.0 as usize - 1;
            let is_query = message.say == Say::Ask;
            let is_held = !is_query || scenario.is_patient;
            if is_held && self.is_in_flight([server, to], message) {
                continue;
            }
            is_any = true;
            if !is_query {
                self.carry_out(server, effect);
                continue;
            }
            let query = Input::Message {
                from: server_id(server),
                message: message.clone(),
            };
            for answer in self.effects(to, query) {
                if let Effect::Send { message, .. } = answer {
                    let from = server_id(to);
                    self.input(server, Input::Message { from, message });
                }
            }
        }
        is_any
    }

    fn is_in_flight(&self, between: [usize; 2], message: &Message) -> bool {
        self.net.iter().any(|(_, envelope)| {
            let Envelope {
                from,
                to,
                message: other,
            } = &**envelope;
            let is_between = between.contains(from) && between.contains(to);
            is_between
                && (other.transaction, other.attempt) == (message.transaction, message.attempt)
        })
    }

    fn restart(&mut self, server: usize) {
        self.change(server, |node| {
            node.run += 1;
            node.disk.to_check.clear();
            let started = (Limits::default(), node.disk.records());
            let mut effects = Vec::new();
            node.server = ObjectServer::new(
                server_id(server),
                node.run,
                started,
                &node.disk,
                &mut effects,
            );
            let reminders = effects.into_iter().filter_map(|effect| match effect {
                Effect::Remind(reminder) => Some(reminder),
                _ => None,
            });
            node.reminders = reminders.collect();
        });
    }
}
