//! Recovery from a coordinator that has lost its data or was restored from a backup.
//!
//! A node remembers the newest view that it accepted, in memory and in its data directory. If the
//! stored view does not descend from that view, clients may still hold locks that no current
//! member knows about. The node then stops acting as a member. Unless its cluster is still
//! running (`former_members.rs`), it writes a *reset view*:
//!
//! * The reset view has no members, and the same transaction deletes the records of the members
//!   that it replaces. Every later member is therefore a new registration without ledgers, and
//!   waits one lease before it grants credit that no client claims.
//! * Its epoch is higher than every epoch that the node knows, so fencing tokens keep rising.
//! * Its [`Origin`] states the longest lease of the replaced clusters. No node proposes the next
//!   view until the old members have stopped renewing leases, and until at most one current lease
//!   remains of the leases that they renewed.
//! * Its [`Ancestors`] name the replaced clusters, so that their clients follow it.
//!
//! After a cluster reset, the required waiting time is stored at the cluster coordinator. It
//! therefore also applies to nodes that remember no cluster and to nodes that restart during the
//! wait. A node does not need to be registered to reset the cluster.
//!
//! A node that remembers no cluster cannot distinguish a coordinator that has lost its data from a
//! new one. It founds a cluster and grants locks until a node that remembers the old cluster
//! connects. `cold_start.rs` makes such a node wait first, and `promises.rs` restricts founding and
//! resetting for nodes that want promises.

use core::time::Duration;

use rm_core::lease::LeaseTerms;
use rm_core::time::Time;
use rm_core::view::{Ancestors, Origin, View};

use super::store::{Change, Compare, Key, Snapshot, Transaction};
use super::{Command, Coordination};

/// Safety margin that is added to an epoch read from a data directory.
///
/// The stored epoch may be out of date, because the data directory is written in the background and
/// the cluster may have advanced after the node stopped. A cluster has at most one new epoch per
/// second.
pub const EPOCH_MARGIN: u32 = 64;

/// A summary of a view. A node uses it to check whether a later view descends from that view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "a driver stores each field")]
pub struct SeenView {
    /// The view's epoch.
    pub epoch: u32,
    /// The cluster's first epoch, or 0 if it is unknown.
    pub founded: u32,
    /// Identifies the first view of the unbroken sequence that this view belongs to, if known.
    pub origin: Option<Origin>,
    /// The services that the cluster has replaced.
    pub ancestors: Ancestors,
    /// The longest lease duration that may apply to a client's lock during this view.
    pub lease: Duration,
}

impl SeenView {
    pub(super) fn of(view: &View) -> Self {
        Self {
            epoch: view.epoch(),
            founded: view.founded(),
            origin: view.origin(),
            ancestors: view.ancestors(),
            lease: (view.lease().length()).max(former_lease(view).unwrap_or_default()),
        }
    }

    /// Returns `true` if `origin` may belong to the same sequence of views as this view.
    ///
    /// A missing `Origin` always matches, because a stored view or a data directory may lack it.
    #[must_use]
    pub fn matches_origin(&self, origin: Option<Origin>) -> bool {
        origin.is_none() || origin == self.origin
    }

    /// Returns `true` if `view` belongs to the cluster of this view. If either view has no origin,
    /// the clusters' first epochs are compared instead.
    #[must_use]
    pub fn is_of_same_service(&self, view: &View) -> bool {
        match self.origin.zip(view.origin()) {
            Some((own, other)) => own.run == other.run,
            None => self.founded != 0 && self.founded == view.founded(),
        }
    }
}

/// A node's knowledge of the cluster that it belonged to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remembered {
    /// The newest view that the node accepted.
    View(SeenView),
    /// Only the node's last registration is known, because its directory records no view.
    Registration {
        /// The registration number.
        reg: u64,
        /// The time of the registration, in minutes since 2020.
        minute: u32,
        /// The lease that the cluster is assumed to have used.
        lease: Duration,
    },
}

impl Remembered {
    /// Returns the longest lease duration that a client's lock may have in the cluster that the
    /// node last belonged to.
    #[must_use]
    pub const fn lease(&self) -> Duration {
        match self {
            Self::View(seen) => seen.lease,
            Self::Registration { lease, .. } => *lease,
        }
    }

