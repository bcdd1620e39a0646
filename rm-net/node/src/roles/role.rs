//! Roles, which have one leader at a time.

use std::panic::Location;

use rm_core::monitor;
use rm_rwlock::OwnedWriteGuard;
use tokio::sync::watch;

use super::announcement::{Announcement, Peer};
use super::error::{RoleError, check_label, check_name, none_if_closed};
use super::leaders::view_of_leader;
use super::requests::{Interruption, acquire};
use super::tasks::{Task, pause};
use super::term::Term;
use super::view::Seat;
use super::watch::{Observed, Watch};
use crate::client::Client;

const LOG_TARGET: &str = "rm_net::roles";

impl Client {
    /// Returns a handle to the role called `name`, for electing or finding a leader.
    ///
    /// A name has 1 to 200 bytes and does not contain `/@`. An invalid name is reported at the first
    /// use of the handle.
    #[must_use]
    pub fn role(&self, name: impl Into<String>) -> Role {
        Role {
            client: self.clone(),
            name: name.into(),
        }
    }
}

/// A role that one process has at a time, such as the leader of a service.
///
/// The role is the write lock of the same name, so [`RwLock::writer`](rm_rwlock::RwLock::writer) also
/// finds the leader.
///
/// # Examples
///
/// ```
/// use rm_net::Observed;
///
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let role = client.role("scheduler/leader");
/// let term = role.campaign("10.0.0.7:8080").await?.expect("the client is open");
///
/// let mut leaders = role.watch();
/// while let Some(state) = leaders.next().await? {
///     if let Observed::Known(Some(leader)) = state {
///         assert_eq!((&*leader.label, leader.fence), ("10.0.0.7:8080", term.fence()));
///         break;
///     }
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Role {
    client: Client,
    name: String,
}

impl Role {
    /// Waits until this client is the leader, also through outages. Returns `None` once the client
    /// has begun to shut down.
    ///
    /// Watchers receive `label`, which has at most 100 bytes. Candidates are elected in the order
    /// of their calls. This method is cancel safe, but a canceled call loses its place in the queue.
    ///
    /// # Errors
    ///
    /// Fails if the name or the label is invalid, or if an access rule forbids the request.
    #[track_caller]
    pub fn campaign(
        &self,
        label: &str,
    ) -> impl Future<Output = Result<Option<Term>, RoleError>> + Send {
        self.campaign_from(Location::caller(), label)
    }

    /// Campaigns for the call at `site`, which the trace of a model shows.
    async fn campaign_from(
        &self,
        site: &'static Location<'static>,
        label: &str,
    ) -> Result<Option<Term>, RoleError> {
        check_name(&self.name)?;
        check_label(label)?;

        let lock = self.client.rw_lock(&self.name);
        let request = || {
            let request = lock.write_owned().label(label).standby();
            monitor::on_call_at(lock.resource().map(|it| it.key()), site);
            request
        };
        let guard = tokio::select! {
            biased;
            () = self.client.terms.revoked() => return Ok(None),
            guard = acquire(&self.client, lock.resource(), request) => guard,
        };
        let term = guard.map(|guard| self.begin_term(guard, label));
        none_if_closed(term.map_err(Into::into))
    }

    /// Announces the holder of `guard` for as long as it holds the role.
    fn begin_term(&self, guard: OwnedWriteGuard, label: &str) -> Term {
        let announcement = Announcement::new(label, guard.fence(), 0);
        let ended = guard.loss_signal();
        let (assignment, is_assigned) = watch::channel(true);

        let Self { client, name } = self.clone();
        let announcer = async move {
            // Watchers cannot find a leader without an announcement, so its end revokes the term.
            let _assignment = assignment;
            let interruption = tokio::select! {
                biased;
                _ = ended => return,
                interruption = announcement.publish(&client, &name) => interruption,
            };

            let cause = match interruption {
                Interruption::Lost(reason) => reason.to_string(),
                Interruption::Unreachable(_) => "a server is unreachable".into(),
                Interruption::Failed(rm_rwlock::AcquireError::ShuttingDown) => return,
                Interruption::Failed(error) => {
                    // The next term will fail in the same way, so limit the rate of elections.
                    pause(&client).await;
                    error.to_string()
                }
            };
            tracing::warn!(target: LOG_TARGET, role = ?name, cause, "the term ends, because the leader cannot announce itself");
        };
        let announcer = Task::spawn(&self.client, announcer);
        Term::of_leader(&self.client, guard, is_assigned, announcer)
    }

    /// Starts to watch the leader, which is `None` while the role is vacant.
    ///
    /// The leader is any holder of the role's write lock. A leader that has called
    /// [`campaign`](Self::campaign) notifies the watch. At other times, the watch polls the writer
    /// every 250 ms. With access rules, that needs `inspect`, or the state is unknown.
    #[must_use]
    pub fn watch(&self) -> Watch<Option<Peer>> {
        let view = view_of_leader(&self.client, &self.name);
        Watch::new(view, |seats| match &seats[0] {
            Seat::Taken(leader) => Observed::Known(Some(leader.peer.clone())),
            Seat::Vacant => Observed::Known(None),
            Seat::Pending | Seat::Unreachable | Seat::Unresponsive => Observed::Unknown,
        })
    }
}
