//! Cluster simulations of each resource type, with various tree shapes, every policy, and irregular
//! delays.
//!
//! The simulator checks ledgers, mutual exclusion, fencing tokens and outcomes after every event,
//! and checks the history at the end. `RM_SEED=n` runs a single seed.

use std::collections::BTreeSet;
use std::time::Duration;

use rm_core::credit::{Credit, Level};
use rm_core::policy::Policy;
use rm_core::resource::ResourceType;
use rm_core::testing::history::{Record, What};
use rm_core::testing::random::Random;
use rm_core::testing::simulate::{Clients, DurationRange, Report, Simulation, Tree, seeds};
use rm_core::testing::thresholds_for;
use rm_types::id_range::Count;
use rm_types::{ByteRangeType, IdRangeType, Ids, SemaphoreType, SequenceType, Units};

const MS: Duration = Duration::from_millis(1);

const SEEDS: u64 = 2;

const POLICIES: [Policy; 4] = [
    Policy::Exact,
    Policy::slice(4),
    Policy::adaptive(4),
    Policy::Max,
];

fn trees() -> [Tree; 4] {
    [
        Tree::star(6),
        Tree::chain(4),
        Tree::uniform(15, 2),
        Tree::uniform(30, 5),
    ]
}

/// Returns clients that make requests at random intervals. They use every feature common to all
/// resource types: non-waiting requests, deadlines, cancellation and returning unused credit.
fn busy_clients<T: ResourceType>() -> Clients<T> {
    Clients::everywhere()
        .rounds(12)
        .thinking(DurationRange::between(MS, 20 * MS))
        .holding(DurationRange::between(MS / 10, 4 * MS))
        .trying(10)
        .with_deadline(10, DurationRange::between(MS, 30 * MS))
        .cancelling(10, DurationRange::between(MS / 10, 20 * MS))
        .returning_spare(10)
}

/// Simulates every tree under every policy, and passes each report to the callback `look`.
fn run_everywhere<T: ResourceType>(
    resource_type: &T,
    clients: &Clients<T>,
    look: impl Fn(&Report<T::Credit>),
) {
    let (mut runs, mut events, mut acquires) = (0, 0, 0);
    for seed in seeds(SEEDS) {
        for (tree, policy) in trees().iter().flat_map(|tree| POLICIES.map(|p| (tree, p))) {
            let simulation = Simulation::new(resource_type, tree.clone())
                .policy(policy)
                .thresholds(thresholds_for(seed))
                .delay(DurationRange::heavy_tail(MS / 10, 100 * MS))
                .skew(20 * MS)
                .stalling(200, 50 * MS)
                .clients(clients.clone())
                .recording()
                .seed(seed);
            let report = simulation.run().unwrap_or_else(|failure| {
                panic!("{policy:?}, {tree:?}: {failure}");
            });
            look(&report);
            runs += 1;
            events += report.events;
            acquires += report.granted();
        }
    }
    println!(
        "{}: {runs} runs, {events} events, {acquires} acquires",
        T::NAME
    );
    assert!(acquires > 1_000);
}

/// Returns the grants in chronological order.
fn grants<C>(history: &[Record<C>]) -> impl Iterator<Item = (&C, u64)> {
    history.iter().filter_map(|record| match &record.what {
        What::Granted { credit, fence } => Some((credit, *fence)),
        _ => None,
    })
}

#[test]
fn semaphore_invariants_hold_while_permits_grow_and_shrink() {
    let clients = busy_clients()
        .asking(|random| Units(1 + random.below(8)))
        .converting(30, |random, _| Units(1 + random.below(8)));
    run_everywhere(&SemaphoreType::with_units(8), &clients, |_| ());
}

#[test]
fn range_lock_invariants_hold_while_parts_change_mode() {
    const FILE: ByteRangeType = ByteRangeType::with_shares(64);
    // Pick a random range within eight bytes. Three quarters of the requests are reads.
    let any = |random: &mut Random| {
        let first = random.below(8);
        let range = first..=first + random.below(8 - first);
        if random.one_in(4) {
            FILE.write(range)
        } else {
            ByteRangeType::read(range)
        }
    };
    let clients = busy_clients()
        .asking(any)
        .converting(30, move |random, _| any(random));
    run_everywhere(&FILE, &clients, |_| ());
}

/// Simulates enough clients per node that requests are parked and holds are indexed.
fn run_crowded<T: ResourceType>(resource_type: &T, clients: Clients<T>) {
    let clients = clients.each(120).rounds(1).stuck(2, 100 * MS);
    for seed in seeds(1) {
        for (tree, policy) in [
            (Tree::star(2), Policy::Exact),
            (Tree::chain(2), Policy::adaptive(4)),
        ] {
            let simulation = Simulation::new(resource_type, tree).policy(policy);
            let run = simulation.clients(clients.clone()).seed(seed).run();
            let report = run.unwrap_or_else(|failure| panic!("{policy:?}: {failure}"));
            assert!(report.granted() > 200);
        }
    }
}

