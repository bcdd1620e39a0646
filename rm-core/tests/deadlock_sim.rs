//! Simulations of transactions that lock at random, with an observer who sees everything at once: who is denied was in a circle,
//! nobody stays in circles, and among those that lock in one order nobody is denied.

#![allow(
    clippy::disallowed_methods,
    reason = "the environment says which run to repeat"
)]

#[path = "framework/net.rs"]
mod net;

use std::collections::BTreeMap;
use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use net::Net;
use rm_core::id::{Note, Order};
use rm_core::runtime::{Acquire, AcquireError, Ask, Handle, Held, Patience, Transaction};
use rm_core::time::Time;
use rm_rwlock::{RwCredit, RwLockType};

const NODES: usize = 5;
const LOCKS: usize = 4;
const TICK: Duration = Duration::from_millis(100);
/// So long a circle may last, where no look is lost: it is found by the next look of its youngest, half a minute later at most.
const CIRCLE_MAX: Duration = Duration::from_secs(35);

type Lock = Handle<RwLockType>;

/// One task: it locks what it has planned, in turn, works, and gives all of it back.
struct Task {
    node: usize,
    transaction: Transaction,
    is_named: bool,
    plan: Vec<(usize, bool)>,
    held: Vec<Held<RwLockType, Lock>>,
    waiting: Option<Pin<Box<Acquire<RwLockType, Lock>>>>,
    works_until: Time,
    /// When it last was in a circle.
    in_circle: Option<Time>,
    /// Its number among all that there were.
    number: u64,
}

/// The reason why one waits: its request, and the number of the task that is in the way.
type Obstacle = (Order, u64);

struct Simulation {
    net: Net,
    random: fastrand::Rng,
    tasks: Vec<Task>,
    is_ordered: bool,
    loses_looks: bool,
    victims: usize,
    done: usize,
    numbers: u64,
    /// Since when each has been there.
    obstacles: BTreeMap<Obstacle, Time>,
}

fn name(lock: usize) -> String {
    format!("lock-{lock}")
}

