//! The probation of a node that has failed, which keeps a crash loop from blocking the cluster.
//!
//! A member that dies just after it joins blocks its locks for up to a lease. A name that was
//! evicted without leaving is therefore admitted again only after one registration has sent
//! heartbeats for `M/2`, or [`FIRST_PROBATION_MAX`] if that is shorter. The other members serve its
//! resources in the meantime.
//!
//! * Each further failure doubles the probation, up to [`DOUBLINGS_MAX`] times.
//! * The failures are forgotten when the node leaves, when it has been a member for one lease, or
//!   after [`ABSENT_LEASES`] leases outside the view.
//! * There is no probation if no other member could be a root.
//! * Each node publishes the failures that it has seen in its record. A restarted process thus
//!   knows its own history, and does not admit itself early.
//!
//! Safety does not depend on these rules.

use core::time::Duration;
use std::collections::BTreeMap;

use rm_core::time::Time;
use rm_core::view::{MEMBERS_MAX, Member, MemberState, View};

use super::Coordination;
use super::liveness::LastHeartbeat;
use super::store::RecordState;

/// The longest probation after one failure, so that a long lease does not slow down a restart.
pub(super) const FIRST_PROBATION_MAX: Duration = Duration::from_secs(2);
/// Maximum number of times that a probation is doubled.
const DOUBLINGS_MAX: u32 = 4;
/// The number of leases for which the failures of an absent node are remembered.
const ABSENT_LEASES: u32 = 40;

/// The reason why a registered node is not admitted yet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Probation {
    /// The node's name.
    pub name: Vec<u8>,
    /// The number of times in a row that a member with this name has failed.
    pub failures: u32,
    /// How long one registration must send heartbeats before it is admitted.
    pub length: Duration,
}

/// For each name in this node's `Record::failures`, the time at which its failures are forgotten.
pub(super) type FailureExpiry = BTreeMap<Vec<u8>, Time>;

impl Coordination {
    /// Returns the probations that currently keep nodes out of the view.
    #[must_use]
    pub fn probations(&self, now: Time) -> Vec<Probation> {
        let members = self.stored_members();
        let candidates = self.candidates(now, members).into_iter();
        candidates
            .filter_map(|(_, candidate)| self.probation(candidate, members))
            .collect()
    }

    /// Returns this node's own probation, if it is on probation.
    #[must_use]
    pub fn own_probation(&self, now: Time) -> Option<Probation> {
        let mut probations = self.probations(now).into_iter();
        probations.find(|probation| probation.name == self.name)
    }

    /// Returns the probation that keeps `candidate` from joining the members that are `staying`.
    pub(super) fn probation(
        &self,
        candidate: &LastHeartbeat,
        staying: &[Member],
    ) -> Option<Probation> {
        let probation = self.probation_of(&candidate.key.name, staying)?;
        (candidate.alive_for < probation.length).then_some(probation)
    }

    /// Returns the probation that a node called `name` must pass, even if the node has passed it.
    pub(super) fn probation_of(&self, name: &[u8], staying: &[Member]) -> Option<Probation> {
        let is_root = |member: &Member| member.state == MemberState::Full;
        if !staying.iter().any(is_root) {
            return None;
        }

        let entries = staying
            .iter()
            .filter_map(|member| self.liveness.entry(member.reg));
        let records = entries.map(|entry| &entry.record).chain([&self.record]);
        let counts = records.filter_map(|record| record.failures.get(name));
        let earlier = counts.copied().max().unwrap_or(0);

        // A namesake in the stored view is about to be evicted, so no node has counted it yet.
        let mut stored = self.stored_members().iter();
        let is_failing = stored.any(|member| member.name == *name && !self.is_leaving(member));
        let failures = earlier.saturating_add(u32::from(is_failing));

        let doublings = failures.checked_sub(1)?.min(DOUBLINGS_MAX);
        let first = (self.record.lease.member_length() / 2).min(FIRST_PROBATION_MAX);
        let length = first * 2_u32.pow(doublings);
        Some(Probation {
            name: name.to_vec(),
            failures,
            length,
        })
    }

    /// Counts the failures that `next` reveals. Call this before `next` becomes the current view,
    /// while the records of the evicted members are still known.
    pub(super) fn count_failures(&mut self, now: Time, next: &View) {
        // After a skipped view or a reset, it is unknown how the missing members have ended.
        let is_previous = |view: &&View| view.epoch() + 1 == next.epoch();
        let Some(previous) = self.view.as_ref().filter(is_previous).cloned() else {
            return;
        };
        let lease = self.record.lease.length();

        for member in previous.members() {
            if next.has(member.id()) {
                continue;
            }
            let name = member.name.clone();
            if self.is_leaving(member) || next.members().is_empty() {
                self.failure_expiry.remove(&name);
            } else if self.failure_expiry.len() < MEMBERS_MAX {
                let count = self.record.failures.entry(name.clone()).or_default();
                *count = count.saturating_add(1);
                self.failure_expiry
                    .insert(name, now.after(lease * ABSENT_LEASES));
                self.has_news = true;
            }
        }

        for member in next.members() {
            if let Some(expiry) = self.failure_expiry.get_mut(&member.name) {
                *expiry = now.after(lease).min(*expiry);
            }
        }
    }

    /// Forgets the failures that have expired.
    pub(super) fn forget_failures(&mut self, now: Time) {
        self.failure_expiry.retain(|_, expiry| now < *expiry);
        let remembered = &self.failure_expiry;
        (self.record.failures).retain(|name, _| remembered.contains_key(name));
    }

    /// Returns `true` if `member` has announced its departure.
    fn is_leaving(&self, member: &Member) -> bool {
        let entry = self.liveness.entry(member.reg);
        entry.is_some_and(|entry| entry.record.state != RecordState::Full)
    }
}
