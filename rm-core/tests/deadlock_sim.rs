//! Simulations of lock transactions that acquire and convert random locks. An observer that sees
//! all nodes checks that every denied transaction was the youngest in a deadlock, that no deadlock
//! persists, and that no transaction is denied if all of them lock in the same order.

#![allow(
    clippy::disallowed_methods,
    reason = "the environment selects the seed"
)]

#[path = "framework/net.rs"]
mod net;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use net::Net;
use rm_core::id::{Note, Order};
use rm_core::owner::Precedence;
use rm_core::runtime::{Acquire, AcquireError, Ask, Handle, Held, LockTransaction, WaitMode};
use rm_core::testing::{check_domain_settings, thresholds_for};
use rm_core::time::Time;
use rm_rwlock::{RwCredit, RwLockType};

const NODES: usize = 5;
const LOCKS: usize = 4;
const TICK: Duration = Duration::from_millis(100);
/// How long a deadlock may last if no deadlock probe is lost. The youngest transaction's next probe
/// finds the cycle within 30 seconds.
const CYCLE_MAX: Duration = Duration::from_secs(35);

type Guard = Held<RwLockType, Handle<RwLockType>>;
type Request = Pin<Box<dyn Future<Output = Result<Guard, AcquireError>>>>;

/// A task that acquires its planned locks one by one, works for a while, and then releases all of
/// them.
struct Task {
    node: usize,
    transaction: LockTransaction,
    is_named: bool,
    /// The locks, and whether to write each one. The second entry for a lock is a conversion.
    plan: Vec<(usize, bool)>,
    /// The guard of each granted entry of the plan. A conversion takes over the earlier guard.
    held: Vec<Option<Guard>>,
    waiting: Option<Request>,
    /// The age of the transaction, once the task has a hold or a request.
    born: Option<Order>,
    works_until: Time,
    /// The last time at which the task was the youngest in a wait-for cycle.
    in_cycle: Option<Time>,
    /// A number that is unique among all tasks of the run.
    number: u64,
}

/// A wait-for edge, consisting of the waiting request and the number of the blocking task.
type WaitEdge = (Order, u64);

struct Simulation {
    net: Net,
    random: fastrand::Rng,
    tasks: Vec<Task>,
    is_ordered: bool,
    drops_probes: bool,
    victims: usize,
    done: usize,
    numbers: u64,
    /// The time at which each wait-for edge appeared.
    blockers: BTreeMap<WaitEdge, Time>,
    /// The lock and the age of each denied conversion whose withdrawal may still be in flight.
    withdrawing: Vec<(usize, Option<Order>)>,
}

fn name(lock: usize) -> String {
    format!("lock-{lock}")
}

impl Simulation {
    fn new(seed: u64, is_ordered: bool, drops_probes: bool) -> Self {
        let net = Net::new(&[0; NODES], seed, |_, settings| {
            settings.owner.thresholds = thresholds_for(seed);
            check_domain_settings(settings);
        });
        let mut simulation = Self {
            net,
            random: fastrand::Rng::with_seed(seed),
            tasks: Vec::new(),
            is_ordered,
            drops_probes,
            victims: 0,
            done: 0,
            numbers: 0,
            blockers: BTreeMap::new(),
            withdrawing: Vec::new(),
        };
        for node in 0..2 * NODES {
            let task = simulation.fresh(1 + node % NODES);
            simulation.tasks.push(task);
        }
        simulation
    }

    fn fresh(&mut self, node: usize) -> Task {
        let mut locks: Vec<_> = (0..LOCKS).collect();
        self.random.shuffle(&mut locks);
        locks.truncate(self.random.usize(1..=3));
        if self.is_ordered {
            locks.sort_unstable();
        }
        let plan = locks.into_iter().map(|lock| (lock, self.random.bool()));
        let mut plan: Vec<_> = plan.collect();

        // Conversions can deadlock in any lock order.
        let is_named = self.random.u8(..8) > 0;
        let (lock, writes) = plan[self.random.usize(..plan.len())];
        if is_named && !writes && !self.is_ordered {
            plan.push((lock, true));
        }

        self.numbers += 1;
        Task {
            number: self.numbers,
            node,
            plan,
            transaction: self.net.domain(node).lock_transaction(),
            is_named,
            born: None,
            held: Vec::new(),
            waiting: None,
            works_until: self.net.now(),
            in_cycle: None,
        }
    }

