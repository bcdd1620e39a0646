//! The faults that excuse a check.
//!
//! A fault excuses only an effect that `docs/reference/faults.md` states, and only for the resources
//! and the time that the fault affects. [`observe`] watches the injected faults. It asks the
//! production code whether a fault has ended, but never whether an effect was justified.
//!
//! | Effect | Excuse |
//! |---|---|
//! | A lease expires | An [`Outage`] between the holder and the root has lasted 0.73 leases. |
//! | A hold is revoked or not confirmed | An operator has released the resource, or its root lacks the type. |
//! | A session ends | Its send window has overflowed. |
//! | A request fails, or a value is possibly stale | The resource is troubled, or was a moment ago. |
//! | A request is overtaken | See [`places`]. |
//! | A root waits for a lease | See [`lists`]. |

use core::time::Duration;

use rm_core::time::Time;

pub(super) use self::lists::Lists;
use super::plan::LEASE;

mod lists;
mod observe;
mod places;

/// Maximum time from the end of a fault to the next renewal. Attempts to reconnect are up to 1 s
/// apart, and a claim takes a few round trips.
const RECONNECTION: Duration = Duration::from_millis(1_500);

/// Maximum time until a root reclaims the loans of a process that no longer answers.
const RECLAIM: Duration = Duration::from_millis(LEASE.as_millis() as u64 * 11 / 10);

/// A period in which faults keep a process from renewing its loan of one resource.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outage {
    since: Time,
    until: Time,
}

impl Outage {
    /// Records a fault that was absent at `absent_at`, and delays renewals until `present_at`.
    fn extend(&mut self, absent_at: Time, present_at: Time) {
        if self.until < absent_at {
            self.since = absent_at;
        }
        self.until = present_at.after(RECONNECTION);
    }

    /// Returns this outage with the start of `other`, if `other` was present when it began.
    fn preceded_by(self, other: Self) -> Self {
        let overlaps = other.since < self.since && self.since <= other.until;
        let since = if overlaps { other.since } else { self.since };
        Self { since, ..self }
    }

    /// Returns `true` if the outage has lasted at least `duration` by `now`.
    fn has_lasted(self, duration: Duration, now: Time) -> bool {
        now <= self.until && now.since(self.since) >= duration
    }
}

/// What the faults excuse for one resource.
#[derive(Clone, Debug, Default)]
pub(super) struct ResourceExcuses {
    /// The outage of each process.
    pub(super) outages: Vec<Outage>,
    /// For each process, the time until which it may use a loan that it can no longer claim.
    unclaimable_until: Vec<Time>,
    /// The time until which requests may be delayed, and values may be lost.
    pub(super) troubled_until: Time,
    /// The latest time at which a view gave the resource a new root.
    pub(super) moved_at: Time,
    /// The latest time at which the root lacked the resource type.
    pub(super) untyped_at: Option<Time>,
    /// The time of the latest forced release or rightly refused claim.
    pub(super) released_at: Option<Time>,
    /// Whether a root has rightly refused the claim of a loan that no operator has revoked.
    pub(super) has_refused_valid_loan: bool,
}

/// What the faults excuse for one process.
#[derive(Clone, Debug)]
pub(super) struct ProcessExcuses {
    /// The link to each member.
    links: Vec<Link>,
    /// The latest time at which a send window of its sessions overflowed.
    pub(super) overrun_at: Option<Time>,
}

impl ProcessExcuses {
    /// Returns `true` if the link to `member` has been impaired at some time from `since` on.
    pub(super) fn was_cut_off(&self, member: usize, since: Time) -> bool {
        let Outage { until, .. } = self.links[member].outage;
        until != Time::ZERO && since <= until
    }
}

/// The faults between a process and one member.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    outage: Outage,
    /// The latest time at which the outage was long enough to end their session.
    expired_at: Option<Time>,
}

/// The failure of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    None,
    /// The member is stopped, paused or cut off from the coordinator. The others can evict it by
    /// this time.
    EvictedBy(Time),
}

