//! Complete verification of a resource type in a single call.
//!
//! Use [`verify_table`] for a type from [`lock_type!`](crate::lock_type). For a type that you
//! implement yourself, a [`Specification`] states which modes you intend to conflict. Both run all
//! the checks of [`verify`], which needs no table.
//!
//! [`verify`] takes a type and a few sample requests, one of each kind, such as a read and a write,
//! or one unit and all units. It runs these checks in order:
//!
//! 1. **Laws** ([`laws`]). It tests the laws of the credit, the levels and the type on the samples,
//!    and on amounts derived from them by joining, meeting and subtracting. It then tests the
//!    credit on large amounts, which it derives by doubling the samples and by changing their
//!    encoding. If the credit can consist of many pieces, the decoder must accept scattered sums,
//!    and the result says how many pieces a node can hold. If a law had too few cases, the result
//!    has a line that starts with `not checked`.
//! 2. **Exploration** ([`explore`]). It visits every interleaving of small scenarios built from the
//!    samples. The scenarios cover compatible and conflicting requests, `try`, cancellation,
//!    upgrades, downgrades and voluntary returns. They run under every policy on two leaves, on
//!    three leaves, and in a tree with a relay.
//! 3. **Simulation** ([`simulate`](super::simulate)). It simulates clusters of up to 40 nodes with
//!    stalling links, under every policy. Two clients at each node request random samples, with
//!    `try`, deadlines, cancellation, conversions and voluntary returns. The recorded
//!    [history](super::history) must be valid.
//! 4. **A search for starvation.** Six tasks on a few nodes keep requesting and converting random
//!    samples, so that their holds always overlap. Every request must still be granted soon.
//!
//! If the type has [compatibility classes](ResourceType::classified_credit), the samples are also
//! requested in two of those classes.
//!
//! The laws take about a second. The other checks print their progress to standard error every five
//! seconds.
//!
//! A law failure reports the law, the smallest counterexample and the methods to inspect. An
//! exploration failure reports the scenario and a shortest trace. A simulation failure reports the
//! seed and the replay command. If a request starves, the failure lists the requests that passed it.
//!
//! Use a *small* instance of your type, with the same rules but only three or four units of credit.
//! The number of states grows with the amount of credit, and most bugs that occur with many units
//! also occur with few.
//!
//! Requires the feature `verify` of `rm-net`.
//!
//! # Examples
//!
//! Verify a semaphore with three units, whose clients request either one unit or all of them:
//!
//! ```no_run
//! # mod rm_net { pub use rm_core::testing::verify; pub use rm_core as framework; }
//! use rm_net::framework::credit::Units;
//! use rm_net::framework::id::{ResourceKey, TypeId};
//! use rm_net::framework::resource::ResourceType;
//! use rm_net::verify::{Failed, Samples, verify};
//!
//! #[derive(Clone, Debug, PartialEq, Eq, Hash)]
//! struct Semaphore(u64);
//! impl ResourceType for Semaphore {
//!     type Credit = Units;
//!     type Level = Units;
//!     const ID: TypeId = TypeId(2000);
//!     const NAME: &'static str = "semaphore";
//!     fn capital(&self, _: &ResourceKey) -> Units { Units(self.0) }
//! }
//!
//! let verified = verify(&Semaphore(3), &Samples::new([Units(1), Units(3)]))?;
//! assert!(verified.explored.states > 10_000 && verified.simulated.acquires > 1_000);
//! println!("{verified}");
//! # Ok::<(), Failed>(())
//! ```

mod clusters;
mod progress;
mod scenarios;
mod specification;
mod starvation;

use core::fmt;
use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use self::clusters::Simulated;
use self::progress::Progress;
use self::scenarios::{Ask, Scenario};
pub use self::specification::{Specification, verify_table};
use self::starvation::Searched;
use super::any_key;
use super::explore::{self, Explorer, Violation};
use super::laws::{self, BrokenLaw, Coverage, LawSettings};
use super::quiet::quietly;
use super::simulate::Failure;
use crate::credit::{Credit, Opaque};
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::resource::registration::check_id;

