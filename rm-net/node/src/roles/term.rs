//! The ownership of a role or a shard.

use std::future::pending;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::runtime::{Fenced, LossSignal};
use rm_process::ProcessBound;
use rm_rwlock::{LostReason, OwnedWriteGuard};
use rm_types::semaphore::OwnedPermit;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::tasks::Task;
use crate::client::Client;
use crate::client::terms::LiveTerm;

/// The ownership of a role or a shard. Dropping the term releases its write lock.
///
/// Work until [`revoked`](Self::revoked) completes, and pass [`fence`](Self::fence) to the storage
/// that you write to. A paused owner can resume after it was replaced, and only the storage can
/// reject its writes.
#[derive(Debug)]
#[must_use = "dropping the term releases the role or shard"]
pub struct Term {
    /// The task that announces a leader. It is declared first, so that it ends before the release.
    _announcer: Task,
    guard: OwnedWriteGuard,
    /// For a shard, its member's permit to use that number of shards. A lost shard keeps the permit,
    /// because no token would fence its owner from the shards of another number.
    permit: Option<Arc<OwnedPermit>>,
    signals: ProcessBound<Signals>,
}

#[derive(Debug)]
struct Signals {
    /// Whether the owner should keep the lock even if it is wanted. Closing the channel revokes the
    /// term.
    is_assigned: watch::Receiver<bool>,
    /// Records the revocation for all callers, because `wanted` notifies only one of them.
    revoked: CancellationToken,
    _live: LiveTerm,
}

impl Signals {
    fn new(client: &Client, is_assigned: watch::Receiver<bool>) -> ProcessBound<Self> {
        let (live, revoked) = client.terms.begin();
        ProcessBound::new(Self {
            is_assigned,
            revoked,
            _live: live,
        })
    }
}

impl Term {
    pub(super) fn of_leader(
        client: &Client,
        guard: OwnedWriteGuard,
        is_assigned: watch::Receiver<bool>,
        announcer: Task,
    ) -> Self {
        Self {
            _announcer: announcer,
            guard,
            permit: None,
            signals: Signals::new(client, is_assigned),
        }
    }

    pub(super) fn of_shard(
        client: &Client,
        guard: OwnedWriteGuard,
        is_assigned: watch::Receiver<bool>,
        permit: Arc<OwnedPermit>,
    ) -> Self {
        Self {
            _announcer: Task::default(),
            guard,
            permit: Some(permit),
            signals: Signals::new(client, is_assigned),
        }
    }

    /// Returns the fencing token, which is higher than that of each earlier owner of the same role
    /// or shard.
    #[must_use]
    pub const fn fence(&self) -> u64 {
        self.guard.fence()
    }

    /// Returns `true` if the lock is still held according to this client's clock.
    #[must_use]
    #[track_caller]
    pub fn is_valid(&self) -> bool {
        self.guard.is_valid() && self.permit.as_ref().is_none_or(|permit| permit.is_valid())
    }

    /// Returns how long the term remains valid if its lease is not renewed. See
    /// [`Guard::valid_for`](rm_rwlock::Guard::valid_for).
    #[must_use]
    pub fn valid_for(&self) -> Option<Duration> {
        let of_permit = self.permit.as_ref().and_then(|permit| permit.valid_for());
        self.guard.valid_for().into_iter().chain(of_permit).min()
    }

    /// Waits until the lock is lost, and returns the reason. This method is cancel safe.
    pub async fn lost(&self) -> LostReason {
        tokio::select! {
            biased;
            reason = self.guard.lost() => reason,
            reason = self.permit_lost() => reason,
        }
    }

    async fn permit_lost(&self) -> LostReason {
        match &self.permit {
            Some(permit) => permit.lost().await,
            None => pending().await,
        }
    }

    /// Returns a future that completes when the write lock is lost or released.
    pub(super) fn loss_signal(&self) -> LossSignal {
        self.guard.loss_signal()
    }

    /// Waits until the owner should finish its work and drop the term.
    ///
    /// A term is revoked in these cases:
    ///
    /// - Its lock is lost.
    /// - The client shuts down gracefully.
    /// - The shard is assigned to another member, which is waiting for it.
    /// - The shard's [`Member`](super::Member) is dropped or has failed.
    /// - The leader cannot announce itself to watchers.
    ///
    /// Except in the first case, the lock stays held until you drop the term, so you can still
    /// flush. A graceful shutdown accepts requests for other locks during the first half of its time.
    ///
    /// Any number of tasks can wait, and later calls complete immediately. This method is
    /// cancel safe.
    pub async fn revoked(&self) {
        if ProcessBound::is_inherited(&self.signals) {
            return;
        }

        let mut is_assigned = self.signals.is_assigned.clone();
        loop {
            // Keep an unassigned shard until it is wanted, because the views of members can differ.
            let may_yield = !*is_assigned.borrow_and_update();
            if may_yield && self.guard.is_wanted() {
                break;
            }

            let continues = tokio::select! {
                biased;
                () = self.signals.revoked.cancelled() => false,
                _ = self.permit_lost() => false,
                changed = is_assigned.changed() => changed.is_ok(),
                waiter = self.guard.wanted() => waiter.is_ok_and(|waiter| !waiter.is_shutdown),
            };
            if !continues {
                break;
            }
        }
        self.signals.revoked.cancel();
    }
}

impl Fenced for Term {
    fn fencing(&self) -> (TypeId, &ResourceKey, u64) {
        self.guard.fencing()
    }
}

/// The ownership of one shard of a group. It dereferences to its [`Term`].
#[derive(Debug)]
#[must_use = "dropping the shard releases it"]
pub struct Shard {
    pub(super) index: usize,
    pub(super) term: Term,
}

impl Shard {
    /// Returns the shard's number, which is less than the group's number of shards.
    #[must_use]
    pub const fn index(&self) -> usize {
        self.index
    }
}

impl Deref for Shard {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.term
    }
}

impl Fenced for Shard {
    fn fencing(&self) -> (TypeId, &ResourceKey, u64) {
        self.term.fencing()
    }
}
