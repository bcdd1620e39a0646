//! The API for writing a scenario: its nodes, tasks and final checks.

use core::fmt::Debug;
use core::future::poll_fn;
use core::panic::Location;
use core::time::Duration;
use std::error::Error;
use std::rc::Rc;

use rm_core::resource::ResourceType;
use rm_core::runtime::{Domain, LockTransaction};
use rm_node::Client;
use rm_rwlock::RwLock;
use rm_rwlock::all::{LockAll, LockSpec, lock_all};
use rm_types::{ByteRange, Lock, PathLock, Semaphore};

use super::Shared;
use super::execution::{Execution, Lifetime, Pause};
use super::ids::NodeId;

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
    #[track_caller]
    pub fn node(&self, name: &str) -> Node {
        let (id, client) = self.0.node(name);
        self.0.on_node_named(id);
        Node { id, client }
    }

    /// Creates data that all nodes can access, such as a row in a database. `name` identifies the
    /// data in traces.
    #[must_use]
    pub fn shared<T: Debug>(&self, name: &str, value: T) -> Shared<T> {
        Shared::new(name, value)
    }

    /// Adds a check that runs after all tasks have ended. The check panics to report a failure.
    pub fn finally(&self, check: impl FnOnce() + 'static) {
        self.0.final_checks.borrow_mut().push(Box::new(check));
    }
}

/// A simulated client, which returns the same handles as a real client. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Node {
    id: NodeId,
    client: Client,
}

impl Node {
    /// Adds a task that runs on this node. The task receives a clone of the node.
    ///
    /// A task may return an error, for example after a timeout. That fails the model only if it
    /// happens in every execution. Use `unwrap` for an error that must never occur.
    ///
    /// A task can call this method too. Unlike a task of `tokio::spawn`, the new task must end.
    ///
    /// # Panics
    ///
    /// Panics if the model already has [`TASKS_MAX`](super::TASKS_MAX) tasks.
    #[track_caller]
    pub fn spawn(&self, task: impl AsyncFnOnce(Self) -> Result<(), Box<dyn Error>> + 'static) {
        self.add_task(Lifetime::Foreground, task);
    }

    /// Like [`spawn`](Self::spawn), but the task need not end. After the other tasks have ended, the
    /// task is dropped as soon as it waits.
    #[track_caller]
    pub fn spawn_background(
        &self,
        task: impl AsyncFnOnce(Self) -> Result<(), Box<dyn Error>> + 'static,
    ) {
        self.add_task(Lifetime::Background, task);
    }

    #[track_caller]
    fn add_task(
        &self,
        lifetime: Lifetime,
        task: impl AsyncFnOnce(Self) -> Result<(), Box<dyn Error>> + 'static,
    ) {
        let node = self.clone();
        let future = Box::pin(async { task(node).await });
        execution().on_task_added();
        execution().add_task(self.id, lifetime, Some(future));
    }

    /// Like `tokio::time::sleep`, but the call appears in traces. This method is cancel safe.
    #[track_caller]
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send + use<> {
        let site = Location::caller();
        async move {
            poll_fn(|cx| execution().poll_turn(cx)).await;
            execution().record("sleep", format!("sleeps for {duration:?}"), Some(site));
            tokio::time::sleep(duration).await;
        }
    }

    /// Returns the node's `rm_net::Client`, for code that takes one.
    ///
    /// Its locks, `close` and `shut_down_gracefully` work as in production. A method that needs a
    /// real server, such as `inspect` or `transaction`, fails the model with its name.
    #[must_use]
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the node's domain, from which you can create a handle of any registered type. Code
    /// that takes a `Domain` runs unchanged with `Client::domain` in production.
    #[must_use]
    pub const fn domain(&self) -> &Domain {
        self.client.domain()
    }

    /// Returns a handle to the read-write lock called `name`.
    #[must_use]
    pub fn rw_lock(&self, name: impl AsRef<[u8]>) -> RwLock {
        RwLock::new(self.domain(), name)
    }

    /// Returns a handle to the resource of type `T` called `name`.
    #[must_use]
    pub fn resource<T: ResourceType>(&self, name: impl AsRef<[u8]>) -> Lock<T> {
        Lock::new(self.domain(), name)
    }

    /// Returns a handle to the semaphore called `name`.
    #[must_use]
    pub fn semaphore(&self, name: impl AsRef<[u8]>, units: u64) -> Semaphore {
        Semaphore::new(self.domain(), name, units)
    }

    /// Returns a handle to the byte-range lock called `name`.
    #[must_use]
    pub fn byte_range(&self, name: impl AsRef<[u8]>) -> ByteRange {
        ByteRange::new(self.domain(), name)
    }

    /// Returns a handle to the path lock called `name`.
    #[must_use]
    pub fn path_lock(&self, name: impl AsRef<[u8]>) -> PathLock {
        PathLock::new(self.domain(), name)
    }

    /// Acquires several read-write locks in name order, either all of them or none.
    #[track_caller]
    pub fn lock_all(&self, names: impl IntoIterator<Item = LockSpec>) -> LockAll {
        lock_all(self.domain(), names)
    }

    /// Creates a lock transaction, which enables deadlock detection for the requests that join it.
    #[must_use]
    pub fn lock_transaction(&self) -> LockTransaction {
        // The order of creation decides which transaction is the victim of a deadlock.
        execution().step(Pause::Exclusive);
        self.domain().lock_transaction()
    }
}

#[track_caller]
fn execution() -> Rc<Execution> {
    Execution::current().expect("a node can be used only while its model runs")
}
