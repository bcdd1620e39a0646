//! A model checker that explores every interleaving of a small system.
//!
//! The model consists of a tree of owners of one resource, FIFO channels between them, and scripted
//! clients. The explorer visits every state reachable by any interleaving of client steps, message
//! deliveries and timers. It repeats this for many or all request orders, including orders that
//! differ from the order of arrival. The explorer is generic over the resource type, so you can
//! check your own type with a single call.
//!
//! **In every state:**
//!
//! - All credit that a creditor has lent is at its debtor or in flight.
//! - Each owner's ledger balances.
//! - No two holds conflict.
//! - Fencing tokens increase across conflicting holds.
//! - A request is denied only if it is a contended `try`, a conversion that would deadlock, a
//!   request with a deadline, or a request whose path to the root includes a node that is shutting
//!   down.
//! - For a type with lock modes, a denied conversion is part of a cycle of holders. Its lock
//!   transaction is not the oldest of the cycle.
//! - A client that arrives behind the oldest request and converts overtakes it only if that request
//!   waits for the client's hold. Later clients thus cannot starve it.
//!
//! [Consumable](crate::resource::Lending::Consumable) credit is in one place at a time and is granted
//! only once. A root that runs low on such credit starts its next epoch.
//!
//! **In every quiescent state** (no message in flight, and no timer due):
//!
//! - An expired request waits only for the denial of a want that is still queued at the creditor.
//! - No waiting request could be covered by the free credit, allocated in request order.
//! - No `try` is undecided.
//! - If a request waits, some holder has been notified since its hold last changed. Holders that
//!   release, shrink or downgrade only when notified therefore let every request finish.
//! - No want, reservation or recall remains for a finished request.
//! - An owner that is shutting down has only the credit that is held at or below it.
//!
//! **Across all states:** every execution ends with all scripts finished (no deadlock), and no
//! state is reachable from itself (no livelock).
//!
//! If a property fails, the explorer returns a [`Violation`] with the shortest trace that leads to
//! the failure.
//!
//! Steps at different nodes commute, so by default the explorer skips some equivalent interleavings
//! (see [`Reduction`]). It then checks fewer states, but the properties above also hold in the
//! skipped states.
//!
//! # Examples
//!
//! Explore three clients of a semaphore: one blocking request, one `try`, and one request that is
//! canceled.
//!
//! ```
//! # mod rm_net { pub use rm_core as framework; }
//! use rm_net::framework::credit::Units;
//! use rm_net::framework::id::{ResourceKey, TypeId};
//! use rm_net::framework::resource::ResourceType;
//! use rm_net::framework::policy::Policy;
//! use rm_net::framework::testing::explore::{Client, Explorer, Orders, Tree, Violation};
//!
//! #[derive(Clone, Debug, PartialEq, Eq, Hash)]
//! struct Semaphore;
//! impl ResourceType for Semaphore {
//!     type Credit = Units;
//!     type Level = Units;
//!     const ID: TypeId = TypeId(2000);
//!     const NAME: &'static str = "semaphore";
//!     fn capital(&self, _: &ResourceKey) -> Units { Units(3) }
//! }
//!
//! let report = Explorer::new(&Semaphore, Tree::star(2))
//!     .policy(Policy::Max)
//!     .orders(Orders::All)
//!     .client(Client::at(1).acquire(Units(2)).release())
//!     .client(Client::at(2).try_acquire(Units(3)).release())
//!     .client(Client::at(0).acquire(Units(1)).cancel())
//!     .run()?;
//! assert_eq!(report.runs, 6);
//! println!("{report}");
//! # Ok::<(), Violation>(())
//! ```

mod channel;
mod cycles;
mod hash;
mod identity;
mod invariants;
mod mode;
mod orders;
mod plan;
mod reduction;
mod report;
mod script;
mod search;
mod store;
#[cfg(test)]
mod tests;
mod world;

use std::sync::Arc;
use std::time::Instant;

pub use self::orders::{ORDERS_MAX, Orders};
use self::plan::Plan;
pub use self::plan::Reduction;
pub use self::report::{Report, Violation};
pub use self::script::{Client, NODES_MAX, Tree};
use self::search::Limits;
use self::store::Registers;
use crate::owner::diagnostics::view::FenceHashing;
use crate::owner::{Settings, Thresholds};
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::testing::{any_key, check_owner_settings};

/// Default maximum number of states to explore for each ordering of the requests: 20 million. Each
/// state takes 32 bytes.
pub const STATES_MAX: usize = 20_000_000;

/// Default maximum number of steps in an execution. Scripts are finite, so a longer execution is a
/// livelock that never repeats a state.
pub const STEPS_MAX: usize = 2_000;

/// Maximum number of clients in an exploration.
pub const CLIENTS_MAX: usize = 16;

/// A builder for a model-checking scenario. See the module documentation for an example.
#[derive(Clone, Debug)]
pub struct Explorer<T: ResourceType> {
    plan: Plan<T>,
    orders: Orders,
    limits: Limits,
}

