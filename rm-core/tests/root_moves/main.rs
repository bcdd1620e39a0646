//! Explores all interleavings of a resource moving from one root to another.
//!
//! The model has two lenders, two debtors that read and write, and views that move the resource
//! back and forth. A step is a request, a release, a message delivery, a node adopting a view
//! (possibly skipping some), an activation, or the end of a lease or session. Scenarios with one
//! move are explored exhaustively, visiting each distinct state once. Scenarios with more moves use
//! random walks. A failure prints the seed. `RM_SEED=n` runs only that seed, and `RM_SEEDS=n` runs
//! the first `n` seeds.
//!
//! In every state, each owner's ledger is consistent. The debtors' valid credit does not exceed the
//! resource's total credit, so no two holds conflict. Fencing tokens increase across conflicting
//! holds, and no correct peer is accused of a protocol violation.
//!
//! In a final state, every request has been granted or lost through lease expiry, no claim is
//! outstanding, and the last root's ledger matches each debtor's credit.

mod checks;
mod world;

use std::collections::BTreeSet;

use rm_core::owner::Thresholds;
use rm_core::policy::Policy;
use rm_core::testing::thresholds_for;
use rm_rwlock::RwCredit;
use xxhash_rust::xxh3::Xxh3;

use self::world::{Plan, Step, World, capital};

/// The maximum number of states per scenario.
const STATES_MAX: usize = 100_000;
/// The maximum length of a random walk. A longer walk indicates a livelock.
const STEPS_MAX: usize = 2_000;
/// The number of random walks per scenario, unless `RM_SEEDS` overrides it.
const SEEDS: u64 = 150;

fn explore(plan: Plan) -> usize {
    let start = World::new(plan);
    let mut seen = BTreeSet::from([digest(&start)]);
    let steps = start.steps();
    // The depth-first search stack, with each state on the current path and its unexplored steps.
    let mut way: Vec<(World, Vec<Step>, Option<Step>)> = vec![(start, steps, None)];
    while let Some((world, steps, _)) = way.last_mut() {
        let Some(step) = steps.pop() else {
            way.pop();
            continue;
        };
        let mut next = world.clone();
        let mut result = next.take(step).and_then(|()| next.check());
        let steps = next.steps();
        if result.is_ok() && steps.is_empty() {
            result = next.check_end();
        }
        if let Err(fault) = result {
            let taken = way.iter().filter_map(|(_, _, step)| *step);
            let taken: Vec<_> = taken.chain([step]).collect();
            panic!("{}", told(&fault, &taken, &next));
        }
        if seen.insert(digest(&next)) {
            assert!(seen.len() < STATES_MAX, "too many states");
            way.push((next, steps, Some(step)));
        }
    }
    eprintln!("{} states", seen.len());
    seen.len()
}

/// Runs one random walk per seed, until no further step is possible.
#[expect(
    clippy::disallowed_methods,
    reason = "the seed to replay comes from the environment"
)]
fn wander(plan: &Plan) {
    let number = |name| -> Option<u64> {
        let text = std::env::var(name).ok()?;
        Some(
            text.parse()
                .expect("RM_SEED and RM_SEEDS are whole numbers"),
        )
    };
    let seeds = match number("RM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RM_SEEDS").unwrap_or(SEEDS),
    };
    for seed in seeds {
        if let Err(fault) = walk(plan.clone(), seed) {
            panic!("{fault}\nreplay with RM_SEED={seed}");
        }
    }
}

fn walk(mut plan: Plan, seed: u64) -> Result<(), String> {
    plan.thresholds = thresholds_for(seed);
    let mut random = fastrand::Rng::with_seed(seed);
    let (mut world, mut taken) = (World::new(plan), Vec::new());
    for _ in 0..STEPS_MAX {
        let steps = world.steps();
        if steps.is_empty() {
            return world
                .check_end()
                .map_err(|fault| told(&fault, &taken, &world));
        }
        let step = steps[random.usize(..steps.len())];
        taken.push(step);
        let result = world.take(step).and_then(|()| world.check());
        result.map_err(|fault| told(&fault, &taken, &world))?;
    }
    Err(told("the walk did not terminate", &taken, &world))
}