/// Maximum number of sample requests. Scenarios are generated for every pair of samples.
pub const SAMPLES_MAX: usize = 6;

/// Maximum number of test amounts for the law checks that do not exceed the resource's total
/// credit.
const AMOUNTS_MAX: usize = 64;

/// Maximum number of test amounts for the law checks that exceed the resource's total credit.
const AMOUNTS_BEYOND_MAX: usize = 4;

/// The thoroughness of a verification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Budget {
    /// Explores scenarios with two or three clients, and simulates a few seeds. In an optimized
    /// build, this takes seconds for a type with only a few units of credit.
    #[default]
    Quick,
    /// Runs the `Quick` checks, plus scenarios with four clients or a three-level tree, more
    /// request orders, and many simulation seeds. Also repeats each scenario with fencing counters
    /// tracked and with superseded messages dropped. This takes minutes.
    Thorough,
}

impl Budget {
    /// Returns the maximum number of states to explore per request order. A type that exceeds this
    /// limit has too much credit to explore exhaustively.
    const fn states_max(self) -> usize {
        match self {
            Self::Quick => 1_000_000,
            Self::Thorough => 20_000_000,
        }
    }

    /// Returns the number of seeds to simulate.
    const fn seeds(self) -> u64 {
        match self {
            Self::Quick => 4,
            Self::Thorough => 200,
        }
    }

    /// Returns the number of mixes of requests to search for starvation.
    const fn mixes(self) -> u64 {
        match self {
            Self::Quick => 24,
            Self::Thorough => 1_000,
        }
    }

    /// Returns the number of test cases per law.
    const fn law_cases(self) -> u32 {
        match self {
            Self::Quick => 512,
            Self::Thorough => 8_192,
        }
    }
}

/// Samples of the amounts of credit that clients request from a resource type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Samples<C> {
    asks: Vec<C>,
    budget: Budget,
}

impl<C: Credit> Samples<C> {
    /// Creates samples from one amount for each kind of request, such as a read and a write.
    /// [`verify`] accepts at most [`SAMPLES_MAX`] samples.
    #[must_use]
    pub fn new(asks: impl IntoIterator<Item = C>) -> Self {
        Self {
            asks: asks.into_iter().collect(),
            budget: Budget::Quick,
        }
    }

    /// Sets the budget. Defaults to [`Budget::Quick`].
    #[must_use]
    pub fn with_budget(mut self, budget: Budget) -> Self {
        self.budget = budget;
        self
    }

    /// Validates the samples and returns a description of the first problem, if any.
    fn fault(&self, capital: &C) -> Option<String> {
        let Self { asks, .. } = self;
        if asks.is_empty() {
            return Some("there are no samples: provide one for each kind of request".into());
        }
        asks.iter().find_map(|ask| {
            // Do not use `is_empty` or `==`, which have not been tested yet.
            if Opaque::of(ask) == Opaque::of(&C::empty()) {
                Some(format!("{ask:?} asks for nothing"))
            } else if !capital.covers(ask) {
                Some(format!(
                    "{ask:?} is more than the capital, {capital:?}, according to `covers`, which \
                     calls `less` and `is_empty` by default: correct the sample or those methods"
                ))
            } else {
                None
            }
        })
    }

