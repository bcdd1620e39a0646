//! A group member: the application's handle, and the task that keeps a seat and follows the plan.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use rm_core::runtime::AcquireError;
use rm_process::ProcessBound;
use rm_rwlock::{LostReason, OwnedWriteGuard};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64;

use super::announcement::Announcement;
use super::error::{RoleError, check_label, check_shard_count, none_if_closed};
use super::names::seat_name;
use super::plan::{choice, plan};
use super::requests::{Interruption, check_retry, is_reachable};
use super::shards::{Inbox, MemberStatus, Membership, ShardTasks};
use super::tasks::{RETRY_PAUSE, Task, sleep_for_lease};
use super::term::Shard;
use super::view::{Seat, View, is_complete};
use crate::client::Client;

const LOG_TARGET: &str = "rm_net::roles";

/// How long the view must stay unchanged before shards move. Members that start together would
/// otherwise pass the same shards around many times.
const QUIET_TIME: Duration = Duration::from_millis(25);
/// Maximum number of times that one plan waits for [`QUIET_TIME`].
const QUIET_WAITS_MAX: usize = 20;

/// A membership in a group. Dropping it leaves the group and revokes its shards.
///
/// The member rejoins by itself after an outage. Keep calling [`next`](Self::next), even in a group
/// without shards.
#[derive(Debug)]
#[must_use = "dropping the member leaves the group"]
pub struct Member {
    _task: Task,
    membership: ProcessBound<Arc<Membership>>,
}

impl Member {
    pub(super) fn start(
        client: &Client,
        group: &str,
        view: View,
        label: &str,
        shards: usize,
    ) -> Self {
        let (interruptions, interrupted) = mpsc::channel(1);
        let membership = Arc::new(Membership {
            client: client.clone(),
            group: group.into(),
            label: label.into(),
            shards,
            inbox: watch::Sender::default(),
            interruptions,
        });

        let driver = Driver {
            membership: Arc::clone(&membership),
            view,
            shards: ShardTasks::new(Arc::clone(&membership)),
            interrupted,
        };
        Self {
            _task: Task::spawn(client, driver.run()),
            membership: ProcessBound::new(membership),
        }
    }

    /// Waits for the next shard that this member gains. Returns `None` once the client has begun
    /// to shut down. This method is cancel safe.
    ///
    /// A shard that you drop before it is revoked is offered again. To give your shards up,
    /// drop the member. If you accept no shard for a lease, the member is
    /// [suspended](MemberStatus::Suspended), so that others serve its shards.
    ///
    /// # Errors
    ///
    /// Fails if an argument is invalid, if the group has another number of shards, or if an access
    /// rule forbids a request. The membership has then ended.
    pub async fn next(&mut self) -> Result<Option<Shard>, RoleError> {
        self.accept().await
    }

    /// Like [`next`](Self::next), for a member that is shared.
    #[doc(hidden)]
    pub async fn accept(&self) -> Result<Option<Shard>, RoleError> {
        if self.membership.client.is_inherited() {
            return Err(AcquireError::Inherited.into());
        }

        let mut changes = self.membership.inbox.subscribe();
        while !self.membership.client.terms.are_revoked() {
            let mut outcome = None;
            self.membership.inbox.send_if_modified(|inbox| {
                outcome = take_outcome(inbox);

                // This poll proves that the application runs.
                let resumes = inbox.status == MemberStatus::Suspended;
                if resumes {
                    inbox.status = MemberStatus::Joining;
                }
                resumes
            });

            match outcome {
                Some(outcome) => return none_if_closed(outcome),
                None => drop(changes.changed().await),
            }
        }
        Ok(None)
    }

    /// Returns whether the member is part of the group, or else why it is not. Each such reason is
    /// also logged as a warning.
    #[must_use]
    pub fn status(&self) -> MemberStatus {
        if self.membership.client.is_inherited() {
            return MemberStatus::Ended;
        }
        self.membership.inbox.borrow().status
    }
}

/// Removes the next result of [`Member::next`] from `inbox`, if there is one.
fn take_outcome(inbox: &mut Inbox) -> Option<Result<Shard, RoleError>> {
    if inbox.status == MemberStatus::Ended {
        return Some(Err(inbox.error.clone().unwrap_or(RoleError::CLOSED)));
    }

    let (_, shard) = inbox.offers.pop_first()?;
    inbox.accepted += 1;
    Some(Ok(shard))
}

