//! The rule that a node joins only after a member has reached its advertised address.
//!
//! Heartbeats show only that a node reaches the coordinator. If it joined with a wrong address, no
//! client could claim the locks of its share. Only members try the address, so a node does not admit
//! itself.
//!
//! The rule applies only while a running root has been *contacted*, which means that another member
//! or a process on another machine has opened a session with it. Otherwise any candidate joins,
//! because the members themselves may be the unreachable nodes.
//!
//! * Each node publishes the contact in its record, so that all proposers apply the same rule.
//! * The contact ends with the registration. A server may be unreachable after a restart.
//! * The contact belongs to a member, not to the cluster. If only uncontacted members remain, they
//!   must not keep out the healthy servers that return.
//!
//! Safety does not depend on this rule, and no member is evicted for it.

use core::time::Duration;
use std::collections::BTreeSet;

use rm_core::time::Time;
use rm_core::view::{Member, MemberState, View};

use super::liveness::LastHeartbeat;
use super::{Coordination, Refusal};

/// How long a node waits to be reached before it reports a problem.
const REPORTED_AFTER: Duration = Duration::from_secs(5);

impl Coordination {
    /// Makes a new node admit only the [candidates](Self::unreached) that its driver has reached.
    #[must_use]
    pub fn checking_addresses(mut self) -> Self {
        self.reached = Some(BTreeSet::new());
        self
    }

    /// Returns the candidates whose addresses the driver must try, repeatedly.
    #[must_use]
    pub fn unreached(&self, now: Time) -> Vec<Member> {
        if !self.is_member() {
            return Vec::new();
        }
        let waiting = self.awaiting_contact(now).into_iter();
        let member = |(reg, entry): (_, &LastHeartbeat)| entry.record.member(&entry.key.name, reg);
        waiting.map(member).collect()
    }

    /// Records that a joining node has answered at the address of registration `reg`.
    pub fn on_reached(&mut self, reg: u64) {
        if let Some(reached) = &mut self.reached {
            reached.insert(reg);
            reached.retain(|&reg| self.liveness.entry(reg).is_some());
        }
    }

    /// Records that another machine has opened a session with this node's registration `reg`.
    pub fn on_contacted(&mut self, reg: u64) {
        if self.reg() == Some(reg) {
            self.has_news |= self.record.is_uncontacted;
            self.record.is_uncontacted = false;
        }
    }

    /// Returns the refusal of a node that the members should have reached by now.
    #[must_use]
    pub fn address_refusal(&self, now: Time) -> Option<Refusal> {
        let mut waiting = self.awaiting_contact(now).into_iter();
        let (_, own) = waiting.find(|(reg, _)| Some(*reg) == self.reg())?;

        let members = self.stored_view()?.members();
        let probation = self.probation_of(&self.name, members);
        let expected = probation.map_or(Duration::ZERO, |probation| probation.length);
        let address = self.record.address.clone();
        (own.alive_for >= expected + REPORTED_AFTER).then_some(Refusal::Unreached { address })
    }

    fn awaiting_contact(&self, now: Time) -> Vec<(u64, &LastHeartbeat)> {
        let members = self.view().map_or(&[][..], View::members);
        let mut candidates = self.candidates(now, members);
        candidates.retain(|&(reg, _)| self.must_be_reached(now, reg, members));
        candidates
    }

    /// Returns `true` if this rule keeps `candidate` from joining the members that are `staying`.
    pub(super) fn must_be_reached(&self, now: Time, candidate: u64, staying: &[Member]) -> bool {
        let is_contacted_root = |member: &Member| {
            member.state == MemberState::Full && self.is_running_and_contacted(now, member.reg)
        };

        let reached = self.reached.as_ref();
        reached.is_some_and(|reached| !reached.contains(&candidate))
            && staying.iter().any(is_contacted_root)
    }

    fn is_running_and_contacted(&self, now: Time, reg: u64) -> bool {
        // The stored copy of this node's record may be outdated.
        if self.reg() == Some(reg) {
            return !self.record.is_uncontacted;
        }

        // Promises keep a root in the view while its heartbeats are late. A member can still try
        // the addresses then, but a node outside the view may have no member to reach it.
        let is_running = self.is_member() || !self.liveness.is_unresponsive(reg, now, self.wait());
        let entry = self.liveness.entry(reg);
        is_running && entry.is_some_and(|entry| !entry.record.is_uncontacted)
    }
}