    /// Returns the ancestors of a service that replaces the remembered cluster, and also the cluster
    /// of the `stored` view.
    #[must_use]
    pub fn ancestors_of_successor(&self, stored: Option<&View>) -> Ancestors {
        let remembered = match *self {
            Self::View(seen) => Some(seen),
            Self::Registration { .. } => None,
        };
        let replaced = [remembered, stored.map(SeenView::of)];

        let replaced = replaced.iter().flatten();
        let parents = replaced.clone().filter_map(|seen| Some(seen.origin?.run));
        let earlier = replaced.flat_map(|seen| seen.ancestors.runs());
        parents.chain(earlier.copied()).collect()
    }

    /// Returns an epoch higher than any that the node's previous cluster used, assuming that `self`
    /// was read from a data directory. `first_epoch` is the current time in minutes since 2020.
    #[must_use]
    pub fn epoch_bound(&self, first_epoch: u32) -> u32 {
        self.epoch().max(first_epoch).saturating_add(EPOCH_MARGIN)
    }

    const fn epoch(&self) -> u32 {
        match self {
            Self::View(seen) => seen.epoch,
            Self::Registration { .. } => 0,
        }
    }

    /// Returns `true` if the stored view belongs to the cluster that the node remembers. A view
    /// also qualifies if it follows a cluster reset that accounted for the old cluster's epochs and
    /// leases. `name` is the node's name.
    fn is_continued_by(&self, snapshot: &Snapshot, name: &[u8]) -> bool {
        let Some(view) = snapshot.view.as_ref().map(|stored| &stored.value) else {
            return false;
        };

        let covers = |it: Origin| it.epoch > self.epoch() && it.former_lease >= self.lease();
        if view.origin().is_some_and(covers) {
            return true;
        }

        match *self {
            Self::View(seen) => {
                seen.matches_origin(view.origin())
                    && view.founded() == seen.founded
                    && view.epoch() >= seen.epoch
            }
            Self::Registration { reg, minute, .. } => {
                let is_listed = (view.members().iter()).any(|it| it.name == name && it.reg == reg);
                // A data directory that records only a registration belongs to a cluster without an
                // `Origin`.
                let is_founded_later = view.founded() > minute.saturating_add(1)
                    || (view.origin().is_some() && view.founded() >= minute);
                snapshot.revision >= reg && (is_listed || !is_founded_later)
            }
        }
    }
}

/// The state for detecting data loss at the cluster coordinator. A node compares the stored view
/// with the last view that it remembers.
#[derive(Clone, Debug, Default)]
pub(super) struct Recovery {
    pub(super) remembered: Option<Remembered>,
    /// Whether `remembered` was read from a data directory.
    is_from_disk: bool,
    /// The epoch that the data directory recorded when this process started.
    pub(super) epoch_on_disk: Option<u32>,
    /// Whether the cluster must be reset by writing a view without members. Set when the stored
    /// view does not descend from `remembered`.
    pub(super) needs_reset: bool,
    /// The node grants locks only in epochs above this one.
    pub(super) epoch_floor: u32,
}

impl Recovery {
    pub(super) fn on_accepted(&mut self, view: &View) {
        self.remembered = Some(Remembered::View(SeenView::of(view)));
        self.is_from_disk = false;
    }
}

/// If `view` reset the cluster after the coordinator lost data, returns the longest lease duration
/// that was in use before the reset.
fn former_lease(view: &View) -> Option<Duration> {
    let origin = view.origin().filter(|it| it.epoch == view.epoch())?;
    (!origin.former_lease.is_zero()).then_some(origin.former_lease)
}

impl Coordination {
    /// Tells a newly created node which cluster it belonged to, as recorded in its data directory.
    #[must_use]
    pub const fn remembering(mut self, remembered: Remembered) -> Self {
        self.recovery.remembered = Some(remembered);
        self.recovery.is_from_disk = true;
        self.recovery.epoch_on_disk = Some(remembered.epoch());
        self
    }

    /// Restricts a new node to granting locks in epochs above `epoch`, the epoch that it used as a
    /// standalone server. The node raises the cluster's epoch if necessary.
    #[must_use]
    pub const fn above_epoch(mut self, epoch: u32) -> Self {
        self.recovery.epoch_floor = epoch;
        self
    }

    /// Returns a summary of the newest view that this process accepted. The driver stores it and
    /// passes it to [`remembering`](Self::remembering) after a restart.
    #[must_use]
    pub fn seen_view(&self) -> Option<SeenView> {
        self.view.as_ref().map(SeenView::of)
    }