    fn tick(&mut self) -> Result<(), String> {
        // Record the wait-for graph first, because a cycle within a single node is detected
        // immediately.
        self.observe()?;
        self.net.advance(TICK);
        for _ in 0..self.random.usize(..40) {
            if !self.net.deliver_one() {
                self.withdrawing.clear();
            }
        }
        self.observe()?;
        for _ in 0..self.random.usize(..40) {
            self.net.deliver_probe();
        }
        if self.drops_probes && self.random.u8(..4) == 0 {
            self.net.drop_probes();
        }
        for index in 0..self.tasks.len() {
            self.go_on(index)?;
        }
        Ok(())
    }

    /// Creates the request for the next entry of a task's plan.
    fn request(&mut self, index: usize) -> Request {
        let task = &mut self.tasks[index];
        let (lock, writes) = task.plan[task.held.len()];
        let handle = self.net.handle(task.node, &name(lock));
        let level = if writes {
            *handle.capital()
        } else {
            RwCredit::READ
        };

        let mut granted = task.plan.iter().zip(&mut task.held);
        let guard = granted.find_map(|(entry, guard)| guard.take_if(|_| entry.0 == lock));
        if let Some(guard) = guard {
            let mut conversion = guard.into_convert(level);
            if !self.random.bool() {
                conversion.set_precedence(Precedence::First);
            }
            return Box::pin(async { (&mut conversion).await.map(|()| conversion.into_held()) });
        }

        let mut ask = Ask::new(level);
        ask.options().label = Some(index.to_string());
        if task.is_named {
            return Box::pin(Acquire::new(handle, ask).transaction(&task.transaction));
        }

        // Deadlock detection ignores requests outside a transaction, so this one needs a timeout.
        ask.patience = WaitMode::AtMost(200 * TICK);
        Box::pin(Acquire::new(handle, ask))
    }

    /// Advances a task by one step, if possible.
    fn go_on(&mut self, index: usize) -> Result<(), String> {
        let now = self.net.now();
        let task = &mut self.tasks[index];
        if task.works_until > now {
            return Ok(());
        }
        if task.held.len() == task.plan.len() {
            self.done += 1;
            let node = task.node;
            self.tasks[index] = self.fresh(node);
            return Ok(());
        }

        let is_new = task.waiting.is_none();
        let mut request = task.waiting.take().unwrap_or_else(|| self.request(index));
        let poll = request
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        self.tasks[index].waiting = Some(request);
        if is_new {
            self.note_start(index);
        }

        let task = &mut self.tasks[index];
        match poll {
            Poll::Pending => {}
            Poll::Ready(Ok(held)) => {
                task.waiting = None;
                task.held.push(Some(held));
                task.works_until = now.after(TICK * self.random.u32(..30));
            }
            Poll::Ready(Err(AcquireError::WouldDeadlock { holders })) => {
                // The cycle may have ended while the deadlock probe was in flight, so allow a few
                // ticks.
                if task.in_cycle.is_none_or(|last| now.since(last) > 20 * TICK) {
                    return Err(format!(
                        "task {index} was denied but was not the youngest in a deadlock: {holders:?}"
                    ));
                }
                self.victims += 1;
                if task.held.iter().any(Option::is_none) {
                    let (lock, _) = task.plan[task.held.len()];
                    self.withdrawing.push((lock, task.born));
                }

                let (node, again) = (task.node, task.transaction.retry());
                let plan = core::mem::take(&mut task.plan);
                let next = self.fresh(node);
                self.tasks[index] = Task {
                    transaction: again,
                    is_named: true,
                    plan,
                    ..next
                };
            }
            Poll::Ready(Err(AcquireError::Timeout { .. })) => {
                let node = task.node;
                self.tasks[index] = self.fresh(node);
            }
            Poll::Ready(Err(error)) => return Err(format!("task {index}: {error}")),
        }
        Ok(())
    }