impl<T: ResourceType> Explorer<T> {
    /// Creates a scenario with no clients for a resource of the given type. Choose a type with
    /// little total credit, because the number of states grows with the amount of credit.
    #[must_use]
    pub fn new(resource_type: &T, tree: Tree) -> Self {
        // Both kinds of queue must be explored, although no scenario has many requests.
        let thresholds = Thresholds {
            indexed_queue_min: Thresholds::TINY.indexed_queue_min,
            ..Thresholds::REAL
        };
        let settings = Settings {
            policy: Policy::Exact,
            thresholds,
            ..Settings::default()
        };
        Self {
            plan: Plan {
                tree,
                clients: Vec::new(),
                requests: Vec::new(),
                orders: Vec::new(),
                capital: resource_type.capital(&any_key()),
                settings: Arc::new(settings),
                clocks: FenceHashing::Forgotten,
                registers: Registers::AsTheyCome,
                reduction: Reduction::PersistentSets,
            },
            orders: Orders::All,
            limits: Limits {
                states_max: STATES_MAX,
                steps_max: STEPS_MAX,
            },
        }
    }

    /// Sets how much credit owners grant beyond the requested amount. Defaults to
    /// [`Policy::Exact`].
    #[must_use]
    pub fn policy(mut self, policy: Policy) -> Self {
        Arc::make_mut(&mut self.plan.settings).policy = policy;
        self
    }

    /// Sets the owners' thresholds.
    #[doc(hidden)]
    #[must_use]
    pub fn thresholds(mut self, thresholds: Thresholds) -> Self {
        Arc::make_mut(&mut self.plan.settings).thresholds = thresholds;
        self
    }

    /// Sets which request orders are explored. Defaults to [`Orders::All`].
    #[must_use]
    pub fn orders(mut self, orders: Orders) -> Self {
        self.orders = orders;
        self
    }

    /// Adds a client.
    ///
    /// # Panics
    ///
    /// Panics if the client's node is not in the tree, if its script has unbalanced acquires and
    /// releases, or if the scenario already has [`CLIENTS_MAX`] clients.
    #[must_use]
    pub fn client(mut self, client: Client<T::Credit>) -> Self {
        let number = self.plan.clients.len();
        assert!(
            number < CLIENTS_MAX,
            "an exploration has at most {CLIENTS_MAX} clients"
        );
        assert!(
            client.place < self.plan.tree.len(),
            "client {number} is at a node that is not in the tree"
        );
        if let Some(fault) = client.fault() {
            panic!("the script of client {number} {fault}");
        }
        self.plan.clients.push(client);
        self
    }

    /// Adds several clients by calling [`client`](Self::client) for each.
    #[must_use]
    pub fn clients(self, clients: impl IntoIterator<Item = Client<T::Credit>>) -> Self {
        clients.into_iter().fold(self, Self::client)
    }

    /// Treats states with different fencing counters as distinct. This increases the number of
    /// states, but checks that fencing tokens increase on every path to a hold, not just on one
    /// path to each state.
    #[must_use]
    pub fn with_fences(mut self) -> Self {
        self.plan.clocks = FenceHashing::Kept;
        self
    }

    /// Drops queued messages that a later message supersedes, as a real session does. A new
    /// `Recall` or a `Grant` drops undelivered `Recall`s. A new `Want` or `Unwant` drops
    /// undelivered `Want`s for the same request. This option disables partial-order reduction, so
    /// no interleaving is skipped.
    ///
    /// A superseded message may still be delivered before its replacement is sent, so the search
    /// covers every combination of dropped and delivered messages.
    #[must_use]
    pub fn with_merged_registers(mut self) -> Self {
        self.plan.registers = Registers::Merged;
        self
    }

    /// Sets which interleavings are visited. Defaults to [`Reduction::PersistentSets`], which finds
    /// the same violations in fewer states.
    #[must_use]
    pub fn reduction(mut self, reduction: Reduction) -> Self {
        self.plan.reduction = reduction;
        self
    }

    /// Sets the maximum number of states to explore for each request order. Exceeding the limit is
    /// reported as a violation, so no part of a scenario is silently skipped.
    #[must_use]
    pub fn states_max(mut self, states: usize) -> Self {
        self.limits.states_max = states;
        self
    }

    /// Explores the scenario, with one run per request order.
    ///
    /// # Errors
    ///
    /// Returns the first violation found, with a shortest trace that leads to it.
    ///
    /// # Panics
    ///
    /// Panics if there are more than [`ORDERS_MAX`] request orders, or if an explicitly listed
    /// order does not contain each request exactly once.
    pub fn run(mut self) -> Result<Report, Violation> {
        check_owner_settings(&self.plan.settings);

        let started = Instant::now();
        self.plan.requests = orders::requests(&self.plan.clients);
        let mut report = Report::default();
        for (order, plan) in plan::plans(&self.plan, &self.orders) {
            let visited = search::visit_all(&plan, self.limits)
                .map_err(|found| plan.violation(order, report.states, found))?;
            report.runs += 1;
            report.states += visited.states;
            report.quiet += visited.quiet;
            report.transitions += visited.transitions;
            report.deepest = report.deepest.max(visited.deepest);
        }
        report.elapsed = started.elapsed();
        Ok(report)
    }
}
