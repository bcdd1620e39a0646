//! The public handle to a lockspace.

use core::time::Duration;
use std::sync::{Arc, Weak};

use rm_core::error::LostReason;

use super::census::Census;
use super::session::Session;
use super::space::Space;
use crate::counter::Counter;

/// A lockspace that this node has joined. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Lockspace {
    pub(super) space: Arc<Space>,
}

impl Lockspace {
    /// Creates a session for the given process.
    #[must_use]
    pub fn session(&self, process: u32) -> Session {
        Session::new(Arc::clone(&self.space), process)
    }

    /// Returns the session shared by all callers that use the group `number`. The session ends when
    /// its last clone is dropped.
    #[must_use]
    pub fn group(&self, number: u32) -> Session {
        let mut groups = self.space.groups();
        groups.retain(|_, owner| owner.strong_count() > 0);
        if let Some(owner) = groups.get(&number).and_then(Weak::upgrade) {
            return Session::of(owner);
        }
        let session = self.session(0);
        groups.insert(number, Arc::downgrade(session.owner()));
        session
    }

    /// Like [`group`](Self::group), but returns a session with a notice queue of its own.
    ///
    /// A lock's notices go to the member that made the last call on it. Only that member can
    /// interrupt the call. When a member's session ends, its pending calls are canceled.
    #[must_use]
    pub fn group_member(&self, number: u32) -> Session {
        self.group(number).into_member()
    }

    /// Returns the counter `LOCKSPACE/NAME`. Unlike a value block, it outlives the lockspace.
    #[must_use]
    pub fn counter(&self, name: impl AsRef<[u8]>) -> Counter {
        let name = [self.name(), b"/", name.as_ref()].concat();
        Counter::new(self.space.domain(), name)
    }

    /// Returns the lockspace's name.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.space.name
    }

    /// Returns the number of this node's locks in the lockspace, including orphan locks.
    #[must_use]
    pub fn locks(&self) -> usize {
        self.space.locks()
    }

    /// Returns how long this node's membership stays valid if its lease is not renewed, or `None`
    /// if no lease limits it.
    #[must_use]
    pub fn valid_for(&self) -> Option<Duration> {
        self.space.valid_for()
    }

    /// Returns `true` if no other node is in the lockspace. This method is cancel safe.
    ///
    /// This does not wait for other nodes to leave. Returns `false` if the answer cannot currently
    /// be determined.
    pub async fn is_alone(&self) -> bool {
        self.census().await.is_alone()
    }

    /// Checks whether other nodes are in the lockspace. If there are none, no node can complete a
    /// join until the result is dropped.
    ///
    /// While a previous result still exists, any other check on this node reports that the node is
    /// not alone. This method is cancel safe.
    pub async fn census(&self) -> Census<'_> {
        self.space.presence.census().await
    }

    /// Waits until this node's membership in the lockspace expires or is revoked, and returns the
    /// reason. All of the node's locks in the lockspace are then lost, including orphans.
    pub async fn lost(&self) -> LostReason {
        self.space.presence.guard.lost().await
    }
}
