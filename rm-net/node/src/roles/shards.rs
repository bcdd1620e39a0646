//! The tasks that acquire a member's shards, and the inbox in which the application finds them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use super::error::{RoleError, SEPARATOR};
use super::requests::{Interruption, write_if_reachable};
use super::tasks::{Task, pause};
use super::term::{Shard, Term};
use crate::client::Client;

/// Whether a member is part of its group, or else why it is not.
///
/// In every state, the member keeps the shards that it owns until other members request them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberStatus {
    /// The member is looking for a seat.
    #[default]
    Joining,
    /// The member has a seat.
    Joined,
    /// All 128 seats are taken, so the member waits. A dead member keeps its seat for a lease.
    GroupFull,
    /// The member cannot reach a server that it needs. It joins when that server answers.
    Unreachable,
    /// The application may hang: it has not accepted a shard for a lease, or an operator has
    /// released the seat. The member joins again when [`next`](super::Member::next) is polled.
    Suspended,
    /// The membership has ended, because of an error or because the client has shut down.
    Ended,
}

/// The state that a member's tasks share with the application.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// The acquired shards that the application has not accepted yet, by index.
    pub(super) offers: BTreeMap<usize, Shard>,
    /// The number of shards that the application has accepted.
    pub(super) accepted: u64,
    pub(super) status: MemberStatus,
    /// The error that ended the membership.
    pub(super) error: Option<RoleError>,
}

/// The settings and channels that all tasks of one member share.
#[derive(Debug)]
pub(super) struct Membership {
    pub(super) client: Client,
    pub(super) group: String,
    pub(super) label: String,
    pub(super) shards: usize,
    pub(super) inbox: watch::Sender<Inbox>,
    /// Reports a shard that cannot be acquired. One report suffices, because the member then leaves.
    pub(super) interruptions: mpsc::Sender<Interruption>,
}

/// A task for each shard that was ever assigned to a member. Dropping the tasks revokes the shards.
pub(super) struct ShardTasks {
    membership: Arc<Membership>,
    tasks: BTreeMap<usize, (Task, watch::Sender<bool>)>,
}

impl ShardTasks {
    pub(super) const fn new(membership: Arc<Membership>) -> Self {
        let tasks = BTreeMap::new();
        Self { membership, tasks }
    }

    /// Assigns to the member exactly the shards for which `is_own` returns `true`.
    pub(super) fn assign(&mut self, is_own: impl Fn(usize) -> bool) {
        for index in 0..self.membership.shards {
            let is_own = is_own(index);
            if let Some((_, assignment)) = self.tasks.get(&index) {
                assignment.send_if_modified(|was_own| std::mem::replace(was_own, is_own) != is_own);
            } else if is_own {
                let (assignment, is_assigned) = watch::channel(true);
                let membership = Arc::clone(&self.membership);
                let task = Task::spawn(&self.membership.client, async move {
                    let _closed = own(&membership, index, is_assigned).await;
                });
                self.tasks.insert(index, (task, assignment));
            }
        }
    }
}

impl Drop for ShardTasks {
    /// Ends the membership, and releases the shards that the application has not accepted.
    fn drop(&mut self) {
        self.tasks.clear();

        let mut offers = BTreeMap::new();
        self.membership.inbox.send_modify(|inbox| {
            offers = std::mem::take(&mut inbox.offers);
            inbox.status = MemberStatus::Ended;
        });
    }
}

/// Acquires the shard `index` and offers it to the application, whenever it is assigned.
async fn own(
    membership: &Membership,
    index: usize,
    mut is_assigned: watch::Receiver<bool>,
) -> Result<Infallible, watch::error::RecvError> {
    let Membership { client, label, .. } = membership;
    let name = format!("{}{SEPARATOR}shard/{index}", membership.group);
    loop {
        is_assigned.wait_for(|&is_assigned| is_assigned).await?;
        let acquired = tokio::select! {
            biased;
            () = unassigned(&mut is_assigned) => continue,
            acquired = write_if_reachable(client, &name, label) => acquired,
        };

        match acquired {
            Ok(guard) => {
                let term = Term::new(guard, is_assigned.clone(), Task::default());
                offer(&membership.inbox, Shard { index, term }, &mut is_assigned).await;
            }
            Err(interruption) => drop(membership.interruptions.try_send(interruption)),
        }

        // The shard was lost or dropped early. An owner that always fails must not cause a busy loop.
        if *is_assigned.borrow() {
            pause(client).await;
        }
    }
}

/// Offers `shard` to the application, and waits until its lock is released or lost.
async fn offer(
    inbox: &watch::Sender<Inbox>,
    shard: Shard,
    is_assigned: &mut watch::Receiver<bool>,
) {
    let index = shard.index;
    let mut ended = shard.loss_signal();
    inbox.send_modify(|inbox| drop(inbox.offers.insert(index, shard)));

    tokio::select! {
        biased;
        _ = &mut ended => {}
        () = unassigned(is_assigned) => {}
    }

    // Withdraw the offer if it is still open. The guard is dropped outside the channel's lock.
    let mut withdrawn = None;
    inbox.send_if_modified(|inbox| {
        withdrawn = inbox.offers.remove(&index);
        false
    });
    drop(withdrawn);
    ended.await;
}

async fn unassigned(is_assigned: &mut watch::Receiver<bool>) {
    let _closed = is_assigned.wait_for(|&is_assigned| !is_assigned).await;
}
