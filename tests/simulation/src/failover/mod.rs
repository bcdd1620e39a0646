//! A deterministic simulator of cluster failover. Members join and leave, roots crash, and debtors
//! claim their loans from the new root.
//!
//! All decisions are made by production code: [`Domain`](rm_core::runtime::Domain),
//! [`Lender`](rm_protocol::cluster::Lender), `Borrower`, the sessions and
//! [`Coordination`](rm_protocol::coordination::Coordination). The simulator provides the clocks,
//! the network, the coordinator's store, the disk of a standalone server, pauses, crashes and the
//! callers' workload.

mod callers;
mod checks;
mod claims;
mod driver;
mod excuses;
mod extras;
mod fake_host;
mod faults;
mod final_phase;
mod incarnation;
mod invariants;
mod listener;
mod network;
mod other_service;
mod plan;
mod process;
mod releases;
mod report;
mod revocations;
mod short_lived;
mod two_limits;
mod world;

use core::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use self::extras::Extra;
use self::plan::Plan;
pub use self::report::{Check, Counts, Coverage};
use rm_core::resource::ResourceType;
use rm_core::testing::panic_text;
use rm_core::testing::random::Random;

use self::world::World;

/// The kind of scenario to simulate, which determines the faults that are injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "constructed by tests")]
pub enum Kind {
    /// All kinds of faults.
    Everything,
    /// Members join, leave and are partitioned, but no process crashes.
    Moves,
    /// A standalone server that crashes and restarts.
    Standalone,
    /// Members crash and restart, with no other faults.
    Deaths,
    /// Like `Deaths`, but members borrow nothing themselves. Every borrower of a crashed member
    /// therefore survives and can claim its credit from the new root.
    Heirs,
    /// A standalone server that restarts quickly.
    Restarts,
    /// All kinds of faults, plus an operator who revokes locks without waiting for their holders.
    /// Until the holders find out, only fencing tokens protect the resource.
    Forced,
    /// A root and one of its debtors are cut off from the other nodes together, and the root is
    /// reconnected first.
    Together,
    /// A member joins and then leaves, while a client is partitioned from some or all of the
    /// members.
    Visits,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 9] = [
        Self::Everything,
        Self::Moves,
        Self::Standalone,
        Self::Deaths,
        Self::Heirs,
        Self::Restarts,
        Self::Together,
        Self::Visits,
        Self::Forced,
    ];

    /// Returns the name used to select this kind.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Everything => "everything",
            Self::Moves => "moves",
            Self::Standalone => "standalone",
            Self::Deaths => "deaths",
            Self::Heirs => "heirs",
            Self::Restarts => "restarts",
            Self::Together => "together",
            Self::Visits => "visits",
            Self::Forced => "forced",
        }
    }
}

/// Number of trailing trace lines that a failure shows.
const TRACED: usize = 120;

/// A simulation run that violated an invariant.
///
/// `{}` and `{:?}` produce the same output, so a test can simply return this error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{trace}{what}\n  of kind {}, seed {seed}, after event {event}; replay it: {replay}", kind.name())]
pub struct Failure {
    /// A description of the violation.
    pub what: String,
    /// The kind of scenario that was simulated.
    pub kind: Kind,
    /// The seed of the failed simulation run.
    pub seed: u64,
    /// The number of the event after which the violation was detected.
    pub event: u64,
    /// The last lines of the trace before the violation.
    pub trace: String,
    /// The command that replays the failed simulation run.
    pub replay: String,
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One simulation run, fully determined by its kind and seed.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "constructed by tests")]
pub struct Schedule<'a, T: ResourceType> {
    /// The kind of scenario.
    pub kind: Kind,
    /// The seed for all random choices.
    pub seed: u64,
    /// The type of all resources. It should have a small capital.
    pub resource_type: &'a T,
    /// A function that randomly generates the amount that each request asks for.
    pub ask: fn(&mut Random) -> T::Level,
    /// The command that replays this simulation when prefixed with `RM_SEED=n`.
    pub replay: &'a str,
}

impl<T: ResourceType> Schedule<'_, T> {
    /// Runs the simulation and returns its statistics.
    ///
    /// # Errors
    ///
    /// Returns the violation and the trace that led to it. A failing simulation is run a second
    /// time to record the trace.
    pub fn run(&self) -> Result<Counts, Box<Failure>> {
        self.run_with(&[])
    }

    /// Runs the simulation, and also lets servers shut down gracefully and save their records of
    /// lent credit.
    ///
    /// # Errors
    ///
    /// Fails in the same way as [`run`](Self::run).
    pub fn run_with_clean_stops(&self) -> Result<Counts, Box<Failure>> {
        self.run_with(&[Extra::CleanStops])
    }

    /// Runs the simulation with additional behaviors.
    ///
    /// # Errors
    ///
    /// Fails in the same way as [`run`](Self::run).
    pub fn run_with(&self, extras: &[Extra]) -> Result<Counts, Box<Failure>> {
        let (what, event) = match self.simulate(extras, false) {
            Ok(counts) => return Ok(counts),
            Err((what, event, _)) => (what, event),
        };
        let trace = match self.simulate(extras, true) {
            Err((again, _, trace)) if again == what => last(&trace),
            Ok(_) | Err(_) => "the failure did not reproduce\n".into(),
        };
        let seed = self.seed;
        Err(Box::new(Failure {
            what,
            kind: self.kind,
            seed,
            event,
            trace,
            replay: format!("RM_SEED={seed} {}", self.replay),
        }))
    }

    fn simulate(
        &self,
        extras: &[Extra],
        is_traced: bool,
    ) -> Result<Counts, (String, u64, Vec<String>)> {
        let mut random = Random::new(self.seed ^ ((self.kind as u64) << 56));
        let plan = Plan::new(self.kind, self.resource_type.clone(), self.ask, &mut random);
        let plan = plan.with_extras(extras, self.seed);
        let mut world = World::new(plan, random, is_traced);
        let done = catch_unwind(AssertUnwindSafe(|| world.run()));
        let what = match done {
            Ok(Ok(())) => return Ok(world.out.counts),
            Ok(Err(fault)) => fault.0,
            Err(panic) => format!("panic: {}", panic_text(&*panic)),
        };
        let trace = world.out.trace.take().unwrap_or_default();
        Err((what, world.out.counts.events, trace))
    }
}

/// Returns the last lines of the trace, or all lines if `RM_TRACE=all` is set.
fn last(trace: &[String]) -> String {
    let lines = trace.iter().flat_map(|entry| entry.lines());
    let all: Vec<_> = lines.collect();
    let most = match std::env::var("RM_TRACE") {
        Ok(all) if all == "all" => usize::MAX,
        _ => TRACED,
    };
    let from = all.len().saturating_sub(most);
    all[from..].iter().fold(String::new(), |mut text, line| {
        text.push_str(line);
        text.push('\n');
        text
    })
}
