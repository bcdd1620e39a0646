//! Model checking of range locks, semaphores and identifiers. The tests explore every interleaving
//! of small scenarios, under every lending policy. They also run the full `verify` suite on each
//! type, including sequences.
//!
//! To keep the state space small, each byte has only two shares and each epoch has only six
//! identifiers. `RM_EXPLORE=long` tries more request orders, and `--nocapture` shows the table of
//! results. Larger semaphore scenarios are in the `explore` test of `rm-tests`.

#[path = "explore/consumable.rs"]
mod consumable;

use rm_core::credit::{Credit, Level as _};
use rm_core::id::ResourceKey;
use rm_core::policy::Policy;
use rm_core::resource::ResourceType;
use rm_core::testing::explore::{Client, Explorer, Orders, Report, Tree};
use rm_core::testing::verify::{Budget, Failed, Samples, verify};
use rm_types::path::{PathMode, PathType};
use rm_types::{ByteRangeType, IdRangeType, Ids, RangeCredit, SemaphoreType, SequenceType, Units};

const POLICIES: [Policy; 4] = [
    Policy::Exact,
    Policy::slice(4),
    Policy::Max,
    Policy::adaptive(4),
];

const FILE: ByteRangeType = ByteRangeType::with_shares(2);

// Node indices in `tree()`.
const ROOT: usize = 0;
const M: usize = 1;
const L1: usize = 2;
const L2: usize = 3;
const L3: usize = 4;

/// Returns a tree in which the root has two children. One is a relay with two leaves, and the other
/// is a leaf.
fn tree() -> Tree {
    Tree::root()
        .with("M", ROOT)
        .with("L1", M)
        .with("L2", M)
        .with("L3", ROOT)
}

fn read(first: u64, last: u64) -> RangeCredit {
    ByteRangeType::read(first..=last)
}

fn write(first: u64, last: u64) -> RangeCredit {
    FILE.write(first..=last)
}

/// Joins two credits, which models a guard with mixed modes.
fn both(one: &RangeCredit, other: &RangeCredit) -> RangeCredit {
    one.join(other).expect("parts of one capital")
}

type Clients<T> = Vec<Client<<T as ResourceType>::Credit>>;

fn takes<C: Credit>(node: usize, ask: &C) -> Client<C> {
    Client::at(node).acquire(ask.clone()).release()
}

fn tries<C: Credit>(node: usize, ask: &C) -> Client<C> {
    Client::at(node).try_acquire(ask.clone()).release()
}

fn converts<C: Credit>(node: usize, from: &C, to: &C) -> Client<C> {
    Client::at(node)
        .acquire(from.clone())
        .convert(to.clone())
        .release()
}

fn reduces<C: Credit>(node: usize, from: &C, keep: &C) -> Client<C> {
    Client::at(node)
        .acquire(from.clone())
        .reduce(keep.clone())
        .release()
}

fn is_long() -> bool {
    std::env::var("RM_EXPLORE").is_ok_and(|what| what == "long")
}

/// Whether states that differ only in their fencing tokens count as distinct.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fences {
    Forgotten,
    Kept,
}

fn explore<T: ResourceType>(
    family: &str,
    resource_type: &T,
    tree: &Tree,
    fences: Fences,
    scenarios: &[(&str, Clients<T>)],
) {
    let orders = Orders::Sampled {
        count: if is_long() { 60 } else { 6 },
        seed: 1,
    };
    let mut total = Report::default();
    for (name, clients) in scenarios {
        let mut report = Report::default();
        for policy in POLICIES {
            let explorer = Explorer::new(resource_type, tree.clone())
                .policy(policy)
                .orders(orders.clone())
                .states_max(2_000_000)
                .clients(clients.clone());
            let explorer = match fences {
                Fences::Forgotten => explorer,
                Fences::Kept => explorer.with_fences(),
            };
            match explorer.run() {
                Ok(explored) => report = report.and(explored),
                Err(violation) => panic!(
                    "{family}, \"{name}\", {policy:?}, {} steps, found after {} states: {violation}",
                    violation.steps, violation.states
                ),
            }
        }
        println!("{report}  {family}: {name}");
        total = total.and(report);
    }
    println!(
        "{total}  {family}: {} scenarios x {} policies",
        scenarios.len(),
        POLICIES.len()
    );
}

