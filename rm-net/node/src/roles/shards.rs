//! The tasks that acquire a member's shards, and the inbox in which the application finds them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use rm_rwlock::LostReason;
use rm_types::semaphore::OwnedPermit;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::error::RoleError;
use super::names::{shard_count_semaphore, shard_name};
use super::requests::{Interruption, acquire, write_if_reachable};
use super::tasks::{Task, pause, sleep_for_lease};
use super::term::{Shard, Term};
use crate::client::Client;

const LOG_TARGET: &str = "rm_net::roles";

/// A wait for the permit is logged after a lease divided by this number.
const LONG_WAIT_DIVISOR: u32 = 10;

/// Number of early drops of one shard within [`DROP_PERIOD`] that cause a warning.
const EARLY_DROPS_MAX: u32 = 3;
/// The period in which early drops are counted. A member warns at most once in that time.
const DROP_PERIOD: Duration = Duration::from_secs(60);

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
    /// released its seat or a shard. The member joins again when [`next`](super::Member::next) is
    /// polled.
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
    /// The time of the latest warning about early drops.
    warned_at: Option<Instant>,
}

/// The settings and channels that all tasks of one member share.
#[derive(Debug)]
pub(super) struct Membership {
    pub(super) client: Client,
    pub(super) group: String,
    pub(super) label: String,
    pub(super) shards: usize,
    pub(super) inbox: watch::Sender<Inbox>,
    /// Reports a shard that cannot be acquired or was released by force. One report suffices,
    /// because the member then leaves.
    pub(super) interruptions: mpsc::Sender<Interruption>,
}

/// The permit of a member that has a seat, once it is granted.
type CurrentPermit = Option<Arc<OwnedPermit>>;

/// A task for each shard that was ever assigned to a member. Dropping the tasks revokes the shards.
pub(super) struct ShardTasks {
    membership: Arc<Membership>,
    tasks: BTreeMap<usize, (Task, watch::Sender<bool>)>,
    permit: watch::Sender<CurrentPermit>,
}

impl ShardTasks {
    pub(super) fn new(membership: Arc<Membership>) -> Self {
        Self {
            membership,
            tasks: BTreeMap::new(),
            permit: watch::Sender::default(),
        }
    }

    /// Returns a future that acquires the member's permit, and completes if that permit is lost.
    ///
    /// A semaphore has one limit at a time, and this limit encodes the number of shards. Each shard
    /// shares the permit, so shards of two numbers never have owners at the same time.
    pub(super) fn hold_permit(&self) -> impl Future<Output = Interruption> + use<> {
        let (membership, current) = (Arc::clone(&self.membership), self.permit.clone());
        async move {
            if membership.shards == 0 {
                return pending().await;
            }

            let permit = match acquire_permit(&membership).await {
                Ok(permit) => Arc::new(permit),
                Err(interruption) => return interruption,
            };
            current.send_replace(Some(Arc::clone(&permit)));
            Interruption::Lost(permit.lost().await)
        }
    }

