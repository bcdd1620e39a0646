//! The faults that excuse a check.
//!
//! A fault excuses only an effect that `docs/reference/faults.md` states, and only for the resources
//! and the time that the fault affects. This module observes the injected faults. It asks the
//! production code whether a fault has ended, but never whether an effect was justified.
//!
//! | Effect | Excuse |
//! |---|---|
//! | A lease expires | An [`Outage`] between the holder and the root has lasted 0.73 leases. |
//! | A hold is revoked or not confirmed | An operator has released the resource, or its root lacks the type. |
//! | A session ends | Its send window has overflowed. |
//! | A request fails, or a value is possibly stale | The resource is troubled, or was a moment ago. |
//! | A root waits for a lease | See [`lists`]. |

use core::time::Duration;

use rm_core::resource::ResourceType;
use rm_core::runtime::Host as _;
use rm_core::time::Time;
use rm_core::view::{Member, RootId};

pub(super) use self::lists::Lists;
use super::Extra;
use super::driver::Lending;
use super::plan::LEASE;
use super::process::Process;
use super::world::World;

mod lists;

/// The interval at which the faults are observed.
const INTERVAL: Duration = Duration::from_millis(50);

/// Maximum time from the failure of a member to its eviction.
const EVICTION: Duration = Duration::from_millis(5_100);

/// Maximum time from the end of a fault to the next renewal. Attempts to reconnect are up to 1 s
/// apart, and a claim takes a few round trips.
const RECONNECTION: Duration = Duration::from_millis(1_500);

/// Maximum time from the end of an outage until the root has recalled or reclaimed what it must.
const RECOVERY: Duration = Duration::from_secs(5);

/// Maximum time until a root reclaims the loans of a process that no longer answers.
const RECLAIM: Duration = Duration::from_millis(LEASE.as_millis() as u64 * 11 / 10);

/// A period in which faults keep a process from renewing its loan of one resource.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outage {
    since: Time,
    until: Time,
}

impl Outage {
    /// Records a fault that was absent at `absent_at`, and is present `now`.
    fn extend(&mut self, absent_at: Time, now: Time) {
        if self.until < absent_at {
            self.since = absent_at;
        }
        self.until = now.after(RECONNECTION);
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
    /// The time until which requests may be delayed, and values may be lost.
    pub(super) troubled_until: Time,
    /// The latest time at which the root lacked the resource type.
    pub(super) untyped_at: Option<Time>,
    /// The time of the latest forced release or rightly refused claim.
    pub(super) released_at: Option<Time>,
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
    failures: Vec<Failure>,
    pub(super) resources: Vec<ResourceExcuses>,
    /// The time until which a member may be unable to report in a new view.
    pub(super) changes_troubled_until: Time,
    /// The time until which members may be unable to answer each other directly.
    pub(super) members_troubled_until: Time,
    /// The time until which a process may be unable to claim its loans.
    pub(super) claims_troubled_until: Time,
    /// The time until which abandoned loans may remain.
    abandoned_until: Time,
    /// The latest time at which a send window overflowed.
    pub(super) overrun_at: Option<Time>,
    pub(super) lists: Lists,
}

impl Excuses {
    pub(super) fn new(members: usize, processes: usize, resources: usize) -> Self {
        let resource = ResourceExcuses {
            outages: vec![Outage::default(); processes],
            ..ResourceExcuses::default()
        };
        Self {
            observed_at: Time::ZERO,
            failures: vec![Failure::None; members],
            resources: vec![resource; resources],
            changes_troubled_until: Time::ZERO,
            members_troubled_until: Time::ZERO,
            claims_troubled_until: Time::ZERO,
            abandoned_until: Time::ZERO,
            overrun_at: None,
            lists: Lists::default(),
        }
    }

    /// Records that a process has stopped. It may have left loans behind.
    pub(super) fn on_stop(&mut self, now: Time) {
        self.abandoned_until = now.after(RECLAIM);
    }

    /// Records that a process may have lost a session. It then does not say that it has finished
    /// claiming.
    pub(super) fn on_lost_session(&mut self, now: Time) {
        self.on_stop(now);
        self.on_slow_claims(now.after(RECLAIM));
    }