#[test]
fn ranges_of_two_leaves() {
    let scenarios = [
        (
            "writers of adjacent ranges and one that spans both",
            vec![
                takes(1, &write(0, 1)),
                takes(2, &write(2, 3)),
                takes(0, &write(1, 2)),
            ],
        ),
        (
            "a chain of overlaps",
            vec![
                takes(1, &write(0, 1)),
                takes(2, &write(1, 2)),
                takes(1, &write(2, 3)),
            ],
        ),
        (
            "overlapping readers and a writer in the overlap",
            vec![
                takes(1, &read(0, 2)),
                takes(2, &read(1, 3)),
                takes(0, &write(1, 1)),
            ],
        ),
        (
            "a local reader next to a recalled range",
            vec![
                takes(1, &read(0, 3)).acquire(read(2, 3)).release(),
                takes(2, &write(0, 1)),
            ],
        ),
        (
            "everything, a part, and another part",
            vec![
                takes(1, &FILE.write(..)),
                takes(2, &write(4, 5)),
                takes(1, &read(0, 0)),
            ],
        ),
        (
            "tries and a cancelled write",
            vec![
                tries(1, &write(0, 1)),
                tries(2, &read(1, 2)),
                Client::at(2).acquire(write(0, 3)).cancel(),
            ],
        ),
    ];
    let star = Tree::star(2);
    explore(
        "ranges, root + 2",
        &FILE,
        &star,
        Fences::Forgotten,
        &scenarios,
    );
}

#[test]
#[expect(clippy::too_many_lines, reason = "one scenario")]
fn partial_upgrades_and_downgrades() {
    let part_written = both(&write(0, 0), &read(1, 2));
    let scenarios = [
        (
            "an upgrade in part against a reader of the rest",
            vec![
                converts(1, &read(0, 2), &part_written),
                takes(2, &read(1, 3)),
                takes(2, &write(0, 0)),
            ],
        ),
        (
            "upgrades of two parts that both guards read",
            vec![
                converts(1, &read(0, 1), &both(&write(0, 0), &read(1, 1))),
                converts(2, &read(0, 1), &both(&read(0, 0), &write(1, 1))),
            ],
        ),
        (
            "upgrades of independent parts",
            vec![
                converts(1, &read(0, 1), &both(&write(0, 0), &read(1, 1))),
                converts(2, &read(1, 2), &both(&read(1, 1), &write(2, 2))),
            ],
        ),
        (
            "a downgrade in part, a reader, a writer",
            vec![
                reduces(1, &write(0, 1), &both(&write(0, 0), &read(1, 1))),
                takes(2, &read(1, 1)),
                takes(2, &write(0, 1)),
            ],
        ),
        (
            "part of a range is released",
            vec![
                reduces(1, &write(0, 3), &write(1, 2)),
                takes(2, &write(0, 0)),
                takes(2, &read(3, 4)),
            ],
        ),
        (
            "a hold that slides along the file",
            vec![
                converts(1, &write(0, 1), &write(1, 2)),
                takes(2, &write(0, 0)),
                takes(2, &read(2, 2)),
            ],
        ),
        (
            "a cancelled upgrade in part",
            vec![
                Client::at(1)
                    .acquire(read(0, 2))
                    .convert(part_written.clone())
                    .cancel()
                    .release(),
                takes(2, &read(0, 1)),
                takes(1, &read(0, 0)),
            ],
        ),
    ];
    let star = Tree::star(2);
    explore(
        "parts, root + 2",
        &FILE,
        &star,
        Fences::Forgotten,
        &scenarios,
    );
    explore(
        "parts, fences kept",
        &FILE,
        &star,
        Fences::Kept,
        &scenarios[3..],
    );
}

#[test]
fn three_upgrades_in_a_cycle() {
    // Each client reads a byte that another wants to write, and no two want to write the same byte.
    let reads = |a, b| both(&read(a, a), &read(b, b));
    let clients = vec![
        converts(1, &reads(0, 2), &both(&write(0, 0), &read(2, 2))),
        converts(2, &reads(0, 4), &both(&write(4, 4), &read(0, 0))),
        converts(3, &reads(2, 4), &both(&write(2, 2), &read(4, 4))),
    ];
    let star = Tree::star(3);
    let scenarios = [("three upgrades", clients)];
    explore(
        "cycle, root + 3",
        &FILE,
        &star,
        Fences::Forgotten,
        &scenarios,
    );
}

