//! Model checking for application code that takes locks.
//!
//! A [`Model`] runs your tasks on clients of a simulated server. The locks are the production
//! implementation. The model explores the orders of the tasks' *steps*: their lock operations,
//! their accesses to [`Shared`] data, their awaits of tokio's types, and their operations on the
//! mutexes and atomics of [`steps`]. It can also inject *faults*: slow tasks, lease loss, outages,
//! failed requests, cancellation and crashes.
//!
//! A model runs in an ordinary `cargo test`. See docs/tutorial/model-checking.md for a guide, and
//! docs/reference/models.md for the details.
//!
//! # Examples
//!
//! This update has no fencing token, so the model finds that the expiry of a lease can lose it:
//!
//! ```
//! let verdict = rm_loom::app::Model::strict().try_check(|world| {
//!     let (count, done) = (world.shared("count", 0), world.shared("done", 0));
//!     for name in ["web-1", "web-2"] {
//!         let (count, done) = (count.clone(), done.clone());
//!         world.node(name).spawn(async move |node| {
//!             let _guard = node.rw_lock("count").write_owned().await?;
//!             count.set(count.get() + 1);
//!             done.update(|done| *done += 1);
//!             Ok(())
//!         });
//!     }
//!     world.finally(move || assert_eq!(count.get(), done.get(), "an update was lost"));
//! });
//! assert!(verdict.unwrap_err().message.contains("an update was lost"));
//! ```
//!
//! # Requirements for your code
//!
//! - It can use an `rm_net::Client`, `tokio::spawn`, `select!`, `join!`, `tokio::sync` and
//!   `tokio::time`. It cannot use sockets or threads.
//! - It must not block its thread, because all tasks share one. In particular, it must not hold a
//!   guard of `std`, parking_lot or dashmap during an `.await`, an access to [`Shared`] data or a
//!   use of [`steps`].
//!
//! # Loom's types
//!
//! Use loom's types only for questions of memory ordering. Loom does not see tokio's types, so it
//! misses races that [`steps`] finds, and rejects some correct programs.
//!
//! If a task uses a type from [`sync`] or from loom itself, the tasks run as loom threads, and loom
//! also explores the operations on those types. Loom requires deterministic code and at most three
//! tasks. Beyond those limits, the search is sampled and does not preempt such operations.

#[cfg_attr(
    not(all(
        target_os = "linux",
        target_env = "gnu",
        any(target_arch = "x86_64", target_arch = "aarch64")
    )),
    path = "no_alarm.rs"
)]
mod alarm;
mod blind_spot;
mod choice;
mod clock;
mod contention;
mod coop;
mod coroutines;
mod execution;
mod ids;
mod isolation;
mod loom_threads;
mod report;
mod search;
mod shared;
pub mod steps;
mod trace;
mod waits;
mod watchdog;
mod world;

use core::panic::Location;
use core::time::Duration;
use std::io::{Write as _, stderr};
use std::rc::Rc;

pub use loom::sync;
use rm_core::id::TypeId;
use rm_core::resource::ResourceType;
use rm_core::runtime::Domain;
use rm_core::testing::trial::Trial;
use rm_dlm::{CounterType, DlmType};
use rm_rwlock::RwLockType;
use rm_types::{ByteRangeType, IdRangeType, PathType, SemaphoreType, SequenceType};

use self::choice::FaultKind;
pub use self::execution::{STEPS_MAX, TASKS_MAX};
pub use self::report::{Coverage, Failure, Report};
use self::search::Search;
pub use self::shared::Shared;
pub use self::world::{Node, World};

type RegisterType = fn(Domain) -> Domain;

/// The types of a real client, apart from the read-write lock.
const BUILT_IN_TYPES: [(TypeId, RegisterType); 7] = [
    (ByteRangeType::ID, ByteRangeType::register),
    (CounterType::ID, CounterType::register),
    (DlmType::ID, DlmType::register),
    (IdRangeType::ID, IdRangeType::register),
    (PathType::ID, PathType::register),
    (SemaphoreType::ID, SemaphoreType::register),
    (SequenceType::ID, SequenceType::register),
];

