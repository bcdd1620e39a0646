//! Counts the messages and critical-path hops per acquire in clusters of various sizes and shapes.
//!
//! ```text
//! cargo xtask scale
//! ```
//!
//! Message and hop counts
//! come from a simulation, so they are the same on every machine.
//!
//! *Hops* are the sequential messages between a request and its grant. The nodes use the default
//! lending policy. The first table comes from [`fleet`].

mod fleet;

use std::time::Duration;

use rm_bench::table;
use rm_core::policy::Policy;
use rm_core::testing::simulate::{Clients, DurationRange, Group, Report, Simulation, Tree};
use rm_rwlock::{RwCredit, RwLockType};

const SIZES: [usize; 3] = [10, 1_000, 100_000];

/// Number of debtors per node, or 0 for a flat tree.
const ARITIES: [usize; 2] = [0, 100];

/// Number of rounds for each of two alternating writers.
const TURNS: u64 = 50;

/// A pause that is longer than any acquire takes.
const PAUSE: Duration = Duration::from_secs(1);

fn main() {
    fleet::print_table();
    println!();
    table::print_header(
        "| nodes | arity | depth | first read | first write | write over caches | taking turns |",
    );
    for nodes in SIZES {
        for arity in ARITIES.into_iter().filter(|&arity| arity < nodes) {
            println!("{}", row(nodes, arity));
        }
    }
}

fn row(nodes: usize, arity: usize) -> String {
    let tree = match arity {
        0 => Tree::star(nodes - 1),
        _ => Tree::uniform(nodes, arity),
    };
    let arity = match arity {
        0 => "flat".into(),
        _ => arity.to_string(),
    };
    let far = nodes - 1;
    let read = Clients::at(far).asking(|_| RwCredit::READ).rounds(1);
    let first_read = run(&tree, [read]);
    let first_write = run(&tree, [Clients::at(far).rounds(1)]);
    format!(
        "| {nodes} | {arity} | {} | {} | {} | {} | {} |",
        tree.depth(far),
        cost(first_read.group("read")),
        cost(first_write.group("write")),
        cost(over_caches(&tree).group("last write")),
        cost(taking_turns(&tree).group("turn")),
    )
}

/// Returns the time needed for all nodes to start reading one after another.
fn reading(tree: &Tree) -> Duration {
    PAUSE / 10 * tree.len() as u32
}

/// Returns a workload in which every node acquires a read lock once.
fn one_read_each(tree: &Tree) -> Clients<RwLockType> {
    Clients::everywhere()
        .asking(|_| RwCredit::READ)
        .starting(DurationRange::between(Duration::ZERO, reading(tree)))
        .rounds(1)
}

/// Simulates a write by the last node after every node has cached a read share.
fn over_caches(tree: &Tree) -> Report<RwCredit> {
    let quiet = 3 * reading(tree);
    let write = Clients::at(tree.len() - 1)
        .called("last write")
        .starting(quiet + 2 * PAUSE)
        .rounds(1);
    let reader = Clients::at(1).called("late").asking(|_| RwCredit::READ);
    let clients = [one_read_each(tree), write, reader.rounds(1).starting(quiet)];
    run(tree, clients)
}

/// Simulates alternating writes by the last node and the node farthest from it, after one initial
/// write by each.
fn taking_turns(tree: &Tree) -> Report<RwCredit> {
    let last = tree.len() - 1;
    let other = (1..last).max_by_key(|&node| tree.distance(node, last));
    let first = other.expect("there are more than two nodes");
    let write = |node, start| Clients::at(node).called("once").starting(start).rounds(1);
    let turns = |node, start| {
        let turns = Clients::at(node).called("turn").starting(start);
        turns.thinking(2 * PAUSE).rounds(TURNS)
    };
    let clients = [
        write(first, PAUSE),
        write(last, 2 * PAUSE),
        turns(first, 3 * PAUSE),
        turns(last, 4 * PAUSE),
    ];
    run(tree, clients)
}

fn run<const N: usize>(tree: &Tree, clients: [Clients<RwLockType>; N]) -> Report<RwCredit> {
    let simulation =
        Simulation::new(&RwLockType::default(), tree.clone()).policy(Policy::default());
    let simulation = clients.into_iter().fold(simulation, Simulation::clients);
    let simulation = simulation
        .until(4 * (reading(tree) + TURNS as u32 * PAUSE))
        .seed(1);
    simulation
        .run()
        .unwrap_or_else(|failure| panic!("{failure}"))
}

/// Formats messages and hops per grant. Shows the mean, and also the maximum hop count if it
/// differs.
fn cost(group: &Group) -> String {
    let (messages, hops) = (group.messages_per_grant(), group.hops_mean());
    if hops == f64::from(group.hops_max) {
        format!("{messages} / {hops}")
    } else {
        format!("{messages:.2} / {hops:.1}, at most {}", group.hops_max)
    }
}
