//! A client's view of the seats of a role or group, which background tasks keep up to date.
//!
//! For each seat, a task either holds the bell or waits for the holder's presence lock (see
//! [`super::announcement`]). Both conditions persist, so a change during a pause or an outage is
//! seen afterward, and the views of all clients converge.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use rm_core::runtime::{AcquireError, Holder};
use rm_rwlock::{OwnedReadGuard, RwLock};
use tokio::sync::watch;
use tokio::time::sleep;

use super::announcement::Announcement;
use super::error::{RoleError, check_name};
use super::names::{bell_name, extra_seat_name, presence_name};
use super::requests::{acquire, check_retry, outage};
use super::tasks::{RETRY_PAUSE, Task};
use crate::client::Client;
use crate::sys::backoff::Backoff;

/// The label of a watcher's requests.
const WATCHER: &str = "watcher";
/// The first pause after an inconclusive answer. Each further pause is twice as long.
const BACKOFF_MIN: Duration = Duration::from_millis(8);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A bell is released when its validity has shrunk by this factor.
const LOW_LEASE_DIVISOR: u32 = 3;

/// What a watcher knows about one seat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Seat {
    /// The first request has not been answered yet.
    Pending,
    /// The watcher has no contact with the server of the seat's bell or presence lock.
    Unreachable,
    Vacant,
    /// The seat has a holder that did not identify itself in time, and may be frozen or dead.
    Unresponsive,
    Taken(Announcement),
}

impl Seat {
    pub(super) const fn announcement(&self) -> Option<&Announcement> {
        match self {
            Self::Taken(announcement) => Some(announcement),
            Self::Pending | Self::Unreachable | Self::Vacant | Self::Unresponsive => None,
        }
    }
}

/// Returns `true` if the state of every seat is known.
pub(super) fn is_complete(seats: &[Seat]) -> bool {
    !seats.contains(&Seat::Pending) && !seats.contains(&Seat::Unreachable)
}

/// The state of each seat, or the error that ended the view.
type Seats = Result<Vec<Seat>, RoleError>;

/// A subscription to the state of some seats. Dropping the last clone ends the tasks.
///
/// The last entry is an extra seat that is always vacant. A waiting request does not notice an
/// outage, so the guard of that seat's bell makes a partition visible even if all seats are taken.
#[derive(Clone, Debug)]
pub(super) struct View {
    seats: watch::Receiver<Seats>,
    _tasks: Arc<[Task]>,
    client: Client,
}

impl View {
    /// Starts to watch the seats called `seats`, which belong to the role or group `name`.
    pub(super) fn start(client: &Client, name: &str, mut seats: Vec<String>) -> Self {
        seats.push(extra_seat_name(name));
        let initial = check_name(name).map(|()| vec![Seat::Pending; seats.len()]);
        if initial.is_err() {
            seats.clear();
        }

        let (sender, receiver) = watch::channel(initial);
        let spawn = |(index, seat): (usize, String)| {
            let follower = Follower {
                client: client.clone(),
                seat,
                state: SeatWriter::new(&sender, index),
            };
            Task::spawn(client, follower.run())
        };
        Self {
            seats: receiver,
            _tasks: seats.into_iter().enumerate().map(spawn).collect(),
            client: client.clone(),
        }
    }

    /// Starts a view of one seat, whose state the future that `follow` returns keeps up to date.
    pub(super) fn of_one_seat<F: Future<Output = ()> + Send + 'static>(
        client: &Client,
        follow: impl FnOnce(SeatWriter) -> F,
    ) -> Self {
        let (sender, seats) = watch::channel(Ok(vec![Seat::Pending]));
        let task = Task::spawn(client, follow(SeatWriter::new(&sender, 0)));
        Self {
            seats,
            _tasks: Arc::new([task]),
            client: client.clone(),
        }
    }

    /// Waits until `select` returns a value for the current state. Cancel safe.
    pub(super) async fn wait_for<T>(
        &mut self,
        mut select: impl FnMut(&[Seat]) -> Option<T>,
    ) -> Result<T, RoleError> {
        if self.client.is_inherited() {
            return Err(AcquireError::Inherited.into());
        }

        loop {
            let selected = match &*self.seats.borrow_and_update() {
                Ok(seats) => select(seats),
                Err(error) => return Err(error.clone()),
            };
            match selected {
                Some(selected) => return Ok(selected),
                None => self.changed().await?,
            }
        }
    }

    /// Waits until the state of every seat is known, and returns the seats without the extra one.
    pub(super) async fn complete(&mut self) -> Result<Vec<Seat>, RoleError> {
        self.wait_for(|seats| is_complete(seats).then(|| seats[..seats.len() - 1].to_vec()))
            .await
    }

    /// Waits for a state that this clone has not seen yet.
    pub(super) async fn changed(&mut self) -> Result<(), RoleError> {
        self.seats.changed().await.or(Err(RoleError::CLOSED))
    }

    /// Returns `true` if the state has changed since this clone last saw it, and marks it as seen.
    pub(super) fn take_change(&mut self) -> bool {
        self.seats.borrow_and_update().has_changed()
    }
}

/// The access to one seat of a view.
pub(super) struct SeatWriter {
    seats: watch::Sender<Seats>,
    index: usize,
}

impl SeatWriter {
    fn new(seats: &watch::Sender<Seats>, index: usize) -> Self {
        let seats = seats.clone();
        Self { seats, index }
    }

    fn is(&self, state: &Seat) -> bool {
        matches!(&*self.seats.borrow(), Ok(seats) if seats[self.index] == *state)
    }

