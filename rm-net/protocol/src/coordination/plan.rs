//! Planning of the next view: which members are evicted, stay or join, and which node proposes the
//! view first.
//!
//! # Proposal order
//!
//! Nodes that may propose a view are ranked, members before non-members and then by registration
//! number. Once a change is pending, the node of rank `n` waits `n` times the retry delay. Usually
//! only one node proposes and the others see its view. Correctness does not depend on this, because
//! the cluster coordinator commits only one of two proposals that are based on the same view.

use core::time::Duration;
use std::collections::BTreeSet;

use rm_core::lease::LeaseTerms;
use rm_core::time::Time;
use rm_core::view::{MEMBERS_MAX, Member, MemberState, Origin, View};

use super::liveness::LastHeartbeat;
use super::store::{Change, Compare, Key, RecordState, Transaction};
use super::{Command, Coordination, EPOCH_EVERY};

/// Maximum number of comparisons in one transaction, which is etcd's limit.
pub(super) const COMPARES_MAX: usize = 128;

/// The membership changes in the next view.
#[derive(Debug)]
struct ViewChange {
    members: Vec<Member>,
    evicted: Vec<u64>,
}

impl Coordination {
    /// Returns a proposal for a new view, if one is due.
    pub(super) fn propose(&mut self, now: Time, first_epoch: u32) -> Option<Command> {
        // A node that is out of contact would mistake its own outage for the failure of the others.
        self.proposing.at = None;
        if self.proposing.is_in_flight || self.recovery.needs_reset || !self.is_in_contact(now) {
            return None;
        }

        self.check_seal(now);
        let plan = self.plan(now);
        let Some(plan) = plan.filter(|plan| self.may_propose(&plan.members)) else {
            self.proposing.due_since = None;
            self.cold_start.interrupt();
            return None;
        };

        // Let the nodes of lower rank go first, so that proposals rarely collide.
        let due = *self.proposing.due_since.get_or_insert(now);
        let mut at = due.max(self.proposing.not_before);
        at = at.after(self.retry() * self.rank(now));

        // Epochs are limited, so views must not follow each other too quickly. After a reset, the
        // leases of the lost cluster must run out first.
        if self.stored.is_some() {
            let pause = LeaseTerms::wait(EPOCH_EVERY).max(self.reset_wait().unwrap_or_default());
            at = at.max(self.stored_since.after(pause));
        }

        // An empty coordinator may have lost a cluster whose clients still hold locks.
        if self.stored.is_none() {
            at = at.max(self.founding_at(now, first_epoch));
        }

        if now < at {
            self.proposing.at = Some(at);
            return None;
        }

        let transaction = self.transaction(plan, first_epoch)?;
        self.proposing.is_in_flight = true;
        let promised_view = self.view().filter(|view| view.has_promises());
        self.promises.replacing = promised_view.map(View::epoch);
        Some(Command::Propose(transaction))
    }

    /// Returns the next time at which a member becomes evictable, unless a heartbeat arrives first.
    pub(super) fn next_silence(&self) -> Option<Time> {
        let wait = self.wait();
        let ends = self.stored_members().iter().filter_map(|member| {
            let since = self.liveness.unresponsive_since(member.reg)?;
            Some(since.after(wait).max(self.promised_until(member.reg)))
        });
        ends.filter(|&end| end > self.checked_at).min()
    }

    /// Returns how long a member must be unresponsive before it is evicted.
    pub(super) fn wait(&self) -> Duration {
        LeaseTerms::wait(self.record.lease.member_length())
    }

    /// Returns `true` if this node is registered and has recently reached the cluster coordinator.
    /// Only then is the absence of other nodes' heartbeats meaningful.
    pub(super) fn is_in_contact(&self, now: Time) -> bool {
        let recently = self.record.lease.member_length() / 2;
        self.registration().is_some_and(|membership| {
            let has_left = self.is_known_to_leave(membership.reg);
            let is_good = membership.good_until.is_some_and(|until| now < until);
            has_left || (is_good && now.since(membership.answered) <= recently)
        })
    }

    /// Returns the next view if it differs from the stored view or a new epoch is needed.
    fn plan(&self, now: Time) -> Option<ViewChange> {
        let current = self.stored_members();

        // Evict only the members that have certainly stopped lending. Otherwise a resource could
        // have two roots.
        let mut evicted = Vec::new();
        let mut members = Vec::new();
        for member in current {
            if self.is_evictable(member.reg, now) {
                evicted.push(member.reg);
            } else if let Some(entry) = self.liveness.entry(member.reg) {
                // A member never stops leaving, even if its record is outdated. Otherwise, it could
                // become a root again after its handover, and its departure would count as a crash.
                members.push(match member.state {
                    MemberState::Full => entry.record.member(&member.name, member.reg),
                    MemberState::Leaving => member.clone(),
                });
            } else {
                // Do not propose a view yet. This member's registration record is gone, so a
                // transaction that keeps the member would fail its existence check. The member
                // cannot be evicted either, because it may still consider its membership valid.
                return None;
            }
        }

        // The stored view may come from a restored backup. Joining its members could reuse the
        // epochs that followed the backup, and fencing tokens would then repeat.
        if self.may_all_be_restored(&members) {
            return None;
        }

        // Admit as many candidates as fit in one view and in one transaction.
        let remaining = members.clone();
        let compares = 1 + members.len() + evicted.len();
        let capacity = (MEMBERS_MAX - members.len()).min(COMPARES_MAX.saturating_sub(compares));
        let candidates = self.candidates(now, &remaining).into_iter();
        let joins = candidates
            .filter(|(_, entry)| self.probation(entry, &remaining).is_none())
            .filter(|&(reg, _)| !self.must_be_reached(now, reg, &remaining))
            .map(|(reg, entry)| entry.record.member(&entry.key.name, reg));
        members.extend(joins.take(capacity));

        // A new view is due for any of four reasons. First, its members differ.
        let differs = members.len() > remaining.len() || remaining != current;
        // This node has asked for a new epoch, for example because its tokens are running out.
        let epoch = self.stored_view().map(View::epoch);
        let is_wanted = epoch.is_some() && self.proposing.after >= epoch;
        // The current epoch could repeat the fencing tokens of an earlier service.
        let is_too_low = epoch.is_some_and(|epoch| epoch <= self.recovery.epoch_floor);
        // A new view ends an operator's confirmation, which must not apply to a later failure.
        let is_confirmed = epoch.is_some() && self.confirmation.is_pending();

        let is_due = differs || is_wanted || is_too_low || is_confirmed;
        is_due.then_some(ViewChange { members, evicted })
    }

