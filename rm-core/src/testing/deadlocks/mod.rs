//! An explorer of deadlocks: every interleaving of a few transactions over two resources, whose types may differ.
//!
//! A world has a root, which lends both resources, and a node for each task. A task locks what its script says, in turn, and gives
//! all of it back in the end. It may also give up while it waits; messages wait on their way, and looks may never come.
//!
//! **What must be true.** Of each task that is denied: since its look began there was a moment at which it could not have gone on,
//! even if every younger transaction had been over, and whoever names none had given everything back. So there was a deadlock, and
//! it was the youngest in it. And where nothing is under way, whoever is stuck in that sense is found by one more look.

mod node_view;
mod part;
mod world;

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use self::world::World;
use crate::resource::ResourceType;

/// A few tasks that lock two resources.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "made by tests")]
pub struct Scenario<A: ResourceType, B: ResourceType> {
    /// The types of the two resources.
    pub types: (A, B),
    /// What each task locks, in turn. The first task is the oldest.
    pub tasks: Vec<Task<A::Level, B::Level>>,
    /// How many tasks may give up while they wait.
    pub withdrawals: u8,
    /// How often each task looks.
    pub looks: u8,
    /// The most states that are visited: of more, some are chosen at random, and the same ones each time.
    pub states_max: u64,
}

/// A task: what it locks, in turn.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "made by tests")]
pub struct Task<L, M> {
    /// Whether its requests name a transaction.
    pub is_transaction: bool,
    /// What it asks for.
    pub locks: Vec<Lock<L, M>>,
}

/// A request for one of the two resources.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "there are two")]
pub enum Lock<L, M> {
    /// So much of the first.
    First(L),
    /// So much of the second.
    Second(M),
}

/// The figures of an exploration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explored {
    /// All states.
    pub states: u64,
    /// States in which some transaction was the youngest in a deadlock.
    pub deadlocks: u64,
    /// Requests that were denied for it.
    pub denials: u64,
    /// Deadlocks that one more look did not find.
    pub missed: u64,
    /// States that were known and not visited.
    pub left: u64,
}

/// Visits every state of a scenario.
///
/// # Errors
/// What is wrong, and the state before: a request was denied that was in no deadlock, or was not the youngest in it.
pub fn explore<A: ResourceType, B: ResourceType>(
    scenario: &Scenario<A, B>,
) -> Result<Explored, String> {
    let mut explored = Explored::default();
    let mut seen: HashSet<u128> = HashSet::new();
    let first = World::new(scenario);
    seen.insert(name_of(&first));
    let mut open = vec![first];
    let mut random = 1_u64;
    while !open.is_empty() && explored.states < scenario.states_max {
        // Near the end of the list, so that it stays short, and now and then anywhere.
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        let reach = if random >> 60 == 0 {
            open.len()
        } else {
            open.len().min(8)
        };
        let place = open.len() - 1 - (random >> 33) as usize % reach;
        let world = open.swap_remove(place);
        explored.states += 1;
        if world.is_quiet() {
            let stuck = world.stuck(scenario);
            explored.deadlocks += u64::from(!stuck.is_empty());
            explored.missed += u64::from(!stuck.is_empty() && !world.finds_one(scenario));
        }
        for next in world.next(scenario) {
            let next = next.map_err(|fault| format!("{fault}\n{world:#?}"))?;
            explored.denials += u64::from(next.denials() > world.denials());
            if seen.insert(name_of(&next)) {
                open.push(next);
            }
        }
    }
    explored.left = open.len() as u64;
    Ok(explored)
}

/// A hash that no two states of an exploration share.
fn name_of(world: &impl Hash) -> u128 {
    let mut hasher = DefaultHasher::new();
    world.hash(&mut hasher);
    let high = hasher.finish();
    high.hash(&mut hasher);
    world.hash(&mut hasher);
    u128::from(high) << 64 | u128::from(hasher.finish())
}