    pub(super) fn set(&self, state: Seat) {
        self.seats.send_if_modified(|seats| match seats {
            Ok(seats) if seats[self.index] != state => {
                seats[self.index] = state;
                true
            }
            Ok(_) | Err(_) => false,
        });
    }

    /// Ends the whole view, unless it has ended.
    pub(super) fn fail(&self, error: RoleError) {
        self.seats.send_modify(|seats| {
            if seats.is_ok() {
                *seats = Err(error);
            }
        });
    }
}

/// The task that keeps one seat of a view up to date.
struct Follower {
    client: Client,
    seat: String,
    state: SeatWriter,
}

impl Follower {
    async fn run(self) {
        let Err(error) = self.follow().await;
        self.state.fail(error.into());
    }

    async fn follow(&self) -> Result<Infallible, AcquireError> {
        let bell = self.client.rw_lock(bell_name(&self.seat));
        let mut departed = None;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let found = match bell.try_read_owned().label(WATCHER).await {
                Ok(guard) => self.wait_for_arrival(&bell, guard).await,
                Err(AcquireError::Busy { holders }) => self.identify(&holders, departed),
                Err(error) => {
                    check_retry(bell.resource(), error)?;
                    self.state.set(Seat::Unreachable);
                    None
                }
            };

            // The bell can outlast the presence lock, because the two may have different servers.
            match found.filter(|holder| Some(holder.peer.fence) != departed) {
                Some(holder) => {
                    departed = Some(holder.peer.fence);
                    self.wait_for_departure(holder).await?;
                    backoff.reset();
                }
                None => sleep(backoff.next_exact_pause()).await,
            }
        }
    }

    /// Holds the bell of a vacant seat until it is wanted. A shutdown has no announcement.
    async fn wait_for_arrival(&self, bell: &RwLock, guard: OwnedReadGuard) -> Option<Announcement> {
        self.state.set(Seat::Vacant);
        let wanted = tokio::select! {
            biased;
            wanted = guard.wanted() => Some(wanted),
            () = self.until_lease_is_low(&guard) => None,
        };
        drop(guard);

        match wanted {
            Some(Ok(waiter)) => return Announcement::parse(&waiter.label),
            Some(Err(_)) => self.state.set(Seat::Unreachable),
            None => {
                self.state.set(Seat::Unreachable);
                until_lease_changes(bell).await;
            }
        }
        None
    }

    /// Returns the latest announcement among the blockers of the bell.
    fn identify(&self, blockers: &[Holder], departed: Option<u64>) -> Option<Announcement> {
        let labels = blockers.iter().map(|blocker| blocker.label.as_str());
        let announcements = labels.filter_map(Announcement::parse);
        let latest = announcements.max_by_key(|it| it.peer.fence);

        // An anonymous blocker of a vacant seat is usually the holder that has just departed.
        match &latest {
            Some(holder) if Some(holder.peer.fence) == departed => self.state.set(Seat::Vacant),
            None if !self.state.is(&Seat::Vacant) => self.state.set(Seat::Unresponsive),
            Some(_) | None => {}
        }
        latest
    }

    /// Reports `holder` until it releases or loses its presence lock.
    async fn wait_for_departure(&self, holder: Announcement) -> Result<(), AcquireError> {
        let name = presence_name(&self.seat, holder.peer.fence);
        let presence = self.client.rw_lock(name);
        let request = || presence.read_owned().label(WATCHER).standby();

        tokio::select! {
            biased;
            never = self.report_while_connected(&presence, Seat::Taken(holder)) => match never {},
            guard = acquire(&self.client, presence.resource(), request) => drop(guard?),
        }
        self.state.set(Seat::Vacant);
        Ok(())
    }

    /// Reports `state`, except while the client has no lease from the server of `lock`. This
    /// detects a broken link to one member of a cluster, and sends no message.
    async fn report_while_connected(&self, lock: &RwLock, state: Seat) -> Infallible {
        let has_lease = || !lease_left(lock).is_zero();
        loop {
            self.state.set(state.clone());
            outage(&self.client, || ready(has_lease())).await;

            self.state.set(Seat::Unreachable);
            while !has_lease() {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Completes when the lease that covers `bell` has not been renewed for a long time.
    ///
    /// A client has one lease at its agent, and each server whose locks the client holds limits that
    /// lease. A bell of an unreachable server would thus cost the client all its locks. The agent
    /// does not report the server's lease, so the longest validity stands for it.
    async fn until_lease_is_low(&self, bell: &OwnedReadGuard) {
        let mut longest = Duration::ZERO;
        while self.client.has_server()
            && let Some(left) = bell.valid_for()
        {
            longest = longest.max(left);
            match left.saturating_sub(longest / LOW_LEASE_DIVISOR) {
                Duration::ZERO => return,
                margin => sleep(margin).await,
            }
        }
        pending().await
    }
}

/// Waits until the client's lease for `lock` is extended or has ended.
async fn until_lease_changes(lock: &RwLock) {
    let mut earlier = lease_left(lock);
    loop {
        sleep(RETRY_PAUSE).await;
        let left = lease_left(lock);
        if left.is_zero() || left > earlier {
            return;
        }
        earlier = left;
    }
}

/// Returns the validity of the client's lease at the server of `lock`.
fn lease_left(lock: &RwLock) -> Duration {
    let left = lock.resource().and_then(|it| it.lease_valid_for());
    left.unwrap_or_default()
}
