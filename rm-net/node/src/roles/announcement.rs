//! How the holder of a *seat* announces itself. A seat is the write lock of a role or of a member.
//!
//! Watchers never request the seat, so they cannot delay a handover. The holder takes two more
//! write locks, in this order:
//!
//! 1. The *presence lock*, `SEAT/@alive/TOKEN`. Watchers queue to read it, so the holder's departure
//!    grants their requests. A successor uses another name, so a frozen watcher blocks no holder.
//! 2. The *bell*, `SEAT/@bell`. Watchers of a vacant seat hold it for reading, so the request
//!    completes their `wanted()`. Its label is the [`Announcement`]. A later watcher finds that
//!    label in the `Busy` error of a `try_read`. Nothing depends on the grant of the bell.
//!
//! The format of the label must stay the same in all versions.

use std::convert::Infallible;

use rm_rwlock::RwLock;

use super::names::{bell_name, presence_name};
use super::requests::{Interruption, acquire_if_reachable, write_if_reachable};
use crate::client::Client;

/// A leader, or a member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Peer {
    /// The label that the peer passed to `campaign` or `join`, such as its address.
    pub label: String,
    /// The fencing token of the leader's term, or of the member's seat. Tokens of different seats
    /// are not comparable.
    pub fence: u64,
}

/// The description of a seat's holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Announcement {
    pub(super) peer: Peer,
    /// The number of shards that a member expects. Zero for a leader.
    pub(super) shards: usize,
}

impl Announcement {
    pub(super) fn new(label: &str, fence: u64, shards: usize) -> Self {
        let label = label.into();
        let peer = Peer { label, fence };
        Self { peer, shards }
    }

    /// Decodes the label of a request for a bell. Returns `None` for any other label.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (fence, rest) = text.split_once(' ')?;
        let (shards, label) = rest.split_once(' ')?;
        Some(Self::new(label, fence.parse().ok()?, shards.parse().ok()?))
    }

    /// Announces the holder of `seat` until the future is dropped or the announcement fails.
    pub(super) async fn publish(&self, client: &Client, seat: &str) -> Interruption {
        let Err(interruption) = self.hold_locks(client, seat).await;
        interruption
    }

    async fn hold_locks(&self, client: &Client, seat: &str) -> Result<Infallible, Interruption> {
        let Peer { label, fence } = &self.peer;
        let presence = write_if_reachable(client, &presence_name(seat, *fence), label).await?;

        // The bell is released first, so that watchers do not find it after the departure.
        let ring = async {
            let text = format!("{fence} {} {label}", self.shards);
            // A frozen watcher delays this request, which delays no application.
            let request = |bell: &RwLock| bell.write_owned().label(&*text).standby();
            let bell = acquire_if_reachable(client, &bell_name(seat), request).await?;
            Err(Interruption::Lost(bell.lost().await))
        };
        tokio::select! {
            biased;
            reason = presence.lost() => Err(Interruption::Lost(reason)),
            interrupted = ring => interrupted,
        }
    }
}

/// Returns the number of shards that the label of a request for a member's bell states.
#[must_use]
pub fn announced_shards(label: &str) -> Option<usize> {
    Announcement::parse(label).map(|announcement| announcement.shards)
}