    /// Records the age of a task that has just made a request, and any cycle of conversions. Such a
    /// cycle can end before the next observation.
    fn note_start(&mut self, index: usize) {
        let task = &self.tasks[index];
        let (lock, _) = task.plan[task.held.len()];
        let born = self.net.handle(task.node, &name(lock)).with_owner(|owner| {
            let holds = owner.holds().filter_map(|(_, hold)| hold.note.as_ref());
            let mut notes = holds.chain(owner.waiting().filter_map(|waiting| waiting.note));
            notes
                .find(|note| note.label == index.to_string())?
                .transaction()
        });
        self.tasks[index].born = self.tasks[index].born.or(born);

        let converters = self.tasks.iter_mut().filter(|task| {
            let (granted, rest) = task.plan.split_at(task.held.len());
            task.waiting.is_some() && granted.contains(&(lock, false)) && rest == [(lock, true)]
        });
        let mut converters: Vec<_> = converters.collect();
        converters.sort_by_key(|task| task.born);
        for (older, task) in converters.into_iter().enumerate() {
            // For other nodes, a conversion lasts until its withdrawal arrives.
            let mut withdrawing = self.withdrawing.iter();
            if older > 0 || withdrawing.any(|&(of, born)| of == lock && born < task.born) {
                task.in_cycle = Some(self.net.now());
            }
        }
    }

    /// Inspects the global state, records which tasks are in a cycle, and fails if a cycle has
    /// lasted too long.
    fn observe(&mut self) -> Result<(), String> {
        let now = self.net.now();
        let waits: Vec<_> = (0..self.tasks.len())
            .map(|index| self.wait(index))
            .collect();
        let mut blockers = BTreeMap::new();
        for (index, wait) in waits.iter().enumerate() {
            for other in self.blockers_of(index, &waits, true) {
                let order = wait.expect("a blocked task has a waiting request").2;
                let blocker = (order, self.tasks[other].number);
                let since = self.blockers.get(&blocker).copied();
                blockers.insert(blocker, since.unwrap_or(now));
            }
        }
        self.blockers = blockers;
        for index in 0..self.tasks.len() {
            if !self.tasks[index].is_named {
                continue;
            }
            if self.is_in_cycle(index, &waits, None) {
                self.tasks[index].in_cycle = Some(now);
            }
            if !self.drops_probes && self.is_in_cycle(index, &waits, Some(CYCLE_MAX)) {
                let tasks = self.tasks.iter().zip(&waits).enumerate();
                let tasks = tasks.map(|(index, (task, wait))| {
                    let (node, named, held) = (task.node, task.is_named, task.held.len());
                    format!(
                        "{index}: node {node}, named {named}, {held} of {:?}, waits {wait:?}, {:?}",
                        task.plan, task.transaction
                    )
                });
                let tasks = tasks.collect::<Vec<_>>().join("\n");
                return Err(format!(
                    "task {index} is in a deadlock that has lasted for {CYCLE_MAX:?}\n{tasks}"
                ));
            }
        }
        Ok(())
    }

    /// Returns the lock, mode and queue position of the task's waiting request.
    fn wait(&self, index: usize) -> Option<(usize, bool, Order)> {
        let task = &self.tasks[index];
        task.waiting.as_ref()?;
        let (lock, writes) = task.plan[task.held.len()];
        let handle = self.net.handle(task.node, &name(lock));
        // The request's label is the task's index.
        let is_own = |note: &Note| note.label == index.to_string();
        let order = handle.with_owner(|owner| {
            let mut waiting = owner.waiting();
            let own = waiting.find(|waiting| waiting.note.is_some_and(|note| is_own(note)));
            own.map(|waiting| waiting.order)
        });
        order.map(|order| (lock, writes, order))
    }