    /// Returns the amounts to test the laws on: the samples, plus amounts derived from them and
    /// `capital` by joining, meeting and subtracting. Few amounts exceed `capital`, because the
    /// conflict laws hold trivially above it.
    fn amounts(&self, capital: &C) -> Vec<C> {
        // Compare encodings, because `==` has not been tested yet.
        let mut seen = HashSet::new();
        let mut amounts = vec![C::empty(), capital.clone()];
        amounts.extend(self.asks.iter().cloned());
        seen.extend(amounts.iter().map(Opaque::of));
        let mut beyond = Vec::new();
        let mut next = 0;
        while next < amounts.len() {
            let one = amounts[next].clone();
            next += 1;
            for index in 0..amounts.len() {
                let other = amounts[index].clone();
                let made = [
                    Some(one.meet(&other)),
                    Some(one.less(&other)),
                    Some(other.less(&one)),
                    one.join(&other),
                ];
                for amount in made.into_iter().flatten() {
                    let (list, most) = match capital.covers(&amount) {
                        true => (&mut amounts, AMOUNTS_MAX),
                        false => (&mut beyond, AMOUNTS_BEYOND_MAX),
                    };
                    if list.len() < most && seen.insert(Opaque::of(&amount)) {
                        list.push(amount);
                    }
                }
            }
        }
        amounts.extend(beyond);
        amounts
    }
}

/// Statistics of a successful verification.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verified {
    /// The number of distinct amounts on which the laws were tested. Each test case uses three of
    /// them.
    pub amounts: usize,
    /// The number of test cases for each law.
    pub law_cases: u32,
    /// The number of explored scenarios.
    pub scenarios: usize,
    /// The exploration statistics, summed over all policies.
    pub explored: explore::Report,
    /// The simulation statistics, summed over all policies.
    pub simulated: Simulated,
    searched: Searched,
    coverage: Coverage,
}

/// The result of the law checks.
struct CheckedLaws {
    /// The number of amounts on which the laws were tested.
    amounts: usize,
    coverage: Coverage,
}

impl fmt::Display for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            amounts,
            law_cases,
            scenarios,
            explored,
            simulated,
            searched,
            coverage,
        } = self;
        writeln!(f, "laws: each on {law_cases} samples of {amounts} amounts")?;
        write!(f, "{coverage}")?;
        writeln!(
            f,
            "explored: {scenarios} scenarios x {} policies, {} runs, {} states, {:.1} s",
            policies().len(),
            explored.runs,
            explored.states,
            explored.elapsed.as_secs_f64()
        )?;
        writeln!(f, "simulated: {simulated}")?;
        write!(f, "searched for starvation: {searched}")
    }
}

/// An error returned by [`verify`].
///
/// `{}` and `{:?}` produce the same output, so a test can simply return this error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failed {
    /// The type has a reserved ID.
    #[error("the type cannot be registered: {0}")]
    Registration(String),
    /// The samples are not valid for the type.
    #[error("the samples cannot be used: {0}")]
    Samples(String),
    /// The type violates an algebraic law.
    #[error("{0}")]
    Law(#[from] BrokenLaw),
    /// The type's modes do not behave as its [`Specification`] states.
    #[error("the type differs from its specification: {0}")]
    Specification(String),
    /// An explored scenario violates an invariant.
    #[error("{scenario}, {policy:?}: {violation}")]
    Violation {
        /// The description of the scenario.
        scenario: String,
        /// The policy under which the violation occurred.
        policy: Policy,
        /// The violation, with a shortest trace.
        violation: Violation,
    },
    /// A simulated cluster violates an invariant.
    #[error("simulated, {tree}, {policy:?}: {failure}")]
    Simulation {
        /// The name of the simulated topology.
        tree: &'static str,
        /// The policy of all nodes.
        policy: Policy,
        /// The failure, with its seed and replay command.
        failure: Box<Failure>,
    },
    /// Newer requests keep overtaking a request. The text lists those requests.
    #[error("{0}")]
    Starvation(String),
}

impl fmt::Debug for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Runs all checks on a resource type, using `samples` as the requested amounts. See the module
/// documentation for details and an example.
///
/// If `RM_SEED` is set, it seeds the law checks, and the simulations run with only that seed. The
/// explored scenarios are always the same.
///
/// # Errors
///
/// Returns the first failure.
pub fn verify<T: ResourceType>(
    resource_type: &T,
    samples: &Samples<T::Credit>,
) -> Result<Verified, Failed> {
    if samples.asks.len() > SAMPLES_MAX {
        return Err(Failed::Samples(format!(
            "there are more than {SAMPLES_MAX}: provide one for each kind of request"
        )));
    }
    let checked = check_laws(resource_type, samples)?;
    let asks = scenarios::asks::<T>(&samples.asks, &resource_type.capital(&any_key()));
    check_protocol(resource_type, &asks, samples.budget, checked)
}

