//! Simulated clusters whose clients request the sample amounts. Simulation covers more nodes, more
//! clients and more varied delays than an exploration can, but it is not exhaustive.
//!
//! Each run has its own seed, and its recorded history is also checked. With consumable credit,
//! clients do not convert their holds, and a root that runs low on credit starts its next epoch.

use core::fmt;
use core::ops::AddAssign;
use core::time::Duration;
use std::time::Instant;

use super::progress::Progress;
use super::scenarios::Ask;
use super::{Budget, Failed, policies};
use crate::resource::{Lending, ResourceType};
use crate::testing::random::Random;
use crate::testing::simulate::{Clients, DurationRange, Report, Simulation, Tree, seeds};
use crate::testing::thresholds_for;

const MS: Duration = Duration::from_millis(1);

/// Statistics of the simulations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Simulated {
    /// The number of runs, one for each combination of seed, topology and lending policy.
    pub runs: u64,
    /// The total number of simulated events.
    pub events: u64,
    /// The number of granted requests, including conversions.
    pub acquires: u64,
    /// The total wall-clock duration.
    pub elapsed: Duration,
}

impl<C> AddAssign<Report<C>> for Simulated {
    fn add_assign(&mut self, report: Report<C>) {
        self.runs += 1;
        self.events += report.events;
        self.acquires += report.granted();
    }
}

impl fmt::Display for Simulated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.elapsed.as_secs_f64();
        let Self {
            runs,
            events,
            acquires,
            ..
        } = self;
        write!(
            f,
            "{runs} runs, {events} events, {acquires} acquires, {seconds:.1} s"
        )
    }
}

/// Returns the simulated topologies with their names.
fn trees() -> [(&'static str, Tree); 4] {
    [
        ("a root and 6 leaves", Tree::star(6)),
        ("a chain of 4 below the root", Tree::chain(4)),
        ("a binary tree of 15", Tree::uniform(15, 2)),
        ("a tree of 40 with arity 6", Tree::uniform(40, 6)),
    ]
}

/// Simulates every topology under every lending policy, with as many seeds as `budget` allows.
pub(super) fn simulate<T: ResourceType>(
    resource_type: &T,
    asks: &[Ask<T::Credit>],
    budget: Budget,
    progress: &mut Progress,
) -> Result<Simulated, Failed> {
    let started = Instant::now();
    let mut simulated = Simulated::default();
    for seed in seeds(budget.seeds()) {
        for (name, tree) in trees() {
            for policy in policies() {
                progress.report(format_args!("simulated {} clusters", simulated.runs));
                let simulation = Simulation::new(resource_type, tree.clone())
                    .policy(policy)
                    .thresholds(thresholds_for(seed))
                    .delay(delay(seed))
                    .skew(5 * MS)
                    .stalling(200, 20 * MS)
                    .clients(clients(asks))
                    .recording()
                    .seed(seed);
                let report = simulation.run().map_err(|failure| Failed::Simulation {
                    tree: name,
                    policy,
                    failure: Box::new(failure),
                })?;
                simulated += report;
            }
        }
    }
    simulated.elapsed = started.elapsed();
    Ok(simulated)
}

/// Returns the message delay distribution for a seed. Odd seeds get occasional very long delays.
fn delay(seed: u64) -> DurationRange {
    if seed.is_multiple_of(2) {
        DurationRange::between(MS / 2, 2 * MS)
    } else {
        DurationRange::heavy_tail(MS / 10, 100 * MS)
    }
}

/// Returns a mixed workload with two clients at each node.
fn clients<T: ResourceType>(asks: &[Ask<T::Credit>]) -> Clients<T> {
    let levels: Vec<T::Level> = asks.iter().map(Ask::level::<T>).collect();
    let any = move |random: &mut Random| levels[random.below(levels.len() as u64) as usize].clone();
    let clients = Clients::everywhere()
        .each(2)
        .rounds(6)
        .thinking(DurationRange::between(MS, 20 * MS))
        .holding(DurationRange::between(MS / 10, 4 * MS))
        .asking(any.clone())
        .trying(10)
        .with_deadline(10, DurationRange::between(MS, 30 * MS))
        .cancelling(10, DurationRange::between(MS / 10, 20 * MS))
        .returning_spare(10);
    match T::LENDING {
        Lending::Loaned => clients.converting(30, move |random, _| any(random)),
        Lending::Consumable => clients,
    }
}