    /// Returns how long the cluster must stay without members, if it has just been reset because
    /// the coordinator lost data.
    #[must_use]
    pub fn reset_wait(&self) -> Option<Duration> {
        let view = self.stored_view()?;
        let former = former_lease(view)?;
        let membership = LeaseTerms::new(former).map_or(former, |it| it.member_length());
        // Subtract one current lease, because new members wait that long anyway before they grant
        // unclaimed credit.
        let excess = former.saturating_sub(view.lease().length());
        Some(LeaseTerms::wait(membership + excess))
    }

    /// Checks whether the stored view belongs to the cluster that this node remembers.
    pub(super) fn check_history(&mut self, now: Time, snapshot: &Snapshot) {
        let Some(remembered) = self.recovery.remembered else {
            return;
        };

        // A coordinator that was restored from a backup can reach the same epoch that this node
        // remembers, but with different members.
        let stored = snapshot.view.as_ref().map(|stored| &stored.value);
        let has_diverged = self.view().zip(stored).is_some_and(|(seen, stored)| {
            seen.epoch() == stored.epoch() && seen.members() != stored.members()
        });
        self.recovery.needs_reset =
            has_diverged || !remembered.is_continued_by(snapshot, &self.name);
        if !self.recovery.needs_reset {
            self.former.forget_outcome();
        }

        let origin = stored.and_then(View::origin);
        let was_reset = (self.seen_view()).is_some_and(|seen| !seen.matches_origin(origin));
        if self.recovery.needs_reset || was_reset {
            // After losing data, the coordinator may reuse the registration numbers of dead
            // processes for other processes.
            self.dead.clear();
            if self.is_member() {
                self.fall_out(now);
            }
        }
    }

    /// Returns `true` if `stored` is an old view of this node's cluster, and the node remembers a
    /// later view with its own lease. A backup from before a change of the lease was then restored,
    /// and the node resets the cluster instead of being refused.
    pub(super) fn predates_lease_change(&self, stored: &View) -> bool {
        let Some(Remembered::View(seen)) = self.recovery.remembered else {
            return false;
        };
        self.recovery.needs_reset
            && seen.origin.is_some()
            && seen.origin == stored.origin()
            && seen.lease == self.record.lease.length()
    }

    /// Returns the time at which to write the view that resets the cluster after data loss, if a
    /// reset is needed.
    pub(super) fn reset_at(&self) -> Option<Time> {
        let is_due = self.recovery.needs_reset && !self.proposing.is_in_flight;
        (is_due && self.may_reset(self.checked_at)).then_some(self.proposing.not_before)
    }

    /// Returns the proposal that resets the cluster after data loss, if one is due now.
    pub(super) fn reset(&mut self, now: Time, first_epoch: u32) -> Option<Command> {
        self.reset_at().filter(|&at| at <= now)?;
        // If no valid view can be built, retry later instead of spinning.
        self.proposing.not_before = now.after(self.retry());

        let remembered = self.recovery.remembered?;
        let stored = self.stored_view();
        let known = if self.recovery.is_from_disk {
            remembered.epoch_bound(first_epoch)
        } else {
            remembered.epoch()
        };
        let highest = (known.max(self.former.epoch)).max(stored.map_or(0, View::epoch));
        let epoch = first_epoch.max(highest.checked_add(1)?);

        let lease = self.record.lease.length();
        let replaced = stored.map_or(lease, |view| SeenView::of(view).lease);
        let origin = Origin {
            run: self.run,
            epoch,
            former_lease: remembered.lease().max(replaced),
        };
        let view = View::new(epoch, lease, Vec::new()).ok()?;
        let view = view.with_ancestors(remembered.ancestors_of_successor(stored));

        // Delete the records in the same transaction, so that no replaced member rejoins with its
        // old registration and ledgers.
        let members = self.stored_members().iter();
        let records = members.filter_map(|member| self.liveness.entry(member.reg));
        let deletions = records.map(|entry| Change::Delete(entry.key.clone()));
        let put = Change::PutView(view.with_origin(Some(origin)));
        let transaction = Transaction {
            compares: vec![self.view_is_unchanged()],
            changes: deletions.chain([put]).collect(),
        };

        self.proposing.is_in_flight = true;
        Some(Command::Propose(transaction))
    }

    /// Returns the precondition that the stored view is still the one that this node read.
    pub(super) fn view_is_unchanged(&self) -> Compare {
        match &self.stored {
            Some(stored) => Compare::Modified(Key::View, stored.modified),
            None => Compare::Absent(Key::View),
        }
    }
}