/// The explorer checks that a denial claims a cycle only if there is one.
#[test]
fn conversion_of_ranges_passes_an_older_one() {
    let older = || converts(1, &read(0, 0), &write(0, 0));
    let scenarios = [
        (
            "an upgrade of bytes without another reader",
            vec![
                older(),
                converts(2, &read(0, 1), &both(&read(0, 0), &write(1, 1))),
            ],
        ),
        (
            "a reader of further bytes",
            vec![older(), converts(2, &read(0, 0), &read(0, 1))],
        ),
        (
            "two readers that need each other's last share",
            vec![
                converts(1, &read(0, 0), &read(0, 1)),
                converts(2, &read(1, 1), &both(&write(0, 0), &read(1, 1))),
                converts(2, &read(1, 1), &both(&write(0, 0), &read(1, 1))),
            ],
        ),
    ];
    explore(
        "passing, root + 2",
        &FILE,
        &Tree::star(2),
        Fences::Forgotten,
        &scenarios,
    );
}

#[test]
fn ranges_in_a_tree() {
    let scenarios = [
        (
            "older and younger writers collect credit at different nodes",
            vec![
                takes(L1, &write(0, 1)),
                takes(L3, &write(1, 2)),
                takes(M, &read(2, 2)),
            ],
        ),
        (
            "readers below the relay and a writer at its sibling",
            vec![
                takes(L1, &read(0, 1)),
                takes(L2, &read(1, 2)),
                takes(L3, &write(0, 2)),
            ],
        ),
        (
            "a partial upgrade below the relay and a writer at its sibling",
            vec![
                converts(L1, &read(0, 1), &both(&write(0, 0), &read(1, 1))),
                takes(L3, &write(1, 1)),
            ],
        ),
        (
            "tries below the relay and at its sibling",
            vec![
                tries(L1, &write(0, 1)),
                tries(L3, &read(1, 2)),
                takes(L2, &write(2, 3)),
            ],
        ),
        (
            "fragmented cached credit is returned",
            vec![
                takes(L1, &write(0, 0))
                    .acquire(write(2, 2))
                    .release()
                    .return_spare(),
                takes(L3, &read(0, 2)),
            ],
        ),
    ];
    explore(
        "ranges, tree",
        &FILE,
        &tree(),
        Fences::Forgotten,
        &scenarios,
    );
}

#[test]
fn permits_that_grow_and_shrink() {
    let units = Units;
    let scenarios = [
        (
            "a permit releases some units and acquires more",
            vec![
                Client::at(1)
                    .acquire(units(3))
                    .reduce(units(1))
                    .convert(units(2))
                    .release(),
                takes(2, &units(2)),
                takes(0, &units(3)),
            ],
        ),
        (
            "a quota that two nodes exhaust",
            vec![
                reduces(1, &units(2), &units(1)),
                reduces(2, &units(2), &units(1)),
                tries(0, &units(3)),
            ],
        ),
    ];
    explore(
        "permits of 3",
        &SemaphoreType::with_units(3),
        &Tree::star(2),
        Fences::Kept,
        &scenarios,
    );
}

/// The explorer checks that a `try` that waits for the surplus of an older one is decided.
#[test]
fn tries_compete_for_permits_that_two_nodes_cache() {
    let one = &Units(1);
    let clients = |first, second| {
        vec![
            takes(L1, one),
            takes(L2, one),
            tries(first, one),
            tries(second, one),
        ]
    };
    let scenarios = [
        ("both at the root", clients(ROOT, ROOT)),
        ("at the root and at the relay", clients(ROOT, M)),
    ];
    explore(
        "permits of 2, tree",
        &SemaphoreType::with_units(2),
        &tree(),
        Fences::Forgotten,
        &scenarios,
    );
}

/// The explorer checks that the holder is notified again after each downgrade.
#[test]
fn path_that_is_downgraded_for_a_reader_yields_to_a_writer() {
    let capital = PathType.capital(&ResourceKey::new(b"x").expect("a valid name"));
    let level = |mode: PathMode| <PathType as ResourceType>::Level::from(mode);
    let [intent, read, write] = [PathMode::IntentRead, PathMode::Read, PathMode::Write]
        .map(|mode| level(mode).draw(&capital));
    let reader = Client::at(2)
        .acquire(read)
        .in_classes(PathType::classes_of(&level(PathMode::Read)));

    let clients = vec![
        reduces(1, &write, &intent),
        reader.release(),
        takes(0, &write),
    ];
    let scenarios = [("a downgrade, a reader, a writer", clients)];
    explore(
        "paths, root + 2",
        &PathType,
        &Tree::star(2),
        Fences::Forgotten,
        &scenarios,
    );
}