/// The configuration of a model, whose nodes have the built-in resource types.
///
/// Choose the faults with [`strict`](Self::strict) or [`lenient`](Self::lenient). See the
/// [module documentation](self) for an example.
#[derive(Clone, Debug)]
#[must_use = "a model does nothing until you call `check`"]
pub struct Model {
    types: Trial,
    /// The bound that the caller set. Without one, samples have no bound.
    preemptions: Option<u8>,
    faults: u8,
    fires_timers_early: bool,
    loses_leases: bool,
    fails_requests: bool,
    cancels_tasks: bool,
    crashes_nodes: bool,
    forbids_wait_cycles: bool,
    time_limit: Option<Duration>,
    strategy: ModelStrategy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ModelStrategy {
    ExhaustOrSample,
    Exhaust,
    Replay(String),
}

impl Model {
    /// Creates a model in which no lock is lost, no request fails and no task is canceled. Its only
    /// fault is that tasks or store requests are slow, while any number of timers fire.
    ///
    /// This model passes code that loses an update when a lease expires. Prefer
    /// [`strict`](Self::strict), unless the property cannot survive the loss of a lock, like the
    /// limit of a semaphore.
    pub fn lenient() -> Self {
        Self {
            types: Trial::new(RwLockType::default()),
            preemptions: None,
            faults: 1,
            fires_timers_early: true,
            loses_leases: false,
            fails_requests: false,
            cancels_tasks: false,
            crashes_nodes: false,
            forbids_wait_cycles: false,
            time_limit: None,
            strategy: ModelStrategy::ExhaustOrSample,
        }
    }

    /// Creates a model with [`lease_loss`](Self::lease_loss),
    /// [`failed_requests`](Self::failed_requests), [`cancellation`](Self::cancellation) and
    /// [`forbid_wait_cycles`](Self::forbid_wait_cycles), in addition to the slow tasks of a
    /// [`lenient`](Self::lenient) model.
    pub fn strict() -> Self {
        let faults = Self::lenient()
            .lease_loss()
            .failed_requests()
            .cancellation();
        faults.forbid_wait_cycles()
    }

    /// Registers another resource type on all nodes.
    pub fn register<T: ResourceType>(mut self, resource_type: T) -> Self {
        self.types = self.types.with_type(resource_type);
        self
    }

    /// Adds two faults. In a *pause*, no task runs until the lease of a node that holds a lock has
    /// expired, which takes 15 s. In an *outage*, a node cannot reach the server for up to 30 s
    /// while all tasks keep running. An outage may end before the lease does.
    pub const fn lease_loss(mut self) -> Self {
        self.loses_leases = true;
        self
    }

    /// Adds a fault: a request fails with `Unavailable`, or with `Timeout` if it has a timeout, even
    /// though the lock is free. `RwLock::writer` and [`Shared::try_send_update`] can fail too.
    pub const fn failed_requests(mut self) -> Self {
        self.fails_requests = true;
        self
    }

    /// Adds a fault: a task's future is dropped at an `.await`, as when an HTTP client disconnects.
    ///
    /// This applies to the tasks that the scenario adds with [`Node::spawn`]. Background tasks and
    /// tasks that other tasks spawn are never canceled.
    pub const fn cancellation(mut self) -> Self {
        self.cancels_tasks = true;
        self
    }

    /// Adds a fault: a node stops without running its destructors, and its lease expires.
    /// [`strict`](Self::strict) does not include this fault.
    pub const fn crashes(mut self) -> Self {
        self.crashes_nodes = true;
        self
    }

    /// Removes the fault in which running tasks are slow while other tasks' timers fire.
    /// Use this if your scenario orders its tasks by sleeping.
    pub const fn without_early_timers(mut self) -> Self {
        self.fires_timers_early = false;
        self
    }

    /// Fails the model if a timeout ends a cycle of tasks that wait for each other's locks, or if
    /// a task that need not end waits for a lock that it holds itself. Without this option, the
    /// [`Report`] only mentions the cycle.
    pub const fn forbid_wait_cycles(mut self) -> Self {
        self.forbids_wait_cycles = true;
        self
    }