    /// Assigns no shard to the member, and leaves its permit to the shards that it still owns.
    pub(super) fn leave(&mut self) {
        self.assign(|_| false);
        self.permit.send_replace(None);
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
                let permit = self.permit.subscribe();
                let task = Task::spawn(&self.membership.client, async move {
                    let _closed = own(&membership, index, is_assigned, permit).await;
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
        self.permit.send_replace(None);

        let mut offers = BTreeMap::new();
        self.membership.inbox.send_modify(|inbox| {
            offers = std::mem::take(&mut inbox.offers);
            inbox.status = MemberStatus::Ended;
        });
    }
}

async fn acquire_permit(membership: &Membership) -> Result<OwnedPermit, Interruption> {
    let Membership {
        client,
        group,
        label,
        shards,
        ..
    } = membership;
    let (name, limit) = shard_count_semaphore(group, *shards);
    let semaphore = client.semaphore(name, limit);
    let request = || semaphore.acquire_owned(1).label(&**label);

    let report_long_wait = async {
        sleep_for_lease(client, LONG_WAIT_DIVISOR).await;
        tracing::warn!(target: LOG_TARGET, ?group, shards, "the member is waiting for its shards: shards of another number still have owners, or a server is recovering");
        pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        permit = acquire(client, semaphore.resource(), request) => {
            permit.map_err(Interruption::Failed)
        }
        never = report_long_wait => match never {},
    }
}

/// Acquires the shard `index` and offers it to the application, whenever it is assigned.
async fn own(
    membership: &Membership,
    index: usize,
    mut is_assigned: watch::Receiver<bool>,
    mut permit: watch::Receiver<CurrentPermit>,
) -> Result<Infallible, watch::error::RecvError> {
    let Membership { client, label, .. } = membership;
    let name = shard_name(&membership.group, index);
    let mut early_drops = EarlyDrops::default();
    loop {
        is_assigned.wait_for(|&is_assigned| is_assigned).await?;
        let acquire_both = async {
            let permit = granted(&mut permit).await;
            let guard = write_if_reachable(client, &name, label).await?;
            Ok((guard, permit))
        };
        let acquired = tokio::select! {
            biased;
            () = unassigned(&mut is_assigned) => continue,
            acquired = acquire_both => acquired,
        };

        match acquired {
            Ok((guard, permit)) => {
                let term = Term::of_shard(client, guard, is_assigned.clone(), permit);
                match offer(&membership.inbox, Shard { index, term }, &mut is_assigned).await {
                    OfferEnd::DroppedEarly if early_drops.add() >= EARLY_DROPS_MAX => {
                        report_early_drops(membership, index);
                    }
                    OfferEnd::Revoked => {
                        let interruption = Interruption::Lost(LostReason::Revoked);
                        drop(membership.interruptions.try_send(interruption));
                    }
                    OfferEnd::DroppedEarly | OfferEnd::LostOrUnassigned => {}
                }
            }
            Err(interruption) => drop(membership.interruptions.try_send(interruption)),
        }

        // The shard was lost or dropped early. An owner that always fails must not cause a busy loop.
        if *is_assigned.borrow() {
            pause(client).await;
        }
    }
}

/// Waits until the member has its permit.
async fn granted(permit: &mut watch::Receiver<CurrentPermit>) -> Arc<OwnedPermit> {
    let current = permit.wait_for(Option::is_some).await.ok();
    match current.and_then(|current| current.clone()) {
        Some(permit) => permit,
        None => pending().await,
    }
}

/// The number of times that the application has recently dropped one shard before its revocation.
#[derive(Default)]
struct EarlyDrops {
    since: Option<Instant>,
    count: u32,
}

impl EarlyDrops {
    /// Counts a drop, and returns the number of recent ones.
    fn add(&mut self) -> u32 {
        if !is_recent(self.since) {
            (self.since, self.count) = (Some(Instant::now()), 0);
        }
        self.count += 1;
        self.count
    }
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time.elapsed() < DROP_PERIOD)
}

fn report_early_drops(membership: &Membership, shard: usize) {
    let mut is_due = false;
    membership.inbox.send_if_modified(|inbox| {
        is_due = !is_recent(inbox.warned_at);
        if is_due {
            inbox.warned_at = Some(Instant::now());
        }
        false
    });

    if is_due {
        tracing::warn!(target: LOG_TARGET, group = ?membership.group, shard, "the member keeps dropping a shard, which is offered to it again: to pass its shards to other members, it must leave the group");
    }
}

/// The reason why the ownership of a shard has ended.
enum OfferEnd {
    /// The application has dropped a shard that was still assigned to it.
    DroppedEarly,
    /// An operator or an access rule has taken the lock away.
    Revoked,
    LostOrUnassigned,
}

/// Offers `shard` to the application, and waits until its lock is released or lost.
async fn offer(
    inbox: &watch::Sender<Inbox>,
    shard: Shard,
    is_assigned: &mut watch::Receiver<bool>,
) -> OfferEnd {
    let index = shard.index;
    let mut ended = shard.loss_signal();
    inbox.send_modify(|inbox| drop(inbox.offers.insert(index, shard)));

    let is_released = tokio::select! {
        biased;
        loss = &mut ended => loss.is_none(),
        () = unassigned(is_assigned) => false,
    };
    let end = match is_released && *is_assigned.borrow() {
        true => OfferEnd::DroppedEarly,
        false => OfferEnd::LostOrUnassigned,
    };

    // Withdraw the offer if it is still open. The guard is dropped outside the channel's lock.
    let mut withdrawn = None;
    inbox.send_if_modified(|inbox| {
        withdrawn = inbox.offers.remove(&index);
        false
    });
    drop(withdrawn);
    match ended.await {
        Some(LostReason::Revoked) => OfferEnd::Revoked,
        Some(_) | None => end,
    }
}

async fn unassigned(is_assigned: &mut watch::Receiver<bool>) {
    let _closed = is_assigned.wait_for(|&is_assigned| !is_assigned).await;
}