/// A type with six identifiers in each epoch.
const IDS: IdRangeType = IdRangeType::with_ids(6);

/// Returns a request for `count` identifiers. Only the size of the set matters.
fn any(count: u64) -> Ids {
    Ids::range(1, 1 + count)
}

fn cancels<C: Credit>(node: usize, ask: &C) -> Client<C> {
    Client::at(node).acquire(ask.clone()).cancel()
}

/// The explorer checks on every grant that no identifier is handed out twice.
#[test]
fn identifiers_of_two_leaves() {
    let scenarios = [
        (
            "two leaves and the root",
            vec![takes(1, &any(2)), takes(2, &any(3)), takes(0, &any(1))],
        ),
        (
            "two requests at one leaf and one at another",
            vec![takes(1, &any(1)), takes(1, &any(2)), takes(2, &any(1))],
        ),
        (
            "tries",
            vec![tries(1, &any(3)), tries(2, &any(3)), takes(0, &any(2))],
        ),
        (
            "cancelled requests",
            vec![cancels(1, &any(2)), cancels(2, &any(1)), takes(1, &any(3))],
        ),
        (
            "one cached batch is dropped and one is used",
            vec![
                takes(1, &any(1)).return_spare().acquire(any(2)).release(),
                takes(2, &any(2)),
            ],
        ),
        (
            "more identifiers than two epochs have",
            vec![
                takes(1, &any(3)).acquire(any(3)).release(),
                takes(2, &any(3)).acquire(any(3)).release(),
                takes(0, &any(2)),
            ],
        ),
    ];
    let star = Tree::star(2);
    explore(
        "identifiers, root + 2",
        &IDS,
        &star,
        Fences::Forgotten,
        &scenarios,
    );
    explore(
        "identifiers, fences kept",
        &IDS,
        &star,
        Fences::Kept,
        &scenarios[..4],
    );
}

#[test]
fn identifiers_in_a_tree() {
    let scenarios = [
        (
            "at the relay, below it and at its sibling",
            vec![takes(L1, &any(2)), takes(M, &any(1)), takes(L3, &any(3))],
        ),
        (
            "two below the relay and one at its sibling",
            vec![takes(L1, &any(3)), takes(L2, &any(2)), takes(L3, &any(1))],
        ),
        (
            "tries below the relay and at its sibling",
            vec![tries(L1, &any(2)), takes(L2, &any(1)), tries(L3, &any(3))],
        ),
        (
            "cancelled below the relay while its request is in flight",
            vec![
                cancels(L1, &any(3)),
                takes(L2, &any(2)),
                cancels(L3, &any(1)),
            ],
        ),
        (
            "more identifiers than two epochs have",
            vec![
                takes(L1, &any(3)).acquire(any(3)).release(),
                takes(L2, &any(3)).acquire(any(1)).release(),
                takes(L3, &any(3)),
            ],
        ),
    ];
    explore(
        "identifiers, tree",
        &IDS,
        &tree(),
        Fences::Forgotten,
        &scenarios,
    );
}

fn passes<T: ResourceType>(
    resource_type: &T,
    asks: impl IntoIterator<Item = T::Credit>,
) -> Result<(), Failed> {
    let budget = if is_long() {
        Budget::Thorough
    } else {
        Budget::Quick
    };
    let verified = verify(resource_type, &Samples::new(asks).with_budget(budget))?;
    println!("{}\n{verified}", T::NAME);
    Ok(())
}

#[test]
fn semaphores_pass_verification() -> Result<(), Failed> {
    passes(
        &SemaphoreType::with_units(4),
        [Units(1), Units(3), Units(4)],
    )
}

#[test]
fn range_locks_pass_verification() -> Result<(), Failed> {
    passes(&FILE, [read(0, 1), write(1, 2), write(0, 0)])
}

#[test]
fn identifiers_pass_verification() -> Result<(), Failed> {
    passes(&IDS, [any(1), any(3)])
}

#[test]
fn sequences_pass_verification() -> Result<(), Failed> {
    passes(&SequenceType::default(), [Units(1)])
}