    /// Returns `true` if member `reg` can be evicted safely, because it no longer considers its
    /// membership valid.
    fn is_evictable(&self, reg: u64, now: Time) -> bool {
        self.dead.contains(&reg)
            || self.is_known_to_leave(reg)
            || (self.reg() != Some(reg)
                && self.liveness.is_unresponsive(reg, now, self.wait())
                && now >= self.promised_until(reg))
    }

    /// Returns the registrations that may be added to `members` unless they are on probation. If a
    /// name has several registrations, only the latest qualifies.
    pub(super) fn candidates(&self, now: Time, members: &[Member]) -> Vec<(u64, &LastHeartbeat)> {
        let mut names: BTreeSet<_> = members.iter().map(|member| &member.name).collect();
        let regs: BTreeSet<u64> = members.iter().map(|member| member.reg).collect();
        let may_join = |(reg, entry): &(u64, &LastHeartbeat)| {
            entry.is_confirmed
                && entry.record.state == RecordState::Full
                && entry.record.lease == self.record.lease
                && entry.record.check(&entry.key.name).is_ok()
                && !regs.contains(reg)
                && !self.dead.contains(reg)
                && !self.liveness.is_unresponsive(*reg, now, self.wait())
        };

        let mut candidates: Vec<_> = self.liveness.iter().filter(may_join).collect();
        candidates.reverse();
        candidates.retain(|(_, entry)| names.insert(&entry.key.name));
        candidates.reverse();
        candidates
    }

    /// Returns the number of apparently live nodes that get to propose a view before this node
    /// does.
    fn rank(&self, now: Time) -> u32 {
        let is_member = |reg| self.stored_members().iter().any(|member| member.reg == reg);
        let Some(own) = self.reg() else {
            return 0;
        };

        let position = |reg: u64| (!is_member(reg), reg);
        let recently = self.record.lease.member_length() / 2;
        let ahead = self.liveness.iter().filter(|&(reg, entry)| {
            position(reg) < position(own)
                && entry.is_confirmed
                && entry.record.state != RecordState::Left
                && !self.dead.contains(&reg)
                && entry.record.lease == self.record.lease
                && !self.liveness.is_unresponsive(reg, now, recently)
        });
        u32::try_from(ahead.count()).unwrap_or(u32::MAX)
    }

    /// Returns the transaction that stores the planned view, provided that the plan is still valid.
    fn transaction(&self, plan: ViewChange, first_epoch: u32) -> Option<Transaction> {
        let mut compares = vec![self.view_is_unchanged()];
        let mut changes = Vec::new();

        // A heartbeat that arrives in the meantime renews a membership, so it must prevent the
        // eviction.
        for reg in plan.evicted {
            // If the evicted member's record is already deleted, the transaction need not check it,
            // because a deleted registration can never reappear.
            if let Some(entry) = self.liveness.entry(reg) {
                let key = Key::Record(entry.key.clone());
                compares.push(Compare::Modified(key, entry.modified));
                changes.push(Change::Delete(entry.key.clone()));
            }
        }

        // A member whose registration has ended in the meantime must not enter the view.
        let mut has_promises = plan.members.len() > 1;
        for member in &plan.members {
            let entry = self.liveness.entry(member.reg)?;
            has_promises &= entry.record.wants_promises;
            compares.push(Compare::Created(Key::Record(entry.key.clone()), member.reg));
        }

        // Fencing tokens start with the epoch, so it must exceed every epoch that may have been
        // used.
        let stored = self.stored_view();
        let next = stored.map_or(Some(first_epoch), |view| view.epoch().checked_add(1))?;
        let lost = self.lost_epoch(&plan.members, first_epoch);
        let epoch = next.max(self.recovery.epoch_floor.max(lost).checked_add(1)?);

        // Creating the view cannot fail, because each member was validated and all names and
        // registrations are distinct.
        let view = View::new(epoch, self.record.lease.length(), plan.members).ok()?;

        // If there is no stored view, this node is founding a cluster. A node that remembers an
        // earlier cluster never gets here, because it first resets the cluster with an empty view.
        let first = Origin {
            run: self.run,
            epoch,
            former_lease: Duration::ZERO,
        };
        let view = view.founded_in(stored.map_or(epoch, View::founded));
        let view = view.with_promises(has_promises);
        let view = view.with_ancestors(stored.map(View::ancestors).unwrap_or_default());
        let origin = stored.map_or(Some(first), View::origin);
        changes.push(Change::PutView(view.with_origin(origin)));
        Some(Transaction { compares, changes })
    }
}