    /// Sets the maximum number of faults in one execution. The default is 1.
    pub const fn faults(mut self, faults: u8) -> Self {
        self.faults = faults;
        self
    }

    /// Sets how often an execution may switch away from a task that could continue. By default, an
    /// exhaustive search has a bound of 2, and samples have none. A higher bound explores more
    /// orders and takes longer.
    pub const fn preemptions(mut self, preemptions: u8) -> Self {
        self.preemptions = Some(preemptions);
        self
    }

    /// Lets the search run for `limit`, instead of for a fixed number of executions. If the limit
    /// ends the search, the [`Report`] says so, because another machine may reach another verdict.
    ///
    /// An [`exhaustive`](Self::exhaustive) search has a default limit of four minutes. An execution
    /// that has started always ends.
    pub const fn time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = Some(limit);
        self
    }

    /// Fails the model instead of sampling if the search cannot be exhaustive. The preemptions after
    /// a release and at tokio's types have their own budget, whose end only causes a warning.
    pub fn exhaustive(mut self) -> Self {
        self.strategy = ModelStrategy::Exhaust;
        self
    }

    /// Runs only the execution that a [`Failure`] names. The other options must be the same.
    pub fn replay(mut self, schedule: &str) -> Self {
        self.strategy = ModelStrategy::Replay(schedule.into());
        self
    }

    /// Explores the scenario, and prints the [`Report`]. `scenario` is called for each execution,
    /// and creates the nodes, the shared data and the tasks.
    ///
    /// If the pass is sampled or has a warning, one line also goes directly to the standard error
    /// stream, where `cargo test` does not capture it.
    ///
    /// # Panics
    ///
    /// Panics with a trace in the cases in which [`explore`](Self::explore) fails.
    #[track_caller]
    pub fn check(&self, scenario: impl Fn(&World) + 'static) {
        if let Err(failure) = self.try_check(scenario) {
            panic!("{failure}");
        }
    }

    /// Like [`check`](Self::check), but returns the number of executions or the failure.
    ///
    /// # Errors
    ///
    /// Fails in the cases in which [`explore`](Self::explore) fails.
    #[track_caller]
    pub fn try_check(&self, scenario: impl Fn(&World) + 'static) -> Result<u64, Failure> {
        let report = self.explore(scenario)?;
        println!("{report}");

        if let Some(caveat) = report.caveat() {
            // The test harness would capture `eprintln!`. A single write keeps the line together.
            let site = Location::caller();
            let line = format!("note: {}:{}: {caveat}\n", site.file(), site.line());
            let _ = stderr().write_all(line.as_bytes());
        }
        Ok(report.executions)
    }

    /// Explores the scenario, and returns what the search covered.
    ///
    /// # Errors
    ///
    /// Fails if a task or a final check panics, if tasks wait or run forever, or if a task returns
    /// an error in every execution without a fault.
    pub fn explore(&self, scenario: impl Fn(&World) + 'static) -> Result<Report, Failure> {
        let scenario: Rc<dyn Fn(&World)> = Rc::new(scenario);
        isolation::run(|attempt| Search::new(self.clone(), &scenario, attempt).run())
    }

    const fn has_slow_tasks(&self) -> bool {
        self.fires_timers_early && self.faults > 0
    }

    /// Returns the faults that an execution can have.
    fn fault_kinds(&self) -> Vec<FaultKind> {
        let kinds = [
            (FaultKind::Slow, self.fires_timers_early),
            (FaultKind::LeaseLoss, self.loses_leases),
            (FaultKind::Outage, self.loses_leases),
            (FaultKind::FailedRequest, self.fails_requests),
            (FaultKind::Cancellation, self.cancels_tasks),
            (FaultKind::Crash, self.crashes_nodes),
        ];
        let enabled = kinds
            .into_iter()
            .filter(|&(_, is_enabled)| is_enabled && self.faults > 0);
        enabled.map(|(kind, _)| kind).collect()
    }
}
