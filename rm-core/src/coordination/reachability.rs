//! The rule that a node joins only after a member has reached its advertised address.
//!
//! Heartbeats show only that a node reaches the coordinator. If it joined with a wrong address, no
//! client could claim the locks of its share. Only members try the address, so a node does not admit
//! itself. The rule is waived where no member's attempt would mean anything:
//!
//! * No running member could be a root, as in a first start or after all members have failed.
//! * The only root has joined in that way, less than a lease ago, and has been alone since. It may
//!   be the unreachable node.
//!
//! Safety does not depend on this rule, and no member is evicted for it. Older releases ignore it.

use core::time::Duration;
use std::collections::BTreeSet;

use super::liveness::LastHeartbeat;
use super::{Coordination, Refusal};
use crate::time::Time;
use crate::view::{Member, MemberState, View};

/// How long a node waits to be reached before it reports a problem.
const REPORTED_AFTER: Duration = Duration::from_secs(5);

/// What a node knows about the addresses of the candidates.
#[derive(Clone, Debug, Default)]
pub(super) struct Reachability {
    /// The registrations that have answered, or `None` if the driver tries no addresses.
    reached: Option<BTreeSet<u64>>,
    /// The time until which the only root admits any candidate.
    waived_until: Time,
}

impl Coordination {
    /// Makes a new node admit only the [candidates](Self::unreached) that its driver has reached.
    #[must_use]
    pub fn checking_addresses(mut self) -> Self {
        self.reachability.reached = Some(BTreeSet::new());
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
        if let Some(reached) = &mut self.reachability.reached {
            reached.insert(reg);
            reached.retain(|&reg| self.liveness.entry(reg).is_some());
        }
    }

    /// Returns the refusal of a node that the members should have reached by now.
    #[must_use]
    pub fn address_refusal(&self, now: Time) -> Option<Refusal> {
        let mut waiting = self.awaiting_contact(now).into_iter();
        let (_, own) = waiting.find(|(reg, _)| Some(*reg) == self.reg())?;

        let members = self.stored.as_ref()?.value.members();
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
        let is_running_root = |member: &&Member| {
            member.state == MemberState::Full
                && !self.liveness.is_unresponsive(member.reg, now, self.wait())
        };
        let is_waived = match staying.iter().filter(is_running_root).count() {
            0 => true,
            1 => now < self.reachability.waived_until,
            _ => false,
        };

        let reached = self.reachability.reached.as_ref();
        !is_waived && reached.is_some_and(|reached| !reached.contains(&candidate))
    }

    /// Starts the waiver if this node joins `next` as its only root. A second root ends it.
    pub(super) fn note_lone_start(&mut self, now: Time, next: &View) {
        let members = next.members().iter();
        let roots = members.filter(|member| member.state == MemberState::Full);
        if roots.clone().count() > 1 {
            self.reachability.waived_until = Time::ZERO;
        } else if !self.is_member() && roots.map(|root| Some(root.reg)).eq([self.reg()]) {
            self.reachability.waived_until = now.after(self.record.lease.length());
        }
    }
}