/// What the faults of a schedule excuse.
#[derive(Debug)]
pub(super) struct Excuses {
    observed_at: Time,
    places_observed_at: Time,
    failures: Vec<Failure>,
    pub(super) resources: Vec<ResourceExcuses>,
    /// The time until which a member may be unable to report in a new view.
    pub(super) changes_troubled_until: Time,
    /// The time until which members may be unable to answer each other directly.
    pub(super) members_troubled_until: Time,
    /// The time until which a process may be unable to claim its loans.
    pub(super) claims_troubled_until: Time,
    /// The time until which a process may decide never to say that it has finished claiming in its
    /// view.
    pub(super) claims_unfinished_until: Time,
    /// The time until which abandoned loans may remain.
    abandoned_until: Time,
    /// The time until which clients may not have noticed that a standalone server has crashed.
    pub(super) server_silent_until: Time,
    /// The time at which a standalone server has last saved its ledgers and stopped.
    pub(super) saved_at: Option<Time>,
    pub(super) processes: Vec<ProcessExcuses>,
    pub(super) lists: Lists,
}

impl Excuses {
    pub(super) fn new(members: usize, processes: usize, resources: usize) -> Self {
        let resource = ResourceExcuses {
            outages: vec![Outage::default(); processes],
            unclaimable_until: vec![Time::ZERO; processes],
            ..ResourceExcuses::default()
        };
        let process = ProcessExcuses {
            links: vec![Link::default(); members],
            overrun_at: None,
        };
        Self {
            observed_at: Time::ZERO,
            places_observed_at: Time::ZERO,
            failures: vec![Failure::None; members],
            resources: vec![resource; resources],
            changes_troubled_until: Time::ZERO,
            members_troubled_until: Time::ZERO,
            claims_troubled_until: Time::ZERO,
            claims_unfinished_until: Time::ZERO,
            abandoned_until: Time::ZERO,
            server_silent_until: Time::ZERO,
            saved_at: None,
            processes: vec![process; processes],
            lists: Lists::default(),
        }
    }

    /// Records that a process has stopped. It may have left loans behind.
    pub(super) fn on_stop(&mut self, now: Time) {
        self.abandoned_until = now.after(RECLAIM);
    }

    /// Records the start of a standalone server. A client notices it with its next renewal.
    pub(super) fn on_server_start(&mut self, now: Time) {
        self.server_silent_until = self.server_silent_until.min(now.after(LEASE / 4));
    }

    /// Records that a process may have lost a session. It then does not say that it has finished
    /// claiming.
    pub(super) fn on_lost_session(&mut self, now: Time) {
        self.on_stop(now);
        self.claims_unfinished_until = self.claims_unfinished_until.max(now.after(RECLAIM));
    }

    /// Records that the root of `resource` may refuse claims. A relay then does not say that it has
    /// finished claiming.
    pub(super) fn on_refusal(&mut self, resource: usize, now: Time) {
        self.on_trouble(resource, now.after(RECLAIM));
        self.claims_unfinished_until = self.claims_unfinished_until.max(now.after(RECLAIM));
    }

    /// Records a forced release or a rightly refused claim.
    pub(super) fn on_release(&mut self, resource: usize, now: Time) {
        self.resources[resource].released_at = Some(now);

        // The holder may claim its loan for one more lease.
        self.on_refusal(resource, now.after(LEASE));
    }

    pub(super) fn on_trouble(&mut self, resource: usize, until: Time) {
        let excuses = &mut self.resources[resource];
        excuses.troubled_until = excuses.troubled_until.max(until);
    }

    /// Records that a process may be unable to finish its claims before `until`.
    fn on_slow_claims(&mut self, until: Time) {
        self.claims_troubled_until = self.claims_troubled_until.max(until);
    }

    fn has_recent_release(&self, now: Time) -> bool {
        let mut releases = self
            .resources
            .iter()
            .filter_map(|resource| resource.released_at);
        releases.any(|at| now.since(at) < 2 * RECLAIM)
    }

    /// Returns the time after which no fault excuses anything.
    pub(super) fn end(&self) -> Time {
        let ends = self
            .resources
            .iter()
            .map(|resource| resource.troubled_until);
        ends.fold(self.members_troubled_until, Time::max)
    }
}
