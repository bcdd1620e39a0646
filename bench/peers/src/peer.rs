//! The common lock service interface that the workloads use.
//!
//! A [`Peer`] is one client of a service, with its own connections and its own session. Workloads
//! are generic over this trait, so all services run the same code, and the compiler optimizes each
//! client as it would in a user's program.
//!
//! The workloads never cancel a pending request, because most recipes leave state behind on
//! cancellation, each in its own way.

use std::fmt;

/// The mode in which a lock is taken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mode {
    /// Shared with other readers.
    Read,
    /// Exclusive.
    Write,
}

/// The lock modes that a recipe supports.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Modes {
    /// Shared and exclusive locks.
    ReadAndWrite,
    /// Exclusive locks only.
    WriteOnly,
}

/// One client of a lock service, using one recipe.
pub(crate) trait Peer: fmt::Debug + Send + Sync + 'static {
    /// A reusable handle to a lock.
    type Lock: Clone + Send + Sync + 'static;
    /// The guard for a held lock.
    type Guard<'l>: Send;

    /// Returns a handle to the lock `name` without contacting the server.
    fn lock(&self, name: &str) -> Self::Lock;

    /// Acquires the lock in `mode`, waiting until it is available.
    fn acquire<'l>(
        &self,
        lock: &'l Self::Lock,
        mode: Mode,
    ) -> impl Future<Output = Result<Self::Guard<'l>, String>> + Send;

    /// Releases the lock. Waits for the server's acknowledgment if the recipe requires it.
    fn release(&self, guard: Self::Guard<'_>) -> impl Future<Output = Result<(), String>> + Send;
}

/// Returns a function that formats an error with the prefix `what`.
pub(crate) fn failed<E: fmt::Display>(what: &'static str) -> impl Fn(E) -> String {
    move |error| format!("{what}: {error}")
}
