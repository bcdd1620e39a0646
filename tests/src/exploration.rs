//! Explores families of scenarios under every policy and prints the results as table rows.

use rm_core::owner::Thresholds;
use rm_core::policy::Policy;
use rm_core::resource::ResourceType;
use rm_core::testing::explore::{Client, Explorer, Orders, Reduction, Report, Tree};

/// The maximum number of states per run. The largest scenario has a few hundred thousand, but a bug
/// can make the state space infinite.
const STATES_MAX: usize = 5_000_000;

/// A tree of nodes and the clients that run on it.
#[derive(Clone, Debug)]
pub struct Scenario<T: ResourceType> {
    name: &'static str,
    tree: Tree,
    clients: Vec<Client<T::Credit>>,
}

/// Creates a scenario.
#[must_use]
pub fn scenario<T: ResourceType, const N: usize>(
    name: &'static str,
    tree: &Tree,
    clients: [Client<T::Credit>; N],
) -> Scenario<T> {
    Scenario {
        name,
        tree: tree.clone(),
        clients: clients.into(),
    }
}

/// Whether fencing tokens distinguish otherwise equal states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fences {
    /// Fencing tokens are ignored when comparing states.
    Forgotten,
    /// Fencing tokens are part of the state.
    Kept,
}

/// How queued recall messages are sent. Each carries a register, which is the full current list of
/// what the creditor wants back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Registers {
    /// Every recall message is sent unchanged.
    AsTheyCome,
    /// A new recall message replaces any that have not been sent yet.
    Merged,
}

/// Returns `true` if `RM_EXPLORE=long` requests a long exploration.
#[must_use]
pub fn is_long() -> bool {
    std::env::var("RM_EXPLORE").is_ok_and(|what| what == "long")
}

/// Returns the request orderings to explore. These are all permutations for up to four requests,
/// and a fixed pseudorandom sample for more.
#[must_use]
pub fn many_orders() -> Orders {
    Orders::Sampled {
        count: if is_long() { 240 } else { 24 },
        seed: 1,
    }
}

/// Returns a smaller sample of request orders, for scenarios that are slow to explore.
#[must_use]
pub fn some_orders() -> Orders {
    Orders::Sampled {
        count: if is_long() { 60 } else { 6 },
        seed: 1,
    }
}

/// Returns the partial-order reduction to use. `RM_REDUCTION=none` disables it for comparison.
fn reduction() -> Reduction {
    match std::env::var("RM_REDUCTION") {
        Ok(what) if what == "none" => Reduction::None,
        _ => Reduction::PersistentSets,
    }
}

/// A group of scenarios that share a resource type and exploration settings. It forms one row of
/// the table.
#[derive(Clone, Debug)]
pub struct Family<'a, T: ResourceType> {
    name: &'static str,
    resource_type: &'a T,
    policies: Vec<Policy>,
    orders: Orders,
    fences: Fences,
    registers: Registers,
    thresholds: Option<Thresholds>,
}

impl<'a, T: ResourceType> Family<'a, T> {
    /// Creates a family that is explored under every policy.
    #[must_use]
    pub fn new(name: &'static str, resource_type: &'a T) -> Self {
        Self {
            name,
            resource_type,
            policies: vec![
                Policy::Exact,
                Policy::slice(4),
                Policy::Max,
                Policy::adaptive(4),
            ],
            orders: many_orders(),
            fences: Fences::Forgotten,
            registers: Registers::AsTheyCome,
            thresholds: None,
        }
    }

    /// Restricts the exploration to the given policies.
    #[must_use]
    pub fn policies(mut self, policies: impl IntoIterator<Item = Policy>) -> Self {
        self.policies = policies.into_iter().collect();
        self
    }

    /// Sets the request orders to explore. The default is [`many_orders`].
    #[must_use]
    pub fn orders(mut self, orders: Orders) -> Self {
        self.orders = orders;
        self
    }

    /// Makes fencing tokens part of the state.
    #[must_use]
    pub fn with_fences(mut self) -> Self {
        self.fences = Fences::Kept;
        self
    }

    /// Merges recall messages while they are queued for sending.
    #[must_use]
    pub fn with_merged_registers(mut self) -> Self {
        self.registers = Registers::Merged;
        self
    }

    /// Uses thresholds that a few requests reach.
    #[must_use]
    pub fn with_tiny_thresholds(mut self) -> Self {
        self.thresholds = Some(Thresholds::TINY);
        self
    }

    /// Explores all scenarios and prints their rows of the table.
    ///
    /// # Panics
    ///
    /// Panics with the shortest trace if an invariant is violated.
    pub fn explore(&self, scenarios: &[Scenario<T>]) {
        let total = self.explore_by(reduction(), scenarios);
        println!(
            "{total}  {}: {} scenarios x {} policies",
            self.name,
            scenarios.len(),
            self.policies.len()
        );
    }

    /// Explores all scenarios with and without the reduction, and checks that both reach the same
    /// quiescent states.
    ///
    /// # Panics
    ///
    /// Panics if the reduction omits a quiescent state, or if an invariant is violated.
    pub fn compare(&self, scenarios: &[Scenario<T>]) {
        for scenario in scenarios {
            let one = core::slice::from_ref(scenario);
            let full = self.explore_by(Reduction::None, one);
            let reduced = self.explore_by(Reduction::PersistentSets, one);
            assert_eq!(
                full.quiet, reduced.quiet,
                "quiet states of {}, \"{}\"",
                self.name, scenario.name
            );
            assert!(reduced.states < full.states);
        }
    }

    fn explore_by(&self, reduction: Reduction, scenarios: &[Scenario<T>]) -> Report {
        let mut total = Report::default();
        for scenario in scenarios {
            let mut report = Report::default();
            for &policy in &self.policies {
                match self.explorer(scenario, policy).reduction(reduction).run() {
                    Ok(explored) => report = report.and(explored),
                    Err(violation) => panic!(
                        "{}, \"{}\", {policy:?}, {} steps, found after {} states: {violation}",
                        self.name, scenario.name, violation.steps, violation.states
                    ),
                }
            }
            println!("{report}  {}: {}", self.name, scenario.name);
            total = total.and(report);
        }
        total
    }

    fn explorer(&self, scenario: &Scenario<T>, policy: Policy) -> Explorer<T> {
        let mut explorer = Explorer::new(self.resource_type, scenario.tree.clone())
            .policy(policy)
            .orders(self.orders.clone())
            .states_max(STATES_MAX)
            .clients(scenario.clients.clone());
        if self.fences == Fences::Kept {
            explorer = explorer.with_fences();
        }
        if self.registers == Registers::Merged {
            explorer = explorer.with_merged_registers();
        }
        if let Some(thresholds) = self.thresholds {
            explorer = explorer.thresholds(thresholds);
        }
        explorer
    }
}
