//! The observation of the faults that are present.

use core::time::Duration;

use rm_core::id::NodeId;
use rm_core::resource::ResourceType;
use rm_core::runtime::Host as _;
use rm_core::time::Time;

use super::super::Extra;
use super::super::driver::Lending;
use super::super::incarnation::Live;
use super::super::process::Process;
use super::super::world::World;
use super::{Failure, LEASE, Outage, RECLAIM};

/// The interval at which the faults are observed.
const INTERVAL: Duration = Duration::from_millis(50);

/// Maximum time from the failure of a member to its eviction.
const EVICTION: Duration = Duration::from_millis(5_100);

/// Maximum time from the end of an outage until the root has recalled or reclaimed what it must.
const RECOVERY: Duration = Duration::from_secs(5);

impl<T: ResourceType> World<T> {
    /// Returns `true` if the faults may have let the lease expire on which the process `index` holds
    /// `resource`.
    pub(in crate::failover) fn excuses_expiry(&self, index: usize, resource: usize) -> bool {
        let Some(live) = &self.processes[index].live else {
            return true;
        };
        let tolerated = self.tolerated_outage(live);
        let is_excused = |resource: usize| {
            let outage = self.outage_of(live, index, resource);
            outage.has_lasted(tolerated, self.now)
                || self.now < self.excuses.resources[resource].unclaimable_until[index]
        };

        // A relay's client has one lease for the locks of all members.
        match live.borrower.relayed {
            Some(_) => (0..self.keys.len()).any(is_excused),
            None => is_excused(resource),
        }
    }

    /// Returns the outage during which the process `index` cannot renew its loan of `resource`.
    fn outage_of(&self, live: &Live<T>, index: usize, resource: usize) -> Outage {
        let outage = self.excuses.resources[resource].outages[index];
        if !self.can_be_cut_from_relay(live) {
            return outage;
        }

        // The relay's lease at any member limits its client's lease, until a renewal reaches the
        // client after the relay has withheld that member's credit.
        let links = self.excuses.processes[index].links.iter();
        let extended = links.map(|link| outage.preceded_by(link.outage));
        extended.min_by_key(|it| it.since).unwrap_or(outage)
    }

    fn can_be_cut_from_relay(&self, live: &Live<T>) -> bool {
        self.plan.has(Extra::CutRelayClients) && live.borrower.relayed.is_some()
    }

    /// Returns the longest outage that costs a process no lock.
    fn tolerated_outage(&self, live: &Live<T>) -> Duration {
        let lease = live.borrower.lease.unwrap_or(LEASE);
        let lease = lease.min(self.plan.shortest_lease());

        // A renewal is due after a quarter of the lease, and clocks drift by 2%.
        // An outage that begins within a round trip of that time still loses the answer.
        let round_trip = 2 * self.network.delays.usual;
        let delay = round_trip + live.borrower.backlog.renewal_delay();
        let tolerated = (lease * 7 / 10).saturating_sub(delay);

        // A relay's client has only what was left of the relay's lease, of which the manual promises
        // 52%.
        match self.can_be_cut_from_relay(live) {
            true => (lease * 52 / 100).saturating_sub(delay),
            false => tolerated,
        }
    }

    /// Records whether `resource` has moved to a `root` from which a process was then cut off for a
    /// lease. A loan that was claimed over that session is not claimed again.
    fn observe_claims(&mut self, resource: usize, root: usize) {
        let excuses = &mut self.excuses.resources[resource];
        for (index, process) in self.excuses.processes.iter().enumerate() {
            if process.links[root].expired_at >= Some(excuses.moved_at) {
                excuses.unclaimable_until[index] = excuses.moved_at.after(RECLAIM);
            }
        }
    }

    /// Records the sessions whose send window has overflowed in the latest step.
    pub(in crate::failover) fn observe_overruns(&mut self) {
        for debtor in core::mem::take(&mut self.out.overrun) {
            let index = self.index_of(debtor.node);
            self.excuses.processes[index].overrun_at = Some(self.now);
            self.excuses.on_lost_session(self.now);
            self.observe_faults();
        }
    }

