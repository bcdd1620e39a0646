//! Model checking for application code that takes locks.
//!
//! A [`Model`] runs your tasks as loom threads, on clients of a simulated server. The locks are the
//! production implementation. Loom explores the orders of the tasks' *steps*: their lock
//! operations, their accesses to [`Shared`] data, and their uses of the primitives in [`sync`].
//! Timeouts, deadlock detection and lease loss are explored too.
//!
//! A model runs in an ordinary `cargo test`. See docs/tutorial/model-checking.md for a guide.
//!
//! # Examples
//!
//! ```
//! rm_loom::app::Model::new().check(|world| {
//!     let count = world.shared("count", 0);
//!     for name in ["web-1", "web-2"] {
//!         let count = count.clone();
//!         world.node(name).spawn(async move |node| {
//!             let _guard = node.rw_lock("count").write_owned().await?;
//!             count.set(count.get() + 1);
//!             Ok(())
//!         });
//!     }
//!     world.finally(move || assert_eq!(count.get(), 2));
//! });
//! ```
//!
//! # Requirements for your code
//!
//! - It must be deterministic, and must not use sockets, threads or the timers of an async runtime.
//! - It must terminate. A loop that polls must wait with [`Node::sleep`].
//! - It must not hold a mutex from `std` during a step, because all tasks share one system thread.

mod execution;
mod search;
mod trace;
mod world;

use core::fmt;
use std::rc::Rc;

pub use loom::sync;
use rm_core::resource::ResourceType;
use rm_core::testing::trial::Trial;
use rm_rwlock::RwLockType;
use rm_types::{ByteRangeType, PathType, SemaphoreType};

pub use self::execution::{STEPS_MAX, TASKS_MAX};
use self::search::Search;
pub use self::world::{Node, Shared, World};

/// The default number of preemptions per execution.
const PREEMPTIONS: u8 = 2;

/// The configuration of a model. See the [module documentation](self) for an example.
#[derive(Clone, Debug)]
#[must_use = "a model does nothing until you call `check`"]
pub struct Model {
    types: Trial,
    preemptions: u8,
    loses_leases: bool,
}

impl Model {
    /// Creates a model whose nodes have read-write locks, semaphores, byte-range locks and path
    /// locks.
    pub fn new() -> Self {
        Self {
            types: Trial::new(RwLockType::default())
                .with_type(SemaphoreType::default())
                .with_type(ByteRangeType::default())
                .with_type(PathType),
            preemptions: PREEMPTIONS,
            loses_leases: false,
        }
    }

    /// Registers another resource type on all nodes.
    pub fn register<T: ResourceType>(mut self, resource_type: T) -> Self {
        self.types = self.types.with_type(resource_type);
        self
    }

    /// Also explores the executions in which one node's lease expires while the node holds a lock.
    pub const fn lease_loss(mut self) -> Self {
        self.loses_leases = true;
        self
    }

    /// Sets how often an execution may switch away from a task that could continue. The default is
    /// 2. A higher bound explores more orders and takes longer.
    pub const fn preemptions(mut self, preemptions: u8) -> Self {
        self.preemptions = preemptions;
        self
    }

    /// Explores the scenario. `scenario` is called for each execution, and creates the nodes, the
    /// shared data and the tasks.
    ///
    /// # Panics
    ///
    /// Panics with a trace in the cases in which [`try_check`](Self::try_check) fails.
    #[track_caller]
    pub fn check(&self, scenario: impl Fn(&World) + 'static) {
        match self.try_check(scenario) {
            Ok(executions) => println!("the model passed in {executions} executions"),
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Explores the scenario, and returns the number of executions.
    ///
    /// # Errors
    ///
    /// Fails if a task or a final check panics, if tasks wait forever, or if a task returns an
    /// error in every execution. Also fails if the search is not complete after four minutes.
    pub fn try_check(&self, scenario: impl Fn(&World) + 'static) -> Result<u64, Failure> {
        Rc::new(Search::new(self.clone(), Box::new(scenario))).run()
    }
}

impl Default for Model {
    fn default() -> Self {
        Self::new()
    }
}

/// A failed model. `{}` and `{:?}` produce the same output, so a test can return this error.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// A description of the failure.
    pub message: String,
    /// The steps of the failing execution, one per line.
    pub trace: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.message, self.trace)
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
