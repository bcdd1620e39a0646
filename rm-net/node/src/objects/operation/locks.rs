//! The locks of an operation, together with the future that reports their loss.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rm_rwlock::all::AllGuards;

/// The lock guards that an operation holds.
///
/// A task that awaited [`AllGuards::lost`] directly would keep the guards alive. That future is
/// stored here instead, so dropping this value releases the locks immediately.
pub(super) struct OperationLocks {
    guards: Arc<AllGuards>,
    /// The future that completes when a lock is lost. It holds the only other reference to
    /// `guards`.
    loss: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl OperationLocks {
    pub(super) fn new(guards: AllGuards) -> Self {
        let guards = Arc::new(guards);
        let watched = Arc::clone(&guards);
        let loss = Box::pin(async move { drop(watched.lost().await) });
        Self { guards, loss }
    }

    pub(super) fn guards(&self) -> &AllGuards {
        &self.guards
    }

    /// Polls for the loss of any lock. Must not be called again after it has returned `Ready`.
    pub(super) fn poll_lost(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.loss.as_mut().poll(cx)
    }

    pub(super) fn into_guards(self) -> AllGuards {
        drop(self.loss);
        Arc::into_inner(self.guards).expect("the future held the only other reference")
    }
}

impl fmt::Debug for OperationLocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.guards.fmt(f)
    }
}