    /// Returns `true` if the task transitively waits for itself. If `duration` is given, an edge
    /// counts only if it is older than `duration` and visible at the nodes that a probe visits.
    /// Otherwise the cycle must contain no younger transaction.
    fn is_in_cycle(
        &self,
        start: usize,
        waits: &[Option<(usize, bool, Order)>],
        duration: Option<Duration>,
    ) -> bool {
        let now = self.net.now();
        let has_lasted = |index: usize, other: usize, duration: Duration| {
            let request = waits[index].map(|(.., order)| order);
            let blocker = request.map(|order| (order, self.tasks[other].number));
            let since = blocker.and_then(|blocker| self.blockers.get(&blocker));
            since.is_some_and(|since| now.since(*since) > duration)
        };
        let mut seen = vec![false; self.tasks.len()];
        let mut open = vec![start];
        while let Some(index) = open.pop() {
            for other in self.blockers_of(index, waits, duration.is_some()) {
                let counts = match duration {
                    Some(duration) => has_lasted(index, other, duration),
                    None => self.tasks[other].born <= self.tasks[start].born,
                };
                if !counts {
                    continue;
                }
                if other == start {
                    return true;
                }
                if !core::mem::replace(&mut seen[other], true) {
                    open.push(other);
                }
            }
        }
        false
    }

    /// Returns the tasks that block a waiting task: transactions that hold the lock in a
    /// conflicting mode, and tasks with an older conflicting request.
    ///
    /// Other nodes see a request at the queue position of the oldest request from its node that
    /// needs at least as much credit. If `by_node` is set, this function uses that position when it
    /// compares the task's request with requests from other nodes.
    fn blockers_of(
        &self,
        index: usize,
        waits: &[Option<(usize, bool, Order)>],
        by_node: bool,
    ) -> Vec<usize> {
        let Some((lock, writes, order)) = waits[index] else {
            return Vec::new();
        };
        let node = self.tasks[index].node;
        let of_node = waits.iter().zip(&self.tasks).filter_map(|(wait, task)| {
            wait.filter(|(of, wants, _)| task.node == node && *of == lock && (*wants || !writes))
        });
        let first = of_node.map(|(.., order)| order).min().unwrap_or(order);
        let others = self.tasks.iter().enumerate().filter(|(other, task)| {
            let held = &task.plan[..task.held.len()];
            let holds = |(of, wrote): &(usize, bool)| *of == lock && (writes || *wrote);
            let is_holder = task.is_named && *other != index && held.iter().any(holds);
            let is_older = waits[*other].is_some_and(|(of, wants, its)| {
                let own = match by_node && task.node != node {
                    true => first,
                    false => order,
                };
                of == lock && (writes || wants) && its < own && *other != index
            });
            is_holder || is_older
        });
        others.map(|(other, _)| other).collect()
    }
}

/// Runs five simulated minutes per seed, and returns the numbers of denied and completed
/// transactions.
fn simulate(seeds: u64, is_ordered: bool, drops_probes: bool) -> (usize, usize) {
    let first = match std::env::var("RM_SEED") {
        Ok(seed) => seed.parse().expect("a number"),
        Err(_) => fastrand::u64(..1 << 32),
    };
    let (mut victims, mut done) = (0, 0);
    for seed in first..first + seeds {
        let mut simulation = Simulation::new(seed, is_ordered, drops_probes);
        for _ in 0..3_000 {
            if let Err(fault) = simulation.tick() {
                panic!("{fault}\nRM_SEED={seed}");
            }
        }
        victims += simulation.victims;
        done += simulation.done;
    }
    println!("{seeds} runs: {done} transactions done, {victims} denied");
    (victims, done)
}

#[test]
fn every_victim_was_in_a_deadlock_and_no_deadlock_persists() {
    let (victims, done) = simulate(12, false, false);
    // The number of deadlock victims depends on the seed, but is about one per completed
    // transaction.
    assert!(victims > 0 && 3 * done > victims);
}

#[test]
fn every_victim_was_in_a_deadlock_even_if_probes_are_lost() {
    assert!(simulate(8, false, true).0 > 0);
}

#[test]
fn consistent_lock_order_causes_no_victims() {
    assert_eq!(simulate(8, true, false).0, 0);
}
