//! The task that finds the leader of a role, whether or not that leader announces itself.
//!
//! Only a leader that has campaigned announces itself. A free bell therefore proves no vacancy, and
//! the task polls the role's writer while there is no announcement.

use std::convert::Infallible;

use rm_core::runtime::{AcquireError, ObserveAt};
use rm_rwlock::RwLock;

use super::announcement::Announcement;
use super::error::RoleError;
use super::requests::check_retry;
use super::tasks::{pause, sleep_for_lease};
use super::view::{Seat, SeatWriter, View};
use crate::client::Client;

const LOG_TARGET: &str = "rm_net::roles";

/// Starts a view whose only seat has the leader of `role`.
pub(super) fn view_of_leader(client: &Client, role: &str) -> View {
    let announcements = View::start(client, role, vec![role.into()]);
    View::of_one_seat(client, |leader| {
        let mut finder = LeaderFinder {
            client: client.clone(),
            role: role.into(),
            leader,
            highest_token: 0,
            has_warned: false,
        };
        async move {
            let Err(error) = finder.follow(announcements).await;
            finder.leader.fail(error);
        }
    })
}

/// What the announcements of a role show.
#[derive(Clone, PartialEq)]
enum Announced {
    Unknown,
    NoLeader,
    Leader(Announcement),
}

impl Announced {
    /// Returns `None` until the first requests have been answered.
    fn of(seats: &[Seat]) -> Option<Self> {
        if seats.contains(&Seat::Unreachable) {
            return Some(Self::Unknown);
        }
        if seats.contains(&Seat::Pending) {
            return None;
        }
        let leader = seats[0].announcement().cloned();
        Some(leader.map_or(Self::NoLeader, Self::Leader))
    }
}

struct LeaderFinder {
    client: Client,
    role: String,
    leader: SeatWriter,
    /// The token of the latest leader that was reported.
    highest_token: u64,
    has_warned: bool,
}

impl LeaderFinder {
    async fn follow(&mut self, mut announcements: View) -> Result<Infallible, RoleError> {
        let mut current = announcements.wait_for(Announced::of).await?;
        loop {
            let changed = |seats: &[Seat]| Announced::of(seats).filter(|new| *new != current);
            current = tokio::select! {
                biased;
                next = announcements.wait_for(changed) => next?,
                Err(error) = self.report(current.clone()) => return Err(error.into()),
            };
        }
    }

    /// Reports the leader for as long as the announcements show `announced`.
    async fn report(&mut self, announced: Announced) -> Result<(), AcquireError> {
        match announced {
            Announced::Unknown => self.leader.set(Seat::Unreachable),
            Announced::Leader(leader) if leader.peer.fence >= self.highest_token => {
                self.report_leader(leader);
            }
            Announced::Leader(_) | Announced::NoLeader => match self.poll_writer().await? {},
        }
        Ok(())
    }

    fn report_leader(&mut self, leader: Announcement) {
        if leader.peer.fence < self.highest_token {
            return self.leader.set(Seat::Unresponsive);
        }
        self.highest_token = leader.peer.fence;
        self.leader.set(Seat::Taken(leader));
    }

    async fn poll_writer(&mut self) -> Result<Infallible, AcquireError> {
        let lock = self.client.rw_lock(&self.role);
        let mut at = ObserveAt::Now;
        loop {
            match lock.observe_writer(at).await {
                Ok(Some(writer)) => {
                    self.report_leader(Announcement::new(&writer.label, writer.fence, 0));
                }
                Ok(None) => self.leader.set(Seat::Vacant),
                Err(error) => self.on_failed_poll(&lock, error).await?,
            }

            // An in-process client may follow a paused clock, which the shared polls would ignore.
            match self.client.has_server() || self.client.is_in_model() {
                true => at = ObserveAt::NextPoll,
                false => pause(&self.client).await,
            }
        }
    }

    async fn on_failed_poll(
        &mut self,
        lock: &RwLock,
        error: AcquireError,
    ) -> Result<(), AcquireError> {
        if !matches!(error, AcquireError::NotAllowed { .. }) {
            check_retry(lock.resource(), error)?;
            self.leader.set(Seat::Unresponsive);
            return Ok(());
        }

        self.leader.set(Seat::Unresponsive);
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(target: LOG_TARGET, role = ?self.role, %error, "without `inspect`, a watch knows only the leaders that have campaigned, and no vacancy");
        }
        sleep_for_lease(&self.client, 1).await;
        Ok(())
    }
}