/// Tests all laws.
fn check_laws<T: ResourceType>(
    resource_type: &T,
    samples: &Samples<T::Credit>,
) -> Result<CheckedLaws, Failed> {
    let capital = resource_type.capital(&any_key());
    check_id::<T>(&capital).map_err(Failed::Registration)?;

    let budget = samples.budget;
    let amounts = without_panic(|| match samples.fault(&capital) {
        Some(fault) => Err(fault),
        None => Ok(samples.amounts(&capital)),
    })
    .map_err(Failed::Samples)?;

    let settings = LawSettings::default().with_cases(budget.law_cases());
    let strategy = || proptest::sample::select(amounts.clone());
    laws::check_credit(strategy(), &capital, settings)?;
    laws::check_level(resource_type, strategy(), settings)?;
    laws::check_type(resource_type, strategy(), settings)?;
    let coverage = laws::check_derived_cases(resource_type, &samples.asks, settings)?;
    let amounts = amounts.len();
    Ok(CheckedLaws { amounts, coverage })
}

/// Runs the checks in which clients request `asks`.
fn check_protocol<T: ResourceType>(
    resource_type: &T,
    asks: &[Ask<T::Credit>],
    budget: Budget,
    CheckedLaws { amounts, coverage }: CheckedLaws,
) -> Result<Verified, Failed> {
    let capital = resource_type.capital(&any_key());
    let scenarios = scenarios::all::<T>(asks, &capital, budget);
    let mut explored = explore::Report::default();
    let mut progress = Progress::new(T::identity(&capital).1);
    for (done, scenario) in scenarios.iter().enumerate() {
        for policy in policies() {
            progress.report(format_args!(
                "explored {done} of {} scenarios",
                scenarios.len()
            ));
            let report = explore(resource_type, scenario, policy, budget)?;
            explored = explored.and(report);
        }
    }
    let simulated = clusters::simulate(resource_type, asks, budget, &mut progress)?;
    let searched = starvation::search(resource_type, asks, budget)?;
    Ok(Verified {
        amounts,
        law_cases: budget.law_cases(),
        scenarios: scenarios.len(),
        explored,
        simulated,
        searched,
        coverage,
    })
}

/// Returns the lending policies to test. Those that grant extra credit use a fraction of 1/4,
/// because 1/16 of a few units would be nothing.
fn policies() -> [Policy; 4] {
    [
        Policy::Exact,
        Policy::slice(4),
        Policy::Max,
        Policy::adaptive(4),
    ]
}

fn explore<T: ResourceType>(
    resource_type: &T,
    scenario: &Scenario<T::Credit>,
    policy: Policy,
    budget: Budget,
) -> Result<explore::Report, Failed> {
    let explorer = Explorer::new(resource_type, scenario.tree.clone())
        .policy(policy)
        .orders(scenario.orders.clone())
        .states_max(budget.states_max())
        .clients(scenario.clients.clone());
    let run = |explorer: Explorer<T>| {
        explorer.run().map_err(|violation| Failed::Violation {
            scenario: scenario.name.clone(),
            policy,
            violation,
        })
    };
    match budget {
        Budget::Quick => run(explorer),
        Budget::Thorough => {
            let plain = run(explorer.clone())?;
            let fenced = run(explorer.clone().with_fences())?;
            Ok(plain
                .and(fenced)
                .and(run(explorer.with_merged_registers())?))
        }
    }
}

/// Runs `act` and converts a panic in the type's credit methods into an error.
fn without_panic<R>(act: impl FnOnce() -> Result<R, String>) -> Result<R, String> {
    quietly(|| catch_unwind(AssertUnwindSafe(act)))
        .unwrap_or_else(|_| Err("a method of the credit type panicked on them".into()))
}