impl Simulation {
    fn new(seed: u64, is_ordered: bool, loses_looks: bool) -> Self {
        let mut simulation = Self {
            net: Net::new(&[0; NODES], seed, |_, _| {}),
            random: fastrand::Rng::with_seed(seed),
            tasks: Vec::new(),
            is_ordered,
            loses_looks,
            victims: 0,
            done: 0,
            numbers: 0,
            obstacles: BTreeMap::new(),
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
        self.numbers += 1;
        Task {
            number: self.numbers,
            node,
            plan: plan.collect(),
            transaction: self.net.domain(node).transaction(),
            is_named: self.random.u8(..8) > 0,
            held: Vec::new(),
            waiting: None,
            works_until: self.net.now(),
            in_circle: None,
        }
    }

    fn tick(&mut self) -> Result<(), String> {
        // Before anything happens, since a circle within one node is found at once.
        self.observe()?;
        self.net.advance(TICK);
        for _ in 0..self.random.usize(..40) {
            self.net.deliver_one();
        }
        self.observe()?;
        for _ in 0..self.random.usize(..40) {
            self.net.look_once();
        }
        if self.loses_looks && self.random.u8(..4) == 0 {
            self.net.lose_looks();
        }
        for index in 0..self.tasks.len() {
            self.go_on(index)?;
        }
        Ok(())
    }

    /// Lets a task do what it can.
    fn go_on(&mut self, index: usize) -> Result<(), String> {
        let now = self.net.now();
        let task = &mut self.tasks[index];
        if task.works_until > now {
            return Ok(());
        }
        if task.waiting.is_none() {
            let Some(&(lock, writes)) = task.plan.get(task.held.len()) else {
                self.done += 1;
                let node = task.node;
                self.tasks[index] = self.fresh(node);
                return Ok(());
            };
            let handle = self.net.handle(task.node, &name(lock));
            let level = if writes {
                *handle.capital()
            } else {
                RwCredit::READ
            };
            let mut ask = Ask::new(level);
            ask.options().label = Some(index.to_string());
            if !task.is_named {
                // Nobody finds it in a circle.
                ask.patience = Patience::AtMost(200 * TICK);
            }
            let request = Acquire::new(handle, ask);
            let request = if task.is_named {
                request.transaction(&task.transaction)
            } else {
                request
            };
            task.waiting = Some(Box::pin(request));
        }
        let waiting = task.waiting.as_mut().expect("it was made above");
        match waiting
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Pending => {}
            Poll::Ready(Ok(held)) => {
                task.waiting = None;
                task.held.push(held);
                task.works_until = now.after(TICK * self.random.u32(..30));
            }
            Poll::Ready(Err(AcquireError::WouldDeadlock { holders })) => {
                // A look takes some ticks from its beginning to its end.
                if task
                    .in_circle
                    .is_none_or(|last| now.since(last) > 20 * TICK)
                {
                    return Err(format!("task {index} was denied in no circle: {holders:?}"));
                }
                self.victims += 1;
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

    /// Looks at everything at once: who is in a circle, and whether one has lasted for too long.
    fn observe(&mut self) -> Result<(), String> {
        let now = self.net.now();
        let waits: Vec<_> = (0..self.tasks.len())
            .map(|index| self.wait(index))
            .collect();
        let mut obstacles = BTreeMap::new();
        for (index, wait) in waits.iter().enumerate() {
            for other in self.in_the_way_of(index, &waits, true) {
                let order = wait.expect("who does not wait has no obstacle").2;
                let obstacle = (order, self.tasks[other].number);
                let since = self.obstacles.get(&obstacle).copied();
                obstacles.insert(obstacle, since.unwrap_or(now));
            }
        }
        self.obstacles = obstacles;
        for index in 0..self.tasks.len() {
            if !self.tasks[index].is_named {
                continue;
            }
            if self.is_in_circle(index, &waits, None) {
                self.tasks[index].in_circle = Some(now);
            }
            if !self.loses_looks && self.is_in_circle(index, &waits, Some(CIRCLE_MAX)) {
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
                    "task {index} is in a circle that has lasted for {CIRCLE_MAX:?}\n{tasks}"
                ));
            }
        }
        Ok(())
    }

    /// Returns what a task waits for: lock, mode and place.
    fn wait(&self, index: usize) -> Option<(usize, bool, Order)> {
        let task = &self.tasks[index];
        task.waiting.as_ref()?;
        let (lock, writes) = task.plan[task.held.len()];
        let handle = self.net.handle(task.node, &name(lock));
        // Its label is its number.
        let is_own = |note: &Note| note.label == index.to_string();
        let order = handle.with_owner(|owner| {
            let mut waiting = owner.waiting();
            let own = waiting.find(|waiting| waiting.note.is_some_and(|note| is_own(note)));
            own.map(|waiting| waiting.order)
        });
        order.map(|order| (lock, writes, order))
    }

    /// Returns whether a task waits for itself; where `span` is given, over obstacles that have been there for longer, and stand at the nodes
    /// where they are looked for.
    fn is_in_circle(
        &self,
        start: usize,
        waits: &[Option<(usize, bool, Order)>],
        span: Option<Duration>,
    ) -> bool {
        let now = self.net.now();
        let has_lasted = |index: usize, other: usize, span: Duration| {
            let request = waits[index].map(|(.., order)| order);
            let obstacle = request.map(|order| (order, self.tasks[other].number));
            let since = obstacle.and_then(|obstacle| self.obstacles.get(&obstacle));
            since.is_some_and(|since| now.since(*since) > span)
        };
        let mut seen = vec![false; self.tasks.len()];
        let mut open = vec![start];
        while let Some(index) = open.pop() {
            for other in self.in_the_way_of(index, waits, span.is_some()) {
                if span.is_some_and(|span| !has_lasted(index, other, span)) {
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

    /// The tasks in the way of one that waits: transactions that hold what it wants, and whoever asked for that earlier.
    ///
    /// To other nodes a request stands with the first one of its node that asks for as much. `by_node`: only older ones than that.
    fn in_the_way_of(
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
            let is_holder = task.is_named && held.iter().any(holds);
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

/// Runs of five minutes each.
fn simulate(seeds: u64, is_ordered: bool, loses_looks: bool) -> (usize, usize) {
    let first = match std::env::var("RM_SEED") {
        Ok(seed) => seed.parse().expect("a number"),
        Err(_) => fastrand::u64(..1 << 32),
    };
    let (mut victims, mut done) = (0, 0);
    for seed in first..first + seeds {
        let mut simulation = Simulation::new(seed, is_ordered, loses_looks);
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
fn who_is_denied_was_in_a_circle_and_no_task_stays_in_circles() {
    let (victims, done) = simulate(12, false, false);
    // How many are denied for each that is done differs from seed to seed: about one.
    assert!(victims > 0 && 3 * done > victims);
}

#[test]
fn who_is_denied_was_in_a_circle_also_where_looks_are_lost() {
    assert!(simulate(8, false, true).0 > 0);
}

#[test]
fn among_those_that_lock_in_one_order_nobody_is_denied() {
    assert_eq!(simulate(8, true, false).0, 0);
}
