//! Hooks through which a model checker schedules and traces an application's lock operations.
//!
//! A [`Monitor`] is installed for one thread. While it is installed, the fast path stays closed, so
//! every operation reaches a hook. Without the `testing` feature, the hooks compile to nothing.

use core::fmt;
use core::panic::Location;
use core::task::{Context, Poll};
use std::rc::Rc;

use crate::id::{ResourceKey, TypeId};
use crate::runtime::{AcquireError, Domain, Observation, ObserveAt, WaitMode};

/// A receiver of lock operations. Its methods are called while no internal mutex is held.
pub trait Monitor {
    /// Records the application's source location for the next operation on `lock`, or for the next
    /// operations on any lock.
    fn on_call(&self, lock: Option<&ResourceKey>, site: &'static Location<'static>);

    /// Announces an operation. The monitor may run other tasks before it returns.
    fn before(&self, lock: &ResourceKey, operation: Operation<'_>);

    /// Announces a request that is being awaited, and decides whether it is submitted. After
    /// `Pending`, the request is announced again at its next poll.
    fn poll_request(
        &self,
        cx: &Context<'_>,
        lock: &ResourceKey,
        operation: Operation<'_>,
        wait_mode: WaitMode,
    ) -> Poll<Result<(), AcquireError>> {
        let _ = (cx, wait_mode);
        self.before(lock, operation);
        Poll::Ready(Ok(()))
    }

    /// Records the end of a request. The monitor may run other tasks before it returns.
    fn on_request_end(&self, lock: &ResourceKey, end: RequestEnd<'_>) {
        let _ = (lock, end);
    }

    /// Announces the end of a release. The monitor may run other tasks before it returns.
    #[doc(hidden)]
    fn after_release(&self) {}

    /// Records the start of a [`Compound`] operation. Returns the argument for
    /// [`end_compound`](Self::end_compound), or `None` if the monitor ignores this operation.
    fn begin_compound(&self) -> Option<usize> {
        None
    }

    /// Records the end of a [`Compound`] operation, which may happen during a panic.
    fn end_compound(&self, _: usize) {}

    /// Records that the running task belongs to the library. See [`LibraryTask`].
    #[doc(hidden)]
    fn begin_library_task(&self) {}

    /// Records the end of a task that belongs to the library.
    #[doc(hidden)]
    fn end_library_task(&self) {}

    /// Announces the use of a type that is not registered. The monitor may unwind.
    #[doc(hidden)]
    fn on_missing_type(&self, _: TypeId) {}

    /// Records the outcome of the latest operation on `lock`.
    fn after(&self, lock: &ResourceKey, outcome: fmt::Arguments<'_>);

    /// Returns the domain and the name for a new process-local lock.
    fn local_lock(&self) -> (Domain, String);

    /// Records the node on which the next request is made.
    fn on_node(&self, name: &str) {
        let _ = name;
    }

    /// Returns the holders of a resource on all nodes, if the monitor knows them.
    fn observe(
        &self,
        type_id: TypeId,
        lock: &ResourceKey,
        at: ObserveAt,
    ) -> Option<Observation<'static>> {
        let _ = (type_id, lock, at);
        None
    }

    /// Returns `true` if the node `name` can reach its server.
    fn is_connected(&self, name: &str) -> bool {
        let _ = name;
        true
    }

    /// Disconnects the node `name`. The monitor may run other tasks before it returns.
    fn close(&self, name: &str) {
        let _ = name;
    }
}

/// An operation on a lock.
#[derive(Clone, Copy, Debug)]
pub enum Operation<'a> {
    /// A request for the named mode.
    Acquire(&'a str, Sharing),
    /// A conversion to the named mode.
    Convert(&'a str, Sharing),
    /// A release of part of a hold.
    Downgrade,
    /// A check of a guard's validity.
    Check,
    /// A read of the lock's value.
    ReadValue,
    /// A write of the lock's value.
    WriteValue,
    /// A release of a guard.
    Release,
}

/// The compatibility of a mode with itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// Requests for the mode never block each other.
    Shared,
    /// Requests for the mode may block each other.
    Exclusive,
}

/// The way in which a request ended.
#[derive(Clone, Copy, Debug)]
pub enum RequestEnd<'a> {
    /// The request was granted with this fencing token.
    Granted(u64),
    /// The request failed.
    Failed(&'a AcquireError),
    /// The request was dropped before it returned an outcome.
    Dropped,
}

/// A scope whose lock operations belong to one call of the application, such as the requests for a
/// path and its ancestors. No application code runs between them. A future enters one in each poll.
#[must_use = "dropping this value ends the scope"]
pub struct Compound(Option<(Rc<dyn Monitor>, usize)>);

impl Compound {
    /// Starts a scope, which lasts until the value is dropped. Scopes can be nested.
    #[inline(always)]
    pub fn enter() -> Self {
        let Some(monitor) = current() else {
            return Self(None);
        };
        Self(monitor.begin_compound().map(|token| (monitor, token)))
    }
}

impl Drop for Compound {
    #[inline(always)]
    fn drop(&mut self) {
        if let Some((monitor, token)) = &self.0 {
            monitor.end_compound(*token);
        }
    }
}

impl fmt::Debug for Compound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Compound").finish_non_exhaustive()
    }
}