    /// Extends the outages of the links that are impaired, and perhaps have been since `previous`.
    fn observe_links(&mut self, previous: Time) {
        for process in &self.processes {
            let Some(live) = &process.live else {
                continue;
            };
            let tolerated = self.tolerated_outage(live);
            let links = &mut self.excuses.processes[process.index].links;
            for (member, link) in links.iter_mut().enumerate() {
                let node = NodeId::of_name(&self.processes[member].name);
                let is_clear = self.network.is_clear(self.now, process.index, member);
                if !is_clear || live.borrower.is_stalled_at(node) {
                    link.outage.extend(previous, self.now);
                }
                if link.outage.has_lasted(tolerated, self.now) {
                    link.expired_at = Some(self.now);
                }
            }
        }
    }

    /// Observes the faults, unless that was done a moment ago.
    pub(in crate::failover) fn observe_faults_if_due(&mut self) {
        if self.now.since(self.excuses.observed_at) >= INTERVAL {
            self.observe_faults();
        }
        if self.now.since(self.excuses.places_observed_at) >= INTERVAL {
            self.excuses.places_observed_at = self.now;
            self.observe_places();
        }
    }

    /// Extends the excuses of all faults that are present now.
    pub(in crate::failover) fn observe_faults(&mut self) {
        let previous = core::mem::replace(&mut self.excuses.observed_at, self.now);
        let recovered = self.now.after(RECOVERY);
        self.observe_members();
        self.observe_links(previous);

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
            if let Some(root) = root {
                self.observe_claims(resource, root);
            }

            let is_down = root.is_none_or(|root| self.is_root_down(root, is_change_delayed));
            for index in 0..self.processes.len() {
                // A pause can last from one event to the next.
                let was_paused = previous < self.processes[index].paused_until;
                let is_out = is_down
                    || was_paused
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
        let live = self.processes[index].live.as_ref();
        let delay = live.map_or(Duration::ZERO, |live| live.borrower.backlog.renewal_delay());
        self.excuses.resources[resource].outages[index].extend(previous, self.now.after(delay));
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
    pub(super) fn has_failed(&self, index: usize) -> bool {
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
    pub(super) fn listed_members(&self) -> impl Iterator<Item = usize> + Clone {
        let members = self.last_view.iter().flat_map(|view| view.members());
        members.map(|member| self.index_of(member.id().node))
    }

    fn index_of(&self, node: NodeId) -> usize {
        let is_named = |process: &Process<T>| NodeId::of_name(&process.name) == node;
        let index = self.processes.iter().position(is_named);
        index.expect("every node is simulated")
    }

    /// Returns the index of the process that the current view makes the root of `resource`.
    pub(in crate::failover) fn root_process(&self, resource: usize) -> Option<usize> {
        if self.plan.is_standalone() {
            return Some(0);
        }
        let view = self.last_view.as_ref()?;
        let root = view.root_id(T::ID, &self.keys[resource])?;
        Some(self.index_of(root.node))
    }

    /// Returns `true` if a fault keeps a member from reporting in a new view.
    pub(super) fn is_change_delayed(&self) -> bool {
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
    pub(super) fn has_slow_members(&self) -> bool {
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
        self.awaits_eviction(root)
            || (is_moving && is_change_delayed)
            || self.now < self.excuses.server_silent_until
    }

    /// Returns `true` if the member `index` has activated the current view.
    pub(in crate::failover) fn is_active_in_view(&self, index: usize) -> bool {
        self.processes[index].lending().is_some_and(|lending| {
            let epoch = lending.view().map(|view| view.epoch());
            let current = self.last_view.as_ref().map(|view| view.epoch());
            lending.lender.is_active() && current <= epoch
        })
    }

    /// Returns `true` if the process `root` is recovering, or withholds credit.
    pub(super) fn is_waiting(&self, root: usize) -> bool {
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
