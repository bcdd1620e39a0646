//! Lockspace incarnations. An incarnation lasts from the first node's join until the last node
//! leaves.
//!
//! Lock names include the lockspace's incarnation number, such as `1c` in `vg0/1c/lv_home`. A
//! lockspace that all nodes have left therefore restarts without its old value blocks. Each member
//! holds a membership lock, named after the lockspace, in CR mode. The first member acquires that
//! lock in EX mode, stores its fencing token in the value block as the incarnation number, and
//! downgrades to CR.
//!
//! Every member holds the lockspace's membership lock. A joining node always requests that lock
//! briefly in EX mode, even if there are other members. The request avoids mistaking a departing
//! node for a member, and notifies every member. **The lock's value block can be lost** if the
//! lock's server fails. The notified members then restore it.

use core::future::Future;
use core::time::Duration;
use std::sync::Arc;

use rm_core::runtime::AcquireError;
use thiserror::Error;

use super::census::{Census, CensusHold};
use super::events::{EventCount, unless};
use super::rules::ManagerRules;
use crate::guard::OwnedGuard;
use crate::lock::DlmLock;
use crate::mode::Mode;

/// How long a joining node waits to acquire the lockspace's membership lock in EX mode.
const TELL: Duration = Duration::from_millis(100);

/// A number that distinguishes successive lifetimes (incarnations) of a lockspace. It is part of
/// every lock name in the lockspace.
pub(super) type IncarnationId = u64;

/// An error from joining a lockspace.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The name is empty, is too long, or contains a slash.
    #[error("a lockspace name must be 1 to 64 bytes long and must not contain a slash")]
    BadName,
    /// A new lockspace was requested, but this node has already joined it.
    #[error("this node has already joined the lockspace")]
    Exists,
    /// The node could not acquire the lockspace's membership locks.
    #[error(transparent)]
    Failed(#[from] AcquireError),
}

/// This node's membership in a lockspace. Dropping it leaves the lockspace.
#[derive(Debug)]
pub(super) struct Presence {
    /// The lock that this node holds while it is a member of the lockspace.
    pub(super) guard: Arc<OwnedGuard>,
    pub(super) census: CensusHold,
    /// Counts announcements that another node is joining or has left. A node announces either event
    /// by requesting the membership lock in EX mode.
    changes: Arc<EventCount>,
    /// Counts one event when this node leaves, which ends the task of [`restore_value`].
    departure: Arc<EventCount>,
}

impl Presence {
    /// Joins the lockspace and determines its incarnation number, which changes each time that the
    /// lockspace is recreated.
    ///
    /// The caller must run the returned task. The task completes when the returned `Presence` is
    /// dropped or this node loses its lockspace membership.
    pub(super) async fn enter(
        lock: DlmLock,
        census: DlmLock,
        rules: ManagerRules,
    ) -> Result<
        (
            Self,
            IncarnationId,
            impl Future<Output = ()> + Send + 'static,
        ),
        AcquireError,
    > {
        let (guard, incarnation) = enter(&lock).await?;
        let census = CensusHold::acquire(census, rules).await?;
        let presence = Self {
            guard: Arc::new(guard),
            census,
            changes: Arc::default(),
            departure: Arc::default(),
        };
        let task = restore_value(
            lock,
            incarnation,
            Arc::clone(&presence.guard),
            Arc::clone(&presence.departure),
            Arc::clone(&presence.changes),
        );
        Ok((presence, incarnation, task))
    }

    /// Checks whether other nodes are in the lockspace.
    pub(super) async fn census(&self) -> Census<'_> {
        self.census.take(&self.changes).await
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.departure.record();
    }
}

/// Briefly requests the membership lock in EX mode. This notifies every node in the lockspace, and
/// each node then checks again whether it is the only member.
pub(super) async fn announce(lock: &DlmLock) {
    drop(lock.lock(Mode::Ex).timeout(TELL).await);
}

async fn enter(lock: &DlmLock) -> Result<(OwnedGuard, IncarnationId), AcquireError> {
    loop {
        match lock.lock_owned(Mode::Ex).timeout(TELL).await {
            Ok(mut guard) => {
                let incarnation = guard.fence();
                if guard.set_value(incarnation.to_be_bytes()).is_ok()
                    && guard.reduce(Mode::Cr).is_ok()
                {
                    return Ok((guard, incarnation));
                }
            }
            Err(AcquireError::Timeout { .. }) => {}
            Err(AcquireError::Unavailable) if lock.resource().is_some_and(|it| it.is_delayed()) => {
            }
            Err(error) => return Err(error),
        }
        let mut guard = lock.lock_owned(Mode::Pr).await?;
        if let Some(incarnation) = incarnation(&guard)?
            && guard.reduce(Mode::Cr).is_ok()
        {
            return Ok((guard, incarnation));
        }
    }
}

/// Reads the lockspace's incarnation number from the membership lock's value block. The number is
/// correct even if the block is marked as possibly stale. Choosing a new number requires EX, which
/// is granted only when the lockspace has no members.
fn incarnation(guard: &OwnedGuard) -> Result<Option<IncarnationId>, AcquireError> {
    let value = guard.value()?;
    let bytes = value.and_then(|value| (*value.bytes).try_into().ok());
    Ok(bytes.map(IncarnationId::from_be_bytes))
}

/// Rewrites the lockspace's incarnation number to the value block of `lock` whenever the number is
/// lost. Runs until this node leaves the lockspace or loses its membership.
async fn restore_value(
    lock: DlmLock,
    incarnation: IncarnationId,
    guard: Arc<OwnedGuard>,
    departure: Arc<EventCount>,
    changes: Arc<EventCount>,
) {
    while let Some(Ok(_)) = unless(departure.exceeds(0), guard.wanted()).await {
        changes.record();
        // This PW request waits behind the joining node's EX request, so its timeout is long enough
        // for the EX request to expire first. If the PW request still fails, the joining node
        // retries.
        let request = async { lock.lock_owned(Mode::Pw).timeout(TELL * 10).await };
        let Some(writer) = unless(guard.lost(), request).await else {
            return;
        };
        if let Ok(writer) = writer
            && self::incarnation(&writer) == Ok(None)
        {
            drop(writer.set_value(incarnation.to_be_bytes()));
        }
    }
}