#[test]
fn crowded_semaphore_serves_every_request() {
    let ask = |random: &mut Random| Units(if random.one_in(40) { 100 } else { 1 });
    run_crowded(&SemaphoreType::with_units(100), busy_clients().asking(ask));
}

#[test]
fn crowded_range_lock_serves_every_request() {
    const FILE: ByteRangeType = ByteRangeType::with_shares(1 << 20);
    let ask = |random: &mut Random| match random.below(40) {
        0 => FILE.write(0..1),
        1..30 => ByteRangeType::read(0..2),
        _ => {
            let byte = 1 + 2 * random.below(200);
            FILE.write(byte..=byte)
        }
    };
    run_crowded(&FILE, busy_clients().asking(ask));
}

/// One debtor blocks enough requests that recall steps are merged and inputs are batched.
#[test]
fn range_lock_serves_more_distinct_ranges_than_a_recall_can_list() {
    const FILE: ByteRangeType = ByteRangeType::with_shares(1 << 20);
    let ask = |random: &mut Random| {
        let first = random.below(600);
        match random.below(4) {
            0 => ByteRangeType::read(first..first + 6),
            _ => FILE.write(first..first + 2),
        }
    };
    let clients = busy_clients().asking(ask).each(110).rounds(1);
    let clients = clients.thinking(DurationRange::between(20 * MS, 30 * MS));
    // This client first blocks all others, so its node receives every recall.
    let first = Clients::at(1).asking(|_| FILE.write(..)).rounds(1);
    let first = first.holding(DurationRange::between(30 * MS, 40 * MS));
    for seed in seeds(1) {
        for tree in [Tree::star(2), Tree::chain(2)] {
            let simulation = Simulation::new(&FILE, tree).policy(Policy::Max);
            let simulation = simulation.delay(DurationRange::between(MS / 10, 3 * MS));
            let run = simulation
                .clients(first.clone())
                .clients(clients.clone())
                .seed(seed)
                .run();
            assert!(run.unwrap_or_else(|failure| panic!("{failure}")).granted() > 150);
        }
    }
}

/// Each loan has enough ranges that its recalls are simplified.
#[test]
fn range_lock_invariants_hold_with_fragmented_loans() {
    const FILE: ByteRangeType = ByteRangeType::with_shares(64);
    let ask = |random: &mut Random| {
        let first = 2 * random.below(200);
        match random.below(20) {
            0 => ByteRangeType::read(first..first + 20),
            1..8 => ByteRangeType::read(first..=first),
            _ => FILE.write(first..=first),
        }
    };
    let clients = busy_clients()
        .asking(ask)
        .each(8)
        .rounds(30)
        .returning_spare(0);
    for seed in seeds(SEEDS) {
        let simulation = Simulation::new(&FILE, Tree::uniform(4, 2)).policy(Policy::Exact);
        let run = simulation.clients(clients.clone()).seed(seed).run();
        run.unwrap_or_else(|failure| panic!("{failure}"));
    }
}

/// A root has 2^32 identifiers per epoch, so each run spans several epochs.
#[test]
fn no_identifier_is_given_twice_in_any_epoch() {
    let clients = busy_clients().asking(|random| Count(1 + random.below(1 << 28)));
    run_everywhere(&IdRangeType::default(), &clients, |report| {
        let mut given = Ids::empty();
        for (ids, _) in grants(&report.history) {
            given = given.join(ids).expect("each identifier is given once");
        }
        let epochs: BTreeSet<u64> = given.ranges().map(|range| range.start >> 32).collect();
        assert!(epochs.len() > 1, "{epochs:?}");
    });
}

#[test]
fn grants_contain_the_requested_number_of_identifiers() {
    let clients = busy_clients().asking(|_| Count(3));
    run_everywhere(&IdRangeType::with_ids(60), &clients, |report| {
        assert!(grants(&report.history).all(|(ids, _)| Count::of(ids) == Count(3)));
    });
}

#[test]
fn sequence_numbers_increase_in_grant_order() {
    let clients = busy_clients().asking(|_| Units(1));
    run_everywhere(&SequenceType::default(), &clients, |report| {
        let numbers: Vec<u64> = grants(&report.history).map(|(_, fence)| fence).collect();
        assert!(numbers.is_sorted_by(|one, next| one < next));
    });
}