/// The reason why a member leaves its seat.
enum Departure {
    Interrupted(Interruption),
    /// The view was incomplete for a lease, so the member's plan may differ from that of the others.
    ViewIncomplete,
    /// The application has accepted no shard for a lease.
    Stalled,
}

/// The background task of a member.
struct Driver {
    membership: Arc<Membership>,
    view: View,
    shards: ShardTasks,
    interrupted: mpsc::Receiver<Interruption>,
}

impl Driver {
    async fn run(mut self) {
        // The view fails when the client shuts down, which must end every step of the member.
        let (mut view, client) = (self.view.clone(), self.membership.client.clone());
        let Err(error) = tokio::select! {
            biased;
            () = client.terms.revoked() => Err(RoleError::CLOSED),
            failed = self.stay_in_group() => failed,
            failed = view.wait_for(|_| None) => failed,
        };
        (self.membership.inbox).send_modify(|inbox| inbox.error = Some(error));
    }

    async fn stay_in_group(&mut self) -> Result<Infallible, RoleError> {
        check_label(&self.membership.label)?;
        check_shard_count(self.membership.shards)?;

        loop {
            let (seat, guard) = self.take_seat().await?;
            self.report(MemberStatus::Joined);
            let departure = self.serve(seat, guard).await?;

            self.shards.leave();
            self.recover(departure).await?;
        }
    }

    /// Waits for a vacant seat, and takes it.
    async fn take_seat(&mut self) -> Result<(usize, OwnedWriteGuard), RoleError> {
        let membership = Arc::clone(&self.membership);
        let Membership { client, label, .. } = &*membership;

        // A member that restarts with the same label usually regains its seat, and so its shards.
        let identity = match label.as_str() {
            "" => client.name(),
            label => label,
        };
        let key = xxh3_64(identity.as_bytes());
        loop {
            let is_answered =
                |seats: &[Seat]| (!seats.contains(&Seat::Pending)).then(|| is_complete(seats));
            if !self.view.wait_for(is_answered).await? {
                self.report(MemberStatus::Unreachable);
            }
            let seats = self.view.complete().await?;
            check_shards(&seats, None, membership.shards)?;

            let mut obstacle = MemberStatus::GroupFull;
            let preferences = (0..seats.len()).map(|rank| choice(key, rank, seats.len()));
            for seat in preferences.filter(|&seat| seats[seat] == Seat::Vacant) {
                let lock = client.rw_lock(seat_name(&membership.group, seat));
                match lock.try_write_owned().label(label).await {
                    Ok(guard) => return Ok((seat, guard)),
                    Err(AcquireError::Busy { .. }) => {}
                    Err(error) => {
                        check_retry(lock.resource(), error)?;
                        obstacle = MemberStatus::Unreachable;
                    }
                }
            }
            self.report(obstacle);

            // A seat that is held without an announcement becomes free without a change of the view.
            if seats.contains(&Seat::Vacant) {
                sleep(RETRY_PAUSE).await;
            } else {
                self.view.changed().await?;
            }
        }
    }

    /// Announces the member and acquires its shards, until it must leave `seat`.
    async fn serve(&mut self, seat: usize, guard: OwnedWriteGuard) -> Result<Departure, RoleError> {
        let membership = &*self.membership;
        let Membership { client, label, .. } = membership;
        let announcement = Announcement::new(label, guard.fence(), membership.shards);
        let name = seat_name(&membership.group, seat);
        let _earlier_report = self.interrupted.try_recv();

        let (mut view, permit_lost) = (self.view.clone(), self.shards.hold_permit());
        tokio::select! {
            biased;
            reason = guard.lost() => Ok(Departure::Interrupted(Interruption::Lost(reason))),
            cause = announcement.publish(client, &name) => Ok(Departure::Interrupted(cause)),
            cause = permit_lost => Ok(Departure::Interrupted(cause)),
            Some(cause) = self.interrupted.recv() => Ok(Departure::Interrupted(cause)),
            Err(error) = follow_plan(membership, &mut self.view, &mut self.shards, seat) => Err(error),
            lasted = long_incompleteness(client, &mut view) => lasted.map(|()| Departure::ViewIncomplete),
            () = stall(membership) => Ok(Departure::Stalled),
        }
    }