/// The mark of a background task of the library, on which the application has no influence. The
/// task keeps the mark until it ends.
#[doc(hidden)]
#[derive(Debug)]
pub struct LibraryTask(());

impl LibraryTask {
    /// Marks the running task.
    #[must_use]
    pub fn enter() -> Self {
        if let Some(monitor) = current() {
            monitor.begin_library_task();
        }
        Self(())
    }
}

impl Drop for LibraryTask {
    fn drop(&mut self) {
        if let Some(monitor) = current() {
            monitor.end_library_task();
        }
    }
}

#[cfg(feature = "testing")]
thread_local! {
    static MONITOR: core::cell::RefCell<Option<Rc<dyn Monitor>>> = const { core::cell::RefCell::new(None) };
}

/// Replaces the monitor of this thread.
#[cfg(feature = "testing")]
pub fn install(monitor: Option<Rc<dyn Monitor>>) {
    drop(MONITOR.replace(monitor));
}

/// Returns the monitor of this thread.
#[inline(always)]
#[must_use]
pub fn current() -> Option<Rc<dyn Monitor>> {
    #[cfg(feature = "testing")]
    return MONITOR.try_with(|monitor| monitor.borrow().clone()).ok()?;
    #[cfg(not(feature = "testing"))]
    None
}

/// Reports the caller's source location. See [`Monitor::on_call`].
#[inline(always)]
#[track_caller]
pub fn on_call(lock: Option<&ResourceKey>) {
    on_call_at(lock, Location::caller());
}

/// Reports a source location that the library has recorded earlier.
#[doc(hidden)]
#[inline(always)]
pub fn on_call_at(lock: Option<&ResourceKey>, site: &'static Location<'static>) {
    if let Some(monitor) = current() {
        monitor.on_call(lock, site);
    }
}

/// Announces an operation. See [`Monitor::before`].
#[inline(always)]
pub(crate) fn before(lock: &ResourceKey, operation: Operation<'_>) {
    if let Some(monitor) = current() {
        monitor.before(lock, operation);
    }
}

/// Reports an outcome. See [`Monitor::after`].
#[inline(always)]
pub(crate) fn after(lock: &ResourceKey, outcome: fmt::Arguments<'_>) {
    if let Some(monitor) = current() {
        monitor.after(lock, outcome);
    }
}

/// Reports the end of a request. See [`Monitor::on_request_end`].
#[inline(always)]
pub(crate) fn on_request_end(lock: &ResourceKey, end: RequestEnd<'_>) {
    if let Some(monitor) = current() {
        monitor.on_request_end(lock, end);
    }
}

/// See [`Monitor::on_missing_type`].
#[inline(always)]
pub(crate) fn on_missing_type(id: TypeId) {
    if let Some(monitor) = current() {
        monitor.on_missing_type(id);
    }
}
