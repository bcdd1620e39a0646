//! The API for writing a scenario: its nodes, tasks, shared data and final checks.

use core::cell::RefCell;
use core::fmt::Debug;
use core::future::poll_fn;
use core::panic::Location;
use core::task::Poll;
use core::time::Duration;
use std::error::Error;
use std::rc::Rc;

use rm_core::resource::ResourceType;
use rm_core::runtime::{Domain, LockTransaction};
use rm_rwlock::RwLock;
use rm_rwlock::all::{LockAll, Named, lock_all};
use rm_types::{ByteRange, Lock, PathLock, Semaphore};

use super::execution::Execution;

/// A handle for setting up one execution of a model.
#[derive(Debug)]
pub struct World(Rc<Execution>);

impl World {
    pub(super) const fn new(execution: Rc<Execution>) -> Self {
        Self(execution)
    }

    /// Returns the client called `name`, and creates it if it is new. Each client has its own cache
    /// and its own lease.
    #[must_use]
    pub fn node(&self, name: &str) -> Node {
        Node {
            execution: Rc::clone(&self.0),
            name: name.into(),
            domain: self.0.node(name),
        }
    }

    /// Creates data that all nodes can access, such as a row in a database. `name` identifies the
    /// data in traces.
    #[must_use]
    pub fn shared<T: Debug>(&self, name: &str, value: T) -> Shared<T> {
        Shared {
            execution: Rc::clone(&self.0),
            name: name.into(),
            value: Rc::new(RefCell::new(value)),
        }
    }

    /// Adds a check that runs after all tasks have ended. The check panics to report a failure.
    pub fn finally(&self, check: impl FnOnce() + 'static) {
        self.0.final_checks.borrow_mut().push(Box::new(check));
    }
}

/// A simulated client, which returns the same handles as a real client. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Node {
    execution: Rc<Execution>,
    name: Rc<str>,
    domain: Domain,
}

impl Node {
    /// Adds a task that runs on this node. The task receives a clone of the node.
    ///
    /// A task may return an error, for example after a timeout. That fails the model only if it
    /// happens in every execution. Use `unwrap` for an error that must never occur.
    ///
    /// # Panics
    ///
    /// Panics if called from a task, or if the model already has [`TASKS_MAX`](super::TASKS_MAX)
    /// tasks.
    #[track_caller]
    pub fn spawn(&self, task: impl AsyncFnOnce(Self) -> Result<(), Box<dyn Error>> + 'static) {
        let node = self.clone();
        self.execution
            .add_task(&self.name, Box::pin(async move { task(node).await }));
    }

    /// Waits for `duration` of simulated time. This method is cancel safe.
    pub async fn sleep(&self, duration: Duration) {
        self.execution.step();
        self.execution
            .record(format!("sleeps for {duration:?}"), None);
        let end = self.execution.deployment.borrow().now().after(duration);
        poll_fn(|cx| {
            let mut deployment = self.execution.deployment.borrow_mut();
            if deployment.now() >= end {
                return Poll::Ready(());
            }
            deployment.wake_at(end, cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Returns the node's domain, from which you can create a handle of any registered type.
    #[must_use]
    pub const fn domain(&self) -> &Domain {
        &self.domain
    }

    /// Returns a handle to the read-write lock called `name`.
    #[must_use]
    pub fn rw_lock(&self, name: impl AsRef<[u8]>) -> RwLock {
        RwLock::new(&self.domain, name)
    }

    /// Returns a handle to the resource of type `T` called `name`.
    #[must_use]
    pub fn resource<T: ResourceType>(&self, name: impl AsRef<[u8]>) -> Lock<T> {
        Lock::new(&self.domain, name)
    }

    /// Returns a handle to the semaphore called `name`.
    #[must_use]
    pub fn semaphore(&self, name: impl AsRef<[u8]>, units: u64) -> Semaphore {
        Semaphore::new(&self.domain, name, units)
    }

    /// Returns a handle to the byte-range lock called `name`.
    #[must_use]
    pub fn byte_range(&self, name: impl AsRef<[u8]>) -> ByteRange {
        ByteRange::new(&self.domain, name)
    }

    /// Returns a handle to the path lock called `name`.
    #[must_use]
    pub fn path_lock(&self, name: impl AsRef<[u8]>) -> PathLock {
        PathLock::new(&self.domain, name)
    }

    /// Acquires several read-write locks in name order, either all of them or none.
    #[track_caller]
    pub fn lock_all(&self, names: impl IntoIterator<Item = Named>) -> LockAll {
        lock_all(&self.domain, names)
    }

    /// Creates a lock transaction, which enables deadlock detection for the requests that join it.
    #[must_use]
    pub fn lock_transaction(&self) -> LockTransaction {
        // The order of creation decides which transaction is the victim of a deadlock.
        self.execution.step();
        self.domain.transaction()
    }
}

/// Data that stands in for a store. Each access is one atomic step, which appears in traces. Clones
/// refer to the same data.
#[derive(Debug)]
pub struct Shared<T> {
    execution: Rc<Execution>,
    name: Rc<str>,
    value: Rc<RefCell<T>>,
}

impl<T: Debug> Shared<T> {
    /// Returns a copy of the data.
    #[must_use]
    #[track_caller]
    pub fn get(&self) -> T
    where
        T: Clone,
    {
        self.access("reads", |value| value.clone())
    }

    /// Replaces the data.
    #[track_caller]
    pub fn set(&self, new: T) {
        self.access("writes", |value| *value = new);
    }

    /// Reads and changes the data in one step, like a conditional write to a database. `change`
    /// must not take another step.
    #[track_caller]
    pub fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        self.access("updates", change)
    }

    #[track_caller]
    fn access<R>(&self, verb: &str, access: impl FnOnce(&mut T) -> R) -> R {
        self.execution.step();
        let mut value = self
            .value
            .try_borrow_mut()
            .expect("the closure of `update` must not use a lock or shared data");
        let result = access(&mut value);
        self.execution.record(
            format!("{verb} {} = {value:?}", self.name),
            Some(Location::caller()),
        );
        result
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self {
            execution: Rc::clone(&self.execution),
            name: Rc::clone(&self.name),
            value: Rc::clone(&self.value),
        }
    }
}