    /// Records that the root of `resource` may refuse claims. A relay then does not say that it has
    /// finished claiming.
    pub(super) fn on_refusal(&mut self, resource: usize, now: Time) {
        self.on_trouble(resource, now.after(RECLAIM));
        self.on_slow_claims(now.after(RECLAIM));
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

impl<T: ResourceType> World<T> {
    /// Returns `true` if the faults may have let the lease expire on which the process `index` holds
    /// `resource`.
    pub(super) fn excuses_expiry(&self, index: usize, resource: usize) -> bool {
        let Some(live) = &self.processes[index].live else {
            return true;
        };
        let lease = live.borrower.lease.unwrap_or(LEASE);
        let lease = lease.min(self.plan.shortest_lease());

        // A renewal is due after a quarter of the lease, and clocks drift by 2%.
        let tolerated = (lease * 7 / 10).saturating_sub(live.borrower.backlog.renewal_delay());
        let is_long =
            |excuses: &ResourceExcuses| excuses.outages[index].has_lasted(tolerated, self.now);

        // A relay's client has one lease for the locks of all members.
        match live.borrower.relayed {
            Some(_) => self.excuses.resources.iter().any(is_long),
            None => is_long(&self.excuses.resources[resource]),
        }
    }

    /// Observes the faults, unless that was done a moment ago.
    pub(super) fn observe_faults_if_due(&mut self) {
        if self.now.since(self.excuses.observed_at) >= INTERVAL {
            self.observe_faults();
        }
    }

    /// Extends the excuses of all faults that are present now.
    pub(super) fn observe_faults(&mut self) {
        let previous = core::mem::replace(&mut self.excuses.observed_at, self.now);
        let recovered = self.now.after(RECOVERY);
        self.observe_members();

        let is_change_delayed = self.is_change_delayed();
        let has_slow_claims = self.has_slow_claims();
        if is_change_delayed || self.has_slow_reports() {
            self.excuses.changes_troubled_until = recovered;
        }
        if is_change_delayed || self.has_slow_members() {
            self.excuses.members_troubled_until = recovered;
        }
        if has_slow_claims {
            self.excuses.on_slow_claims(recovered);
        }
        let are_all_troubled = has_slow_claims
            || self.excuses.members_troubled_until == recovered
            || self.now < self.excuses.abandoned_until;

        // No root renews orphaned loans while a debtor may have missed a forced release.
        let is_slow = has_slow_claims || self.has_slow_reports();
        let are_orphans_expiring = is_slow && self.excuses.has_recent_release(self.now);

        for resource in 0..self.keys.len() {
            let root = self.root_process(resource);
            let is_down = root.is_none_or(|root| self.is_root_down(root, is_change_delayed));
            for index in 0..self.processes.len() {
                let is_out = is_down
                    || are_orphans_expiring
                    || self.is_out_of_touch(index, root, is_change_delayed);
                if is_out {
                    self.on_outage(index, resource, previous);
                }
            }

            if self.has_untyped_root(resource) {
                self.excuses.resources[resource].untyped_at = Some(self.now);
                self.excuses.on_refusal(resource, self.now);
            } else if are_all_troubled || root.is_none_or(|root| self.is_waiting(root)) {
                self.excuses.on_trouble(resource, recovered);
            }
        }
        self.observe_lists(is_change_delayed);
    }

    /// Records that the process `index` cannot renew its loan of `resource`, and perhaps has not
    /// been able to since `previous`.
    fn on_outage(&mut self, index: usize, resource: usize, previous: Time) {
        self.excuses.resources[resource].outages[index].extend(previous, self.now);
        self.excuses.on_trouble(resource, self.now.after(RECOVERY));
        self.excuses.on_slow_claims(self.now.after(RECOVERY));

        if self.processes[index].live.is_some() && self.excuses_expiry(index, resource) {
            self.excuses.on_lost_session(self.now);
        }
    }

    /// Updates the time by which each failed member can be evicted.
    fn observe_members(&mut self) {
        let can_take_over = |index: usize| {
            let live = self.processes[index].live.as_ref();
            !self.has_failed(index) && live.is_some_and(|live| !live.is_draining)
        };
        let can_evict =
            !self.coordinator.is_impaired() && (0..self.plan.members).any(can_take_over);

        for index in 0..self.plan.members {
            let is_waiting_for_eviction = self.has_failed(index) || self.has_stale_entry(index);
            self.excuses.failures[index] = match self.excuses.failures[index] {
                _ if !is_waiting_for_eviction => Failure::None,
                failure @ Failure::EvictedBy(_) if can_evict => failure,
                Failure::None | Failure::EvictedBy(_) => {
                    Failure::EvictedBy(self.now.after(EVICTION))
                }
            };
        }
    }

    /// Returns `true` if the member `index` is stopped, paused or cut off from the coordinator.
    fn has_failed(&self, index: usize) -> bool {
        let process = &self.processes[index];
        process.live.is_none() || self.now < process.paused_until || self.coordinator.is_cut(index)
    }

    /// Returns `true` if the view lists the member `index`, but not with a valid membership.
    fn has_stale_entry(&self, index: usize) -> bool {
        let process = &self.processes[index];
        let mut members = self.last_view.iter().flat_map(|view| view.members());
        let Some(entry) = members.find(|member| member.name == process.name) else {
            return false;
        };
        !process.lending().is_some_and(|lending| {
            let is_valid = process.clock.read(self.now) < lending.lender.good_until();
            is_valid && lending.lender.id() == entry.id()
        })
    }

    /// Returns `true` if the member `index` has failed, and may not have been evicted yet.
    fn awaits_eviction(&self, index: usize) -> bool {
        matches!(self.excuses.failures[index], Failure::EvictedBy(time) if self.now <= time)
    }

    /// Returns the indexes of the processes in the current view.
    fn listed_members(&self) -> impl Iterator<Item = usize> + Clone {
        let members = self.last_view.iter().flat_map(|view| view.members());
        members.map(Member::id).map(|id| self.index_of(id))
    }

    fn index_of(&self, member: RootId) -> usize {
        self.process_of(member).expect("a simulated member").index
    }

    /// Returns the index of the process that the current view makes the root of `resource`.
    pub(super) fn root_process(&self, resource: usize) -> Option<usize> {
        if self.plan.is_standalone() {
            return Some(0);
        }
        let view = self.last_view.as_ref()?;
        let root = view.root_id(T::ID, &self.keys[resource])?;
        Some(self.index_of(root))
    }

    /// Returns `true` if a fault keeps a member from reporting in a new view.
    fn is_change_delayed(&self) -> bool {
        let members = self.listed_members();
        let is_slow = |from| {
            members
                .clone()
                .any(|to| self.network.is_slow(self.now, from, to))
        };
        self.coordinator.is_impaired()
            || members.clone().any(|index| self.awaits_eviction(index))
            || members.clone().any(is_slow)
    }

    /// Returns `true` if the messages between members take a detour, are lost or have a backlog.
    fn has_slow_members(&self) -> bool {
        let members = self.listed_members();
        let is_cut = |from| {
            members
                .clone()
                .any(|to| self.network.is_cut(self.now, from, to))
        };
        members.clone().any(is_cut)
            || self.plan.has(Extra::LostAnnouncements)
            || self.has_slow_reports()
    }

    /// Returns `true` if reports wait behind the ledgers or the claims of other locks.
    fn has_slow_reports(&self) -> bool {
        let mut lendings = self.processes.iter().filter_map(Process::lending);
        let mut lives = self.processes.iter().flat_map(|process| &process.live);
        lendings.any(|lending| lending.backlog.is_delaying(lending.fake_host.now()))
            || lives.any(|live| {
                live.borrower.backlog.is_narrow && live.borrower.fake_host.is_congested()
            })
    }

    fn has_slow_claims(&self) -> bool {
        let mut lives = self.processes.iter().flat_map(|process| &process.live);
        lives.any(|live| live.borrower.fake_host.is_congested())
    }

    /// Returns `true` if a fault keeps the process `root` from renewing any loan.
    fn is_root_down(&self, root: usize, is_change_delayed: bool) -> bool {
        let is_moving = !self.is_active_in_view(root);
        self.awaits_eviction(root) || (is_moving && is_change_delayed)
    }

    /// Returns `true` if the member `index` has activated the current view.
    pub(super) fn is_active_in_view(&self, index: usize) -> bool {
        self.processes[index].lending().is_some_and(|lending| {
            let epoch = lending.view().map(|view| view.epoch());
            let current = self.last_view.as_ref().map(|view| view.epoch());
            lending.lender.is_active() && current <= epoch
        })
    }

    /// Returns `true` if the process `root` is recovering, or withholds credit.
    fn is_waiting(&self, root: usize) -> bool {
        let process = &self.processes[root];
        let local = process.clock.read(self.now);
        let has_inherited_loans = |lending: &Lending| lending.lender.has_inherited_loans(local);
        !self.is_active_in_view(root) || process.lending().is_none_or(has_inherited_loans)
    }

    /// Returns `true` if a fault keeps the process `index` from reaching `root`.
    fn is_out_of_touch(&self, index: usize, root: Option<usize>, is_change_delayed: bool) -> bool {
        let process = &self.processes[index];
        let Some(live) = &process.live else {
            return false;
        };
        let is_unreachable = |member| !self.network.is_clear(self.now, index, member);
        if self.now < process.paused_until
            || live.borrower.is_stalled(process.clock.read(self.now))
            || root.is_some_and(is_unreachable)
        {
            return true;
        }

        // The process learns of a new view from any member.
        let known = live.borrower.domain.view().map(|view| view.epoch());
        let is_outdated = known < self.last_view.as_ref().map(|view| view.epoch());
        is_outdated && (is_change_delayed || self.listed_members().any(is_unreachable))
    }

    /// Returns `true` if a member without the type considers itself the root of `resource`.
    fn has_untyped_root(&self, resource: usize) -> bool {
        self.processes
            .iter()
            .filter(|process| process.lacks_type)
            .filter_map(Process::lending)
            .any(|lending| lending.lender.is_root_of(T::ID, &self.keys[resource]))
    }
}