    /// Waits until the cause of `departure` has ended.
    async fn recover(&self, departure: Departure) -> Result<(), RoleError> {
        match departure {
            Departure::Interrupted(Interruption::Failed(error)) => return Err(error.into()),
            // Operators release the locks of an application that hangs, which must not retake them.
            Departure::Interrupted(Interruption::Lost(LostReason::Revoked))
            | Departure::Stalled => {
                self.report(MemberStatus::Suspended);
                let mut inbox = self.membership.inbox.subscribe();
                let _never_closed = inbox
                    .wait_for(|it| it.status != MemberStatus::Suspended)
                    .await;
            }
            Departure::Interrupted(Interruption::Lost(_)) => self.report(MemberStatus::Joining),
            Departure::Interrupted(Interruption::Unreachable(lock)) => {
                self.report(MemberStatus::Unreachable);
                while !is_reachable(&lock).await {
                    sleep(RETRY_PAUSE).await;
                }
            }
            Departure::ViewIncomplete => self.report(MemberStatus::Unreachable),
        }

        // Let the view show the departure, so that the member can take the same seat again.
        sleep(RETRY_PAUSE).await;
        Ok(())
    }

    fn report(&self, status: MemberStatus) {
        let Membership { group, inbox, .. } = &*self.membership;
        if !inbox.send_if_modified(|inbox| std::mem::replace(&mut inbox.status, status) != status) {
            return;
        }

        let cause = match status {
            MemberStatus::GroupFull => {
                "all seats are taken, and a dead member keeps one for a lease"
            }
            MemberStatus::Unreachable => "a server is unreachable",
            MemberStatus::Suspended => "the application must accept its shards",
            MemberStatus::Joining | MemberStatus::Joined | MemberStatus::Ended => return,
        };
        tracing::warn!(target: LOG_TARGET, ?group, cause, "the member is waiting to join its group");
    }
}

/// Assigns the shards of the seat `own` to the member, after each change of the view.
async fn follow_plan(
    membership: &Membership,
    view: &mut View,
    shards: &mut ShardTasks,
    own: usize,
) -> Result<Infallible, RoleError> {
    loop {
        for _ in 0..QUIET_WAITS_MAX {
            sleep(QUIET_TIME).await;
            if !view.take_change() {
                break;
            }
        }
        let seats = view.complete().await?;
        check_shards(&seats, Some(own), membership.shards)?;

        // A member with another number of shards is about to fail, so it gets no shards.
        let is_member = |&seat: &usize| match &seats[seat] {
            _ if seat == own => true,
            Seat::Taken(member) => member.shards == membership.shards,
            state => *state == Seat::Unresponsive,
        };
        let occupied = Vec::from_iter((0..seats.len()).filter(is_member));
        let owners = plan(&occupied, membership.shards);
        shards.assign(|shard| owners[shard] == own);

        view.changed().await?;
    }
}

/// Fails if more members use another number of shards than `own`. `seat` is `None` for a newcomer.
///
/// Members that join simultaneously can miss each other at first. A tie between them goes to the
/// higher number, so that the members of exactly one number stay.
fn check_shards(seats: &[Seat], seat: Option<usize>, own: usize) -> Result<(), RoleError> {
    let mut votes = BTreeMap::from([(own, usize::from(seat.is_some()))]);
    for (index, state) in seats.iter().enumerate() {
        if let Some(member) = state.announcement().filter(|_| Some(index) != seat) {
            *votes.entry(member.shards).or_default() += 1;
        }
    }

    let votes = votes.into_iter();
    match votes.max_by_key(|&(shards, count)| (count, shards)) {
        Some((group, _)) if group != own => Err(RoleError::ShardMismatch { own, group }),
        Some(_) | None => Ok(()),
    }
}

/// Completes when the view has been incomplete for a lease.
async fn long_incompleteness(client: &Client, view: &mut View) -> Result<(), RoleError> {
    loop {
        view.wait_for(|seats| (!is_complete(seats)).then_some(()))
            .await?;
        tokio::select! {
            biased;
            completed = view.complete() => drop(completed?),
            () = sleep_for_lease(client, 1) => return Ok(()),
        }
    }
}

/// Completes when shards are on offer, and the application has accepted none for a lease.
async fn stall(membership: &Membership) {
    let mut inbox = membership.inbox.subscribe();
    loop {
        let offered = inbox.wait_for(|inbox| !inbox.offers.is_empty()).await;
        let accepted = offered.map(|inbox| inbox.accepted).ok();
        sleep_for_lease(&membership.client, 1).await;

        let inbox = inbox.borrow();
        if !inbox.offers.is_empty() && Some(inbox.accepted) == accepted {
            return;
        }
    }
}