fn told(fault: &str, taken: &[Step], world: &World) -> String {
    format!("{fault}\nafter {taken:#?}\nin {world:#?}")
}

fn digest(world: &World) -> u128 {
    use std::hash::Hash as _;
    let mut hash = Xxh3::new();
    world.hash(&mut hash);
    hash.digest128()
}

fn plan(roots: &[usize], asks: [&[RwCredit]; 2]) -> Plan {
    Plan {
        roots: roots.to_vec(),
        asks: asks.map(<[_]>::to_vec),
        skips: false,
        losses: 0,
        ends: 0,
        death: false,
        returns: false,
        thresholds: Thresholds::REAL,
        keeps_all: false,
        policy: Policy::Exact,
    }
}

const READ: RwCredit = RwCredit::READ;

#[test]
fn root_moves_with_a_reader_and_a_writer() {
    explore(plan(&[0, 1], [&[READ], &[capital()]]));
}

#[test]
fn root_moves_with_two_writers_that_return_credit() {
    let mut plan = plan(&[0, 1], [&[capital()], &[capital()]]);
    plan.returns = true;
    explore(plan);
}

#[test]
fn root_moves_with_readers_that_cache_an_extra_share() {
    let mut plan = plan(&[0, 1], [&[READ], &[READ, capital()]]);
    plan.policy = Policy::Max;
    explore(plan);
}

#[test]
fn a_move_while_an_orphan_may_be_lost() {
    let mut plan = plan(&[0, 1], [&[READ], &[capital()]]);
    plan.losses = 1;
    explore(plan);
}

#[test]
fn root_dies_and_loses_its_ledger() {
    let mut plan = plan(&[0, 1], [&[READ], &[capital()]]);
    plan.death = true;
    explore(plan);
}

#[test]
fn root_dies_and_loses_its_ledger_while_an_orphan_may_be_lost() {
    let mut plan = plan(&[0, 1], [&[READ], &[capital()]]);
    plan.death = true;
    plan.losses = 1;
    explore(plan);
}

/// Returns a test plan with the given root for each epoch. Nodes may skip views and return spare
/// credit. In addition, one session may end, and one loan may be lost after its root has moved.
fn everything(roots: &[usize]) -> Plan {
    let mut plan = plan(roots, [&[READ, capital()], &[capital(), READ, capital()]]);
    plan.skips = true;
    plan.returns = true;
    plan.losses = 1;
    plan.ends = 1;
    plan
}

#[test]
fn root_moves_away_and_back_without_skipped_views() {
    let mut plan = everything(&[0, 1, 1, 0]);
    plan.skips = false;
    wander(&plan);
}

#[test]
fn root_moves_away_and_back_with_skipped_views() {
    wander(&everything(&[0, 1, 0]));
    wander(&everything(&[0, 1, 0, 0, 1]));
    // A debtor that skips a view claims its credit again, even if the root is unchanged.
    wander(&everything(&[0, 1, 1, 1, 1]));
}

#[test]
fn moves_with_credit_to_spare_everywhere() {
    let mut plan = everything(&[0, 1, 0, 1]);
    plan.policy = Policy::Max;
    wander(&plan);
}

#[test]
fn moves_without_losses_lose_no_hold() {
    let mut plan = everything(&[0, 1, 0, 1, 1, 0]);
    plan.losses = 0;
    plan.ends = 0;
    plan.keeps_all = true;
    wander(&plan);
}

#[test]
fn root_dies_while_all_other_faults_are_possible() {
    let mut plan = everything(&[0, 1, 1]);
    plan.death = true;
    wander(&plan);
}
