//! Counts the messages and critical-path hops per acquire in clusters of various sizes and shapes.
//!
//! ```text
//! cargo xtask scale
//! ```
//!
//! docs/reference/performance.md has a summary of the results. Message and hop counts
//! come from a simulation, so they are the same on every machine. The last table uses wall-clock
//! time to show how the work of one node grows with the number of its debtors.
//!
//! *Hops* are the sequential messages between a request and its grant. The nodes use the default
//! lending policy, unless a column names another one. The first table comes from [`fleet`].

mod fleet;

use std::time::{Duration, Instant};

use rm_bench::table;
use rm_core::policy::Policy;
use rm_core::testing::simulate::{Clients, DurationRange, Group, Report, Simulation, Tree};
use rm_rwlock::{RwCredit, RwLockType};

const SIZES: [usize; 5] = [10, 100, 1_000, 10_000, 100_000];

/// Number of debtors per node, or 0 for a flat tree.
const ARITIES: [usize; 5] = [0, 2, 8, 32, 100];

/// Number of rounds for each of two alternating writers.
const TURNS: u64 = 50;

/// Number of read requests that arrive while a writer is waiting for the lock's credit to be
/// returned.
const LATE: u32 = 100;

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
    println!();
    table::print_header("| debtors | a read each | `Exact` | `Slice` | `Max` |");
    for debtors in [10, 100, 300, 1_000] {
        let tree = Tree::star(debtors);
        let policies = [
            Policy::default(),
            Policy::Exact,
            Policy::slice(16),
            Policy::Max,
        ];
        let [default, exact, slice, max] = policies.map(|policy| {
            let report = run(&tree, policy, [one_read_each(&tree)]);
            cost(report.group("read"))
        });
        println!("| {debtors} | {default} | {exact} | {slice} | {max} |");
    }
    println!();
    table::print_header(
        "| debtors | write over caches, each debtor | request while a write collects |",
    );
    for debtors in [1_000, 10_000, 100_000] {
        let tree = Tree::star(debtors);
        let (reads, _) = timed(|| run(&tree, Policy::default(), [one_read_each(&tree)]));
        let (alone, writes) = timed(|| over_caches(&tree, 0));
        let (late, _) = timed(|| over_caches(&tree, LATE));
        assert_eq!(writes.group("last write").messages, 2 * debtors as u64);
        let each = alone.saturating_sub(reads) / debtors as u32;
        let request = late.saturating_sub(alone) / LATE;
        println!("| {debtors} | {each:.1?} | {request:.1?} |");
    }
}

fn timed<R>(work: impl FnOnce() -> R) -> (Duration, R) {
    let started = Instant::now();
    let result = work();
    (started.elapsed(), result)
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
    let first_read = run(&tree, Policy::default(), [read]);
    let first_write = run(&tree, Policy::default(), [Clients::at(far).rounds(1)]);
    format!(
        "| {nodes} | {arity} | {} | {} | {} | {} | {} |",
        tree.depth(far),
        cost(first_read.group("read")),
        cost(first_write.group("write")),
        cost(over_caches(&tree, 0).group("last write")),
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

/// Simulates a write by the last node after every node has cached a read share. If `late` is not
/// zero, one reader delays the write by holding the lock for a long time, and `late` more readers
/// request the lock at the same node in the meantime.
fn over_caches(tree: &Tree, late: u32) -> Report<RwCredit> {
    let quiet = 3 * reading(tree);
    let write = Clients::at(tree.len() - 1)
        .called("last write")
        .starting(quiet + 2 * PAUSE)
        .rounds(1);
    let read = || {
        let reader = Clients::at(1).called("late").rounds(1);
        reader.asking(|_| RwCredit::READ)
    };
    let hold = if late > 0 { 10 * PAUSE } else { Duration::ZERO };
    let holder = read().starting(quiet).holding(hold);
    let begin = DurationRange::between(quiet + 3 * PAUSE, quiet + 9 * PAUSE);
    let readers = read().each(late).starting(begin);
    let clients = [one_read_each(tree), write, holder, readers];
    run(tree, Policy::default(), clients)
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
    run(tree, Policy::default(), clients)
}

fn run<const N: usize>(
    tree: &Tree,
    policy: Policy,
    clients: [Clients<RwLockType>; N],
) -> Report<RwCredit> {
    let simulation = Simulation::new(&RwLockType::default(), tree.clone()).policy(policy);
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
